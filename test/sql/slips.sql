-- Slips of the hand: filters that are null, seeks without a partition, lists without max_rows, and searches of encrypted messages.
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

-- ---- a filter that is null ----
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

-- ---- however it is passed, and with every kind of plan ----
CREATE VIEW purging AS SELECT queen.delete_dead('jobs', before => 'infinity', key => NULL);
CREATE FUNCTION purge(customer integer) RETURNS bigint BEGIN ATOMIC SELECT queen.delete_dead('jobs', before => 'infinity', key => customer::text); END;
PREPARE purge (text, integer) AS SELECT queen.delete_dead('jobs', before => 'infinity', key => nullif($1, ''), max_rows => $2);
\set VERBOSITY terse
SELECT queen.delete_dead('jobs', NULL, before => 'infinity');
TABLE purging;
SELECT purge(NULL);
DO $$ DECLARE customer integer; BEGIN PERFORM queen.delete_dead('jobs', before => 'infinity', key => customer::text); END $$;
SET plan_cache_mode = force_custom_plan;
EXECUTE purge('', 1);
EXECUTE purge('k', NULL);
SET plan_cache_mode = force_generic_plan;
EXECUTE purge('', 1);
EXECUTE purge('k', NULL);
RESET plan_cache_mode;
SELECT queen.cancel_jobs('jobs', 'dead', key => NULL);
SELECT queen.pause('log', NULL);
SELECT queen.resume('log', NULL);
SELECT queen.dismiss_problem('jobs', 'unseen_dead_letters', subject => NULL);
CALL queen.run_handlers(NULL);
SELECT queen.grant_admin('pg_monitor', queue => NULL, queue_prefix => NULL);
SELECT queen.grant_consumer('pg_monitor', 'log', consumer_group => NULL);
SELECT queen.revoke_reader('pg_monitor', queue_prefix => NULL);
SELECT queen.retry_blocked('log', 'default', '{"partition": null}');
SELECT queen.declare_capture('nothing', 'log', '{"columns": null}');
\set VERBOSITY default

-- ---- a filter that is omitted, or wrapped in queen.optional(), restricts nothing ----
CREATE VIEW purging_all AS SELECT queen.delete_dead('jobs', before => 'infinity');
PREPARE purge_some (varchar, integer) AS SELECT queen.delete_dead('jobs', before => 'infinity', key => queen.optional($1), max_rows => queen.optional($2));
BEGIN;
SAVEPOINT before;
TABLE purging_all;
ROLLBACK TO before;
SET LOCAL plan_cache_mode = force_custom_plan;
EXECUTE purge_some(NULL, 1);
EXECUTE purge_some('k', NULL);
SET LOCAL plan_cache_mode = force_generic_plan;
EXECUTE purge_some(NULL, NULL);
SELECT queen.unsubscribe(queen.optional(NULL), 'default');
ROLLBACK;
-- what only reads takes any null
SELECT count(*) FROM queen.search_dead('jobs', (SELECT name FROM nothing), dead_ids => (SELECT array_agg(id) FROM nothing));

-- ---- each partition has its own offsets ----
SELECT queen.seek('log', 'default', 3);
SELECT queen.seek('log', 'default', 0), queen.seek('log', 'default', 3, 'a'), queen.seek_to_end('log', 'default');

-- ---- a change by content cannot pass over encrypted messages ----
SELECT queen.create_queue('secret', 'work', '{"encrypted": false}'), count(*) FROM queen.enqueue_many('secret', '[{"message": {"customer": 1}},
	{"message": {"queen_codec": "c", "json": "AA=="}, "key": "a", "type": "t", "headers": {"h": 1}}, {"message": {"queen_codec": "c", "json": "AA=="}, "key": "b"}]');
SELECT attempt($$SELECT queen.cancel_jobs('secret', matching => '!exists($.keep)')$$);
\set VERBOSITY sqlstate
CALL queen.erase('secret', containing => '{"customer": 1}');
\set VERBOSITY default
SELECT key FROM queen.list_jobs('secret') ORDER BY 1;
CALL queen.erase('secret', containing => '{"customer": 1}', headers => '{"h": 2}');
CALL queen.erase('secret', matching => '$queen_type == "t"');
CALL queen.erase('secret', containing => '{"queen_codec": "c"}');

-- ---- lists are complete, and peek says when its default has cut rows off ----
SELECT proname FROM pg_proc WHERE pronamespace = 'queen'::regnamespace AND pg_get_function_arguments(oid) ~ 'max_(rows|examined) integer DEFAULT \d' ORDER BY 1;
SELECT count(*) FROM queen.enqueue_batch('jobs', numbers(98));
SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('jobs', 98);
SELECT count(queen.schedule('log', 'k' || n, '1', delay => '1 day')), count(queen.declare_cron('log', 'r' || n, '0 0 1 1 *', '1')) FROM generate_series(1, 100) n;
SELECT count(*) FROM queen.push_batch('log', numbers(10), 'c');
CREATE VIEW listed AS SELECT (SELECT count(*) FROM queen.search_dead('jobs')) AS dead, (SELECT count(*) FROM queen.list_timers('log')) AS timers,
	(SELECT count(*) FROM queen.list_cron_rules('log')) AS crons, (SELECT count(*) FROM queen.peek('log', 'c')) AS messages,
	(SELECT count(*) FROM queen.list_jobs('jobs')) AS jobs;
TABLE listed;
SELECT count(*) FROM queen.enqueue_batch('jobs', numbers(901));
SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('jobs', 901);
SELECT count(queen.schedule('log', 'k', '1', delay => '1 day')), count(queen.declare_cron('log', 'r', '0 0 1 1 *', '1')), count(queen.push('log', '11', 'c'));
TABLE listed;
-- unless the caller passes a limit
PREPARE page (integer) AS SELECT count(*) FROM queen.search_dead('jobs', max_rows => $1);
EXECUTE page(100);
SELECT count(*) FROM queen.search_dead('jobs', max_rows => 100);
SELECT queen.retry_dead('jobs', dead_ids => ARRAY(SELECT dead_id FROM queen.search_dead('jobs', max_rows => 2))), queen.retry_dead('jobs', before => 'infinity');

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues();
