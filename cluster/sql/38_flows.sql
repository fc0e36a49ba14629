-- Flows. All jobs of one are on the same node, since no link leaves a database.

-- Creates on all nodes the queues of these jobs that the node lacks. Returns the node.
CREATE FUNCTION queen_proxy.with_queues(node integer, jobs jsonb)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	queue text;
BEGIN
	FOR queue IN SELECT DISTINCT q #>> '{}' FROM jsonb_path_query(jobs, '$[*].queue ? (@.type() == "string")') q LOOP
		PERFORM queen_proxy.spread_kind(queue, 'work', 'enqueue_flow')
		FROM queen_proxy.settle_kind(with_queues.node, queue, NULL, 'enqueue_flow') k WHERE k.result IS NULL;
	END LOOP;
	RETURN node;
EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR insufficient_privilege OR data_exception OR read_only_sql_transaction THEN
	-- the call itself then raises the error, or tries another node
	RETURN node;
END
$$;

-- The node that has the keys and timers of these jobs, or else any. A delayed job is no timer if it has needs or is needed.
CREATE FUNCTION queen_proxy.node_of_flow(jobs jsonb)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	pinned text[] := ARRAY(
		SELECT job ->> 'queue' FROM jsonb_path_query(jobs, '$[*] ? (@.queue > "" && (@.key != null || @.dedup_key != null || exists(@.headers.queen_key)))') job
		UNION
		SELECT job ->> 'queue' FROM jsonb_path_query(jobs, '$[*] ? (@.queue > "" && (@.delay != null || @.deliver_at != null))') job
		WHERE job #> '{needs, 0}' IS NULL AND (job ->> 'name' IN (SELECT jsonb_path_query(jobs, '$[*].needs[*]') #>> '{}')) IS NOT TRUE
		ORDER BY 1);
	home integer;
	stray text;
BEGIN
	IF pinned = '{}' THEN
		RETURN queen_proxy.random_node(NULL);
	END IF;
	-- an old map is no reason to refuse
	FOR attempt IN 1 .. 2 LOOP
		PERFORM queen_proxy.refresh_map(true) WHERE attempt = 2;
		home := queen_cluster.node_of(pinned[1]);
		stray := (SELECT min(queue) FROM unnest(pinned) queue WHERE queen_cluster.node_of(queue) <> home);
		IF stray IS NULL THEN
			RETURN home;
		END IF;
	END LOOP;
	RAISE EXCEPTION 'a flow cannot span nodes' USING ERRCODE = 'feature_not_supported',
		DETAIL = format('Jobs with a key, a dedup_key or a delay belong to node %s in queue "%s", but to node %s in queue "%s".',
			home, pinned[1], queen_cluster.node_of(stray), stray),
		HINT = 'Use these fields in only one queue of a flow.';
END
$$;

SELECT queen_proxy.install_function('queen.enqueue_children', true, true);

CREATE FUNCTION queen_cluster.enqueue_children(message_id uuid, receipt uuid, step text, jobs jsonb, options jsonb DEFAULT NULL,
	OUT name text, OUT message_id uuid, OUT queue text, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT r.name, r.message_id, r.queue, r.duplicate
	FROM queen_proxy.node_numbers() nodes, queen_proxy.with_queues(queen_proxy.issuer_of(receipt, nodes), jobs) n,
		queen_proxy.enqueue_children(n, $1, $2, $3, $4, $5) r
$$;
COMMENT ON FUNCTION queen_cluster.enqueue_children IS 'Calls queen.enqueue_children on the node of the receipt, in a transaction of its own.';

-- One look of wait_job.
CREATE FUNCTION queen_proxy.look_at_job(queue text, message_id uuid, options jsonb, OUT state text, OUT result jsonb, OUT last_error text, OUT has_ended boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF options NOT IN ('{}', 'null') THEN
		RAISE EXCEPTION 'queen_cluster.wait_job() has no options' USING ERRCODE = 'invalid_parameter_value';
	END IF;
	SELECT j.state, j.result, j.last_error INTO state, result, last_error FROM queen_cluster.get_job($1, $2) j;
	IF NOT FOUND THEN
		state := 'absent';
		RAISE NOTICE 'no node has job %', message_id USING HINT = 'A queue keeps finished jobs and their results only with the option keep_finished.';
	END IF;
	has_ended := state <> ALL ('{scheduled, ready, running, retrying, waiting}');
END
$$;

CREATE PROCEDURE queen_cluster.wait_job(queue text, message_id uuid, timeout interval DEFAULT '30 seconds', options jsonb DEFAULT NULL,
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL, INOUT last_error text DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_job';
COMMENT ON PROCEDURE queen_cluster.wait_job IS 'As queen.wait_job, but it asks the nodes at growing intervals, of at most queen.wait_poll_interval.';
