-- queen.skip, and the idempotency key of messages that are redriven.
\getenv inputdir PG_ABS_SRCDIR
\set topic skip
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET queen.tenant = '51195000-0000-4000-8000-000000000002';
CREATE VIEW letters AS SELECT consumer_group, partition, msg_offset, message, attempts, error FROM queen.search_dead('q');

-- ---- a message that waits for its retry ----
SELECT queen.create_queue('q', options => CASE WHEN :'preloaded' THEN '{"max_in_flight": 1}'::jsonb ELSE '{}' END), queen.subscribe('q', 'default'), queen.subscribe('q', 'other');
SELECT count(*) FROM unnest('{a, b}'::text[]) p, queen.push_batch('q', '[0, 1, 2, 3, 4]', p);
SELECT * FROM take('q', only_partition => 'a');
SELECT queen.nack(lease(), delay => '1 day', error => 'poison');
BEGIN;
SELECT queen.skip('q', 'default', 'a');
ROLLBACK;
SELECT * FROM take('q', only_partition => 'a');
SELECT queen.skip('q', 'default', 'a', 1), queen.skip('q', 'default', 'a', 0), queen.skip('q', 'default', 'a', 0);

-- ---- a message under a lease: the lease and its place under max_in_flight end ----
SELECT * FROM take('q', max_messages => 2, only_partition => 'a');
SELECT queen.skip('q', 'default', 'a');
SELECT left(attempt('SELECT queen.ack(lease())'), 5) LIMIT 1;
SELECT * FROM take('q', only_partition => 'b', auto_ack => true);
SELECT * FROM take('q', only_partition => 'a', auto_ack => true);

-- ---- erased messages, those for another group, a group without a cursor, and the end ----
CALL queen.erase('q', partition => 'a', containing => '3');
SELECT queen.skip('q', 'default', 'a'), queen.skip('q', 'default', 'a'), queen.skip('q', 'other', 'a');
TABLE letters;
SELECT queen.retry_dead('q', consumer_group => 'other', out_of_order => true);
SELECT queen.skip('q', 'default', 'a');
SELECT queen.subscribe('q', 'late', to_json(clock_timestamp()) #>> '{}');
SELECT queen.skip('q', 'late', 'b');
SELECT partition, committed FROM queen.lag('q', 'default') ORDER BY 1;

-- ---- bad calls ----
SELECT queen.create_queue('w', 'work', '{"max_delivery_attempts": 1}');
SELECT attempts($$SELECT queen.skip('q', 'default', NULL)$$, $$SELECT queen.skip('q', NULL, 'a')$$, $$SELECT queen.skip('q', 'default', 'none')$$,
	$$SELECT queen.skip('q', 'none', 'a')$$, $$SELECT queen.skip('w', 'default', 'a')$$, $$SELECT queen.skip('q', 'default', 'b', -1)$$,
	$$SELECT queen.skip('q', 'default', 'b', (SELECT 0 WHERE false))$$);
BEGIN READ ONLY;
SELECT queen.skip('q', 'default', 'b');
ROLLBACK;

-- ---- tenants and rights ----
BEGIN;
SET LOCAL queen.tenant = '51195000-0000-4000-8000-000000000003';
SELECT left(attempt($$SELECT queen.skip('q', 'default', 'b')$$), 5) LIMIT 1;
ROLLBACK;
BEGIN;
CREATE ROLE regress_queen_skipper;
GRANT USAGE ON SCHEMA test_skip TO regress_queen_skipper;
SELECT queen.grant_admin('regress_queen_skipper', queue => 'w'), queen.grant_consumer('regress_queen_skipper', queue => 'q');
SET LOCAL ROLE regress_queen_skipper;
SELECT left(attempt($$SELECT queen.skip('q', 'default', 'b')$$), 5) LIMIT 1;
SELECT queen.idempotency_key(NULL, '{}');
RESET ROLE;
SELECT queen.grant_admin('regress_queen_skipper', queue => 'q');
SET LOCAL ROLE regress_queen_skipper;
SELECT queen.skip('q', 'default', 'b');
ROLLBACK;

-- ---- the idempotency key stays when dead letters are retried ----
CREATE TABLE seen (kind text, message_id uuid, headers jsonb);
SELECT queen.push('log', '1', headers => '{"mine": 1}') AS pushed, queen.enqueue('w', '1') AS enqueued \gset
SELECT $$
	INSERT INTO seen SELECT 'log', message_id, headers FROM queen.pop('log') WHERE queen.nack(lease, dead => true) = 'dead';
	INSERT INTO seen SELECT 'work', message_id, headers FROM queen.dequeue('w') WHERE queen.retry(message_id, receipt) IS NOT NULL;
	SELECT queen.retry_dead('log', before => 'infinity'), queen.retry_dead('w', before => 'infinity')$$ AS fail_and_retry \gset
:fail_and_retry;
:fail_and_retry;
:fail_and_retry;
:fail_and_retry;
SELECT kind, count(DISTINCT message_id), bool_and(queen.idempotency_key(message_id, headers) = CASE kind WHEN 'log' THEN :'pushed'::uuid ELSE :'enqueued' END)
FROM seen GROUP BY kind ORDER BY kind;
-- other messages that carry these headers, or anything under that name, keep their own key
SELECT bool_and(queen.idempotency_key(id, headers) = id)
FROM gen_random_uuid() id, (SELECT headers FROM seen UNION ALL VALUES ('1'::jsonb), ('{"queen_redriven": 1}'), ('{"queen_redriven": {"new_message_id": "x"}}')) h;
-- erase finds the last copy by the first id
CALL queen.erase('w', ARRAY[:'enqueued'::uuid]);

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues();
