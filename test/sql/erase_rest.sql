-- queen.erase goes on beside a message that it cannot test, and leaves no hashes or statistics behind.
\getenv inputdir PG_ABS_SRCDIR
\set topic erase_rest
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET queen.tenant = 'e7a5e000-0000-4000-8000-000000000003';
CREATE VIEW hashes AS
SELECT (SELECT count(*) FROM queen.job_keys k WHERE k.log_id = q.log_id AND key_hash <> message_id)
	+ (SELECT count(*) FROM queen.log_txns JOIN queen.log_partitions p USING (partition_id) WHERE p.log_id = q.log_id) AS hashes, name
FROM queen.queues q WHERE tenant = current_setting('queen.tenant')::uuid;

-- ---- a message that is too deep for the path: in a log, a timer, and a work queue ----
SELECT (repeat('[', 3000) || repeat(']', 3000)) AS deep \gset
SELECT queen.push('deep', :'deep') AS in_log, count(queen.push('deep', '{"a": {"c": 42}}')), count(queen.push('deep', '{"c": 42}', 'later')) \gset
SELECT queen.push('deep', :'deep', delay => '1 day') AS in_timer, queen.enqueue('deep jobs', :'deep') AS in_job \gset
SELECT count(queen.enqueue('deep jobs', '{"c": 42}'));
SET max_stack_depth = '100kB';
\set VERBOSITY sqlstate
CALL queen.erase('deep', matching => '$.**.c == 42');
SELECT replace(:'LAST_ERROR_MESSAGE', :'in_timer', '<timer>');
CALL queen.erase('deep', ARRAY[:'in_timer'::uuid]);
CALL queen.erase('deep', matching => '$.**.c == 42');
SELECT replace(:'LAST_ERROR_MESSAGE', :'in_log', '<message>');
CALL queen.erase('deep jobs', matching => '$.**.c == 42');
SELECT replace(:'LAST_ERROR_MESSAGE', :'in_job', '<job>');
\set VERBOSITY default
RESET max_stack_depth;
SELECT message_id = :'in_log' FROM unnest('{Default, later}'::text[]) p, queen.peek('deep', p);
SELECT count FROM queen.count_jobs('deep jobs', 'ready');

-- ---- corrupt segments ----
SELECT count(queen.push('damaged', '42', p)) FROM unnest('{a}'::text[]) p;
SELECT count(queen.push('damaged', '42', p)) FROM unnest('{a, b}'::text[]) p;
SELECT count(queen.push('damaged', '42', p)) FROM unnest('{b, c}'::text[]) p;
UPDATE queen.log_segments s SET blob = '\x00' FROM queen.log_partitions p JOIN queen.queues q USING (log_id)
WHERE p.partition_id = s.partition_id AND q.name = 'damaged' AND p.name IN ('a', 'b') AND base_offset = 0;
CALL queen.erase('damaged', containing => '42');
SELECT count(*) FROM unnest('{a, b, c}'::text[]) p, queen.peek('damaged', p, (p <> 'c')::integer);

-- ---- the dedup_key of a job that has had three ids, as version 1.4 could leave it, and of another job ----
SELECT queen.create_queue('jobs', 'work', '{"dedup_until": "window", "dedup_window": "30 days", "max_delivery_attempts": 1}');
SELECT count(queen.enqueue('jobs', to_jsonb(n), dedup_key => 'key ' || n)) FROM generate_series(1, 3) n;
SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('jobs', 3);
UPDATE queen.dead_letters d SET message_id = n.id, dedup_hash = NULL, headers = jsonb_build_object('queen_redriven',
	jsonb_build_object('first_message_id', d.message_id, 'message_id', gen_random_uuid(), 'new_message_id', n.id))
FROM (SELECT dead_id, overlay(message_id::text PLACING 'ffff' FROM 20)::uuid AS id FROM queen.dead_letters WHERE queue = 'jobs') n WHERE n.dead_id = d.dead_id;
SELECT queen.retry_dead('jobs', before => 'infinity', max_rows => 1);
CALL queen.erase('jobs', matching => '$ < 3');
SELECT hashes FROM hashes WHERE name = 'jobs';

-- ---- that of a dead letter, and of a redriven message, whose segment is gone ----
SELECT queen.create_queue('log', options => '{"dedup_window": "30 days", "completed_retention": 0}');
SELECT count(*) FROM queen.push_batch('log', '[1, 2]', dedup_keys => '["a", "b"]');
SELECT queen.nack(lease, dead => true) FROM queen.pop('log');
SELECT queen.nack(lease, dead => true) FROM queen.pop('log');
CALL queen.maintain();
SELECT stored('log'), queen.retry_dead('log', before => 'infinity', max_rows => 1, out_of_order => true), (SELECT hashes > 0 FROM hashes WHERE name = 'log');
CALL queen.erase('log', matching => 'true');
SELECT hashes FROM hashes WHERE name = 'log';

-- ---- ANALYZE samples no content ----
SELECT count(queen.enqueue('jobs', '"secret"', headers => '{"a": "secret"}', key => 'k', dedup_key => 'k' || n)), count(queen.push('log', '"secret"')),
	count(queen.schedule('log', 'secret' || n, '"secret"', delay => '1 day'))
FROM generate_series(1, 4) n;
SELECT count(queen.retry(message_id, receipt, error => 'secret')) FROM queen.dequeue('jobs', 2);
ANALYZE queen.messages, queen.dead_letters, queen.log_timers, queen.log_segments, queen.job_keys;
SELECT tablename, attname FROM pg_stats s WHERE schemaname = 'queen' AND (s::text LIKE '%secret%' OR attname IN ('blob', 'key_hash'));
-- a new column of these types needs a decision in sql/88_all_tables.sql
SELECT c.relname, a.attname FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'r' AND a.atttypid IN ('jsonb'::regtype, 'bytea'::regtype) AND a.attstattarget IS DISTINCT FROM 0 ORDER BY 1, 2;

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues();
CALL queen.maintain();
