-- queen--1.1--1.2.sql: what ALTER EXTENSION queen UPDATE runs on version 1.1. It must end in what a fresh install of 1.2 makes.
\echo Use "ALTER EXTENSION queen UPDATE TO '1.2'" to load this file. \quit

-- Take locks in the order in which calls do, to avoid deadlocks. LOCK TABLE refuses sequences and goes through views,
-- so these are locked by changes that change nothing.
DO $$
BEGIN
	LOOP
		DECLARE
			writers_ended boolean := false;
		BEGIN
			ALTER SEQUENCE queen.queue_ids SET LOGGED; -- every call that writes locks it first
			ALTER VIEW queen.pg_stat_queen_blocked RESET (check_option);
			writers_ended := true;
			-- a transaction that has read these may be waiting to write
			LOCK TABLE queen.queues, queen.messages NOWAIT;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT writers_ended THEN
				RAISE; -- the caller's lock_timeout
			END IF;
			PERFORM pg_catalog.pg_sleep(0.1);
		END;
	END LOOP;
END
$$;

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);
