-- What ALTER EXTENSION queen UPDATE runs. It must end in what a new installation has: see sql/README.md.
\echo Use "ALTER EXTENSION queen UPDATE" to load this file. \quit

SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL default_tablespace = '';
SET LOCAL standard_conforming_strings = on;
SET LOCAL quote_all_identifiers = off;
-- Definitions of users' objects are printed and parsed again, and their constants must stay the same.
SET LOCAL datestyle = iso;
SET LOCAL extra_float_digits = 3;

-- Take locks in the order in which calls do, to avoid deadlocks. LOCK TABLE refuses a sequence and goes through a view, so these
-- are locked by changes that change nothing.
DO $$
DECLARE
	callers_timeout CONSTANT text := current_setting('lock_timeout');
	awaited text;
BEGIN
	LOOP
		BEGIN
			awaited := NULL;
			ALTER SEQUENCE queen.queue_ids SET LOGGED; -- every call that writes locks it first
			-- a transaction that has read one of these may be waiting to write
			SET LOCAL lock_timeout = '1ms';
			FOR awaited IN
				SELECT CASE relkind WHEN 'v' THEN format('ALTER VIEW %s OWNER TO %s', oid::regclass, relowner::regrole) ELSE format('LOCK TABLE %s', oid::regclass) END
				FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind IN ('r', 'v') ORDER BY relkind DESC, oid
			LOOP
				EXECUTE awaited;
			END LOOP;
			PERFORM set_config('lock_timeout', callers_timeout, true);
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF awaited IS NULL THEN
				RAISE; -- the caller's lock_timeout
			END IF;
		END;
		-- wait for that transaction while holding nothing, and release the lock again
		BEGIN
			EXECUTE awaited;
			RAISE EXCEPTION 'release';
		EXCEPTION WHEN raise_exception THEN
			NULL;
		END;
	END LOOP;
END
$$;

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);
