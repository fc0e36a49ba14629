-- Rights for single queues: every function that names a queue keeps to them, found by its argument, so that a new one is tested too.
\getenv inputdir PG_ABS_SRCDIR
\set topic queue_rights
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
CREATE ROLE regress_queen_shop;
CREATE ROLE regress_queen_billing;
CREATE ROLE regress_queen_ops;
CREATE ROLE regress_queen_member IN ROLE regress_queen_shop, regress_queen_billing;
CREATE ROLE regress_queen_all;
GRANT USAGE ON SCHEMA test_queue_rights TO PUBLIC;
GRANT SELECT, INSERT, DELETE ON taken TO PUBLIC;
SELECT queen.grant_producer('regress_queen_shop', queue => 'orders');
SELECT queen.grant_consumer('regress_queen_billing', queue => 'orders', consumer_group => 'billing');
SELECT queen.grant_admin('regress_queen_ops', queue_prefix => 'orders.');
SELECT queen.grant_admin('regress_queen_all');
SELECT * FROM queen.list_grants() WHERE role LIKE 'regress_queen_%';

-- ---- every function ----

CREATE FUNCTION argument(name text, named text) RETURNS text LANGUAGE sql AS $$
	SELECT CASE name
		WHEN 'queue' THEN quote_literal(named)
		WHEN 'consumer_group' THEN '''g'''
		WHEN 'message' THEN '''1'''
		WHEN 'messages' THEN '''[1]'''
		WHEN 'jobs' THEN '''[{"message": 1}]'''
		WHEN 'key' THEN '''k'''
		WHEN 'dedup_key' THEN '''k'''
		WHEN 'payload' THEN '''\x00'''
		WHEN 'options' THEN '''{}'''
		WHEN 'kind' THEN '''log'''
		WHEN 'lines' THEN ''''''
		WHEN 'timer_key' THEN '''k'''
		WHEN 'prefix' THEN '''k'''
		WHEN 'cron' THEN '''@daily'''
		WHEN 'msg_offset' THEN '0'
		WHEN 'partition' THEN '''p'''
		WHEN 'at' THEN 'now()'
		WHEN 'code' THEN '''paused'''
		WHEN 'step' THEN '''s'''
		WHEN 'message_id' THEN 'gen_random_uuid()'
	END
$$;
CREATE FUNCTION call(routine oid, named text) RETURNS text LANGUAGE sql AS $$
	SELECT format('%s queen.%I(%s%s)', CASE p.prokind WHEN 'p' THEN 'CALL' ELSE 'SELECT' END, p.proname,
		string_agg(a.name || ' => ' || argument(a.name, named), ', ' ORDER BY a.i), CASE WHEN p.proname IN ('schedule', 'schedule_bytes') THEN ', delay => ''1 h''' END)
	FROM pg_proc p, unnest(p.proargnames) WITH ORDINALITY a (name, i) WHERE p.oid = routine AND a.i <= greatest(p.pronargs - p.pronargdefaults, 1) GROUP BY p.oid
$$;
-- What became of a call, which is rolled back.
CREATE FUNCTION outcome(call text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE call;
	RAISE SQLSTATE 'YY001';
EXCEPTION
	WHEN SQLSTATE 'YY001' THEN RETURN 'ok';
	WHEN insufficient_privilege THEN RETURN SQLERRM;
	WHEN OTHERS THEN RETURN 'another error';
END
$$;
CREATE VIEW named AS SELECT p.oid, p.proname::text AS routine, r.right_of FROM queen.list_rights() r JOIN pg_proc p ON p.proname = r.routine AND p.pronamespace = 'queen'::regnamespace
WHERE r.right_of <> 'owner' AND p.pronargs > 0 AND p.proargnames[1] = 'queue' AND p.prokind = 'f' AND r.routine <> 'declare_handler';
GRANT SELECT ON named TO PUBLIC;
GRANT EXECUTE ON FUNCTION queen.list_rights() TO PUBLIC;
SELECT queen.create_queue('orders.new'), queen.create_queue('other');
-- a new argument has to get a value above
SELECT routine FROM named WHERE call(oid, '') IS NULL;
-- These name none: they go by a lease or a receipt, show the queues that the role may use, or are not for such roles.
SELECT string_agg(r.routine, ' ' ORDER BY r.routine) FROM queen.list_rights() r WHERE r.right_of <> 'owner' AND r.routine NOT IN (SELECT routine FROM named);
SET client_min_messages = warning;
SET ROLE regress_queen_ops;
SELECT count(*) > 35 AS functions, count(*) FILTER (WHERE outcome(call(oid, 'orders.new')) ~ 'permission') AS refused_own,
	string_agg(routine, ' ') FILTER (WHERE outcome(call(oid, 'other')) IS DISTINCT FROM 'permission denied for queue "other"') AS not_refused,
	string_agg(routine, ' ') FILTER (WHERE outcome(call(oid, 'none')) IS DISTINCT FROM 'permission denied for queue "none"') AS not_refused_where_there_is_none
FROM named;
SELECT queue FROM queen.describe_queues();
-- One forbidden queue in a list refuses the call.
SELECT attempts($$SELECT queen.dequeue_any('{orders.none}')$$, $$SELECT queen.dequeue_any('{orders.none, none}')$$,
	$$SELECT queen.throughput('orders.new')$$, $$SELECT queen.throughput('other')$$, $$SELECT queen.throughput('none')$$);
CALL queen.wait_any('{orders.new, other}', timeout => '0');
SELECT attempts($$SELECT queen.unsubscribe(queen.optional(NULL), 'g')$$, $$CALL queen.maintain()$$, $$SELECT * FROM queen.status()$$, $$SELECT * FROM queen.list_grants()$$);
-- A role that is not limited notices nothing.
SET ROLE regress_queen_all;
SELECT count(*) FILTER (WHERE outcome(call(oid, 'other')) ~ 'permission') AS refused FROM named;
RESET ROLE;
RESET client_min_messages;

-- ---- a producer, a consumer group, and a member of both ----

SET ROLE regress_queen_shop;
SELECT count(queen.push('orders', to_jsonb(n))) FROM generate_series(1, 3) n;
SELECT attempts($$SELECT queen.push('orders.new', '1')$$, $$SELECT queen.push('order', '1')$$, $$SELECT queen.enqueue('jobs', '1')$$, $$SELECT queen.pop('orders')$$);
SET ROLE regress_queen_billing;
SELECT message FROM take('orders', 'billing');
SELECT queen.ack(lease());
SELECT attempts($$SELECT * FROM queen.pop('orders')$$, $$SELECT queen.subscribe('orders', 'other')$$, $$SELECT * FROM queen.lag('orders', 'other')$$, $$SELECT * FROM queen.pop('other', 'billing')$$,
	$$SELECT queen.push('orders', '1')$$, $$SELECT * FROM queen.pop_many('orders')$$, $$SELECT queen.push_many('orders', '{1}')$$);
CALL queen.wait('orders', 'other');
CALL queen.wait('other', 'billing');
CALL queen.wait_any('{orders, orders}', '{billing, other}', '0');
CALL queen.wait_any('{orders}', '{billing}', '0');
SELECT attempts($$SELECT queen.list_messages('orders')$$, $$SELECT queen.follow('orders', after => 'now')$$, $$SELECT queen.list_partitions('orders')$$,
	$$SELECT queen.list_partitions('orders', consumer_group => 'billing')$$, $$SELECT queen.list_partitions('orders', consumer_group => 'other')$$);
SELECT message FROM queen.peek('orders');
SET ROLE regress_queen_member;
SELECT count(queen.push('orders', '4')), count(*) FROM queen.pop('orders', 'billing', auto_ack => true);
SELECT attempts($$SELECT queen.push('other', '1')$$, $$SELECT * FROM queen.pop('orders')$$);
RESET ROLE;
-- What a member has through a role that is not limited holds for all queues.
GRANT regress_queen_all TO regress_queen_member;
SET ROLE regress_queen_member;
SELECT count(queen.push('other', '1'));
RESET ROLE;
REVOKE regress_queen_all FROM regress_queen_member;
SET ROLE regress_queen_member;
SELECT attempt($$SELECT queen.push('other', '1')$$);
RESET ROLE;
-- A SECURITY DEFINER function has the rights of its owner.
CREATE FUNCTION outbox() RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog AS $$ SELECT count(queen.push('orders', '5')) $$;
ALTER FUNCTION outbox() OWNER TO regress_queen_shop;
SET ROLE regress_queen_billing;
SELECT outbox();
RESET ROLE;

-- ---- changes ----

-- Further queues are added; what is revoked is revoked at once.
SELECT queen.grant_producer('regress_queen_shop', queue => 'returns');
SET ROLE regress_queen_shop;
SELECT count(queen.push('returns', '1')), count(queen.push('orders', '1'));
RESET ROLE;
SELECT queen.revoke_producer('regress_queen_shop', queue => 'orders');
SET ROLE regress_queen_shop;
SELECT count(queen.push('returns', '1'));
SELECT attempt($$SELECT queen.push('orders', '1')$$);
RESET ROLE;
-- A right for all queues replaces those for single ones; to be limited again it has to be revoked.
SELECT queen.grant_producer('regress_queen_shop');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_shop';
SET ROLE regress_queen_shop;
SELECT count(queen.push('other', '1'));
RESET ROLE;
SELECT attempts($$SELECT queen.grant_producer('regress_queen_shop', queue => 'orders')$$, $$SELECT queen.revoke_producer('regress_queen_shop', queue => 'orders')$$,
	$$SELECT queen.grant_consumer('regress_queen_all', queue_prefix => 'orders')$$);
SELECT queen.revoke_producer('regress_queen_shop');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_shop';
SELECT has_schema_privilege('regress_queen_shop', 'queen', 'USAGE') AS schema, has_type_privilege('regress_queen_shop', 'queen.queue_grant', 'USAGE') AS type;
-- One right for all queues, another one for a queue.
SELECT queen.grant_producer('regress_queen_shop');
SELECT queen.grant_consumer('regress_queen_shop', queue => 'orders');
SET ROLE regress_queen_shop;
SELECT count(queen.push('other', '1')), (SELECT count(*) FROM queen.peek('orders')) > 0 AS orders;
SELECT attempt($$SELECT * FROM queen.peek('other')$$);
RESET ROLE;
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_shop';
SELECT queen.revoke_consumer('regress_queen_shop', queue => 'orders');
SET ROLE regress_queen_shop;
SELECT attempt($$SELECT * FROM queen.peek('orders')$$), count(queen.push('other', '1'));
RESET ROLE;
-- A producer and consumer of all queues can become the admin of one, and cease to be it.
SELECT queen.grant_consumer('regress_queen_shop'), queen.grant_admin('regress_queen_shop', queue => 'orders');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_shop';
SET ROLE regress_queen_shop;
SELECT queen.has_right('admin', 'orders') AS own, queen.has_right('pause', 'other') AS other, queen.has_right('consumer', 'other') AS consumes;
RESET ROLE;
SELECT queen.revoke_admin('regress_queen_shop', queue => 'orders');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_shop';
SELECT queen.revoke_consumer('regress_queen_shop');
-- A role that is renamed keeps what it has, and a new one of an old name has nothing of the former.
ALTER ROLE regress_queen_ops RENAME TO regress_queen_operators;
CREATE ROLE regress_queen_ops;
GRANT USAGE ON SCHEMA queen TO regress_queen_ops;
GRANT EXECUTE ON FUNCTION queen.purge_queue TO regress_queen_ops;
SET ROLE regress_queen_operators;
SELECT queen.purge_queue('orders.new');
SELECT attempt($$SELECT queen.purge_queue('other')$$);
SET ROLE regress_queen_ops;
SELECT queen.purge_queue('other');
RESET ROLE;
DROP OWNED BY regress_queen_ops;
DROP ROLE regress_queen_ops;
-- What is revoked from one right leaves the other limited.
SELECT queen.grant_consumer('regress_queen_billing', queue => 'returns');
SELECT queen.grant_producer('regress_queen_billing', queue => 'returns');
SELECT queen.revoke_producer('regress_queen_billing', queue => 'returns');
SET ROLE regress_queen_billing;
SELECT count(*) FROM queen.peek('returns');
SELECT attempt($$SELECT * FROM queen.peek('other')$$);
RESET ROLE;
-- Without the consumer group it revokes that of all.
SELECT queen.revoke_consumer('regress_queen_billing', queue => 'orders');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_billing';
-- The role's function without the type's USAGE, or that without the function, as a restore may leave them: the role has no more than before.
REVOKE USAGE ON TYPE queen.queue_grant FROM regress_queen_billing;
SET ROLE regress_queen_billing;
SELECT attempts($$SELECT * FROM queen.peek('returns')$$, $$SELECT * FROM queen.peek('other')$$);
RESET ROLE;
GRANT USAGE ON TYPE queen.queue_grant TO regress_queen_billing;
BEGIN;
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA queen_roles FROM regress_queen_billing;
SET LOCAL ROLE regress_queen_billing;
SELECT attempts($$SELECT * FROM queen.peek('returns')$$, $$SELECT * FROM queen.peek('other')$$);
ROLLBACK;
DROP OWNED BY regress_queen_billing;
DROP ROLE regress_queen_billing;
CREATE ROLE regress_queen_billing;
SELECT queen.grant_producer('regress_queen_billing', queue => 'orders');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_billing';

-- A function that was granted by hand stays, for all queues, and is no right of more than that.
CREATE ROLE regress_queen_hand;
GRANT USAGE ON SCHEMA queen TO regress_queen_hand;
GRANT EXECUTE ON FUNCTION queen.count_jobs TO regress_queen_hand;
SELECT queen.grant_producer('regress_queen_hand', queue => 'orders');
SELECT * FROM queen.list_grants() WHERE role = 'regress_queen_hand';
SELECT queen.create_queue('jobs', 'work');
SET ROLE regress_queen_hand;
SELECT count(*) FROM queen.count_jobs('jobs');
SELECT attempt($$SELECT queen.push('other', '1')$$);
RESET ROLE;
SELECT attempt($$SELECT queen.grant_consumer('regress_queen_hand', queue => 'orders')$$);
DROP OWNED BY regress_queen_hand;
DROP ROLE regress_queen_hand;
-- An admin is a producer, too.
SELECT attempt($$SELECT queen.revoke_producer('regress_queen_operators', queue => 'orders.new')$$);

SELECT attempts($$SELECT queen.grant_producer('regress_queen_billing', queue => '')$$, $$SELECT queen.grant_admin('regress_queen_billing', 'a', 'b')$$);

REVOKE EXECUTE ON FUNCTION queen.list_rights() FROM PUBLIC;
DROP FUNCTION outbox();
DROP OWNED BY regress_queen_shop, regress_queen_billing, regress_queen_operators, regress_queen_all;
DROP ROLE regress_queen_shop, regress_queen_billing, regress_queen_operators, regress_queen_member, regress_queen_all;
