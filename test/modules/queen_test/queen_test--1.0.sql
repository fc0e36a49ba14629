\echo Use "CREATE EXTENSION queen_test" to load this file. \quit

CREATE FUNCTION queen_test_close_gate() RETURNS void LANGUAGE C VOLATILE AS 'MODULE_PATHNAME';
COMMENT ON FUNCTION queen_test_close_gate() IS
'Until this transaction ends, a commit that has notified (NOTIFY) waits behind all PRE_COMMIT callbacks: with its pushes written and itself still running. It can be cancelled, terminated or killed there.';

CREATE FUNCTION queen_test_run_at_commit(query text) RETURNS void LANGUAGE C VOLATILE STRICT AS 'MODULE_PATHNAME';
COMMENT ON FUNCTION queen_test_run_at_commit(text) IS
'Run a query in this library''s PRE_COMMIT callback. It runs after that of queen, unless the transaction has not used queen before and queen was loaded first.';

CREATE FUNCTION queen_test_fail_at_commit() RETURNS void LANGUAGE C VOLATILE AS 'MODULE_PATHNAME';
COMMENT ON FUNCTION queen_test_fail_at_commit() IS
'Raise an error from this library''s PRE_COMMIT callback, after what it runs there.';

CREATE FUNCTION queen_test_pause_at_end() RETURNS void LANGUAGE C VOLATILE AS 'MODULE_PATHNAME';
COMMENT ON FUNCTION queen_test_pause_at_end() IS
'When this transaction has ended, and before queen learns of that, the session stands still while the data directory has a file "paused".';

CREATE FUNCTION queen_test_lock_partition(partition_id bigint) RETURNS void LANGUAGE C VOLATILE STRICT AS '$libdir/queen', 'queen_lock_partition';
COMMENT ON FUNCTION queen_test_lock_partition(bigint) IS
'Lock a partition against appends until this transaction ends, as retention does.';

CREATE FUNCTION queen_test_lock_seeks(partition_id bigint) RETURNS void LANGUAGE C VOLATILE STRICT AS 'MODULE_PATHNAME';
COMMENT ON FUNCTION queen_test_lock_seeks(bigint) IS
'Hold the lock under which queen moves cursors of a partition back until this transaction ends.';

CREATE FUNCTION queen_test_dropped_step(INOUT dropped_id bigint, INOUT next_partition bigint) LANGUAGE C VOLATILE STRICT AS '$libdir/queen', 'queen_dropped_step';
COMMENT ON FUNCTION queen_test_dropped_step(bigint, bigint) IS
'A piece of cleaning up what was dropped, from where a pass stands; answers where it stands then, nulls when there is nothing to do now.';

CREATE FUNCTION queen_test_changes(INOUT "position" bigint, OUT overrun boolean, OUT queue_id bigint, OUT partition_id bigint) RETURNS SETOF record LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_changes';
COMMENT ON FUNCTION queen_test_changes(bigint) IS
'A step of reading the change feed from a position: each row has the position behind the step; one without ids when there is nothing. A null position answers where a reader begins.';

CREATE FUNCTION queen_test_attend(milliseconds integer) RETURNS integer LANGUAGE C VOLATILE STRICT AS '$libdir/queen', 'queen_attend';
COMMENT ON FUNCTION queen_test_attend(integer) IS
'Be the pulse of this database for a time, in place of the worker: wake who is due, meet deadlines. Answers how many ticks that took.';

CREATE FUNCTION queen_test_retired_groups_step() RETURNS boolean LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_retired_groups_step';
COMMENT ON FUNCTION queen_test_retired_groups_step() IS
'Delete cursors of a group that was unsubscribed, in up to 1,000 partitions; false when there is nothing to do now.';

CREATE FUNCTION queen_test_retention_watch_step(OUT next bigint, OUT partitions bigint, OUT queued bigint, OUT walks bigint, OUT walking boolean) LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_retention_watch_step';
COMMENT ON FUNCTION queen_test_retention_watch_step() IS
'A step of the retention watch, in this session''s memory: in how many microseconds the next one is due, partitions known, those that are due some time, walks begun, and whether one is under way.';

CREATE FUNCTION queen_test_ring_floor_step() RETURNS bigint LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_ring_floor_step';
COMMENT ON FUNCTION queen_test_ring_floor_step() IS
'Walks for the rings of the hot-list whose floors are due; in how many microseconds to come again.';

CREATE FUNCTION queen_test_false_clear(queue_id bigint, group_id bigint, partition_id bigint) RETURNS boolean LANGUAGE C VOLATILE STRICT AS '$libdir/queen', 'queen_false_clear';
COMMENT ON FUNCTION queen_test_false_clear(bigint, bigint, bigint) IS
'Make the hot-list forget a ready partition that has work; false when it is not ready.';

CREATE FUNCTION queen_test_option_rows(OUT name text, OUT kind text, OUT type text, OUT minimum bigint, OUT maximum bigint, OUT meaning text) RETURNS SETOF record LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_option_rows';
COMMENT ON FUNCTION queen_test_option_rows() IS
'The rows of queue_options.inc.';

CREATE FUNCTION queen_test_use_xids(count integer) RETURNS void LANGUAGE C VOLATILE STRICT AS 'MODULE_PATHNAME';
COMMENT ON FUNCTION queen_test_use_xids(integer) IS
'Use up so many transaction ids, much faster than transactions would.';

CREATE FUNCTION queen_test_count_locks() RETURNS void LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_count_locks';
COMMENT ON FUNCTION queen_test_count_locks() IS
'Start counting this session''s locks from zero, for the next two functions.';

CREATE FUNCTION queen_test_fast_path(OUT held bigint, OUT peak bigint) LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_fast_path';
COMMENT ON FUNCTION queen_test_fast_path() IS
'The fast-path slots for relation locks that are in use, and the most that were at one time. From PostgreSQL 18 on, peak is the sum of the peaks of the groups of slots.';

CREATE FUNCTION queen_test_lwlocks(OUT tranche text, OUT address bigint, OUT exclusive boolean, OUT times bigint) RETURNS SETOF record LANGUAGE C VOLATILE AS '$libdir/queen', 'queen_lwlocks';
COMMENT ON FUNCTION queen_test_lwlocks() IS
'Stop counting, and list the LWLocks that queen''s own code has taken.';

CREATE PROCEDURE queen_test_reset() LANGUAGE plpgsql AS $$
DECLARE
	relation regclass;
	command text;
	not_copied text[] := ARRAY(
		SELECT format('%s; ALTER TABLE queen.log_segments ENABLE ALWAYS TRIGGER %I', pg_get_triggerdef(oid), tgname)
		FROM pg_trigger WHERE tgrelid = 'queen.log_segments'::regclass
		UNION ALL
		SELECT format('ALTER TABLE queen.log_segments SET (%s, toast.%s), ALTER blob SET STATISTICS 0',
			array_to_string(heap.reloptions, ', '), array_to_string(toast.reloptions, ', toast.'))
		FROM pg_class heap JOIN pg_class toast ON toast.oid = heap.reltoastrelid WHERE heap.oid = 'queen.log_segments'::regclass);
	members regclass[] := ARRAY(
		SELECT objid FROM pg_depend
		WHERE refclassid = 'pg_namespace'::regclass AND refobjid = 'queen'::regnamespace AND classid = 'pg_class'::regclass);
BEGIN
	-- Shared memory and the sessions' caches know an installation by the oid of this table, so they start empty, too.
	ALTER EXTENSION queen DROP TABLE queen.log_segments;
	ALTER TABLE queen.log_segments SET SCHEMA public;
	CREATE TABLE queen.log_segments (LIKE public.log_segments INCLUDING ALL);
	DROP TABLE public.log_segments;
	ALTER EXTENSION queen ADD TABLE queen.log_segments;
	FOREACH command IN ARRAY not_copied LOOP
		EXECUTE command;
	END LOOP;

	-- queen.messages comes last, because its trigger subtracts the counts that it finds.
	FOR relation IN SELECT oid FROM pg_class WHERE oid = ANY (members) AND relkind = 'r' ORDER BY relname = 'messages' LOOP
		CONTINUE WHEN pg_relation_size(relation) = 0;
		EXECUTE format('TRUNCATE %s', relation);
	END LOOP;
	PERFORM setval(seqrelid, seqstart, false) FROM pg_sequence
	WHERE seqrelid = ANY (members) AND seqrelid <> 'queen.channel_secret'::regclass;
END
$$;
COMMENT ON PROCEDURE queen_test_reset() IS
'Make queen an empty, new installation, much faster than dropping and creating it. What a test has added to its tables stays, and a dump would lack queen.log_segments.';

CREATE FUNCTION queen_test_extend_slowly(regclass) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_extend_slowly';
COMMENT ON FUNCTION queen_test_extend_slowly(regclass) IS
'Holds the lock for extending an index until another session has waited 0.2 s for it.';
