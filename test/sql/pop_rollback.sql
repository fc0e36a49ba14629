-- Pops that are rolled back. A preloaded queen counts these deliveries, and then delivers the message alone (pop_rollback_1.out).
\getenv inputdir PG_ABS_SRCDIR
\set topic pop_rollback
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

-- Each kind of server can match only its own expected file.
\echo :preloaded

-- What rolls back comes again at once in these.
SELECT count(queen.create_queue(q, options => '{"retry_delay": 0}')) FROM unnest(ARRAY['pop auto back', 'pop rollback', 'pop push 2']) q;

-- auto_ack completes nothing before the commit.
SELECT count(queen.push('pop auto back', to_jsonb(i))) FROM generate_series(0, 1) i;
BEGIN;
SELECT msg_offset FROM take('pop auto back', auto_ack => true);
SELECT msg_offset FROM take('pop auto back', auto_ack => true);
SELECT count(*) FROM take('pop auto back', auto_ack => true);
ROLLBACK;
SELECT msg_offset, attempt FROM take('pop auto back', max_messages => 10, auto_ack => true);
SELECT count(*) FROM take('pop auto back');

-- A pop that is rolled back took nothing: lease and position are as before. Its group stays.
SELECT count(queen.push('pop rollback', to_jsonb(i))) FROM generate_series(0, 3) i;
BEGIN;
SELECT msg_offset, attempt FROM take('pop rollback', max_messages => 2);
ROLLBACK;
SELECT count(*) FROM queen.log_groups g JOIN queen.queues q USING (queue_id) WHERE q.name = 'pop rollback';
SELECT msg_offset, attempt FROM take('pop rollback');
SELECT queen.ack(lease());
BEGIN;
SELECT msg_offset FROM take('pop rollback', max_messages => 2);
SELECT queen.ack(lease());
SELECT msg_offset FROM take('pop rollback', max_messages => 2);
ROLLBACK;
BEGIN;
SAVEPOINT s;
SELECT msg_offset, attempt FROM take('pop rollback', max_messages => 1);
ROLLBACK TO s;
SELECT msg_offset, attempt FROM take('pop rollback', max_messages => 2);
SAVEPOINT s;
SELECT queen.ack(lease());
ROLLBACK TO s;
SELECT count(*) FROM queen.pop('pop rollback');
SELECT queen.ack(lease());
COMMIT;
SELECT msg_offset, attempt FROM take('pop rollback', max_messages => 10);
SELECT queen.ack(lease());

-- Rolled back: taken again, and nothing was pushed.
SELECT count(queen.push('pop push 2', '"in"'));
BEGIN;
SELECT message, attempt FROM take('pop push 2');
SELECT count(queen.push('pop push 2', '"out"'));
SELECT queen.ack(lease());
ROLLBACK;
SELECT message, attempt FROM take('pop push 2', max_messages => 10);
