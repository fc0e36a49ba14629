-- queen--1.3--1.4.sql: what ALTER EXTENSION queen UPDATE runs on version 1.3. It must end in what a fresh install of 1.4 makes.
\echo Use "ALTER EXTENSION queen UPDATE TO '1.4'" to load this file. \quit

-- Take locks in the order in which calls do, to avoid deadlocks. LOCK TABLE refuses a sequence, so that is locked by a
-- change that changes nothing.
DO $$
DECLARE
	awaited regclass;
BEGIN
	LOOP
		BEGIN
			awaited := NULL;
			ALTER SEQUENCE queen.queue_ids SET LOGGED; -- every call that writes locks it first
			-- a transaction that has read one of these may be waiting to write
			FOR awaited IN SELECT oid FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' ORDER BY oid LOOP
				EXECUTE format('LOCK TABLE %s NOWAIT', awaited);
			END LOOP;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF awaited IS NULL THEN
				RAISE; -- the caller's lock_timeout
			END IF;
		END;
		-- wait for that transaction while holding nothing, and release the lock again
		BEGIN
			EXECUTE format('LOCK TABLE %s', awaited);
			RAISE EXCEPTION 'release';
		EXCEPTION WHEN raise_exception THEN
			NULL;
		END;
	END LOOP;
END
$$;

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

SET LOCAL search_path = pg_catalog, pg_temp;

-- Before 1.3, visibility_timeout and lease_time also said how long a silent worker keeps its messages. Queues that never ran under 1.3
-- keep that meaning. They are known by the list of members that the update to 1.3 has left in this transaction.
DO $$
DECLARE
	members oid[] := nullif(current_setting('queen_update.members', true), '');
	chosen bigint[] := ARRAY(
		SELECT queue_id FROM queen.queues
		WHERE coalesce(visibility_timeout, lease_time) < 300000000 AND more_options -> 'worker_timeout' IS NULL);
BEGIN
	IF chosen <> '{}' AND 'queen.queues'::regclass::oid = ANY (members) AND 'queen.handlers'::regclass::oid <> ALL (members) THEN
		UPDATE queen.queues SET more_options = coalesce(more_options, '{}') || '{"worker_timeout": 0}' WHERE queue_id = ANY (chosen);
	END IF;
END
$$;
