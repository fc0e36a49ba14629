-- queen.erase: criteria, places, consumers, rights.
\getenv inputdir PG_ABS_SRCDIR
\set topic erase
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET queen.tenant = 'e7a5e000-0000-4000-8000-000000000001';
CREATE FUNCTION numbers(last integer) RETURNS jsonb RETURN (SELECT jsonb_agg(n) FROM generate_series(0, last) n);

-- ---- criteria ----
SELECT count(*) FROM queen.push_batch('e', '[{"c": 1}, {"c": 2, "x": 0}, {"c": "text"}, {"c": 4}]');
SELECT queen.push('e', '5') AS id \gset
SELECT count(queen.push_bytes('e', 'raw', headers => '{"c": 2}')), count(queen.push('e', '{"c": 1}', 'p')), count(queen.push('e', '7', 'p'));
CALL queen.erase('e', containing => '{"c": 2}');
CALL queen.erase('e', containing => '{"c": 2}');
CALL queen.erase('e', matching => '$.c > $n', vars => '{"n": 3}');
CALL queen.erase('e', partition => 'p', containing => '{"c": 1}');
CALL queen.erase('e', message_ids => '{}');
CALL queen.erase('e', partition => 'none');
SELECT stored('e'), stored('e', 'p');
CALL queen.erase('e', ARRAY[:'id'::uuid]);
CALL queen.erase('e', headers => '{"c": 2}');
CALL queen.erase('e', partition => 'p');
SELECT count(queen.push('e', '"later"', 'p'));
SELECT stored('e'), stored('e', 'p'), (SELECT count(*) FROM queen.find('e', :'id'));
-- erased messages at the end leave no lag
SELECT * FROM take('e', max_messages => 10, max_partitions => 2, auto_ack => true);
SELECT * FROM take('e');
SELECT sum(lag) FROM queen.lag('e', 'default');

-- ---- leases ----
SELECT count(*) FROM queen.push_batch('e lease', numbers(9));
CALL queen.erase('e lease', matching => '$ == 0 || $ == 2');
SELECT * FROM take('e lease', max_messages => 3);
SELECT queen.ack(lease(), 1);
-- the next offset is erased, and may be the one that failed: no other message is blamed
SELECT queen.nack(lease(), dead => true);
SELECT * FROM take('e lease');
SELECT queen.nack(lease(), delay => '1 day', error => 'about 3');
SELECT attempt_offset, last_error FROM cursors WHERE queue = 'e lease';
CALL queen.erase('e lease', containing => '9');
SELECT attempt_offset, last_error FROM cursors WHERE queue = 'e lease';
CALL queen.erase('e lease', containing => '3');
SELECT last_error IS NULL FROM cursors WHERE queue = 'e lease';
SELECT * FROM take('e lease', max_messages => 2);
CALL queen.erase('e lease', containing => '4');
SELECT queen.nack(lease(), dead => true);
SELECT * FROM take('e lease', max_messages => 2);
CALL queen.erase('e lease', containing => '6');
SELECT queen.nack(lease(), 6);
SELECT * FROM take('e lease', max_messages => 5);
CALL queen.erase('e lease', containing => '8');
SELECT queen.ack(lease(), 7);
SELECT * FROM take('e lease');
SELECT lag, (SELECT count(*) FROM queen.search_dead('e lease')) FROM queen.lag('e lease', 'default');

-- ---- dedup keys, and redriven copies ----
SELECT count(*) FROM queen.push_batch('e keys', '[0, 1]', dedup_keys => '["a", "b"]');
CALL queen.erase('e keys', containing => '0');
SELECT count(*) FROM queen.push_batch('e keys', '[2, 3]', dedup_keys => '["a", "b"]');
SELECT message_id AS id, queen.nack(lease, dead => true) FROM queen.pop('e keys') \gset
SELECT queen.retry_dead('e keys', before => 'infinity', out_of_order => true);
SELECT count(queen.push('e keys', '4', headers => '{"queen_redriven": {"message_id": "no id"}}'));
SELECT stored('e keys');
CALL queen.erase('e keys', ARRAY[:'id'::uuid]);
SELECT stored('e keys'), (SELECT count(*) FROM queen.log_txns WHERE message_id = :'id');

-- ---- rows, more than a step takes ----
SELECT count(queen.schedule('e timers', 'k' || n, to_jsonb(n), delay => '1 day')) FROM generate_series(0, 500) n;
SELECT count(queen.declare_cron('e timers', 'r' || n, '@every 1h', to_jsonb(n))) FROM generate_series(0, 2) n;
CALL queen.erase('e timers', matching => '$ > 0');
SELECT ltrim(timer_key, chr(1)) FROM queen.log_timers WHERE queue = 'e timers' ORDER BY 1;
SELECT timer_key FROM queen.list_cron_rules('e timers');
SELECT queen.create_queue('e work', 'work', '{"max_delivery_attempts": 1, "visibility_timeout": "1 h"}');
SELECT count(*) FROM queen.enqueue_batch('e work', numbers(900));
SELECT count(queen.enqueue('e other', '1'));
SELECT count(queen.retry(message_id, receipt, error => 'failed')) FROM queen.dequeue('e work', 300);
SELECT count(*) FROM queen.dequeue('e work', 300);
CALL queen.erase('e work', matching => '$ % 300 != 0');
SELECT message FROM queen.search_dead('e work');
SELECT * FROM queen.count_jobs('e work') WHERE state IN ('ready', 'running', 'retrying');
SELECT sum(ready_count), sum(in_flight_count) FROM queen.queue_priority_state_shard JOIN queen.queues USING (log_id) WHERE name = 'e work';
SELECT message FROM queen.dequeue('e other');
SELECT count(queen.enqueue('e other', '2', key => k, dedup_key => concat(k, d), delay => d)) FROM unnest('{a,b}'::text[]) k, unnest('{NULL,1 day}'::interval[]) d;
CALL queen.erase('e other', key => 'a');
SELECT count(*) FROM queen.job_keys JOIN queen.queues USING (log_id) WHERE name = 'e other';

-- ---- what awaits the clean-up belongs to its tenant, too ----
SELECT queen.purge_queue('e keys'), queen.drop_queue('e work');
SET queen.tenant = 'e7a5e000-0000-4000-8000-000000000002';
CALL queen.erase('e keys', matching => 'true');
CALL queen.erase('e timers', matching => 'true');
SET queen.tenant = 'e7a5e000-0000-4000-8000-000000000001';
CALL queen.erase('e keys', matching => 'true');
CALL queen.erase('e work', matching => 'true');

-- ---- bad calls ----
CALL queen.erase('e');
CALL queen.erase(NULL, containing => '1');
CALL queen.erase('e', '{NULL}');
CALL queen.erase('e', partition => '');
CALL queen.erase('e', containing => '{}');
CALL queen.erase('e', headers => '[1]');
CALL queen.erase('e', matching => '$.c');
CALL queen.erase('e', containing => '1', vars => '{}');
CALL queen.erase('e', key => 'k');
CALL queen.erase('e other', partition => 'p');
SELECT attempt($$CALL queen.erase('e', containing => '1')$$);
SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid();

-- ---- a trigger that keeps a dead letter ----
SELECT count(queen.push('e kept', '1'));
SELECT queen.nack(lease, dead => true) FROM queen.pop('e kept');
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER keep BEFORE DELETE ON queen.dead_letters FOR EACH ROW EXECUTE FUNCTION keep();
\set VERBOSITY sqlstate
CALL queen.erase('e kept', containing => '1');
\set VERBOSITY default
DROP TRIGGER keep ON queen.dead_letters;

-- ---- rights ----
CREATE ROLE regress_queen_eraser;
SELECT queen.grant_admin('regress_queen_eraser', queue => 'e'), queen.grant_consumer('regress_queen_eraser', queue => 'e lease');
SET ROLE regress_queen_eraser;
CALL queen.erase('e', partition => 'p');
CALL queen.erase('e lease', containing => '1');
RESET ROLE;
SELECT queen.revoke_admin('regress_queen_eraser', queue => 'e'), queen.revoke_consumer('regress_queen_eraser', queue => 'e lease');
DROP OWNED BY regress_queen_eraser;
DROP ROLE regress_queen_eraser;
SELECT count(queen.drop_queue(queue)), queen.drop_queue('e timers') FROM queen.describe_queues();
