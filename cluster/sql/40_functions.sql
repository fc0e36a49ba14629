-- The functions of queen_cluster, with the names, arguments, defaults and results of queen's. Each function that queen.list_rights()
-- gives to a tenant needs a route here, or the installation fails.
--
--   key      to the node of the partition
--   token    to the node that gave the lease or receipt; how: the argument
--   spread   to any node; how: an expression for it
--   take     to each node in turn, until one has messages; how: the consumer group and the partition
--   find     to each node in turn, until one has the job; how: the condition for its row
--   read     to all nodes; how: the query that merges their rows, which are %2$s, with the columns %1$s
--   change   the same
--   page     to all nodes, for a function with after and resume_after (37_pages.sql); how: the order of the rows
--   split    each element of an array to its node; how: the query that merges the rows of queen_proxy.each_NAME
--   local    reads only its arguments, and so runs on the proxy
--   refuse   raises an error; how: its hint
--   none     not generated

-- A dead_id of the cluster is that of the node times 256, plus the node's number.
CREATE FUNCTION queen_node.own_dead_ids(ids bigint[], node integer) RETURNS bigint[] IMMUTABLE STRICT
RETURN ARRAY(SELECT id >> 8 FROM unnest(ids) id WHERE id & 255 = node OR id IS NULL);

-- The leases of each node. A null or empty array goes to the first one.
CREATE FUNCTION queen_proxy.by_issuer(tokens uuid[], OUT node integer, OUT part uuid[])
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.issuer_of(t.token, nodes), CASE WHEN cardinality(tokens) > 0 THEN array_agg(t.token ORDER BY t.n) ELSE tokens END
	FROM queen_proxy.node_numbers() nodes LEFT JOIN unnest(tokens) WITH ORDINALITY t (token, n) ON true GROUP BY 1 ORDER BY 1
$$;

-- The items that go with the receipts of one node.
CREATE FUNCTION queen_proxy.share_of(items anyarray, receipts uuid[], node integer)
RETURNS anyarray LANGUAGE sql STRICT SET search_path = pg_catalog, pg_temp AS $$
	SELECT ARRAY(SELECT item FROM queen_proxy.node_numbers() nodes, unnest(items, receipts) u (item, receipt) WHERE queen_proxy.issuer_of(receipt, nodes) = node)
$$;

DO $install$
DECLARE
	all_rows CONSTANT text := 'SELECT %s FROM %s';
	total CONSTANT text := 'SELECT sum(result)::bigint FROM %2$s';
	any_true CONSTANT text := 'SELECT bool_or(result) FROM %2$s';
	-- the oldest max_rows letters are those that search_dead lists first; without a criterion, the nodes raise the error
	oldest_dead CONSTANT text := $$
		SELECT coalesce(sum(result), 0)::bigint FROM (
			SELECT result FROM %2$s WHERE max_rows IS NULL OR num_nonnulls($2, $3, $4, $5, $6, $7, $8, $9, $11, $12, dead_ids) = 0
			UNION ALL
			SELECT result FROM (
				SELECT (dead_id & 255)::integer AS node, count(*)::integer AS share
				FROM queen_cluster.search_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, NULL, max_rows, 2147483647, dead_ids) WHERE max_rows IS NOT NULL
				GROUP BY 1) s,
				queen_proxy.%3$s(s.node, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, s.share, $$;
	verdict CONSTANT text := $$
		SELECT result FROM (SELECT result FROM %2$s ORDER BY array_position('{too_late, cancelled}', result) LIMIT 1) v
		WHERE CASE result WHEN 'absent' THEN NOT queen_proxy.check_none_left_out() ELSE true END$$;
	-- Without a node, these could only return a wrong number, or leave the nodes with different queues or positions.
	need_all CONSTANT text[] := '{create_queue, configure, configure_key, drop_queue, purge_queue, drop_handler, unsubscribe, seek, seek_to_time, seek_to_end,
		retry_blocked, cancel_prefix, cancel_jobs, delete_dead, count_timers, count_jobs, next_timer, verify}';
	-- A node may refuse these for the state of its partitions, unless this argument is true.
	consents CONSTANT jsonb := '{"seek": "allow_gap", "seek_to_time": "allow_gap", "retry_dead": "out_of_order"}';
	spread_queue CONSTANT text := 'SELECT queen_proxy.spread_queue($1); ';
	f record;
	arguments text;
	columns text;
	respond text;
	body text;
BEGIN
	FOR f IN
		SELECT l.routine AS name, p.oid::regproc AS routine, p.pronargs, p.proargtypes, p.proretset, p.prokind, r.route, r.how, c.names, c.types,
			coalesce(s.source, format('queen.%s(%s)', l.routine, queen_proxy.install_parameters(1, p.pronargs))) AS source
		FROM queen.list_rights() l JOIN pg_proc p ON p.proname = l.routine AND p.pronamespace = 'queen'::regnamespace
		CROSS JOIN queen_proxy.install_columns(p.oid) c
		LEFT JOIN (VALUES
			('{push, push_batch, push_bytes, schedule, schedule_bytes, declare_cron, peek, skip}'::text[], 'key', NULL),
			('{ack, nack, extend, release}', 'token', 'lease'),
			('{change_visibility, requeue, complete, retry, postpone, fail, begin_step, had_passed, save_step, await_step, load_steps}', 'token', 'receipt'),
			('{enqueue, enqueue_bytes}', 'spread', 'CASE WHEN (delay > ''0'') IS NOT TRUE AND num_nonnulls(deliver_at, key, dedup_key, headers -> ''queen_key'') = 0
				THEN queen_proxy.random_node(queue) ELSE queen_cluster.node_of(queue) END'),
			('{enqueue_batch}', 'spread', 'CASE WHEN num_nonnulls(key, keys, dedup_keys) = 0 THEN queen_proxy.random_node(queue) ELSE queen_cluster.node_of(queue) END'),
			-- all on one node, so that the call is atomic. Headers may name a key
			('{enqueue_array}', 'spread', $$
				CASE WHEN num_nonnulls(key, keys, headers, dedup_keys, delay, deliver_at) = 0 THEN queen_proxy.random_node(queue) ELSE queen_cluster.node_of(queue) END$$),
			('{enqueue_many}', 'spread', $$
				CASE WHEN jobs @? '$[*] ? (@.key != null || @.dedup_key != null || @.delay != null || @.deliver_at != null || exists(@.headers.queen_key))'
				THEN queen_cluster.node_of(queue) ELSE queen_proxy.random_node(queue) END$$),
			('{enqueue_flow}', 'spread', 'queen_proxy.with_queues(queen_proxy.node_of_flow(jobs), jobs)'),
			('{get_job}', 'find', 'true'),
			('{cancel_job, run_job, signal_job}', 'find', $$r.result <> 'absent'$$),
			('{signal_by_key}', 'find', $$r.result <> 'absent'$$),
			('{forget_failure}', 'find', 'r.result > 0'),
			('{dequeue, dequeue_any, dequeue_many}', 'take', $$'default', NULL$$),
			('{pop, pop_many}', 'take', 'consumer_group, queen_proxy.refuse_auto_ack(auto_ack, partition)'),
			('{ack_all}', 'split', 'SELECT sum(r.result)::bigint FROM queen_proxy.each_ack_all($1) r'),
			('{release_all}', 'split', 'SELECT sum(r.result)::integer FROM queen_proxy.each_release_all($1) r'),
			('{extend_all}', 'split', $$
				SELECT ARRAY(SELECT held FROM queen_proxy.each_extend_all($1, $2) r, unnest(r.result) held
					ORDER BY array_position($1, held))$$),
			('{requeue_batch, complete_batch}', 'split', $$
				-- a node raises the error for arrays that do not match
				SELECT FROM queen_proxy.%1$s((queen_proxy.node_numbers())[1], %2$s) WHERE (cardinality($1) = cardinality($2)) IS NOT TRUE OR cardinality($1) <> cardinality($%3$s);
				SELECT r.result FROM queen_proxy.each_%1$s(%2$s) WITH ORDINALITY r JOIN (
					SELECT n, row_number() OVER (ORDER BY queen_proxy.issuer_of(receipt, nodes), n) AS place
					FROM queen_proxy.node_numbers() nodes, unnest($2) WITH ORDINALITY u (receipt, n)) i ON i.place = r.ordinality
				ORDER BY i.n$$),
			('{create_queue, declare_queue}', 'change', $$SELECT queen_proxy.spread_kind($1, NULL, '%3$s'); SELECT FROM %2$s$$),
			('{subscribe}', 'change', $$
				-- a group that some nodes have keeps its start and expires on the others
				SELECT FROM (SELECT * FROM queen_proxy.all_read_group($1, $2) ORDER BY confirmed DESC, created_at LIMIT 1) g,
					queen_proxy.all_subscribe($1, $2, g.start, g.expires);
				-- a time means the same on all nodes, whatever their time zones
				SELECT FROM queen_proxy.all_subscribe($1, $2, CASE WHEN $3 IN ('earliest', 'latest') THEN $3 ELSE to_json($3::timestamptz) #>> '{}' END, $4);
				SELECT FROM queen_proxy.all_confirm_group($1, $2)$$),
			('{configure, configure_key}', 'change', spread_queue || 'SELECT result FROM %2$s LIMIT 1'),
			('{pause}', 'change', spread_queue || any_true),
			('{resume, unsubscribe, drop_queue, purge_queue, drop_handler, hotlist_reseed}', 'change', any_true),
			('{dismiss_problem}', 'change', 'SELECT sum(result)::integer FROM %2$s'),
			('{pause_cron, resume_cron}', 'change', $$
				SELECT result FROM (SELECT result FROM %2$s ORDER BY result = 'absent' LIMIT 1) v
				WHERE CASE result WHEN 'absent' THEN NOT queen_proxy.check_none_left_out() ELSE true END$$),
			('{list_cron_runs}', 'read', all_rows || ' ORDER BY r.due_at DESC LIMIT queen_proxy.row_limit(max_rows)'),
			('{cancel_prefix, cancel_jobs, retry_blocked}', 'change', total),
			('{delete_dead}', 'change', oldest_dead || $$dead_ids, queen_proxy.recall('epoch', s.node))) r$$),
			('{retry_dead}', 'change', oldest_dead || $$to_group_only, delay, dead_ids, out_of_order, queen_proxy.recall('epoch', s.node))) r$$),
			('{cancel, unschedule_cron}', 'change', verdict),
			-- a repeated seek counts the same partitions again
			('{seek, seek_to_time, seek_to_end, count_timers}', 'read', total),
			('{demand}', 'read', total),
			('{lag, stat_job_types}', 'read', all_rows),
			('{find, peek_timer, list_steps}', 'read', $$
				WITH found AS (SELECT %s FROM %s)
				SELECT f.* FROM (SELECT CASE WHEN EXISTS (TABLE found) THEN true ELSE queen_proxy.check_none_left_out() END OFFSET 0) c (is_found)
				LEFT JOIN found f ON true WHERE c.is_found$$),
			('{verify}', 'read', $$SELECT queen_proxy.check_writable('verify') WHERE repair; SELECT 'node ' || node || ': ' || item, object, problem, repaired FROM %2$s$$),
			('{list_blocked}', 'read', all_rows || ' ORDER BY r.partition COLLATE "C" LIMIT queen_proxy.row_limit(max_rows)'),
			('{list_limit_stats}', 'read', all_rows || ' ORDER BY r.key IS NOT NULL, r.at_limit IS NULL, node LIMIT queen_proxy.row_limit(max_rows)'),
			('{status, stat_problems, list_queue_stats, sum_queue_stats}', 'read', 'SELECT * FROM queen_proxy.merge_%3$s(%4$s)'),
			('{list_problems}', 'read', 'SELECT %1$s FROM queen_proxy.merge_stat_problems(%4$s, NULL) r'),
			('{list_timers, list_cron_rules}', 'read', all_rows || ' ORDER BY r.timer_key COLLATE "C" LIMIT queen_proxy.row_limit(max_rows)'),
			('{deleted_until}', 'read', 'SELECT max(result) FROM %2$s'),
			('{next_timer}', 'read', 'SELECT min(result) FROM %2$s'),
			('{search_dead}', 'page', 'r.dead_at'),
			('{list_messages}', 'page', $$CASE order_by WHEN 'newest' THEN r.enqueued_at END DESC, CASE order_by WHEN 'oldest' THEN r.enqueued_at END$$),
			('{list_jobs}', 'page', $$
				CASE WHEN message_ids IS NOT NULL THEN r.message_id END,
				array_position('{ready, running, waiting, scheduled, dead, completed, cancelled, expired, replaced}', replace(r.state, 'retrying', 'running')),
				CASE WHEN r.state IN ('ready', 'running', 'retrying') THEN array_position('{high, medium, low}', r.priority) END,
				CASE order_by WHEN 'newest' THEN r.finished_at END DESC, coalesce(r.finished_at, r.visible_until, r.run_at)$$),
			('{follow}', 'read', $$
				WITH r AS (
					SELECT * FROM queen_proxy.all_follow($1, $2, $3, $4, $5, $6,
						coalesce(after, nullif(current_setting(queen_proxy.follower_name(($1, $2, $3, $4, $5, $6)), true), '')), $8, $9))
				SELECT %1$s FROM r WHERE resume_after IS NULL
				UNION ALL
				SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, e.*
				FROM (SELECT jsonb_object_agg(node, queen_proxy.position_of(node, resume_after)), bool_or(missed) FROM r WHERE resume_after IS NOT NULL) s (reached, missed),
					queen_proxy.end_following($1, queen_proxy.follower_name(($1, $2, $3, $4, $5, $6)), after, s.reached, s.missed) e
				ORDER BY 7, 1, 2$$),
			('{list_dead_causes}', 'read', $$
				WITH r AS (SELECT * FROM %2$s),
				places AS (SELECT cause, row_number() OVER (ORDER BY sum(count) DESC, cause COLLATE "C") AS place FROM r WHERE cause IS NOT NULL GROUP BY 1)
				(SELECT p.cause, sum(count)::bigint, min(first_dead_at), max(last_dead_at), (array_agg(example_dead_id * 256 + node ORDER BY last_dead_at DESC, node))[1],
					(array_agg(example_message_id ORDER BY last_dead_at DESC, node))[1], (array_agg(example_error ORDER BY last_dead_at DESC, node))[1], NULL
				FROM r LEFT JOIN places p ON p.cause = r.cause AND (p.place <= max_rows) IS NOT FALSE WHERE resume_after IS NULL GROUP BY p.cause, p.place ORDER BY p.place)
				UNION ALL
				SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, jsonb_object_agg(node, queen_proxy.position_of(node, resume_after))::text
				FROM r WHERE resume_after IS NOT NULL HAVING count(*) > 0$$),
			('{list_job_causes}', 'read', $$
				WITH r AS (SELECT * FROM %2$s),
				summed AS (SELECT *, sum(count) OVER (PARTITION BY r.type, cause) AS total FROM r WHERE resume_after IS NULL),
				ranked AS (SELECT *, dense_rank() OVER (ORDER BY cause IS NULL, total DESC, cause COLLATE "C", s.type COLLATE "C" NULLS FIRST) AS rank FROM summed s),
				placed AS (SELECT *, CASE WHEN cause IS NOT NULL AND (rank <= max_rows) IS NOT FALSE THEN rank END AS place FROM ranked)
				(SELECT min(p.type) FILTER (WHERE place > 0), min(cause) FILTER (WHERE place > 0), sum(count)::bigint, min(first_failed_at), max(last_failed_at),
					min(next_run_at), (array_agg(example_message_id ORDER BY last_failed_at DESC NULLS LAST, example_message_id))[1],
					(array_agg(example_error ORDER BY last_failed_at DESC NULLS LAST, example_message_id))[1], NULL
				FROM placed p GROUP BY place ORDER BY place)
				UNION ALL
				SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, jsonb_object_agg(node, queen_proxy.position_of(node, resume_after))::text
				FROM r WHERE resume_after IS NOT NULL HAVING count(*) > 0$$),
			-- LIMIT 0 would not ask the nodes, which check the argument
			('{hotlist_candidates}', 'read', all_rows || ' ORDER BY ready_age DESC LIMIT greatest($3, 1)'),
			('{list_partitions}', 'read', all_rows || ' ORDER BY r.partition COLLATE "C" LIMIT queen_proxy.row_limit(max_rows)'),
			('{list_key_limits}', 'read', $$
				SELECT DISTINCT ON (r.key COLLATE "C") %s FROM %s ORDER BY r.key COLLATE "C", changed_at DESC LIMIT queen_proxy.row_limit(max_rows)$$),
			-- a node that no worker has reached yet lacks the library's layer
			('{list_options}', 'read', $$SELECT DISTINCT ON (r.name) %s FROM %s ORDER BY r.name, r.source = 'server', node$$),
			('{count_jobs}', 'read', $$
				SELECT r.state, sum(count)::bigint FROM %2$s GROUP BY 1
				ORDER BY array_position('{scheduled, ready, running, retrying, waiting, dead, completed, cancelled, expired, replaced}', r.state)$$),
			('{describe_queues}', 'read', $$
				SELECT r.queue, kind, bool_or(paused), (array_agg(options ORDER BY created_at))[1], (array_agg(declared ORDER BY created_at))[1], min(created_at),
					sum(messages)::bigint, sum(ready)::bigint, sum(in_flight)::bigint, sum(scheduled)::bigint, sum(running)::bigint,
					sum(retrying)::bigint, sum(dead)::bigint, min(collected_at)
				FROM %2$s GROUP BY r.queue, kind ORDER BY r.queue COLLATE "C"$$),
			-- the same minutes on all nodes, whatever their clocks say
			('{throughput}', 'read', $$
				SELECT start_at, sum(added)::bigint, sum(delivered)::bigint, sum(completed)::bigint, sum(failed)::bigint, sum(dead)::bigint,
					sum(backlog)::bigint, max(oldest_age), min(minutes)
				FROM queen_proxy.all_throughput($1, $2, $3, $4, coalesce(until, clock_timestamp()), $6) GROUP BY 1 ORDER BY 1$$),
			('{stat_history}', 'read', $$
				SELECT start_at, sum(added)::bigint, sum(delivered)::bigint, sum(completed)::bigint, sum(failed)::bigint, sum(dead)::bigint,
					sum(backlog)::bigint, max(oldest_age), min(minutes),
					coalesce(sum(wait_mean * completed) / nullif(sum(completed) FILTER (WHERE wait_mean >= 0), 0), max(wait_mean)),
					sum(run_mean * completed) / nullif(sum(completed) FILTER (WHERE run_mean >= 0), 0), max(run_max)
				FROM queen_proxy.all_stat_history($1, $2, $3, $4, coalesce(until, clock_timestamp()), $6, $7) GROUP BY 1 ORDER BY 1$$),
			('{list_groups}', 'read', $$
				SELECT consumer_group, min(start_at), bool_or(paused), min(created_at), max(active_at), sum(partitions)::bigint, sum(lag)::bigint,
					sum(leased)::bigint, sum(blocked)::bigint, min(oldest_at)
				FROM %2$s GROUP BY consumer_group ORDER BY consumer_group COLLATE "C"$$),
			('{has_right}', 'read', 'SELECT bool_and(result) FROM %2$s'),
			('{idempotency_key, step_key, job_type, job_arguments, error_cause}', 'local', NULL),
			('{export_queue}', 'refuse', 'Call queen.export_queue() on each node, while no buckets are moving.'),
			('{import_queue}', 'refuse', 'Import into the first node before it joins the cluster.'),
			('{worker_take, worker_wait, worker_report, check_lease}', 'refuse', 'A worker connects to each node, so that the node notices when it dies.'),
			('{maintain}', 'refuse', 'Call queen.maintain() on each node.'),
			('{run_handlers}', 'refuse', 'Call queen.run_handlers() on each node.'),
			('{notify_channel}', 'refuse', 'Use queen_cluster.wait(), or call queen.notify_channel() and LISTEN on each node.'),
			-- queen.declare_capture refuses where this extension is installed
			('{write_results, wait_results}', 'none', NULL),
			('{declare_capture, drop_capture, backfill, rebuild, list_captures, capture, event_row}', 'none', NULL),
			-- these are in 35_consume.sql, 36_push.sql, 38_flows.sql, 45_handlers.sql and 75_erase.sql
			('{wait, wait_any, worker_declare, push_many, enqueue_children, wait_job, declare_handler, erase, list_rights}', 'none', NULL),
			-- the defaults of both extensions call queen's
			('{optional}', 'none', NULL)
		) r (names, route, how) ON l.routine = ANY (r.names)
		-- what the node calls, where that is not the function with the same arguments
		LEFT JOIN (VALUES
			('subscribe', 'queen_node.subscribe($1, $2, $3, $4)'),
			('list_jobs', 'queen.list_jobs($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, queen_node.own_position($13, node), $14, $15)'),
			('list_messages', 'queen.list_messages($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, queen_node.own_position($12, node), $13)'),
			('follow', 'queen.follow($1, $2, $3, $4, $5, $6, queen_node.follower_position($7, node), $8, $9)'),
			('search_dead', 'queen.search_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, queen_node.own_position($13, node), $14, $15,
				queen_node.own_dead_ids($16, node))'),
			('retry_dead', 'queen.retry_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, queen.optional(queen_node.own_dead_ids($16, node)), $17)'),
			('delete_dead', 'queen.delete_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, queen.optional(queen_node.own_dead_ids($14, node)))'),
			-- all causes, since one that is rare here may be frequent elsewhere; a node without a position has finished counting
			('list_dead_causes', '(SELECT c.* FROM queen_node.own_position($13, node) own,
				queen.list_dead_causes($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, own, CASE WHEN $14 > 0 THEN 2147483647 ELSE $14 END, $15) c
				WHERE $13 IS NULL OR own IS NOT NULL)'),
			('list_job_causes', $$(SELECT c.* FROM queen_node.own_position($5 ->> 'after', node) own,
				queen.list_job_causes($1, $2, $3, CASE WHEN $4 > 0 THEN 2147483647 ELSE $4 END,
					CASE WHEN $5 ->> 'after' IS NULL THEN $5 ELSE $5 || jsonb_build_object('after', own) END) c
				WHERE $5 ->> 'after' IS NULL OR own IS NOT NULL)$$)
		) s (name, source) ON s.name = l.routine
		WHERE (l.right_of <> 'owner' OR r.route IS NOT NULL) AND r.route IS DISTINCT FROM 'none'
	LOOP
		IF f.route IS NULL THEN
			RAISE EXCEPTION 'queen_cluster has no route for function queen.%', f.name USING ERRCODE = 'feature_not_supported',
				HINT = 'Install the same version of both extensions.';
		ELSIF f.route = 'local' THEN
			EXECUTE regexp_replace(pg_get_functiondef(f.routine), '"?queen"?\.', 'queen_cluster.');
			EXECUTE format($$COMMENT ON FUNCTION queen_cluster.%1$s IS 'The same as queen.%1$s. It calls no node.'$$, f.name);
			CONTINUE;
		ELSIF f.route = 'refuse' THEN
			EXECUTE format('CREATE OR REPLACE %1$s queen_cluster.%2$s(%3$s) %4$s LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS %5$L;
				COMMENT ON %1$s queen_cluster.%2$s IS %6$L',
				CASE f.prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, f.name, pg_get_function_arguments(f.routine),
				'RETURNS ' || pg_get_function_result(f.routine),
				format($$BEGIN RAISE EXCEPTION '%s() is not supported across nodes' USING ERRCODE = 'feature_not_supported', HINT = %L; END$$, f.name, f.how),
				'Raises an error (0A000). ' || f.how);
			CONTINUE;
		END IF;
		-- the proxy has refused the nulls that its caller passed (src/filters.h), so the others stand for omitted arguments
		IF f.name = 'unsubscribe' OR pg_get_function_arguments(f.routine) LIKE '%optional(%' THEN
			f.source := regexp_replace(f.source, '\$\d+', 'queen.optional(\&)', 'g');
		END IF;
		PERFORM queen_proxy.install_function(f.routine, f.name NOT IN ('verify', 'has_right'),
			f.name ~ '^seek' OR f.route NOT IN ('read', 'page') AND f.name NOT IN ('peek', 'get_job'), f.source);
		arguments := queen_proxy.install_parameters(1, f.pronargs);
		columns := (SELECT string_agg(CASE c WHEN 'dead_id' THEN 'r.dead_id * 256 + r.node' ELSE format('r.%I', c) END, ', ') FROM unnest(f.names) c);
		-- peek, skip and enqueue do not check a bucket, so the node checks that the whole map is current
		respond := format('%s FROM queen_proxy.%s(n, %s%s) r', columns, f.name, arguments,
			CASE WHEN f.route = 'spread' OR f.name IN ('peek', 'skip') THEN $$, queen_proxy.recall('epoch', n)$$ END);
		respond := CASE
			WHEN f.route = 'take' THEN format('RETURN QUERY SELECT %s;', respond)
			WHEN f.proretset THEN format('RETURN QUERY SELECT %s; RETURN;', respond)
			WHEN f.names = '{result}' THEN format('RETURN (SELECT %s);', respond)
			ELSE format('SELECT %s INTO %s; RETURN;', respond, array_to_string(f.names, ', ')) END;

		CASE f.route
		WHEN 'key', 'spread' THEN
			body := format($$
				DECLARE
					began timestamptz := clock_timestamp();
					refusers integer[];
					n integer;
				BEGIN
					LOOP
						n := %s;
						BEGIN
							%s
						EXCEPTION
							WHEN SQLSTATE 'QN005' THEN
								PERFORM queen_proxy.await_move(began);
							WHEN sqlclient_unable_to_establish_sqlconnection OR object_not_in_prerequisite_state THEN
								-- the node has done nothing, and another one may be the right one
								IF n = ANY (refusers) OR queen_proxy.is_refusal(SQLERRM) THEN
									RAISE;
								END IF;
								refusers := refusers || n;
								PERFORM queen_proxy.refresh_map(true);
						END;
					END LOOP;
				END$$, coalesce(f.how, 'queen_cluster.node_of(queue, partition)'), respond);
		WHEN 'token' THEN
			body := format($$
				DECLARE
					nodes integer[] := queen_proxy.node_numbers();
					n integer := queen_proxy.issuer_of(%s, nodes);
				BEGIN
					%s
				END$$, f.how, respond);
		WHEN 'take' THEN
			body := format($$
				DECLARE
					deadline timestamptz := queen_proxy.deadline(wait);
					group_name text;
					partition_name text;
					failed integer;
					nodes integer[];
					n integer;
					%s
				BEGIN
					SELECT %s INTO group_name, partition_name;
					%s
					<<rounds>>
					LOOP
						nodes := queen_proxy.nodes_in_turn(queue, partition_name);
						failed := 0;
						FOREACH n IN ARRAY nodes LOOP
							CONTINUE WHEN n <> nodes[1] AND queen_proxy.is_quiet(n, queues, ARRAY[group_name]);
							BEGIN
								%s
								IF FOUND THEN
									PERFORM queen_proxy.remember('next_node', queen_cluster.bucket(queue), n + 1);
									RETURN;
								END IF;
							EXCEPTION
								WHEN SQLSTATE 'QN006' THEN
									PERFORM queen_proxy.spread_group(queue, group_name);
									CONTINUE rounds;
								WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
									PERFORM queen_proxy.check_writable(%L);
									failed := failed + 1;
									IF NOT queen_proxy.skip_node(failed, nodes, SQLSTATE, SQLERRM) THEN
										RAISE;
									END IF;
							END;
						END LOOP;
						wait := least(deadline - clock_timestamp(), wait);
						EXIT WHEN wait <= '0' OR NOT %s;
					END LOOP;
				END$$,
				-- a list takes its turns under the name of its first queue
				CASE f.name WHEN 'dequeue_any' THEN $$queue text := coalesce(queues[1], 'Default');$$ ELSE 'queues text[] := ARRAY[queue];' END,
				f.how, CASE WHEN f.name IN ('pop', 'pop_many') THEN $$
					IF cardinality(ack) > 0 THEN
						PERFORM queen_cluster.ack_all(ack);
						wait := '0';
					END IF;$$ WHEN f.name IN ('dequeue_any', 'dequeue_many') THEN $$
					IF num_nonnulls(message_ids, receipts, results) > 0 THEN
						RETURN QUERY SELECT $$ || CASE f.name
							WHEN 'dequeue_any' THEN $$(jsonb_populate_record(NULL::queen.delivery, jsonb_build_object('message_id', r.id))).*$$
							ELSE 'r.id, NULL::uuid, NULL::json, NULL::bytea, NULL::jsonb, NULL::text, NULL::integer, NULL::timestamptz, NULL::timestamptz, NULL::timestamptz' END || $$
						FROM ROWS FROM (unnest(message_ids), queen_cluster.complete_batch(message_ids, receipts, results)) r (id, completed) WHERE NOT r.completed;
						wait := CASE WHEN cardinality(message_ids) > 0 THEN '0' ELSE wait END;
						SELECT NULL, NULL, NULL INTO message_ids, receipts, results;
					END IF;$$ END, respond, f.name,
				CASE f.name WHEN 'dequeue_any' THEN 'queen_proxy.wait_any(queues, NULL, wait)' ELSE 'queen_proxy.wait(queue, group_name, wait, partition_name)' END);
		WHEN 'find' THEN
			-- A job is on one node at a time, so the others need not answer if it is found. It is absent only if all of them say so,
			-- and no buckets have moved meanwhile.
			body := format($$
				DECLARE
					began timestamptz := clock_timestamp();
					nodes integer[];
					is_checked boolean;
					verdict text;
					unknown integer;
					failure text[];
					detail text;
					hint text;
					n integer;
				BEGIN
					LOOP
						nodes := queen_proxy.nodes_for_search(queue);
						is_checked := queen_proxy.map_is_complete() AND NOT EXISTS (SELECT FROM unnest(nodes) i WHERE queen_proxy.recall('epoch', i) IS NULL);
						unknown := 0;
						BEGIN
							FOREACH n IN ARRAY nodes LOOP
								BEGIN
									%1$s FROM queen_proxy.%2$s(n, %3$s, queen_proxy.recall('epoch', n)) r WHERE %4$s;
									IF FOUND THEN
										RETURN %5$s;
									END IF;
								EXCEPTION
									WHEN undefined_object THEN
										unknown := unknown + 1;
										IF unknown = cardinality(nodes) AND is_checked THEN
											RAISE;
										END IF;
									WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
										IF queen_proxy.is_refusal(SQLERRM) THEN
											RAISE;
										END IF;
										GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
										failure := coalesce(failure, ARRAY[SQLSTATE, SQLERRM, detail, hint]);
								END;
							END LOOP;
							IF failure IS NOT NULL THEN
								PERFORM queen_proxy.raise_failure(failure);
							ELSIF is_checked THEN
								RETURN %6$s;
							END IF;
							PERFORM queen_proxy.complete_nodes();
						EXCEPTION WHEN SQLSTATE 'QN005' THEN
							PERFORM queen_proxy.await_move(began);
						END;
					END LOOP;
				END$$, CASE WHEN f.proretset THEN 'RETURN QUERY SELECT ' || columns ELSE 'SELECT r.result INTO verdict' END, f.name, arguments, f.how,
				CASE WHEN NOT f.proretset THEN 'verdict' END, CASE WHEN f.name = 'forget_failure' THEN '0' WHEN NOT f.proretset THEN $$'absent'$$ END);
		WHEN 'read', 'change' THEN
			PERFORM queen_proxy.install_broadcast(f.routine, f.route = 'change', f.name <> ALL (need_all));
			body := concat(CASE f.route WHEN 'change' THEN format('SELECT queen_proxy.check_writable(%L); ', f.name) END,
				format(f.how, columns, format('queen_proxy.all_%s(%s) r', f.name, arguments), f.name, arguments));
			-- each node commits by itself, so none may begin before all have tried the call and not refused it
			IF consents ? f.name THEN
				PERFORM queen_proxy.install_call('rehearse_' || f.name, f.proargtypes, f.source, f.names, f.types, true, true);
				PERFORM queen_proxy.install_broadcast(f.routine, false, f.name <> ALL (need_all), 'rehearse_');
				body := format('SELECT (%s) WHERE NOT %s; %s', format(f.how, columns, format('queen_proxy.all_rehearse_%s(%s) r', f.name, arguments), 'rehearse_' || f.name),
					consents ->> f.name, body);
			END IF;
		WHEN 'page' THEN
			PERFORM queen_proxy.install_broadcast(f.routine, false, true);
			-- no row overtakes an earlier one of its node, whose position would skip it
			body := format($$
				WITH ranked AS (
					SELECT r.*, CASE WHEN r.message_id IS NOT NULL THEN row_number() OVER (ORDER BY %s, r.ordinality) END AS rank
					FROM queen_proxy.all_%s(%s) WITH ORDINALITY r),
				merged AS (
					SELECT *, row_number() OVER (ORDER BY reach NULLS FIRST, ordinality) AS n
					FROM (SELECT *, max(rank) OVER (PARTITION BY node ORDER BY ordinality) AS reach FROM ranked) s)
				SELECT %s FROM (SELECT array_agg(node ORDER BY n), array_agg(resume_after ORDER BY n), array_agg(rank IS NULL ORDER BY n) FROM merged) a (nodes, positions, stops),
					queen_proxy.cut_page(after, max_rows, a.nodes, a.positions, a.stops) p JOIN merged r USING (n) ORDER BY n$$,
				f.how, f.name, arguments, replace(columns, 'r.resume_after', 'p.resume_after'));
		WHEN 'split' THEN
			-- a node that fails must not cost the leases on the others, so its error is raised last
			EXECUTE format($create$
				CREATE OR REPLACE FUNCTION queen_proxy.each_%1$s(%2$s) RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql AS $$
				DECLARE
					i record;
					failure text[];
					detail text;
					hint text;
				BEGIN
					FOR i IN SELECT * FROM queen_proxy.by_issuer(%3$s) LOOP
						BEGIN
							RETURN QUERY SELECT * FROM queen_proxy.%1$s(i.node, %4$s);
						EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
							GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
							failure := coalesce(failure, ARRAY[SQLSTATE, SQLERRM, detail, hint]);
						END;
					END LOOP;
					IF failure IS NOT NULL THEN
						PERFORM queen_proxy.raise_failure(failure);
					END IF;
				END
				$$ $create$, f.name, oidvectortypes(f.proargtypes), CASE WHEN f.name LIKE '%batch' THEN '$2' ELSE '$1' END,
				CASE WHEN f.name LIKE '%batch' THEN regexp_replace(replace(arguments, '$2', 'i.part'), '\$[13]', 'queen_proxy.share_of(\&, $2, i.node)', 'g')
					ELSE replace(arguments, '$1', 'i.part') END);
			body := format(f.how, f.name, arguments, f.pronargs);
		END CASE;

		EXECUTE format('CREATE OR REPLACE FUNCTION queen_cluster.%s(%s) RETURNS %s LANGUAGE %s SET search_path = pg_catalog, pg_temp AS %L',
			f.name, pg_get_function_arguments(f.routine), pg_get_function_result(f.routine),
			CASE WHEN f.route IN ('read', 'change', 'page', 'split') THEN 'sql' ELSE 'plpgsql' END, body);
		EXECUTE format('COMMENT ON FUNCTION queen_cluster.%s IS %L', f.name, format('Calls queen.%s on %s, in a transaction of its own.', f.name,
			CASE f.route WHEN 'key' THEN 'the node of the partition' WHEN 'token' THEN 'the node of the ' || f.how WHEN 'spread' THEN 'one of the nodes'
				WHEN 'take' THEN 'the next node that has messages' WHEN 'find' THEN 'the node that has the job'
				WHEN 'split' THEN 'each node concerned' ELSE 'each node' END));
	END LOOP;
END
$install$;

