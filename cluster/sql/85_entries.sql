-- The frequent functions, and those in which a null argument means "all", begin in src/entry.cpp. Their bodies become queen_proxy.route_NAME.
DO $install$
DECLARE
	f record;
BEGIN
	FOR f IN
		SELECT oid, proname, CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END AS kind FROM pg_proc
		WHERE pronamespace = 'queen_cluster'::regnamespace AND proname = ANY ('{
			push, push_batch, push_bytes, push_many, enqueue, enqueue_bytes, enqueue_batch, enqueue_array, pop, pop_many, dequeue, dequeue_many,
			ack, ack_all, nack, extend, extend_all, release, release_all,
			change_visibility, complete, complete_batch, fail, postpone, requeue, requeue_batch, retry,
			cancel_jobs, delete_dead, dismiss_problem, erase, pause, resume, retry_dead, run_job, seek, seek_to_end, seek_to_time, skip, unsubscribe}')
	LOOP
		EXECUTE regexp_replace(pg_get_functiondef(f.oid), 'queen_cluster\.', 'queen_proxy.route_');
		EXECUTE format('CREATE OR REPLACE %s queen_cluster.%s(%s) %s LANGUAGE C AS %L, %L',
			f.kind, f.proname, pg_get_function_arguments(f.oid), 'RETURNS ' || pg_get_function_result(f.oid), 'MODULE_PATHNAME', 'queen_cluster_entry');
	END LOOP;
END
$install$;

