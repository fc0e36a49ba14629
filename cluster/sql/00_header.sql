-- queen_cluster: the install script is assembled from cluster/sql, in the order of the names. cluster/README.md has the design.

\echo Use "CREATE EXTENSION queen_cluster" to load this file. \quit

-- Most routines are generated from queen's catalog, so an older queen would leave some out for good.
DO $$
BEGIN
	IF (SELECT string_to_array(extversion, '.')::integer[] < '{2,0}' FROM pg_extension WHERE extname = 'queen') THEN
		RAISE EXCEPTION 'queen_cluster needs version 2.0 of queen' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Run ALTER EXTENSION queen UPDATE.';
	END IF;
END
$$;

CREATE SCHEMA queen_cluster;
COMMENT ON SCHEMA queen_cluster IS 'The functions of queen over several servers. Each call commits on its node, even if the caller rolls back.';
CREATE SCHEMA queen_proxy;
COMMENT ON SCHEMA queen_proxy IS 'Internals of queen_cluster that run on a proxy.';
CREATE SCHEMA queen_node;
COMMENT ON SCHEMA queen_node IS 'Internals of queen_cluster that run on a node.';

