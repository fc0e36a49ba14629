-- The edges of a grant: consumer groups and work queues, revoking a part, and limits that a query leaves null.
\getenv inputdir PG_ABS_SRCDIR
\set topic partial_rights
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set SHOW_CONTEXT never
CREATE ROLE regress_queen_part;
CREATE ROLE regress_queen_group;
GRANT USAGE ON SCHEMA test_partial_rights TO PUBLIC;
CREATE VIEW grants AS SELECT right_of, queue, queue_prefix, consumer_group FROM queen.list_grants() WHERE role = 'regress_queen_part';

-- ---- a consumer group has nothing to do with work queues ----

SELECT count(*) FROM queen.enqueue_batch('jobs', '[1, 2]');
CREATE TABLE delivered AS SELECT message_id, receipt FROM queen.dequeue('jobs', 1, '1 h');
GRANT SELECT ON delivered TO PUBLIC;
SELECT queen.grant_consumer('regress_queen_part', consumer_group => 'default');
SET ROLE regress_queen_part;
SELECT attempts($$SELECT queen.dequeue('jobs')$$, $$SELECT queen.requeue(message_id, receipt) FROM delivered$$,
	$$SELECT queen.change_visibility(message_id, receipt, '0') FROM delivered$$, $$SELECT queen.notify_channel('jobs')$$);
CALL queen.wait('jobs', timeout => '0');
SELECT attempts($$SELECT queen.complete(message_id, receipt) FROM delivered$$, $$SELECT queen.retry(message_id, receipt) FROM delivered$$,
	$$SELECT queen.postpone(message_id, receipt, '0') FROM delivered$$, $$SELECT queen.fail(message_id, receipt) FROM delivered$$,
	$$SELECT queen.complete_batch(ARRAY[message_id], ARRAY[receipt]) FROM delivered$$, $$SELECT queen.dequeue_any('{jobs}')$$,
	$$SELECT queen.dequeue_any('{}', message_ids => ARRAY[message_id], receipts => ARRAY[receipt]) FROM delivered$$,
	$$SELECT queen.list_jobs('jobs')$$, $$SELECT queen.count_jobs('jobs')$$, $$SELECT queen.describe_queues('jobs')$$);
CALL queen.wait_any('{jobs}', timeout => '0');
CALL queen.wait_any('{jobs}', '{default}', '0');
RESET ROLE;
SELECT queen.grant_consumer('regress_queen_part', queue => 'jobs');
SET ROLE regress_queen_part;
SELECT queen.complete(message_id, receipt) FROM delivered;
RESET ROLE;
SELECT queen.revoke_consumer('regress_queen_part');

-- ---- revoking a part of a grant ----

SELECT queen.grant_consumer('regress_queen_part', queue_prefix => 'shop.'), queen.grant_consumer('regress_queen_part', queue => 'mail');
SELECT attempts($$SELECT queen.revoke_consumer('regress_queen_part', queue => 'shop.cards')$$,
	$$SELECT queen.revoke_consumer('regress_queen_part', queue_prefix => 'shop.c')$$,
	$$SELECT queen.revoke_consumer('regress_queen_part', queue => 'mail', consumer_group => 'g')$$,
	$$SELECT queen.revoke_consumer('regress_queen_part', consumer_group => 'g')$$,
	$$SELECT queen.revoke_consumer('regress_queen_part', queue => 'never granted')$$);
-- A grant that is named goes, with a warning of one that still covers it; a prefix that was not granted warns of those within it.
SELECT queen.grant_consumer('regress_queen_part', queue => 'shop.cards');
SELECT queen.revoke_consumer('regress_queen_part', queue => 'shop.cards');
SELECT queen.revoke_consumer('regress_queen_part', queue_prefix => 'ma');
-- Narrowing a grant is silent.
SELECT queen.grant_consumer('regress_queen_part', queue => 'shop.cards');
SELECT queen.revoke_consumer('regress_queen_part', queue_prefix => 'shop.');
TABLE grants;

-- ---- list_grants() shows what a role can do ----

-- What is revoked by hand is gone, and a grant for another queue does not bring it back.
REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA queen FROM regress_queen_part;
TABLE grants;
SELECT queen.grant_producer('regress_queen_part', queue => 'a');
REVOKE EXECUTE ON FUNCTION queen.cancel FROM regress_queen_part;
SELECT count(*) FILTER (WHERE right_of = 'push') AS push, count(*) FILTER (WHERE right_of IN ('cancel', 'producer')) AS cancel FROM grants;
SELECT queen.grant_producer('regress_queen_part', queue => 'b'), queen.grant_consumer('regress_queen_part', queue => 'b');
SET ROLE regress_queen_part;
SELECT attempts($$SELECT queen.cancel('a', 'k')$$, $$SELECT queen.cancel('b', 'k')$$, $$SELECT queen.peek('mail')$$);
RESET ROLE;
SELECT queen.revoke_producer('regress_queen_part', queue => 'a');
TABLE grants;
SELECT queen.revoke_admin('regress_queen_part');
-- An admin less the producer's right is no admin.
SELECT queen.grant_admin('regress_queen_part'), queen.revoke_producer('regress_queen_part');
SELECT right_of FROM grants WHERE right_of IN ('admin', 'producer', 'consumer', 'push', 'drop_queue');
SELECT queen.revoke_admin('regress_queen_part');
-- An admin that lacks a function is revoked as a whole all the same.
SELECT queen.grant_admin('regress_queen_part', 'a');
REVOKE EXECUTE ON FUNCTION queen.drop_queue FROM regress_queen_part;
SELECT queen.revoke_admin('regress_queen_part', 'a');
SELECT (SELECT count(*) FROM grants) AS grants, has_schema_privilege('regress_queen_part', 'queen', 'USAGE') AS schema;

-- ---- a limit that a query leaves null ----

SELECT attempts($$SELECT queen.grant_producer('regress_queen_part', queue => (SELECT 'a' WHERE false))$$,
	$$SELECT queen.grant_admin('regress_queen_part', queue_prefix => max(queue)) FROM grants$$,
	$$SELECT queen.grant_consumer('regress_queen_part', 'a', (SELECT 'g' WHERE false))$$,
	$$SELECT queen.revoke_consumer('regress_queen_part', (SELECT 'a' WHERE false))$$);
-- A null that is written means all, and so does one in a row of list_grants().
SELECT queen.grant_consumer('regress_queen_group', 'a', queue_prefix => NULL), queen.grant_consumer('regress_queen_group', queue_prefix => 'b');
SELECT queen.grant_consumer('regress_queen_part', queue, queen.optional(consumer_group), queue_prefix) FROM queen.list_grants() WHERE role = 'regress_queen_group';
TABLE grants;

-- ---- a role that can reach every schema cannot pass its queues on ----

GRANT pg_read_all_data TO regress_queen_group;
SELECT queen.revoke_consumer('regress_queen_part'), queen.grant_consumer('regress_queen_part', 'c');
SELECT p.oid::regproc AS list FROM pg_proc p
WHERE p.pronamespace = 'queen_roles'::regnamespace AND p.proacl::text LIKE '%regress_queen_group=%' \gset
SET ROLE regress_queen_group;
GRANT EXECUTE ON FUNCTION :list() TO regress_queen_part WITH GRANT OPTION;
SET ROLE regress_queen_part;
SELECT attempts($$SELECT queen.dequeue('a')$$, $$SELECT queen.dequeue('c')$$);
RESET ROLE;
SELECT queue FROM queen.list_grants() WHERE role = 'regress_queen_part';
SELECT queen.revoke_consumer('regress_queen_group'), queen.revoke_consumer('regress_queen_part');

-- ---- a cursor that a function of the owner has opened ----

\connect
SET search_path = :schema;
CREATE FUNCTION open_queues() RETURNS refcursor LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
	opened refcursor := 'opened';
BEGIN
	OPEN opened FOR SELECT count(*) FROM queen.dequeue('no such queue');
	RETURN opened;
END
$$;
GRANT USAGE ON SCHEMA :schema TO regress_queen_part;
BEGIN;
SET LOCAL ROLE regress_queen_part;
SELECT open_queues();
FETCH opened;
COMMIT;

DROP OWNED BY regress_queen_part, regress_queen_group;
DROP ROLE regress_queen_part, regress_queen_group;
