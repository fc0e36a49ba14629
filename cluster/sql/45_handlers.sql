-- Handlers are declared on all nodes, and each node runs its own. A new node gets them with its first buckets (14_arrival.sql).

-- path is the search_path of the proxy's caller. It finds the function, and the handler keeps it.
CREATE FUNCTION queen_node.declare_handler(queue text, handler text, consumer_group text, options jsonb, path text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- regprocedure would take it for an OID, which means another function on each node
	IF handler ~ '^\d+$' THEN
		RAISE EXCEPTION 'a handler in a cluster cannot be given by its OID' USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Pass its name and argument, as in "book_invoice(jsonb)".';
	END IF;
	PERFORM set_config('search_path', path, true);
	RETURN queen.declare_handler(queue, handler::pg_catalog.regprocedure, consumer_group, options);
END
$$;

-- Raises what the declaration would, and changes nothing. Returns the handler's group, or null if it takes jobs.
CREATE FUNCTION queen_node.try_handler(queue text, handler text, consumer_group text, options jsonb, path text)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $$
BEGIN
	PERFORM queen_node.declare_handler(queue, handler, consumer_group, options, path);
	consumer_group := coalesce(consumer_group, (
		SELECT h.consumer_group FROM queen.pg_stat_queen_handlers h
		WHERE h.tenant = coalesce(nullif(current_setting('queen.tenant'), ''), repeat('0', 32))::uuid AND h.queue = $1 AND h.consumer_group = 'default'));
	RAISE EXCEPTION 'undo';
EXCEPTION WHEN raise_exception THEN
	RETURN consumer_group;
END
$$;

SELECT queen_proxy.install_function('queen_node.declare_handler', true, true), queen_proxy.install_function('queen_node.try_handler', true, false);
SELECT queen_proxy.install_broadcast('queen_node.declare_handler', true);

-- By this session's map.
CREATE FUNCTION queen_proxy.nodes_with_buckets() RETURNS integer[]
RETURN ARRAY(SELECT DISTINCT n FROM generate_series(0, 1023) b, queen_proxy.recall('owner', b) n WHERE n IS NOT NULL);

CREATE FUNCTION queen_proxy.spread_handler(queue text, handler text, consumer_group text, options jsonb, path text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	detail text;
	hint text;
	n integer;
BEGIN
	PERFORM queen_proxy.check_writable('declare_handler');
	-- a node without buckets may lack the queue, and so take a log for a work queue
	FOR n IN SELECT i FROM unnest(queen_proxy.complete_nodes()) i ORDER BY i <> ALL (queen_proxy.nodes_with_buckets()), i LOOP
		BEGIN
			consumer_group := (SELECT result FROM queen_proxy.try_handler(n, queue, handler, consumer_group, options, path));
		EXCEPTION WHEN syntax_error_or_access_rule_violation OR invalid_schema_name THEN
			GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
			PERFORM queen_proxy.raise_failure(ARRAY[SQLSTATE, format('%s (node %s)', SQLERRM, n), detail, replace(hint, 'queen.grant_', 'queen_cluster.grant_')]);
		END;
	END LOOP;
	IF consumer_group IS NULL THEN
		PERFORM queen_proxy.spread_kind(queue, 'work', 'declare_queue');
	ELSE
		PERFORM queen_cluster.subscribe(queue, consumer_group, coalesce(options ->> 'start', 'earliest'));
	END IF;
	RETURN (SELECT bool_or(result) FROM queen_proxy.all_declare_handler(queue, handler, consumer_group, options, path));
END
$$;

CREATE FUNCTION queen_cluster.declare_handler(queue text, handler text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL) RETURNS boolean
RETURN queen_proxy.spread_handler(queue, handler, consumer_group, options, current_setting('search_path'));
COMMENT ON FUNCTION queen_cluster.declare_handler(text, text, text, jsonb) IS
'Calls queen.declare_handler on each node, in a transaction of its own, after all have accepted the arguments. handler names a function of the nodes, which the proxy need not have.';

CREATE FUNCTION queen_proxy.warn_of_handlers(node integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reason text;
BEGIN
	FOR reason IN SELECT DISTINCT wait_reason FROM queen_proxy.pg_stat_queen_handlers($1) WHERE state IN ('blocked', 'off') LOOP
		RAISE WARNING 'a handler cannot run on node %: %', node, reason USING ERRCODE = 'object_not_in_prerequisite_state',
			DETAIL = 'Its messages on that node wait.', HINT = 'queen_cluster.list_problems() says what to do.';
	END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
	RAISE DEBUG 'the handlers are not checked: %', SQLERRM;
END
$$;

-- After a call that failed halfway, a call on one node, or the restore of a node.
CREATE FUNCTION queen_proxy.differing_handlers()
RETURNS TABLE (tenant uuid, queue text, consumer_group text, detail text) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := ARRAY(SELECT n FROM unnest(queen_proxy.nodes_with_buckets()) n WHERE queen_proxy.recall('epoch', n) IS NOT NULL ORDER BY n);
BEGIN
	RETURN QUERY
		SELECT d.tenant, d.queue, d.consumer_group, (SELECT string_agg(format('Node %s has %s.', n, coalesce(d.by_node ->> n::text, 'none')), ' ') FROM unnest(nodes) n)
		FROM (
			SELECT h.tenant, h.queue, h.consumer_group, jsonb_object_agg(n, format('%s as role "%s"', h.handler, h.role_name)) AS by_node
			FROM unnest(nodes) n, queen_proxy.pg_stat_queen_handlers(n) h
			GROUP BY 1, 2, 3 HAVING count(*) < cardinality(nodes) OR count(DISTINCT (h.handler, h.role_name)) > 1) d;
EXCEPTION WHEN insufficient_privilege OR object_not_in_prerequisite_state OR connection_exception THEN
	RAISE DEBUG 'the handlers are not compared: %', SQLERRM;
END
$$;

