-- Watching all nodes from a proxy. A node that is away does not hide the others.

CREATE FUNCTION queen_cluster.list_nodes()
RETURNS TABLE (node integer, state text, buckets bigint, moving bigint, lag bigint, dead bigint, timers bigint, connection text, error text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	detail text;
BEGIN
	-- so that a node that is out of date says so
	PERFORM queen_proxy.refresh_map(false) WHERE queen_proxy.node_numbers(false) <> '{}';
	FOR node, connection IN SELECT n.number, n.connection FROM queen_proxy.nodes n ORDER BY 1 LOOP
		BEGIN
			SELECT 'up', s.buckets, s.moving, s.lag, s.dead, s.timers, NULL INTO state, buckets, moving, lag, dead, timers, error
			FROM queen_proxy.summary(node) s;
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
			SELECT CASE WHEN SQLSTATE LIKE '08%' THEN 'away' ELSE 'failing' END, NULL, NULL, NULL, NULL, NULL, concat_ws(': ', SQLERRM, nullif(detail, ''))
			INTO state, buckets, moving, lag, dead, timers, error;
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
COMMENT ON FUNCTION queen_cluster.list_nodes() IS
'Returns each node with its state: up, or away or failing with an error. moving: buckets that are leaving it. lag (uncompleted messages, once for each group), dead and timers are those of all tenants at the last collection.';

CREATE FUNCTION queen_cluster.list_moves()
RETURNS TABLE (source integer, target integer, buckets integer[], step text, active_at timestamptz) LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT node, s.target, leaving, CASE leaving_state WHEN 'open' THEN 'copying' ELSE leaving_state END, touched_at
	FROM queen_proxy.standings(queen_proxy.node_numbers(false)) s WHERE s.target IS NOT NULL
$$;
COMMENT ON FUNCTION queen_cluster.list_moves() IS
'Returns the moves of buckets that have not ended, from the nodes that can be reached. step is copying, draining (no deliveries) or frozen (no pushes either).';

CREATE FUNCTION queen_proxy.hints_received(node integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_hints_received';

CREATE FUNCTION queen_proxy.list_hints()
RETURNS TABLE (node integer, sent bigint, received bigint, coalesced bigint, dropped bigint) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	FOREACH node IN ARRAY queen_proxy.node_numbers(false) LOOP
		SELECT queen_proxy.hints_received(node), NULL, NULL, NULL INTO received, sent, coalesced, dropped;
		BEGIN
			SELECT c.sent, c.coalesced, c.dropped INTO sent, coalesced, dropped FROM queen_proxy.count_hints(list_hints.node) c;
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR insufficient_privilege THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('Its counts are missing.', SQLSTATE);
		END;
		RETURN NEXT;
	END LOOP;
END
$$;

CREATE VIEW queen_cluster.pg_stat_queen_hints AS SELECT * FROM queen_proxy.list_hints();
COMMENT ON VIEW queen_cluster.pg_stat_queen_hints IS
'The hints with which each node announces new messages: sent, coalesced and dropped since the node started, and received since this proxy did.';

DO $install$
DECLARE
	v record;
BEGIN
	FOR v IN
		SELECT c.relname AS name, array_agg(a.attname::text ORDER BY a.attnum) AS names,
			-- an object of the node need not exist on the proxy
			array_agg(CASE WHEN a.atttypid::regtype::text LIKE 'reg%' THEN 'text' ELSE a.atttypid::regtype END ORDER BY a.attnum) AS types
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
		WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'v' AND starts_with(c.relname, 'pg_stat_queen_') GROUP BY c.relname
	LOOP
		PERFORM queen_proxy.install_call(v.name, '', 'queen.' || v.name, v.names, v.types, false, false);
		EXECUTE format($create$
			CREATE OR REPLACE FUNCTION queen_proxy.all_%1$s() RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
			DECLARE
				n integer;
			BEGIN
				FOREACH n IN ARRAY queen_proxy.node_numbers(false) LOOP
					BEGIN
						RETURN QUERY SELECT * FROM queen_proxy.%1$s(n);
					EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
						RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('Its rows are missing.', SQLSTATE);
					END;
				END LOOP;
			END
			$$;
			CREATE OR REPLACE VIEW queen_cluster.%1$s AS SELECT * FROM queen_proxy.all_%1$s();
			COMMENT ON VIEW queen_cluster.%1$s IS 'The rows of queen.%1$s of all nodes that can be reached.' $create$, v.name);
	END LOOP;
END
$install$;
