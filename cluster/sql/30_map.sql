-- Which node has which bucket. Only the nodes know that; each session of a proxy remembers what they said last:
--
--   owner         by bucket: its node; null if that is away or unknown, or if two nodes claim it
--   epoch         by node; null if it was away or out of date
--   least_epoch   by node: what the nodes know of its epoch
--   away_until    by node: it is skipped until then, where another node will do
--   silent_until  by node: it is not even tried until then; a proxy with a listener relies on that instead
--   has_version   by node: 1 if it has this proxy's version, and its connection has not failed since
--   skipped_in    by node: the time of the last statement that went on without it
--   logged_at     at index 0: when the forwarder last logged a failure
--   map_read_at   at index 0; at index 1 too if the map was complete
--   next_node     by a queue's bucket: where its next pop begins, so that all nodes get their turn
--   streak        by a queue's bucket: how many pops in a row have returned messages
--   taken_at      by a queue's bucket: the time of the last one
--   introduced    by node: a hash of the role and the application_name that it was told last
--   refusal       at index 0: a hash of the message with which queen last refused a call on a node (55000)

CREATE TABLE queen_proxy.nodes (
	number          integer     PRIMARY KEY CHECK (number BETWEEN 0 AND 255),
	connection      text        NOT NULL
);
CREATE TRIGGER changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen_proxy.nodes EXECUTE FUNCTION queen_node.changed();
ALTER TABLE queen_proxy.nodes ENABLE ALWAYS TRIGGER changed;

CREATE FUNCTION queen_proxy.remember(topic text, index integer, value bigint) RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_remember';
CREATE FUNCTION queen_proxy.recall(topic text, index integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_recall';

CREATE FUNCTION queen_proxy.milliseconds(at timestamptz) RETURNS bigint RETURN date_part('epoch', at) * 1000;
CREATE FUNCTION queen_proxy.is_away(node integer) RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_is_away';
CREATE FUNCTION queen_proxy.least_epoch(node integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_least_epoch';
CREATE FUNCTION queen_proxy.map_age_ms() RETURNS bigint
RETURN queen_proxy.milliseconds(clock_timestamp()) - coalesce(queen_proxy.recall('map_read_at', 0), 0);
CREATE FUNCTION queen_proxy.map_is_complete() RETURNS boolean RETURN queen_proxy.recall('map_read_at', 1) IS NOT NULL;

CREATE FUNCTION queen_cluster.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS '$libdir/queen', 'queen_bucket';
COMMENT ON FUNCTION queen_cluster.bucket(text, text) IS 'Returns the bucket of a partition, as queen.bucket does.';

CREATE FUNCTION queen_proxy.node_numbers(required boolean DEFAULT true)
RETURNS integer[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	numbers integer[] := ARRAY(SELECT number FROM queen_proxy.nodes ORDER BY 1);
BEGIN
	IF required AND numbers = '{}' THEN
		RAISE EXCEPTION 'this proxy has no nodes' USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Add them with queen_cluster.add_node().';
	END IF;
	RETURN numbers;
END
$$;

-- Returns why the map is incomplete, for raise_failure, or null.
CREATE FUNCTION queen_proxy.refresh_map(skip_away boolean)
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	maps queen_proxy.read_standing_row[];
	known record;
	failure text[];
	detail text;
	hint text;
	n integer;
	owned integer;
	claimed integer;
BEGIN
	-- a hand-over between the answers of two nodes shows a bucket twice, or not at all
	FOR attempt IN 1 .. 3 LOOP
		maps := '{}';
		FOREACH n IN ARRAY queen_proxy.node_numbers() LOOP
			PERFORM queen_proxy.remember('epoch', n, NULL);
			BEGIN
				IF skip_away AND queen_proxy.is_away(n) THEN
					failure := ARRAY['08001', format('node %s is away', n), queen_proxy.failure_reason(n)];
				ELSE
					maps := maps || ARRAY(SELECT s FROM queen_proxy.read_standing(n) s);
				END IF;
			EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR insufficient_privilege THEN
				GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
				-- the caller's own call has not been sent
				failure := CASE SQLSTATE WHEN '08006' THEN ARRAY['08001', format('could not connect to node %s', n), detail] ELSE ARRAY[SQLSTATE, SQLERRM, detail, hint] END;
			END;
		END LOOP;
		FOR known IN
			SELECT m.node, m.epoch, max((peer.epochs -> m.node::text)::bigint) AS least_epoch FROM unnest(maps) m JOIN unnest(maps) peer USING (cluster) GROUP BY 1, 2
		LOOP
			PERFORM queen_proxy.remember('least_epoch', known.node, known.least_epoch);
			CONTINUE WHEN known.epoch >= greatest(known.least_epoch, queen_proxy.least_epoch(known.node));
			-- the node refuses this, unless it has only advanced since its answer
			maps := ARRAY(SELECT m FROM unnest(maps) m WHERE m.node <> known.node);
			BEGIN
				PERFORM queen_proxy.read_map(known.node);
				maps := maps || ARRAY(SELECT s FROM queen_proxy.read_standing(known.node) s);
			EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
				GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
				failure := ARRAY[SQLSTATE, SQLERRM, detail, hint];
			END;
		END LOOP;
		PERFORM queen_proxy.remember('epoch', m.node, m.epoch), queen_proxy.remember('away_until', m.node, NULL) FROM unnest(maps) m;
		WITH owners AS (
			SELECT b, CASE count(*) FILTER (WHERE b <> ALL (m.frozen)) WHEN 0 THEN min(m.node) WHEN 1 THEN min(m.node) FILTER (WHERE b <> ALL (m.frozen)) END AS node
			FROM unnest(maps) m, unnest(m.buckets) b GROUP BY b)
		SELECT count(o.node), count(o.b), count(queen_proxy.remember('owner', bucket, o.node)) INTO owned, claimed, n
		FROM generate_series(0, 1023) bucket LEFT JOIN owners o ON o.b = bucket;
		EXIT WHEN owned = 1024 OR failure IS NOT NULL;
	END LOOP;
	IF claimed > owned THEN
		failure := ARRAY['55000', format('%s buckets belong to more than one node', claimed - owned), '',
			'Call queen_cluster.repair_node() for the node that was restored from a backup from before the last rebalance.'];
	ELSIF owned < 1024 AND failure IS NULL THEN
		failure := ARRAY['55000', format('%s buckets belong to none of the nodes of this proxy', 1024 - owned), '',
			'Call queen_cluster.add_node() for each node on each proxy.'];
	END IF;
	PERFORM queen_proxy.remember('map_read_at', 0, at), queen_proxy.remember('map_read_at', 1, CASE WHEN failure IS NULL THEN at END)
	FROM queen_proxy.milliseconds(clock_timestamp()) at;
	RETURN failure;
END
$$;

-- The nodes, for a call that needs all of them.
CREATE FUNCTION queen_proxy.complete_nodes()
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
BEGIN
	IF NOT queen_proxy.map_is_complete() OR EXISTS (SELECT FROM unnest(nodes) n WHERE queen_proxy.recall('epoch', n) IS NULL OR queen_proxy.is_away(n)) THEN
		PERFORM queen_proxy.raise_failure(f) FROM queen_proxy.refresh_map(false) f WHERE f IS NOT NULL;
	END IF;
	RETURN nodes;
END
$$;

CREATE FUNCTION queen_proxy.statement_mark() RETURNS bigint RETURN extract(epoch FROM statement_timestamp()) * 1000000;

-- Warns once for each statement.
CREATE FUNCTION queen_proxy.leave_out(node integer, state text, message text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF queen_proxy.recall('skipped_in', node) IS DISTINCT FROM queen_proxy.statement_mark() THEN
		RAISE WARNING USING ERRCODE = state, MESSAGE = message,
			DETAIL = queen_proxy.with_reason(format('The call goes on without node %s: its rows are missing, and nothing is changed there.', node), state, node),
			HINT = 'queen_cluster.list_nodes() shows the state of all nodes. Repeat a change when they are up.';
	END IF;
	PERFORM queen_proxy.remember('skipped_in', node, queen_proxy.statement_mark());
END
$$;

-- For an answer of "absent", which needs all nodes. Returns false.
CREATE FUNCTION queen_proxy.check_none_left_out()
RETURNS boolean LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.raise_failure(ARRAY['08001', format('could not connect to node %s', n),
		queen_proxy.with_reason('The other nodes do not have what the call looks for.', '08001', n)])
	FROM unnest(queen_proxy.node_numbers()) n WHERE queen_proxy.recall('skipped_in', n) = queen_proxy.statement_mark();
	SELECT false
$$;

-- The nodes, for a call that can go on without some of them.
CREATE FUNCTION queen_proxy.reachable_nodes()
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	missing integer[];
BEGIN
	RETURN queen_proxy.complete_nodes();
EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
	missing := ARRAY(SELECT n FROM unnest(queen_proxy.node_numbers()) n WHERE queen_proxy.recall('epoch', n) IS NULL);
	IF missing IN ('{}', queen_proxy.node_numbers()) THEN
		RAISE;
	END IF;
	PERFORM queen_proxy.leave_out(n, SQLSTATE, CASE cardinality(missing) WHEN 1 THEN SQLERRM ELSE format('node %s is not available', n) END) FROM unnest(missing) n;
	RETURN ARRAY(SELECT n FROM unnest(queen_proxy.node_numbers()) n WHERE n <> ALL (missing));
END
$$;

CREATE FUNCTION queen_proxy.owner_of(bucket integer)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	node integer := queen_proxy.recall('owner', bucket);
	failure text[];
BEGIN
	IF node IS NULL OR queen_proxy.is_away(node) OR node <> ALL (queen_proxy.node_numbers()) THEN
		failure := queen_proxy.refresh_map(false);
		node := queen_proxy.recall('owner', bucket);
		PERFORM queen_proxy.raise_failure(failure) WHERE node IS NULL;
	END IF;
	RETURN node;
END
$$;

-- The nodes in the order in which a job is looked for: that of the queue's timers and keys first, and last those that were away.
CREATE FUNCTION queen_proxy.nodes_for_search(queue text)
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN ARRAY(SELECT n FROM unnest(queen_proxy.node_numbers()) n ORDER BY queen_proxy.is_away(n), n <> queen_proxy.recall('owner', queen_cluster.bucket(queue)), n);
END
$$;

-- A node has refused a call (QN005): the map is old, or the bucket is being handed over.
CREATE FUNCTION queen_proxy.await_move(began timestamptz)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF clock_timestamp() > began + interval '30 s' THEN
		RAISE EXCEPTION 'a move of buckets did not finish within 30 seconds' USING ERRCODE = 'QN005',
			HINT = 'If it was interrupted, bring back both of its nodes and run CALL queen_cluster.rebalance().';
	END IF;
	PERFORM pg_sleep_for(least((clock_timestamp() - began) / 2, '250 ms'));
	PERFORM queen_proxy.refresh_map(true);
END
$$;

-- What is no lease or receipt of these nodes goes to the first one, which answers as a single server would.
CREATE FUNCTION queen_proxy.issuer_of(token uuid, nodes integer[]) RETURNS integer IMMUTABLE
RETURN CASE WHEN get_byte(uuid_send(token), 15) = ANY (nodes) THEN get_byte(uuid_send(token), 15) ELSE nodes[1] END;

CREATE FUNCTION queen_cluster.node_of(queue text, partition text DEFAULT 'Default') RETURNS integer
RETURN queen_proxy.owner_of(queen_cluster.bucket(queue, partition));
COMMENT ON FUNCTION queen_cluster.node_of(text, text) IS 'Returns the node of a partition, as this session has learned it last.';

CREATE FUNCTION queen_proxy.connection_of(node integer) RETURNS text SECURITY DEFINER
RETURN (SELECT connection FROM queen_proxy.nodes WHERE number = node);

CREATE FUNCTION queen_cluster.bucket_map()
RETURNS TABLE (node integer, epoch bigint, buckets integer[], connection text, options jsonb) LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.refresh_map(false) WHERE queen_proxy.node_numbers(false) <> '{}';
	SELECT n, queen_proxy.recall('epoch', n), coalesce(o.buckets, '{}'), c, (
		-- or a client would take the port of its proxy
		SELECT CASE WHEN bool_or(keyword = 'service') THEN jsonb '{}' ELSE '{"port": "5432"}' END || jsonb_object_agg(keyword, value)
		FROM queen_proxy.each_keyword(c) WHERE keyword !~ '^(ssl|gss|require|channel_binding|passfile)')
	FROM unnest(queen_proxy.node_numbers(false)) n CROSS JOIN queen_proxy.rotate_hosts(queen_proxy.connection_of(n), queen_proxy.host_in_use(n)) c
	LEFT JOIN (SELECT queen_proxy.recall('owner', b) AS node, array_agg(b ORDER BY b) AS buckets FROM generate_series(0, 1023) b GROUP BY 1) o ON o.node = n
	ORDER BY n
$$;
COMMENT ON FUNCTION queen_cluster.bucket_map() IS
'Returns each node with its buckets, for clients that call the nodes directly; no rows unless this is a proxy. options has the keywords and values of connection, but for those of encryption and authentication, in which a client has its own. A node that is away or out of date has a null epoch and no buckets.';

CREATE FUNCTION queen_cluster.server_of(queue text, partition text DEFAULT 'Default')
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF queen_proxy.map_age_ms() > 1000 THEN
		PERFORM queen_proxy.refresh_map(true);
	END IF;
	-- PL/Proxy by itself would wait at a silent host
	PERFORM queen_proxy.connect(queen_cluster.node_of(queue, partition), only_detour => true);
	RETURN 'queen_cluster';
END
$$;
COMMENT ON FUNCTION queen_cluster.server_of(text, text) IS
'For the CLUSTER clause of your own PL/Proxy functions. Returns the foreign server, and looks up the partition''s node, which PL/Proxy does not allow within RUN ON.';

