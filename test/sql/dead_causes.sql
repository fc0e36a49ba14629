-- queen.list_dead_causes, search_dead, retry_dead and delete_dead.
\getenv inputdir PG_ABS_SRCDIR
\set topic dead_causes
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE FUNCTION bury(queue text, n integer, error text) RETURNS void LANGUAGE sql AS $$
	SELECT queen.enqueue(queue, jsonb_build_object('n', n), 'high', key => 'k' || n % 2);
	SELECT queen.fail(message_id, receipt, error) FROM queen.dequeue(queue)
$$;
SELECT count(bury('dc', n, format(E'order %s not found\n\tat line %s', n * 997, n))) FROM generate_series(1, 5) n;
SELECT count(bury('dc', n, format('timeout after %s ms', n))) FROM generate_series(6, 8) n;
SELECT bury('dc', 9, NULL), bury('dc', 10, ' '), bury('dc', 11, 'huge: ' || repeat('x', 3000000));

SELECT left(cause, 30), length(cause), count, first_dead_at < last_dead_at, left(example_error, 20),
	(SELECT message FROM queen.dead_letters WHERE dead_id = example_dead_id AND message_id = example_message_id)
FROM queen.list_dead_causes('dc');
-- The counts add up, however few rows are asked for.
SELECT cause, count FROM queen.list_dead_causes('dc', max_rows => 1);
SELECT cause, count FROM queen.list_dead_causes('dc', key => 'k0', matching => '$.n < $below', vars => '{"below": 7}');
SELECT cause, count, resume_after IS NOT NULL FROM queen.list_dead_causes('dc', max_examined => 6);
SELECT max(resume_after) AS after FROM queen.list_dead_causes('dc', max_examined => 9) \gset
SELECT sum(count) FROM queen.list_dead_causes('dc', after => :'after');

-- A cause must be given as it is listed; an error is selected by any part of it.
SELECT count(*) FROM queen.search_dead('dc', error => 'at line 3');
SELECT sum(count) FROM queen.list_dead_causes('dc', 'timeout after ? ms', 'after 7');
SELECT queen.retry_dead('dc', 'timeout after 7 ms'), queen.delete_dead('dc', error => 'timeout after ? ms');
SELECT message, cause FROM queen.search_dead('dc', 'timeout after ? ms');
SELECT count(*) FROM queen.search_dead('dc', 'timeout after 12345 ms');
SELECT count(*) FROM queen.list_dead_causes('dc') c, queen.search_dead('dc', c.cause);
SELECT resume_after AS after, dead_at FROM queen.search_dead('dc', containing => '{"n": 3}') \gset
SELECT message FROM queen.search_dead('dc', 'order ? not found', after => :'after', max_rows => 1);
SELECT (SELECT count(*) FROM queen.search_dead('dc', before => :'dead_at')), (SELECT count(*) FROM queen.search_dead('dc', since => :'dead_at'));
SELECT message_id IS NULL, resume_after = :'after' FROM queen.search_dead('dc', 'timeout after ? ms', max_examined => 3);

-- Retried jobs are the same jobs, with fresh attempts.
CREATE TABLE earlier AS SELECT * FROM queen.search_dead('dc');
SELECT queen.retry_dead('dc', 'order ? not found', max_rows => 2), queen.retry_dead('dc', error => 'not found', key => 'k1');
SELECT d.message, d.attempt, d.priority, d.headers FROM queen.dequeue('dc', 100) d JOIN earlier USING (message_id) ORDER BY d.message;
SELECT queen.delete_dead('dc', 'timeout after ? ms', max_rows => 1), queen.delete_dead('dc', 'no error was reported');
SELECT string_agg(message ->> 'n', ' ') FROM queen.search_dead('dc');
SELECT queen.retry_dead('dc', before => 'infinity'), queen.delete_dead('dc', before => 'infinity');

-- Errors of one class stay apart, and jobs can be retried later.
SELECT count(bury('dc repr', 1, format('ConnectionError(%L)', e))) FROM unnest('{smtp down,port 25 closed,port 587 closed}'::text[]) e;
SELECT cause, count FROM queen.list_dead_causes('dc repr');
SELECT queen.retry_dead('dc repr', error => 'port 25 ', delay => '30 days'), queen.retry_dead('dc repr', error => 'smtp', delay => '0');
SELECT state, attempts, date_trunc('hour', run_at - enqueued_at), expires_at - run_at FROM queen.list_jobs('dc repr', 'ready, scheduled');
SELECT count(*) FROM queen.dequeue('dc repr', 10);
SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');

-- A message of a log goes only to the group in which it failed, unless all are asked for.
SELECT count(queen.create_queue('dc log', options => '{"max_deliveries": 1}'));
SELECT count(queen.subscribe('dc log', g)) FROM unnest('{a,b}'::text[]) g;
SELECT count(queen.push('dc log', to_jsonb(n), 'p' || n)) FROM generate_series(1, 3) n;
SELECT count(*) FROM queen.pop('dc log', 'b', 10, max_partitions => 10, auto_ack => true);
SELECT count(queen.nack(lease, error => format('disk %s is full', message))) FROM queen.pop('dc log', 'a', 10, max_partitions => 10);
SELECT cause, count FROM queen.list_dead_causes('dc log', consumer_group => 'a');
SELECT queen.retry_dead('dc log', 'disk ? is full', partition => 'p1'), queen.retry_dead('dc log', containing => '2', to_group_only => false);
SELECT g, message, headers ? 'queen_redriven'
FROM unnest('{a,b}'::text[]) g, queen.pop('dc log', g, 10, max_partitions => 10, auto_ack => true) ORDER BY 1, 2;
SELECT queen.delete_dead('dc log', consumer_group => 'c'), queen.delete_dead('dc log', consumer_group => 'a');

SELECT attempts(
	$$SELECT queen.retry_dead('dc')$$,
	$$SELECT queen.delete_dead('dc', NULL, max_rows => 1)$$,
	$$SELECT queen.delete_dead('dc', '')$$,
	$$SELECT queen.delete_dead('dc', error => '')$$,
	$$SELECT queen.retry_dead('dc', 'x', delay => '-1 s')$$,
	$$SELECT queen.retry_dead('dc log', 'x', delay => '1 s')$$,
	$$SELECT queen.delete_dead('dc', headers => '{}')$$,
	$$SELECT queen.delete_dead('dc', (SELECT cause FROM earlier WHERE false), before => now())$$,
	$$SELECT queen.retry_dead('dc', 'x', max_rows => 0)$$,
	$$SELECT queen.retry_dead('dc', consumer_group => 'a')$$,
	$$SELECT queen.search_dead('dc log', key => 'k')$$,
	$$SELECT queen.search_dead('dc', after => 'x')$$,
	$$SELECT queen.list_dead_causes('dc unknown')$$);

SELECT queen.drop_queue('dc'), queen.drop_queue('dc log'), queen.drop_queue('dc repr');
