-- queen_cluster--1.1--1.4.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.1. It must end in what a fresh install of 1.4 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.4'" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- The proxy's tables come first: in a database that is also a node, the forwarder holds the outbox while it waits for its own node.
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

-- routines as installed

UPDATE queen_node.membership SET timeline = queen_node.timeline();
CREATE EVENT TRIGGER queen_cluster_first_mapping ON ddl_command_start WHEN TAG IN ('CREATE USER MAPPING') EXECUTE FUNCTION queen_proxy.prepare_user_mapping();
SELECT queen_proxy.update_connections() FROM pg_foreign_server WHERE srvname = 'queen_cluster';
GRANT SELECT (holds_up) ON queen_cluster.outbox TO pg_monitor;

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

-- pg_dump would leave out grants that an update makes.
CREATE FUNCTION pg_temp.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_run_outside_extension';
SELECT pg_temp.run_outside_extension(format('GRANT USAGE ON SCHEMA queen_cluster TO %s', a.grantee::regrole))
FROM pg_namespace n, aclexplode(n.nspacl) a WHERE n.nspname = 'queen_node' AND a.privilege_type = 'USAGE' AND a.grantee <> 0;
SELECT pg_temp.run_outside_extension(format('GRANT INSERT (job) ON queen_cluster.outbox TO %s', a.grantee::regrole))
FROM pg_attribute c, aclexplode(c.attacl) a
WHERE c.attrelid = 'queen_cluster.outbox'::regclass AND c.attname = 'message' AND a.privilege_type = 'INSERT' AND a.grantee <> 0;
DROP FUNCTION pg_temp.run_outside_extension(text);

-- The outbox is compressed as jobs are, unless it has a method of its own.
DO $$
DECLARE
	content name;
BEGIN
	FOR content IN
		SELECT attname FROM pg_attribute own JOIN pg_attribute job USING (attname, atttypid)
		WHERE own.attrelid = 'queen_cluster.outbox'::regclass AND own.attcompression = '' AND job.attrelid = 'queen.messages'::regclass AND job.attcompression = 'l'
	LOOP
		EXECUTE format('ALTER TABLE queen_cluster.outbox ALTER %I SET COMPRESSION lz4', content);
	END LOOP;
END
$$;

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
