-- PREPARE TRANSACTION: pushes to partitions that are there are written then, and seen when it is committed. Whatever else
-- uses queen refuses to be prepared.
\getenv inputdir PG_ABS_SRCDIR
\set topic prepared
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

CREATE FUNCTION push_it(message jsonb, partition text DEFAULT 'Default') RETURNS bool LANGUAGE sql AS $$
	SELECT queen.push('prepared', message, push_it.partition) IS NOT NULL
$$;
CREATE FUNCTION pop_all() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(message::text, ' ') FROM queen.pop('prepared', auto_ack => true, max_messages => 100)
$$;
CREATE VIEW blocked AS
	SELECT partition, msg_offset, reason, blocking_pid, blocking_gid, blocked_until FROM queen.pg_stat_queen_blocked WHERE queue = 'prepared';
-- The second phase is another session's, which tells nobody: who waits behind a prepared push looks again within a quarter of a second.
CREATE FUNCTION looked_at_again() RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(0.3)';
SELECT queen.create_queue('prepared', options => '{"retry_delay": 0}');
SELECT push_it('0');

-- committed late: what was pushed after it waits, in order, and says for whom
BEGIN;
SELECT push_it('1');
SAVEPOINT a;
SELECT push_it('-1');
ROLLBACK TO a;
SAVEPOINT b;
SELECT push_it('2');
RELEASE b;
PREPARE TRANSACTION 'queen one';
SELECT push_it('3');
SELECT pop_all();
SELECT pop_all();
SELECT * FROM blocked;
COMMIT PREPARED 'queen one';
SELECT looked_at_again();
SELECT pop_all();
SELECT * FROM blocked;

-- with a dedup_key: others would wait for it
BEGIN;
SELECT queen.push('prepared', '"key"', dedup_key => 'k') IS NOT NULL AS pushed;
PREPARE TRANSACTION 'queen key';
BEGIN;
SAVEPOINT a;
SELECT queen.push('prepared', '"key"', dedup_key => 'k') IS NOT NULL AS pushed;
ROLLBACK TO a;
PREPARE TRANSACTION 'queen key';
ROLLBACK PREPARED 'queen key';

-- rolled back late: a hole
BEGIN;
SELECT push_it('4');
PREPARE TRANSACTION 'queen two';
SELECT push_it('5');
SELECT pop_all();
ROLLBACK PREPARED 'queen two';
SELECT looked_at_again();
SELECT pop_all();

-- spilled
SET queen.push_buffer_size = '64kB';
BEGIN;
SELECT count(*) FROM generate_series(1, 3000) n WHERE push_it(to_jsonb(n));
PREPARE TRANSACTION 'queen three';
COMMIT PREPARED 'queen three';
SELECT looked_at_again();
SELECT count(*), min(message::int), max(message::int) FROM queen.pop('prepared', auto_ack => true, max_messages => 10000);

-- nothing is born: the name would stay taken until somebody ends the transaction
BEGIN;
SELECT push_it('6', 'new');
PREPARE TRANSACTION 'queen four';
BEGIN;
SELECT queen.push('prepared new', '6') IS NOT NULL;
PREPARE TRANSACTION 'queen four';
-- what was pushed to a new partition and rolled back does not matter
BEGIN;
SAVEPOINT a;
SELECT push_it('6', 'new');
ROLLBACK TO a;
SELECT push_it('6');
PREPARE TRANSACTION 'queen four';
COMMIT PREPARED 'queen four';
SELECT looked_at_again();

-- everything else refuses
BEGIN;
SELECT pop_all();
PREPARE TRANSACTION 'queen five';
BEGIN;
SELECT lease IS NOT NULL FROM queen.pop('prepared');
PREPARE TRANSACTION 'queen five';
BEGIN;
SELECT queen.configure('prepared', '{}') IS NOT NULL;
PREPARE TRANSACTION 'queen five';
-- but looking does not
BEGIN;
SELECT count(*) FROM queen.describe_queues() WHERE queue LIKE 'prepared%';
PREPARE TRANSACTION 'queen five';
COMMIT PREPARED 'queen five';
SELECT looked_at_again();
SELECT gid FROM pg_prepared_xacts WHERE gid LIKE 'queen%';
SELECT pop_all();

-- nor is a timer scheduled or taken back
BEGIN;
SELECT s.verdict FROM queen.schedule('prepared', 'k', '"timer"', deliver_at => '2200-01-01') s;
PREPARE TRANSACTION 'queen six';
BEGIN;
SELECT queen.cancel('prepared', 'k');
PREPARE TRANSACTION 'queen six';
BEGIN;
SELECT s.verdict FROM queen.declare_cron('prepared', 'k', '@hourly', '"rule"') s;
PREPARE TRANSACTION 'queen six';
BEGIN;
SELECT queen.unschedule_cron('prepared', 'k');
PREPARE TRANSACTION 'queen six';
SELECT queen.count_timers('prepared'), (SELECT count(*) FROM queen.list_cron_rules('prepared')) AS rules;

-- nor is a job added, ended or steered
\set VERBOSITY sqlstate
SELECT count(*) FROM queen.enqueue_batch('prepared jobs', '[1, 2]');
SELECT message_id AS dead, queen.fail(message_id, receipt, 'e') FROM queen.dequeue('prepared jobs', 1, '1 h') \gset
SELECT message_id AS id, receipt FROM queen.dequeue('prepared jobs', 1, '1 h') \gset
BEGIN; SELECT count(queen.enqueue_bytes('prepared jobs', 'x')); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT count(*) FROM queen.enqueue_many('prepared jobs', '[{"message": 1}]'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT verdict FROM queen.schedule_bytes('prepared jobs', 'k', 'x', delay => '1 h'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT verdict FROM queen.declare_cron('prepared jobs', 'k', '@yearly', '1'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT count(queen.declare_queue('prepared jobs', 'work', '{"keep_finished": 60}')); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT count(queen.configure_key('prepared jobs', 'k', 'null')); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT count(*) FROM queen.dequeue_any('{prepared jobs}'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.complete(:'id', :'receipt'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.complete_batch(ARRAY[:'id'::uuid], ARRAY[:'receipt'::uuid]); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.retry(:'id', :'receipt'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.postpone(:'id', :'receipt', '1 h'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.fail(:'id', :'receipt'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.cancel_job('prepared jobs', :'id'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.cancel_jobs('prepared jobs', 'running'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.run_job('prepared jobs', :'dead'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.retry_dead('prepared jobs', 'e'); PREPARE TRANSACTION 'queen jobs';
BEGIN; SELECT queen.delete_dead('prepared jobs', 'e'); PREPARE TRANSACTION 'queen jobs';
\set VERBOSITY default
-- but it may be looked at, and none of the above has changed it
BEGIN;
SELECT state, attempts FROM queen.get_job('prepared jobs', :'id');
SELECT message, state FROM queen.list_jobs('prepared jobs');
SELECT cause, count FROM queen.list_dead_causes('prepared jobs');
SELECT message FROM queen.list_messages('prepared', 1);
PREPARE TRANSACTION 'queen jobs';
COMMIT PREPARED 'queen jobs';
SELECT queen.drop_queue('prepared jobs');
