-- queen_cluster--1.3--1.4.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.3. It must end in what a fresh install of 1.4 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.4'" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- routines as installed

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
