-- queen_cluster--1.2--1.4.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.2. It must end in what a fresh install of 1.4 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.4'" to load this file. \quit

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

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- routines as installed

CREATE EVENT TRIGGER queen_cluster_first_mapping ON ddl_command_start WHEN TAG IN ('CREATE USER MAPPING') EXECUTE FUNCTION queen_proxy.prepare_user_mapping();
SELECT queen_proxy.update_connections() FROM pg_foreign_server WHERE srvname = 'queen_cluster';

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
