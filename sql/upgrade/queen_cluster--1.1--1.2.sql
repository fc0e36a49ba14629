-- queen_cluster--1.1--1.2.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.1. It must end in what a fresh install of 1.2 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.2'" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- routines as installed

ALTER TABLE queen_cluster.outbox ALTER message SET STATISTICS 0, ALTER headers SET STATISTICS 0, ALTER last_error SET STATISTICS 0;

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

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
