-- What needs attention in the cluster, and the statistics of queues over all nodes.

CREATE FUNCTION queen_proxy.missing_workers()
RETURNS SETOF text LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT w FROM unnest('{listener, forwarder}'::text[]) w
	WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'queen_cluster ' || w AND datname = current_database())
$$;

CREATE FUNCTION queen_proxy.listener_refusal(node integer) RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_listener_refusal';

CREATE FUNCTION queen_proxy.node_problems(OUT code text, OUT message text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	failure text[] := queen_proxy.refresh_map(false);
	n integer;
BEGIN
	FOR n IN SELECT i FROM unnest(queen_proxy.node_numbers()) i WHERE queen_proxy.recall('epoch', i) IS NULL LOOP
		BEGIN
			PERFORM queen_proxy.read_map(n);
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
			GET STACKED DIAGNOSTICS message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
			code := CASE SQLSTATE WHEN '55000' THEN 'node_refused' ELSE 'node_away' END;
			RETURN NEXT;
		END;
	END LOOP;
	RETURN QUERY SELECT 'map_incomplete', failure[2], failure[3], failure[4] WHERE code IS NULL AND failure[1] = '55000';
END
$$;

-- Can any node be asked? Then it checks the caller's rights, too.
CREATE FUNCTION queen_proxy.has_usable_map() RETURNS boolean
RETURN queen_proxy.map_is_complete() OR (SELECT count(queen_proxy.recall('epoch', n)) BETWEEN 1 AND count(*) - 1 FROM unnest(queen_proxy.node_numbers()) n);

CREATE FUNCTION queen_proxy.cluster_problems(OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT since timestamptz,
	OUT message text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY SELECT 'critical', p.code, NULL::uuid, NULL, NULL::timestamptz, p.message, nullif(p.detail, ''), nullif(p.hint, '') FROM queen_proxy.node_problems() p;
	RETURN QUERY
		SELECT 'critical', 'move_stuck', NULL::uuid, NULL, m.active_at, format('a move of %s buckets from node %s to node %s has stopped', cardinality(m.buckets), m.source, m.target),
			format('Its step is "%s".', m.step), 'Bring back both nodes, and run CALL queen_cluster.rebalance().'
		FROM queen_cluster.list_moves() m WHERE m.active_at < clock_timestamp() - interval '2 min'
		UNION ALL
		SELECT 'warning', 'no_' || w, NULL, NULL, NULL, format('this proxy has no %s', w),
			CASE w WHEN 'listener' THEN 'Waiting consumers poll, and each session has to find out by itself that a node hangs.'
				ELSE 'The outbox waits for queen_cluster.forward_outbox().' END,
			'Preload queen_cluster, name this database in queen_cluster.databases, and check max_worker_processes.'
		FROM queen_proxy.missing_workers() w
		UNION ALL
		SELECT 'warning', 'listener_refused', NULL, NULL, NULL, format('node %s refuses the listener of this proxy', n), reason,
			'The background workers connect as the owner of the extension. Check its user mapping for server queen_cluster, and pg_hba.conf on the node.'
		FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.listener_refusal(n) reason WHERE reason IS NOT NULL AND queen_proxy.recall('epoch', n) IS NOT NULL
		UNION ALL
		SELECT CASE WHEN o.oldest_at < now() - interval '5 min' THEN 'critical' ELSE 'warning' END, CASE WHEN o.failed > 0 THEN 'outbox_failing' ELSE 'outbox_slow' END,
			o.tenant, o.queue, o.oldest_at, format('messages of role "%s" for queue "%s" wait in the outbox: %s', o.role, o.queue, o.messages), o.last_error,
			'queen_cluster.list_outbox() shows them. They are tried again until they succeed, or until queen_cluster.discard_outbox() deletes them.'
		FROM queen_cluster.count_outbox() o WHERE o.failed > 0 OR o.oldest_at < now() - interval '1 min';
	IF queen_proxy.has_usable_map() THEN
		BEGIN
			-- or each node would be left out with a warning
			PERFORM queen_proxy.tenant(true);
			RETURN QUERY
				SELECT 'warning', 'queue_differs', queen_proxy.tenant(true), q.queue, NULL::timestamptz, format('queue "%s" is not the same on all nodes', q.queue),
					string_agg(format('Node %s has a %s%s queue.', q.node, CASE WHEN q.paused THEN 'paused ' END, q.kind), ' ' ORDER BY q.node),
					CASE count(DISTINCT q.kind) WHEN 1 THEN 'Repeat queen_cluster.pause() or resume().' ELSE 'Call queen.drop_queue() on the nodes that have the wrong kind.' END
				FROM queen_proxy.all_list_queue_stats(NULL, NULL, 'name', false, NULL, NULL) q GROUP BY q.queue HAVING count(DISTINCT (q.kind, q.paused)) > 1;
		EXCEPTION WHEN insufficient_privilege OR object_not_in_prerequisite_state THEN
			RAISE DEBUG 'the queues are not compared: %', SQLERRM;
		END;
		RETURN QUERY
			SELECT 'warning', 'handler_differs', h.tenant, h.queue, NULL::timestamptz,
				format('the handler of %squeue "%s" is not the same on all nodes', 'group "' || h.consumer_group || '" of ', h.queue), h.detail,
				'Repeat queen_cluster.declare_handler() or drop_handler().'
			FROM queen_proxy.differing_handlers() h;
	END IF;
END
$$;

CREATE FUNCTION queen_proxy.merge_status(OUT item text, OUT state text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY SELECT 'cluster: ' || p.code, p.severity, concat_ws(': ', p.message, p.detail), p.hint FROM queen_proxy.cluster_problems() p;
	RETURN QUERY SELECT 'node ' || s.node || ': ' || s.item, s.state, s.detail, s.hint FROM queen_proxy.all_status() s WHERE (SELECT queen_proxy.has_usable_map());
END
$$;

CREATE FUNCTION queen_proxy.merge_stat_problems(of_queue text, max_rows integer, of_tenant uuid, options jsonb, OUT severity text, OUT code text,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT since timestamptz, OUT message text, OUT detail text, OUT hint text, OUT total bigint,
	OUT subject text, OUT message_id uuid, OUT dismissed boolean, OUT as_seen text)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	WITH found AS MATERIALIZED (SELECT * FROM queen_proxy.cluster_problems()),
	own AS (SELECT * FROM found WHERE (queue = of_queue AND tenant = of_tenant) IS NOT FALSE AND (options ->> 'only_dismissed')::boolean IS NOT TRUE),
	-- the map is read by the first
	theirs AS (
		SELECT * FROM queen_proxy.all_stat_problems(of_queue, max_rows, of_tenant, options) WHERE (SELECT count(*) >= 0 AND queen_proxy.has_usable_map() FROM found))
	SELECT severity, code, tenant, queue, consumer_group, since, message, detail, hint,
		((SELECT count(*) FROM own) + (SELECT coalesce(sum(total), 0) FROM (SELECT DISTINCT node, total FROM theirs) t))::bigint, subject, message_id, dismissed, as_seen
	FROM (
		SELECT severity, code, tenant, queue, NULL AS consumer_group, since, message, detail, hint, NULL AS subject, NULL::uuid AS message_id, false AS dismissed, NULL AS as_seen
		FROM own
		UNION ALL
		SELECT severity, code, tenant, queue, consumer_group, since, format('%s (node %s)', message, node), detail,
			-- the proxy's functions instead of the node's, but not within a quoted name
			regexp_replace(hint, $r$\mqueen\.(?=list_|configure|unsubscribe|resume|skip|extend_all|change_visibility|status|run_job|grant_|(?:declare|drop)_handler|retry_blocked|dismiss_problem|(?:retry|delete)_dead)(?=(?:[^']*'[^']*')*[^']*$)$r$,
				'queen_cluster.', 'g'),
			subject, message_id, dismissed, as_seen
		FROM theirs) p
	ORDER BY dismissed, array_position('{critical, warning}', severity), queue COLLATE "C" NULLS FIRST, code, message COLLATE "C" LIMIT queen_proxy.row_limit(max_rows)
$$;

-- The order of the sums cannot be told from a page of each node, so all queues are read. A consumer attends every node, and counts once.
CREATE FUNCTION queen_proxy.merge_list_queue_stats(of_queue text, search text, order_by text, unattended boolean, after text, max_rows integer,
	OUT queue text, OUT kind text, OUT paused boolean, OUT consumers bigint, OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint,
	OUT running bigint, OUT retrying bigint, OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint,
	OUT oldest_ready_age double precision, OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision,
	OUT collected_at timestamptz, OUT resume_after text)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.raise_failure(ARRAY['22023', format('invalid value for after: %s', to_json(left(after, 100))), '',
		'Pass the column resume_after of a row that a proxy returned for the same other arguments.'])
	WHERE after !~ '^\w+:\d{1,18}:' OR split_part(after, ':', 1) <> order_by;
	WITH sums AS (
		SELECT queue, min(kind), bool_or(paused), max(consumers) AS consumers, sum(ready)::bigint AS ready, sum(blocked)::bigint AS blocked, sum(in_flight)::bigint,
			sum(scheduled)::bigint, sum(running)::bigint, sum(retrying)::bigint, sum(dead)::bigint AS dead, sum(messages)::bigint, sum(partitions)::bigint,
			max(consumer_groups), max(oldest_ready_age) AS age, sum(added_rate) AS added, sum(completed_rate) AS completed, sum(failed_rate), min(collected_at)
		FROM queen_proxy.all_list_queue_stats(of_queue, search, order_by, unattended <> unattended, NULL, CASE WHEN max_rows < 1 THEN max_rows END)
		GROUP BY queue)
	SELECT s.*, concat_ws(':', order_by, weight, s.queue)
	FROM sums s, greatest(0, CASE order_by WHEN 'backlog' THEN s.ready + coalesce(s.blocked, 0) WHEN 'dead' THEN s.dead WHEN 'age' THEN (age * 1000)::bigint
		WHEN 'rate' THEN (greatest(added, completed) * 1000)::bigint END) weight
	WHERE (unattended IS NOT TRUE OR s.ready > 0 AND s.consumers = 0)
		AND (after IS NULL OR (-weight, s.queue COLLATE "C") > (-substring(after FROM '^\w+:(\d{1,18}):')::bigint, substring(after FROM '^\w+:\d+:(.*)')))
	ORDER BY weight DESC, s.queue COLLATE "C" LIMIT queen_proxy.row_limit(max_rows)
$$;

CREATE FUNCTION queen_proxy.merge_sum_queue_stats(OUT queues bigint, OUT paused bigint, OUT unattended bigint, OUT consumers bigint, OUT ready bigint,
	OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint, OUT dead bigint, OUT messages bigint,
	OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision, OUT added_rate double precision,
	OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT q.queues, q.paused, q.unattended, max(consumers), sum(ready)::bigint, sum(blocked)::bigint, sum(in_flight)::bigint, sum(scheduled)::bigint,
		sum(running)::bigint, sum(retrying)::bigint, sum(dead)::bigint, sum(messages)::bigint, sum(partitions)::bigint, max(consumer_groups),
		max(oldest_ready_age), sum(added_rate), sum(completed_rate), sum(failed_rate), min(collected_at)
	FROM queen_proxy.all_sum_queue_stats() n, (
		SELECT count(*), count(*) FILTER (WHERE paused), count(*) FILTER (WHERE ready > 0 AND consumers = 0)
		FROM queen_proxy.merge_list_queue_stats(NULL, NULL, 'backlog', false, NULL, 2147483647)) q (queues, paused, unattended)
	WHERE n.collected_at IS NOT NULL GROUP BY 1, 2, 3
$$;

