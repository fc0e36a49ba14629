-- Work queues and logs with something in every state. Nothing here falls due, or expires, while a test runs.
SELECT queen.create_queue('trimmed', 'log', '{"completed_retention": "0"}');
SELECT queen.push('trimmed', '{"is": "log_deleted"}');
SELECT queen.push('trimmed', '{"is": "log_kept"}');
SELECT queen.pop('trimmed', auto_ack => true);
CALL queen.maintain();

SELECT queen.create_queue('mail', 'work', '{"message_ttl": "off", "keep_finished": "3650 days", "dead_retention": "off", "max_in_flight": 50}');
SELECT queen.declare_queue('mail', 'work', '{"visibility_timeout": "1 h"}');
SELECT queen.configure_key('mail', 'ann', '{"max_in_flight_per_key": 2, "rate_limit_per_key": 100, "rate_interval_per_key": "1 min"}');
SELECT queen.enqueue('mail', '{"is": "job_dead"}', key => 'ann', headers => '{"h": 1}', dedup_key => 'dead');
SELECT queen.fail(message_id, receipt, 'no such address') FROM queen.dequeue('mail');
SELECT queen.enqueue('mail', '{"is": "job_completed"}', headers => '{"h": 1}');
SELECT queen.complete(message_id, receipt, result => '{"sent": true}') FROM queen.dequeue('mail');
SELECT queen.enqueue('mail', '{"is": "job_retrying"}', priority => 'low');
SELECT queen.retry(message_id, receipt, '1 h', 'try later') FROM queen.dequeue('mail');
SELECT queen.enqueue('mail', '{"is": "job_postponed"}', dedup_key => 'outlasts clean-ups');
SELECT queen.postpone(message_id, receipt, '1 h') FROM queen.dequeue('mail');
SELECT queen.enqueue('mail', '{"is": "job_ready"}', priority => 'high', key => 'ann', headers => '{"h": 1}');
SELECT queen.enqueue_bytes('mail', '\x0001');
SELECT queen.schedule('mail', 'reminder', '{"is": "job_timer"}', deliver_at => '2999-01-01Z', headers => '{"h": 1}', priority => 'low', ttl => '90 s');
SELECT queen.declare_cron('mail', 'yearly', '@every 365d', '{"is": "job_cron"}', headers => '{"h": 1}', options => '{"skip_while": "waiting"}');

SELECT queen.create_queue('orders', 'log', '{"completed_retention": "off", "dead_retention": "off", "lease_time": "1 h", "dedup_window": "1 day"}');
SELECT queen.push('orders', '{"is": "log_deleted"}', 'west');
SELECT queen.purge_queue('orders');
SELECT queen.subscribe('orders', 'audit', '2001-01-01Z', '3650 days');
SELECT queen.pause('orders', 'audit');
SELECT queen.push('orders', '{"is": "log_dead"}', 'north', headers => '{"h": 1}', dedup_key => 'dead');
SELECT queen.nack(lease, error => 'no such product', dead => true) FROM queen.pop('orders', 'billing');
SELECT queen.push('orders', '{"is": "log_retrying"}', 'north');
SELECT queen.nack(lease, msg_offset, '1 h', 'try later') FROM queen.pop('orders', 'billing');
SELECT queen.push_batch('orders', '[{"is": "log_erased"}, {"is": "log_waiting"}]', 'south');
SELECT queen.push_bytes('orders', '\x0001', 'south');
CALL queen.erase('orders', containing => '{"is": "log_erased"}');
SELECT queen.schedule_bytes('orders', 'reminder', '\x0001', deliver_at => '2999-01-01Z');
SELECT queen.declare_cron('orders', 'yearly', '@every 365d', payload => '\x0001');

SELECT queen.create_queue('stopped', 'work', '{"message_ttl": "off"}');
SELECT queen.enqueue('stopped', '{"is": "job_running"}');
SELECT queen.dequeue('stopped', 1, '1 h');
SELECT queen.pause('stopped');
SELECT queen.collect();
