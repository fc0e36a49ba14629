-- Routed functions in which a null argument means "all" begin in src/filters.cpp, which refuses a null that a query left.
-- Their bodies become queen_proxy.route_NAME.
DO $install$
DECLARE
	f record;
BEGIN
	FOR f IN
		SELECT oid, proname FROM pg_proc
		WHERE pronamespace = 'queen_cluster'::regnamespace
			AND proname = ANY ('{ack, cancel_jobs, delete_dead, nack, purge_dead, redrive, retry_dead, seek, seek_to_end, seek_to_time, skip, throughput, unsubscribe}')
	LOOP
		EXECUTE regexp_replace(pg_get_functiondef(f.oid), 'queen_cluster\.', 'queen_proxy.route_');
		EXECUTE format('CREATE OR REPLACE FUNCTION queen_cluster.%s(%s) RETURNS %s LANGUAGE C AS %L, %L',
			f.proname, pg_get_function_arguments(f.oid), pg_get_function_result(f.oid), 'MODULE_PATHNAME', 'queen_cluster_check_filters');
	END LOOP;
END
$install$;
