-- Slips of the hand: filters that a query left null, seeks without a partition, and lists that a default cuts off.
\getenv inputdir PG_ABS_SRCDIR
\set topic slips
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET queen.tenant = '51195000-0000-4000-8000-000000000001';
CREATE FUNCTION numbers(last integer) RETURNS jsonb RETURN (SELECT jsonb_agg(n) FROM generate_series(1, last) n);
CREATE TABLE nothing (id bigint, name text, at timestamptz, uuid uuid, json jsonb, path jsonpath);
CREATE FUNCTION no_row() RETURNS nothing STABLE LANGUAGE sql AS 'SELECT * FROM nothing';

SELECT queen.create_queue('jobs', 'work', '{"max_delivery_attempts": 1}'), count(*) FROM queen.enqueue_batch('jobs', numbers(3));
SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('jobs', 3);
SELECT count(*) FROM unnest('{a, b}'::text[]) p, queen.push_batch('log', numbers(5), p);
SELECT queen.nack(lease, dead => true) FROM queen.pop('log', partition => 'a');
SELECT count(*) FROM take('log', max_messages => 2, only_partition => 'a');

-- ---- a filter that a query left null ----
SELECT queen.delete_dead('jobs', dead_ids => (SELECT array_agg(id) FROM nothing));
\set VERBOSITY terse
SELECT queen.delete_dead('jobs', dead_ids => array_agg(id)) FROM nothing;
SELECT queen.delete_dead('jobs', dead_ids => ids) FROM (SELECT array_agg(id) FROM nothing) found (ids);
SELECT n FROM (SELECT array_agg(id) FROM nothing) found (ids), queen.delete_dead('jobs', dead_ids => ids) n;
SELECT queen.delete_dead('jobs', dead_ids => current_setting('slips.unset', true)::bigint[]);
SELECT queen.delete_dead('jobs', before => (SELECT max(at) FROM nothing) - interval '1 day');
SELECT queen.delete_dead('jobs', consumer_group => (SELECT name FROM nothing));
SELECT queen.retry_dead('jobs', dead_ids => (SELECT array_agg(id) FROM nothing));
SELECT queen.retry_dead('log', consumer_group => (SELECT name FROM nothing));
SELECT queen.seek('log', 'default', 4, (SELECT name FROM nothing));
SELECT queen.seek_to_time('log', 'default', now(), (SELECT name FROM nothing));
SELECT queen.seek_to_end('log', 'default', (SELECT name FROM nothing));
SELECT queen.unsubscribe((SELECT name FROM nothing), 'default');
SELECT queen.ack(lease(), (SELECT max(id) FROM nothing));
SELECT queen.nack(lease(), (SELECT max(id) FROM nothing), dead => true);
SELECT count(*) FROM queen.pop('log', partition => (SELECT name FROM nothing), auto_ack => true);
SELECT queen.reset_state_stats((SELECT name FROM nothing));
CALL queen.erase('log', matching => 'true', message_ids => array_remove(nullif(ARRAY[(no_row()).uuid], '{NULL}'), NULL));
CALL queen.erase('log', matching => 'true', partition => (no_row()).name);
CALL queen.erase('jobs', matching => 'true', key => (no_row()).name);
CALL queen.erase('log', partition => 'a', containing => (no_row()).json);
CALL queen.erase('log', partition => 'a', headers => (no_row()).json);
CALL queen.erase('log', partition => 'a', matching => (no_row()).path);
-- these never took a null
SELECT queen.cancel_prefix('log', (SELECT name FROM nothing));
SELECT queen.release_all((SELECT array_agg(uuid) FROM nothing));
SELECT queen.purge_queue((SELECT name FROM nothing));

-- ---- empty arrays select nothing, and empty strings are refused ----
SELECT queen.delete_dead('jobs', dead_ids => ARRAY(SELECT id FROM nothing)), queen.retry_dead('jobs', dead_ids => '{}'),
	queen.ack_all('{}'), queen.release_all('{}');
SELECT queen.delete_dead('log', consumer_group => '');
SELECT queen.seek_to_end('log', 'default', '');
SELECT queen.unsubscribe('', 'default');
SELECT queen.cancel_prefix('log', '');
CALL queen.erase('jobs', key => '');
\set VERBOSITY default

-- ---- ids select single letters, each once, and only of their queue ----
SELECT count(*) FROM queen.search_dead('jobs', dead_ids => ARRAY(SELECT dead_id FROM queen.dead_letters WHERE queue = 'log'));
SELECT queen.delete_dead('jobs', dead_ids => ARRAY[dead_id, dead_id]) FROM queen.search_dead('jobs', max_rows => 1);
SELECT queen.delete_dead('jobs', dead_ids => '{NULL}');
SELECT count(*) FROM queen.search_dead('jobs', max_rows => 1) first,
	queen.search_dead('jobs', after => first.resume_after, dead_ids => ARRAY(SELECT dead_id FROM queen.search_dead('jobs')));
-- nothing else has changed
SELECT (SELECT count(*) FROM queen.search_dead('jobs')), (SELECT count(*) FROM queen.search_dead('log')), lag, leased FROM queen.list_groups('log');

-- ---- a null that the caller wrote or bound restricts nothing, with every kind of plan ----
PREPARE purge (text, integer[], date) AS SELECT queen.delete_dead('jobs', before => 'infinity', consumer_group => nullif($1, ''), dead_ids => $2,
	since => CASE WHEN $3 IS NOT NULL THEN $3 END);
BEGIN;
SAVEPOINT before;
SELECT queen.delete_dead('jobs', NULL, NULL, NULL, before => 'infinity', dead_ids => NULL);
ROLLBACK TO before;
SET LOCAL plan_cache_mode = force_custom_plan;
EXECUTE purge('', NULL, NULL);
ROLLBACK TO before;
SET LOCAL plan_cache_mode = force_generic_plan;
EXECUTE purge('', NULL, NULL);
ROLLBACK;
-- what only reads takes any null
SELECT count(*) FROM queen.search_dead('jobs', (SELECT name FROM nothing), dead_ids => (SELECT array_agg(id) FROM nothing));

-- ---- a seek to an offset in all partitions says what it skipped ----
CALL queen.erase('log', partition => 'b', containing => '2');
SELECT queen.seek('log', 'default', 3);
SELECT queen.seek('log', 'default', 3), queen.seek('log', 'default', 0), queen.seek('log', 'default', 3, 'a'), queen.seek_to_end('log', 'default');

-- ---- a default limit says when it has cut rows off ----
SELECT count(*) FROM queen.enqueue_batch('jobs', numbers(98));
SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('jobs', 98);
SELECT count(queen.schedule('log', 'k' || n, '1', delay => '1 day')), count(queen.declare_cron('log', 'r' || n, '0 0 1 1 *', '1')) FROM generate_series(1, 100) n;
SELECT count(*) FROM queen.push_batch('log', numbers(10), 'c');
CREATE VIEW listed AS SELECT (SELECT count(*) FROM queen.search_dead('jobs')) AS dead, (SELECT count(*) FROM queen.list_timers('log')) AS timers,
	(SELECT count(*) FROM queen.list_cron_rules('log')) AS crons, (SELECT count(*) FROM queen.peek('log', 'c')) AS messages;
TABLE listed;
SELECT count(*) FROM queen.enqueue_batch('jobs', numbers(901));
SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('jobs', 901);
SELECT count(queen.schedule('log', 'k', '1', delay => '1 day')), count(queen.declare_cron('log', 'r', '0 0 1 1 *', '1')), count(queen.push('log', '11', 'c'));
TABLE listed;
-- a limit that the caller chose does not
PREPARE page (integer) AS SELECT count(*) FROM queen.search_dead('jobs', max_rows => $1);
EXECUTE page(100);
SELECT count(*) FROM queen.search_dead('jobs', max_rows => 100);
SELECT queen.retry_dead('jobs', dead_ids => ARRAY(SELECT dead_id FROM queen.search_dead('jobs', max_rows => 2))), queen.retry_dead('jobs', before => 'infinity');

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues();
