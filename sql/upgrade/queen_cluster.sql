-- What ALTER EXTENSION queen_cluster UPDATE runs. It must end in what a new installation has.
-- tools/cluster_update_script.awk makes one script of it for each old version.
\echo Use "ALTER EXTENSION queen_cluster UPDATE" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- from: 1.1
ALTER TABLE queen_cluster.outbox ADD job jsonb, ADD holds_up name;
UPDATE queen_cluster.outbox SET retry_at = NULL WHERE retry_at IS NOT NULL;
DROP INDEX queen_cluster.outbox_failed_idx;
CREATE INDEX outbox_ready_idx ON queen_cluster.outbox (queen_cluster.bucket(queue, partition), id) WHERE retry_at IS NULL;
CREATE INDEX outbox_failed_idx ON queen_cluster.outbox (tenant, queue, partition, holds_up, id) WHERE retry_at IS NOT NULL;
CREATE INDEX outbox_retry_idx ON queen_cluster.outbox (retry_at DESC, id) WHERE retry_at IS NOT NULL;
CREATE INDEX spent_tokens_idx ON queen_proxy.spent_tokens (spent_at);
CREATE TRIGGER changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen_proxy.nodes EXECUTE FUNCTION queen_node.changed();
ALTER TABLE queen_proxy.nodes ENABLE ALWAYS TRIGGER changed;

ALTER TABLE queen_node.membership ADD least_epoch bigint NOT NULL DEFAULT 0, ADD epochs jsonb NOT NULL DEFAULT '{}', ADD timeline text;
ALTER TABLE queen_node.buckets ADD arrived_at timestamptz NOT NULL DEFAULT now();
ALTER TABLE queen_node.departure ADD tokens_to xid8 NOT NULL DEFAULT '0';
ALTER TABLE queen_node.forwarded ADD added_in xid8 NOT NULL DEFAULT pg_current_xact_id();
CREATE INDEX forwarded_added_idx ON queen_node.forwarded (added_in);

ALTER TABLE queen_cluster.outbox ALTER message SET STATISTICS 0, ALTER headers SET STATISTICS 0, ALTER last_error SET STATISTICS 0, ALTER job SET STATISTICS 0;

-- ALTER TYPE discards the samples that exist, and rewrites nothing.
DO $$
BEGIN
	IF EXISTS (SELECT FROM pg_stats WHERE (schemaname, tablename) = ('queen_cluster', 'outbox')) THEN
		ALTER TABLE queen_cluster.outbox ALTER message TYPE jsonb, ALTER headers TYPE jsonb, ALTER last_error TYPE text;
	END IF;
EXCEPTION WHEN feature_not_supported THEN
	RAISE WARNING 'pg_stats still shows samples of table queen_cluster.outbox' USING DETAIL = format('They could not be discarded: %s.', SQLERRM),
		HINT = 'Remove what uses the columns, run ALTER TABLE queen_cluster.outbox ALTER message TYPE jsonb, ALTER headers TYPE jsonb, ALTER last_error TYPE text, and put it back.';
END
$$;

GRANT SELECT (holds_up) ON queen_cluster.outbox TO pg_monitor;
-- pg_dump would leave out grants that an update makes.
CREATE FUNCTION pg_temp.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_run_outside_extension';
SELECT pg_temp.run_outside_extension(format('GRANT USAGE ON SCHEMA queen_cluster TO %s', a.grantee::regrole))
FROM pg_namespace n, aclexplode(n.nspacl) a WHERE n.nspname = 'queen_node' AND a.privilege_type = 'USAGE' AND a.grantee <> 0;
SELECT pg_temp.run_outside_extension(format('GRANT INSERT (job) ON queen_cluster.outbox TO %s', a.grantee::regrole))
FROM pg_attribute c, aclexplode(c.attacl) a
WHERE c.attrelid = 'queen_cluster.outbox'::regclass AND c.attname = 'message' AND a.privilege_type = 'INSERT' AND a.grantee <> 0;
DROP FUNCTION pg_temp.run_outside_extension(text);

-- from: all
-- Each routine gets a setting, which CREATE OR REPLACE removes. Those that keep it are dropped below.
-- CREATE OR REPLACE cannot change arguments or a result, so some calls and their row types make way for their successors.
DO $$
DECLARE
	changed CONSTANT text := '^((call_|send_|all_)?pg_stat_queen_(queues|groups|limits)(_row)?|send_version|cut_page|check_job|check_push_many|'
		'(call_|send_|all_|route_)?((search|retry|delete)_dead|seek|seek_to_time|push_many|enqueue(_bytes|_array|_outbox)?))$';
	member record;
BEGIN
	FOR member IN
		SELECT o.* FROM pg_depend d JOIN pg_extension e ON (e.tableoid, e.oid) = (d.refclassid, d.refobjid) JOIN (
			SELECT tableoid, oid, 'ROUTINE', oid::regprocedure::text, proname FROM pg_proc
			UNION ALL SELECT tableoid, oid, 'TYPE', oid::regtype::text, typname FROM pg_type WHERE typnamespace = 'queen_proxy'::regnamespace AND typtype = 'c'
		) o (class, oid, kind, identity, name) ON (o.class, o.oid) = (d.classid, d.objid)
		WHERE e.extname = 'queen_cluster' AND d.deptype = 'e'
	LOOP
		IF member.kind = 'ROUTINE' THEN
			EXECUTE format('ALTER ROUTINE %s SET queen_update.is_old = on', member.identity);
		END IF;
		IF member.name ~ changed THEN
			EXECUTE format('ALTER %s %s RENAME TO %I', member.kind, member.identity, 'old_' || member.name);
		END IF;
	END LOOP;
END
$$;

-- routines as installed

DO $$
DECLARE
	dependents text;
BEGIN
	EXECUTE 'DROP ROUTINE ' || (SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc WHERE 'queen_update.is_old=on' = ANY (proconfig));
	EXECUTE 'DROP TYPE ' || (
		SELECT string_agg(t.oid::regtype::text, ', ') FROM pg_type t
		WHERE t.typnamespace = 'queen_proxy'::regnamespace AND t.typtype = 'c' AND t.typname LIKE '%\_row' AND NOT EXISTS (SELECT FROM pg_proc WHERE prorettype = t.oid));
EXCEPTION WHEN dependent_objects_still_exist THEN
	GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
	RAISE EXCEPTION 'cannot update queen_cluster because other objects depend on functions that it drops'
		USING ERRCODE = 'dependent_objects_still_exist', DETAIL = dependents, HINT = 'Change or drop these objects, and update again.';
END
$$;

-- from: 1.1
UPDATE queen_node.membership SET timeline = queen_node.timeline();

-- from: 1.1 1.2
CREATE EVENT TRIGGER queen_cluster_first_mapping ON ddl_command_start WHEN TAG IN ('CREATE USER MAPPING') EXECUTE FUNCTION queen_proxy.prepare_user_mapping();

-- A connection's options used to replace queen's. Now they are added, which a pooler may refuse.
DO $$
DECLARE
	n integer;
BEGIN
	PERFORM queen_proxy.update_server() FROM pg_foreign_server WHERE srvname = 'queen_cluster';
	FOR n IN SELECT number FROM queen_proxy.nodes WHERE queen_proxy.keywords(connection) ->> 'options' <> '' LOOP
		BEGIN
			PERFORM queen_proxy.fit_options(n);
		EXCEPTION WHEN connection_exception THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('Its options were not tried.', SQLSTATE),
				HINT = 'If it is behind a pooler, call queen_cluster.add_node() for it again.';
		END;
	END LOOP;
END
$$;

-- from: all
-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
