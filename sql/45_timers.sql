-- Timers: messages that are not in the log yet.

CREATE FUNCTION queen.schedule(queue text, timer_key text, message jsonb, deliver_at timestamptz DEFAULT NULL,
	delay interval DEFAULT NULL, partition text DEFAULT 'Default', priority text DEFAULT NULL, ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, mode text DEFAULT 'replace', key text DEFAULT NULL, OUT verdict text, OUT message_id uuid)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule';
COMMENT ON FUNCTION queen.schedule(text, text, jsonb, timestamptz, interval, text, text, interval, jsonb, text, text) IS
'Creates a timer, which delivers a message later. Returns a verdict and the id that the message will have.

Arguments:
  queue: a queue of either kind. A missing one is created as a log queue, or as a work queue if you pass priority, ttl or key
  timer_key: a name by which you can replace or cancel the timer
  message: any JSON value
  deliver_at: when the message is due
  delay: how long from now the message is due; pass exactly one of deliver_at and delay (22023)
  partition: for a log queue; cannot be combined with priority, ttl or key (22023)
  priority: for a work queue: high, medium or low
  ttl: for a work queue: how long after entering the queue the message expires, 1 s to 3650 days
  headers: a JSON object that is delivered with the message
  mode: what to do if a timer has this timer_key already: replace or keep (otherwise 22023)
  key: for a work queue: the key of the message, as in queen.enqueue

The verdict is "scheduled" for a new timer_key, and "rescheduled" or "kept" for an existing one. It is "too_late" if the existing timer is being delivered at this moment; then nothing is changed. The call waits for any other transaction that changes the same timer. It raises 42809 if the arguments are for the other kind of queue.';

CREATE FUNCTION queen.schedule_bytes(queue text, timer_key text, payload bytea, deliver_at timestamptz DEFAULT NULL,
	delay interval DEFAULT NULL, partition text DEFAULT 'Default', priority text DEFAULT NULL, ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, mode text DEFAULT 'replace', key text DEFAULT NULL, OUT verdict text, OUT message_id uuid)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule_bytes';
COMMENT ON FUNCTION queen.schedule_bytes(text, text, bytea, timestamptz, interval, text, text, interval, jsonb, text, text) IS
'Like queen.schedule, but the message can be any bytes.';

CREATE FUNCTION queen.cancel(queue text, timer_key text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel';
COMMENT ON FUNCTION queen.cancel(text, text) IS
'Cancels a timer. Waits for any other transaction that changes the same timer. Returns one of these:

- "cancelled": once this transaction commits, the message will never be delivered.
- "too_late": the message is being delivered at this moment.
- "absent": no timer has that key. It may have been delivered or cancelled, or may never have existed. A WARNING tells you if the key is the id of a job that is still there, or names a cron rule.';

CREATE FUNCTION queen.cancel_prefix(queue text, prefix text)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_prefix';
COMMENT ON FUNCTION queen.cancel_prefix(text, text) IS
'Cancels all timers of the queue whose keys begin with prefix, and returns their number. Timers that are being delivered at this moment are left out.';

CREATE FUNCTION queen.peek_timer(queue text, timer_key text,
	OUT timer_key text, OUT partition text, OUT deliver_at timestamptz, OUT retry_at timestamptz, OUT message_id uuid,
	OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz,
	OUT message jsonb, OUT payload bytea, OUT headers jsonb)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_peek_timer';
COMMENT ON FUNCTION queen.peek_timer(text, text) IS
'Returns a waiting timer with its message. If its delivery has failed, last_error says why and retry_at is the time of the next attempt. attempts counts the failures, except temporary ones such as a locked queue. After the fifth the message becomes a dead letter.';

CREATE FUNCTION queen.list_timers(queue text, after_key text DEFAULT NULL, max_rows integer DEFAULT 100,
	OUT timer_key text, OUT partition text, OUT deliver_at timestamptz, OUT retry_at timestamptz, OUT message_id uuid,
	OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_timers';
COMMENT ON FUNCTION queen.list_timers(text, text, integer) IS
'Returns up to max_rows (1 to 100000) timers of a queue in the order of their keys, starting after after_key.';

CREATE FUNCTION queen.count_timers(queue text, prefix text DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_count_timers';
COMMENT ON FUNCTION queen.count_timers(text, text) IS
'Returns the number of waiting timers of a queue, or of those whose keys begin with prefix.';

CREATE FUNCTION queen.next_timer(queue text)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_next_timer';
COMMENT ON FUNCTION queen.next_timer(text) IS
'Returns the time at which the next timer or cron rule of a queue is due; null if there is none.';

CREATE FUNCTION queen.schedule_cron(queue text, timer_key text, cron text, message jsonb, timezone text DEFAULT 'UTC',
	misfire text DEFAULT 'once', partition text DEFAULT 'Default', headers jsonb DEFAULT NULL, key text DEFAULT NULL,
	OUT verdict text, OUT next_at timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule_cron';
COMMENT ON FUNCTION queen.schedule_cron(text, text, text, jsonb, text, text, text, jsonb, text) IS
'Creates a cron rule, which delivers a message repeatedly. Returns a verdict and the time when the rule is next due.

Arguments:
  queue: a queue of either kind; dropping it deletes the rule
  timer_key: the name of the rule; an existing rule of this name is replaced, but keeps the options that queen.declare_cron gave it
  cron: five fields (minute, hour, day of month, month, day of week) with *, values, ranges, steps, lists, names such as jan and sun, L for the last day, and fri#2 or fri#L for the second or last Friday; or @hourly, @daily, @weekly, @monthly, @yearly; or @every with an interval such as 90s or 1h30m, counted from this call
  message: any JSON value. A message that cannot be pushed becomes a dead letter, and the rule continues
  timezone: the time zone of the fields. If the clocks skip the rule''s time, it fires right after the change. If the time occurs twice, it fires only the first time. Hourly rules follow elapsed time
  misfire: after an outage, "once" sends one message for all that were missed, and "skip" sends none that would be more than a minute late
  partition: for a log queue
  headers: a JSON object; queen adds queen_cron, with timer_key, "at" (when the message was due) and "next" (when the next one is due)
  key: for a work queue, which must exist: the key of the messages, as in queen.enqueue

The verdict is "scheduled" for a new timer_key and "rescheduled" for an existing one, which keeps its next time if cron and timezone are unchanged. It is "too_late" if a message of the rule is being delivered at this moment; nothing is changed, so try again.

Waits for any other transaction that changes the same rule. Raises 22023 if cron is invalid or never matches, or if timezone or misfire is unknown.';

CREATE FUNCTION queen.declare_cron(queue text, timer_key text, cron text, message jsonb DEFAULT NULL, timezone text DEFAULT 'UTC',
	misfire text DEFAULT 'once', partition text DEFAULT 'Default', headers jsonb DEFAULT NULL, key text DEFAULT NULL,
	options jsonb DEFAULT NULL, payload bytea DEFAULT NULL, OUT verdict text, OUT next_at timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule_cron';
COMMENT ON FUNCTION queen.declare_cron(text, text, text, jsonb, text, text, text, jsonb, text, jsonb, bytea) IS
'Like queen.schedule_cron, with options for the rule''s jobs, and with either JSON in "message" or bytes in "payload". The call describes the whole rule: an option that it leaves out is removed. Repeating it changes neither the rule''s next time nor what it skips.

"options" is a JSON object. Options and "key" are for a work queue, which the call creates if it is missing; with a log queue they raise 42809.

- "type", "priority", "ttl" and max_attempts: as in queen.enqueue_many.
- skip_while: with "waiting", the rule adds no job while its last one waits for a worker, for a retry, or because it was postponed. With "unfinished", it also adds none while that one is running. A job that is dead, cancelled, expired or purged holds nothing back. Skipped times are not made up for; queen.list_cron_rules counts them.
- dedup_key: as for queen.enqueue, with on_duplicate "drop". A dropped job counts as skipped.';

CREATE FUNCTION queen.unschedule_cron(queue text, timer_key text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_unschedule_cron';
COMMENT ON FUNCTION queen.unschedule_cron(text, text) IS
'Deletes a cron rule and returns "cancelled", or "absent" if the queue has no rule with that key. Returns "too_late" if a message of the rule is being delivered at this moment; nothing is changed, so try again. Waits for any other transaction that changes the same rule.';

CREATE FUNCTION queen.list_crons(queue text, after_key text DEFAULT NULL, max_rows integer DEFAULT 100,
	OUT timer_key text, OUT cron text, OUT timezone text, OUT misfire text, OUT partition text, OUT next_at timestamptz, OUT last_at timestamptz,
	OUT message_id uuid, OUT retry_at timestamptz, OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz,
	OUT message jsonb, OUT headers jsonb)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_crons';
COMMENT ON FUNCTION queen.list_crons(text, text, integer) IS
'Returns up to max_rows (1 to 100000) cron rules of a queue in the order of their keys, starting after after_key. next_at is when the next message is due. message_id, retry_at, attempts and last_error describe that message. last_at is when the last delivered one was due. For a rule with bytes, "message" is null: see queen.list_cron_rules.';

CREATE FUNCTION queen.list_cron_rules(queue text, after_key text DEFAULT NULL, max_rows integer DEFAULT 100,
	OUT timer_key text, OUT cron text, OUT timezone text, OUT misfire text, OUT partition text, OUT next_at timestamptz, OUT last_at timestamptz,
	OUT message_id uuid, OUT retry_at timestamptz, OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz,
	OUT message jsonb, OUT headers jsonb, OUT payload bytea, OUT options jsonb, OUT last_message_id uuid, OUT skipped bigint,
	OUT last_skipped_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_crons';
COMMENT ON FUNCTION queen.list_cron_rules(text, text, integer) IS
'Like queen.list_crons, with further columns. "payload" and "options" are as for queen.declare_cron, with "ttl" in seconds. last_message_id is the id of the last delivered message. "skipped" counts the times at which skip_while or dedup_key kept the rule from adding a job, and last_skipped_at is the latest of them.';

CREATE FUNCTION queen.fire_timers(max_rows integer DEFAULT 1000)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_fire_timers';
COMMENT ON FUNCTION queen.fire_timers(integer) IS
'Delivers up to max_rows timers that are due, of all tenants, and returns their number. Also wakes the jobs whose needs have ended. For servers without queen''s background workers (see queen.status()). Call it in a transaction of its own: until that ends, queen.cancel and queen.schedule return too_late for these timers. Raises 25000 if the transaction has already pushed a message.';

CREATE FUNCTION queen.stat_timers(OUT tenant uuid, OUT queue text, OUT fired bigint, OUT failed bigint, OUT dead bigint, OUT dropped bigint,
	OUT late_p50 double precision, OUT late_p99 double precision, OUT late_max double precision, OUT since timestamptz, OUT evicted bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_timers';
COMMENT ON FUNCTION queen.stat_timers() IS
'Returns the counters of pg_stat_queen_timers.';

CREATE VIEW queen.pg_stat_queen_timers AS
	SELECT coalesce(t.tenant, s.tenant) AS tenant, coalesce(t.queue, s.queue) AS queue, coalesce(t.pending, 0) AS pending,
		coalesce(t.due, 0) AS due, coalesce(t.backing_off, 0) AS backing_off, t.next_due, t.oldest_due,
		s.fired, s.failed, s.dead, s.dropped, s.late_p50, s.late_p99, s.late_max, s.since, s.evicted
	FROM (
		SELECT l.tenant, l.queue, pg_catalog.count(*) AS pending,
			pg_catalog.count(*) FILTER (WHERE l.visible_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()) AS due,
			pg_catalog.count(*) FILTER (WHERE l.retry_at OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()) AS backing_off,
			pg_catalog.min(l.visible_at) AS next_due,
			pg_catalog.min(l.deliver_at) FILTER (WHERE l.visible_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()) AS oldest_due
		FROM queen.log_timers l GROUP BY l.tenant, l.queue) t
	FULL JOIN queen.stat_timers() s ON s.tenant OPERATOR(pg_catalog.=) t.tenant AND s.queue OPERATOR(pg_catalog.=) t.queue;
COMMENT ON VIEW queen.pg_stat_queen_timers IS
'One row for each queue, of all tenants, that has timers or has had some since the server started. The numbers of waiting timers are read from the table and are exact. The other counters are kept in shared memory for the 500 or so queues whose timers fired most recently. They are null for other queues, or if queen is not preloaded.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.pending IS 'Timers that wait, those that are due included.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.due IS 'Pending timers that are due.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.backing_off IS 'Pending timers that failed and will be tried again (see last_error of queen.list_timers).';
COMMENT ON COLUMN queen.pg_stat_queen_timers.next_due IS 'When the next one is due.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.oldest_due IS 'The oldest time of those that are due and have not failed; null if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.fired IS 'Timers whose messages were delivered to their queues.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.failed IS 'Failed attempts: the timer was put off or became a dead letter.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.dead IS 'Timers that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.dropped IS 'Timers that were overdue by more than queen.overdue_limit, and messages that a cron rule with misfire skip has missed.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_p50 IS 'The median delay between deliver_at and the commit, in milliseconds; up to a quarter too high.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_p99 IS 'The 99th percentile of the delay, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_max IS 'The longest delay; exact.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.since IS 'When counting began for this queue.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.evicted IS 'How often the counters of a queue, of any database, were given up for those of another.';

CREATE FUNCTION queen.reset_timer_stats()
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_reset_timer_stats';
COMMENT ON FUNCTION queen.reset_timer_stats() IS 'Resets the counters of pg_stat_queen_timers of this database.';
