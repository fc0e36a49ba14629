-- The functions of queen_cluster, with the names, arguments, defaults and results of queen's. Each function that queen.list_rights()
-- gives to a tenant needs a route here, or the installation fails.
--
--   key      to the node of the partition
--   token    to the node that gave the lease or receipt; how: the argument
--   spread   to any node; how: an expression for it
--   take     to each node in turn, until one has messages; how: the consumer group and the partition
--   read     to all nodes; how: the query that merges their rows, which are %2$s, with the columns %1$s
--   change   the same
--   list     to all nodes, for a function whose last argument is max_rows; how: the order of the rows
--   split    each element of an array to its node; how: the query that merges the rows of queen_proxy.each_NAME
--   refuse   raises an error; how: its hint
--   none     not generated

-- A first push creates a queue on one node only. Options must hold on all.
CREATE FUNCTION queen_proxy.spread_queue(name text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM FROM (SELECT min(q.kind) AS kind FROM queen_proxy.all_list_queues() q WHERE q.queue = name HAVING count(*) > 0) k,
		queen_proxy.all_create_queue(name, k.kind, '{}');
END
$$;

-- A dead_id of the cluster is that of the node times 256, plus the node's number.
CREATE FUNCTION queen_node.own_dead_ids(ids bigint[], node integer) RETURNS bigint[] IMMUTABLE STRICT
RETURN ARRAY(SELECT id >> 8 FROM unnest(ids) id WHERE id & 255 = node OR id IS NULL);

-- The leases of each node. A null or empty array goes to the first one.
CREATE FUNCTION queen_proxy.by_issuer(tokens uuid[], OUT node integer, OUT part uuid[])
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.issuer_of(t.token, nodes), CASE WHEN cardinality(tokens) > 0 THEN array_agg(t.token ORDER BY t.n) ELSE tokens END
	FROM queen_proxy.node_numbers() nodes LEFT JOIN unnest(tokens) WITH ORDINALITY t (token, n) ON true GROUP BY 1 ORDER BY 1
$$;

CREATE FUNCTION queen_cluster.idempotency_key(message_id uuid, headers jsonb)
RETURNS uuid LANGUAGE C IMMUTABLE PARALLEL SAFE AS '$libdir/queen', 'queen_idempotency_key';
COMMENT ON FUNCTION queen_cluster.idempotency_key IS 'The same as queen.idempotency_key. It calls no node.';

-- Is row n of a merged list within max_rows? For the default, 100, the nodes are asked for one more, which is reported.
CREATE FUNCTION queen_proxy.is_listed(n bigint, max_rows integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF max_rows = 100 AND n = 101 THEN
		RAISE NOTICE 'the list stopped after 100 rows, the default of max_rows' USING HINT = 'A WHERE clause sees only these. Pass a larger max_rows.';
	END IF;
	RETURN n <= max_rows;
END
$$;

DO $install$
DECLARE
	all_rows CONSTANT text := 'SELECT %s FROM %s';
	total CONSTANT text := 'SELECT sum(result)::bigint FROM %2$s';
	any_true CONSTANT text := 'SELECT bool_or(result) FROM %2$s';
	verdict CONSTANT text := $$SELECT result FROM %2$s ORDER BY array_position('{too_late, cancelled}', result) LIMIT 1$$;
	spread_queue CONSTANT text := 'SELECT queen_proxy.spread_queue($1); ';
	f record;
	arguments text;
	columns text;
	respond text;
	body text;
BEGIN
	FOR f IN
		SELECT l.routine AS name, p.oid::regproc AS routine, p.pronargs, p.proargtypes, p.proretset, p.prokind, r.route, r.how, c.names, s.source
		FROM queen.list_rights() l JOIN pg_proc p ON p.proname = l.routine AND p.pronamespace = 'queen'::regnamespace
		CROSS JOIN queen_proxy.install_columns(p.oid) c
		LEFT JOIN (VALUES
			('{push, push_batch, push_bytes, schedule, schedule_cron, peek, skip}'::text[], 'key', NULL),
			('{ack, nack, extend, release}', 'token', 'lease'),
			('{acknowledge, change_visibility, reject, requeue}', 'token', 'receipt'),
			('{enqueue}', 'spread', 'CASE WHEN delay IS NULL AND deliver_at IS NULL AND key IS NULL AND dedup_key IS NULL AND headers -> ''queen_key'' IS NULL
				THEN queen_proxy.random_node(queue) ELSE queen_cluster.node_of(queue) END'),
			('{enqueue_batch}', 'spread', 'CASE WHEN num_nonnulls(key, keys, dedup_keys) = 0 THEN queen_proxy.random_node(queue) ELSE queen_cluster.node_of(queue) END'),
			('{pop}', 'take', 'consumer_group, queen_proxy.refuse_auto_ack(auto_ack, partition)'),
			('{dequeue}', 'take', $$'default', NULL$$),
			('{ack_all}', 'split', 'SELECT sum(r.result)::bigint FROM queen_proxy.each_ack_all($1) r'),
			('{release_all}', 'split', 'SELECT sum(r.result)::integer FROM queen_proxy.each_release_all($1) r'),
			('{extend_all}', 'split', $$
				SELECT ARRAY(SELECT held FROM queen_proxy.each_extend_all($1, $2) r, unnest(r.result) held
					ORDER BY array_position($1, held))$$),
			('{acknowledge_batch, requeue_batch}', 'split', $$
				-- a node raises the error for arrays that do not match
				SELECT FROM queen_proxy.%1$s((queen_proxy.node_numbers())[1], $1, $2) WHERE (cardinality($1) = cardinality($2)) IS NOT TRUE;
				SELECT r.result FROM queen_proxy.each_%1$s($1, $2) WITH ORDINALITY r JOIN (
					SELECT n, row_number() OVER (ORDER BY queen_proxy.issuer_of(receipt, nodes), n) AS place
					FROM queen_proxy.node_numbers() nodes, unnest($2) WITH ORDINALITY u (receipt, n)) i ON i.place = r.ordinality
				ORDER BY i.n$$),
			('{create_queue, declare_queue}', 'change', 'SELECT FROM %2$s'),
			('{subscribe}', 'change', $$
				-- a group that some nodes have keeps its start and expires on the others
				SELECT FROM (SELECT * FROM queen_proxy.all_read_group($1, $2) ORDER BY confirmed DESC, created_at LIMIT 1) g,
					queen_proxy.all_subscribe($1, $2, g.start, g.expires);
				-- a time means the same on all nodes, whatever their time zones
				SELECT FROM queen_proxy.all_subscribe($1, $2, CASE WHEN $3 IN ('earliest', 'latest') THEN $3 ELSE to_json($3::timestamptz) #>> '{}' END, $4);
				SELECT FROM queen_proxy.all_confirm_group($1, $2)$$),
			('{configure}', 'change', spread_queue || 'SELECT result FROM %2$s LIMIT 1'),
			('{pause}', 'change', spread_queue || any_true),
			('{resume, unsubscribe, drop_queue, purge_queue, hotlist_reseed}', 'change', any_true),
			('{cancel_prefix, purge_dead, redrive}', 'change', total),
			('{cancel, unschedule_cron}', 'change', verdict),
			-- a repeated seek counts the same partitions again
			('{seek, seek_to_time, seek_to_end, count_timers}', 'read', total),
			('{lag, find, peek_timer}', 'read', all_rows),
			('{list_timers, list_crons}', 'list', 'timer_key COLLATE "C"'),
			('{next_timer}', 'read', 'SELECT min(result) FROM %2$s'),
			('{list_dead}', 'list', 'dead_id, node'),
			-- LIMIT 0 would not ask the nodes, which check the argument
			('{hotlist_candidates}', 'read', all_rows || ' ORDER BY ready_age DESC LIMIT greatest($3, 1)'),
			('{status}', 'read', $$SELECT 'node ' || node || ': ' || item, state, detail, hint FROM %2$s$$),
			('{list_queues}', 'read', $$
				SELECT queue, kind, sum(partitions)::bigint, (array_agg(options ORDER BY created_at))[1], min(created_at)
				FROM %2$s GROUP BY queue, kind ORDER BY queue COLLATE "C"$$),
			('{list_groups}', 'read', $$
				SELECT consumer_group, min(start_at), bool_or(paused), min(created_at), max(active_at), sum(partitions)::bigint, sum(lag)::bigint,
					sum(leased)::bigint, sum(blocked)::bigint, min(oldest_at)
				FROM %2$s GROUP BY consumer_group ORDER BY consumer_group COLLATE "C"$$),
			('{count_messages}', 'read', $$
				SELECT priority, sum(ready)::bigint, sum(in_flight)::bigint, sum(exhausted)::bigint, sum(expired)::bigint, min(oldest_at)
				FROM %2$s GROUP BY priority ORDER BY array_position('{high, medium, low}', priority)$$),
			-- PL/Proxy cannot call a procedure that commits
			('{erase}', 'refuse', 'Call queen.erase() on each node, once the outboxes are empty and while no buckets are moving.'),
			('{maintain}', 'refuse', 'Call queen.maintain() on each node.'),
			('{notify_channel}', 'refuse', 'Use queen_cluster.wait(), or call queen.notify_channel() and LISTEN on each node.'),
			-- wait is in 35_consume.sql, and idempotency_key is above
			('{wait, idempotency_key, list_rights}', 'none', NULL)
		) r (names, route, how) ON l.routine = ANY (r.names)
		-- what the node calls, where that is not the function with the same arguments
		LEFT JOIN (VALUES
			('pop', 'queen.pop($1, queen_node.confirmed_group($1, $2), $3, $4, $5, $6, $7)'),
			('subscribe', 'queen_node.subscribe($1, $2, $3, $4)'),
			('dequeue', 'queen.dequeue($1, $2, $3)'),
			('list_dead', 'queen.list_dead($1, $2, nullif(($3 - node) >> 8, -1), $4)'),
			('purge_dead', 'queen.purge_dead($1, $2, queen_node.own_dead_ids($3, node), $4)'),
			('redrive', 'queen.redrive($1, $2, queen_node.own_dead_ids($3, node), $4, $5)')
		) s (name, source) ON s.name = l.routine
		WHERE l.right_of <> 'owner' AND r.route IS DISTINCT FROM 'none'
	LOOP
		IF f.route IS NULL THEN
			RAISE EXCEPTION 'queen_cluster has no route for function queen.%', f.name USING ERRCODE = 'feature_not_supported',
				HINT = 'Install the same version of both extensions.';
		ELSIF f.route = 'refuse' THEN
			EXECUTE format('CREATE OR REPLACE %1$s queen_cluster.%2$s(%3$s) %4$s LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS %5$L;
				COMMENT ON %1$s queen_cluster.%2$s IS %6$L',
				CASE f.prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, f.name, pg_get_function_arguments(f.routine),
				'RETURNS ' || pg_get_function_result(f.routine),
				format($$BEGIN RAISE EXCEPTION '%s() is not supported across nodes' USING ERRCODE = 'feature_not_supported', HINT = %L; END$$, f.name, f.how),
				'Raises an error (0A000). ' || f.how);
			CONTINUE;
		END IF;
		PERFORM queen_proxy.install_function(f.routine, true, f.source);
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
					n integer;
				BEGIN
					LOOP
						n := %s;
						BEGIN
							%s
						EXCEPTION
							WHEN SQLSTATE 'QN005' THEN
								PERFORM queen_proxy.await_move(began);
							WHEN sqlclient_unable_to_establish_sqlconnection THEN
								-- nothing was sent, and another node may be the right one
								IF clock_timestamp() > began + interval '30 s' THEN
									RAISE;
								END IF;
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
				BEGIN
					SELECT %s INTO group_name, partition_name;
					%s
					<<rounds>>
					LOOP
						nodes := queen_proxy.nodes_in_turn(queue, partition_name);
						failed := 0;
						FOREACH n IN ARRAY nodes LOOP
							BEGIN
								%s
								IF FOUND THEN
									PERFORM queen_proxy.remember('next_node', queen_cluster.bucket(queue), n + 1);
									RETURN;
								END IF;
							EXCEPTION
								WHEN SQLSTATE 'QN006' THEN
									PERFORM queen_cluster.subscribe(queue, group_name);
									CONTINUE rounds;
								WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
									failed := failed + 1;
									IF NOT queen_proxy.skip_node(failed, nodes, SQLSTATE, SQLERRM) THEN
										RAISE;
									END IF;
							END;
						END LOOP;
						wait := least(deadline - clock_timestamp(), wait);
						EXIT WHEN wait <= '0' OR NOT queen_proxy.wait(queue, group_name, wait, partition_name);
					END LOOP;
				END$$, f.how, CASE f.name WHEN 'pop' THEN $$
					IF cardinality(ack) > 0 THEN
						PERFORM queen_cluster.ack_all(ack);
						wait := '0';
					END IF;$$ END, respond);
		WHEN 'read', 'change' THEN
			PERFORM queen_proxy.install_broadcast(f.routine, f.route = 'change');
			body := format(f.how, columns, format('queen_proxy.all_%s(%s) r', f.name, arguments));
		WHEN 'list' THEN
			PERFORM queen_proxy.install_broadcast(f.routine, false);
			body := format('SELECT %s FROM (SELECT *, row_number() OVER (ORDER BY %s) AS n FROM queen_proxy.all_%s(%s + (max_rows = 100)::integer)) r '
				'WHERE queen_proxy.is_listed(n, max_rows) ORDER BY n', columns, f.how, f.name, arguments);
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
				CASE WHEN f.name LIKE '%batch' THEN 'ARRAY(SELECT id FROM queen_proxy.node_numbers() nodes, unnest($1, $2) u (id, receipt)
					WHERE queen_proxy.issuer_of(receipt, nodes) = i.node), i.part' ELSE replace(arguments, '$1', 'i.part') END);
			body := format(f.how, f.name);
		END CASE;

		EXECUTE format('CREATE OR REPLACE FUNCTION queen_cluster.%s(%s) RETURNS %s LANGUAGE %s SET search_path = pg_catalog, pg_temp AS %L',
			f.name, pg_get_function_arguments(f.routine), pg_get_function_result(f.routine),
			CASE WHEN f.route IN ('read', 'change', 'list', 'split') THEN 'sql' ELSE 'plpgsql' END, body);
		EXECUTE format('COMMENT ON FUNCTION queen_cluster.%s IS %L', f.name, format('Calls queen.%s on %s, in a transaction of its own.', f.name,
			CASE f.route WHEN 'key' THEN 'the node of the partition' WHEN 'token' THEN 'the node of the ' || f.how WHEN 'spread' THEN 'one of the nodes'
				WHEN 'take' THEN 'the next node that has messages' WHEN 'split' THEN 'each node concerned' ELSE 'each node' END));
	END LOOP;
END
$install$;

