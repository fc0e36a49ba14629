-- Calls for which any node will do: consuming, waiting, and adding to work queues.

CREATE FUNCTION queen_proxy.hint_channel(queue text) RETURNS integer LANGUAGE C AS '$libdir/queen', 'queen_node_hint_channel';
CREATE FUNCTION queen_proxy.is_quiet(node integer, queues text[], consumer_groups text[]) RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_is_quiet';
CREATE FUNCTION queen_proxy.note_work(node integer, queue text) RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_note_work';
CREATE FUNCTION queen_proxy.wait(queue text, consumer_group text, timeout interval, partition text)
RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_in_transaction';

CREATE PROCEDURE queen_cluster.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait';
COMMENT ON PROCEDURE queen_cluster.wait(text, text, interval, text, boolean) IS 'As queen.wait, until any node may have work.';

CREATE FUNCTION queen_proxy.wait_any(queues text[], consumer_groups text[], timeout interval)
RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_any_in_transaction';

CREATE PROCEDURE queen_cluster.wait_any(queues text[], consumer_groups text[] DEFAULT NULL, timeout interval DEFAULT '30s',
	INOUT ready_queues text[] DEFAULT NULL, INOUT ready_groups text[] DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_any';
COMMENT ON PROCEDURE queen_cluster.wait_any(text[], text[], interval, text[], text[]) IS 'As queen.wait_any, until any node may have work.';

-- The nodes that a consumer asks, in this order.
CREATE FUNCTION queen_proxy.nodes_in_turn(queue text, partition text)
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
	first integer := coalesce(queen_proxy.recall('next_node', queen_cluster.bucket(queue)), pg_backend_pid() % cardinality(nodes));
	failure text[];
	sooner integer[];
	later integer[];
	n integer;
BEGIN
	IF queen_proxy.map_age_ms() > (CASE WHEN partition IS NULL THEN 30000 ELSE 1000 END) THEN
		failure := queen_proxy.refresh_map(true);
		IF failure IS NOT NULL THEN
			RAISE WARNING USING ERRCODE = failure[1], MESSAGE = failure[2], DETAIL = concat_ws(E'\n', 'Some messages cannot be delivered.', nullif(failure[3], ''));
		END IF;
	END IF;
	IF partition IS NOT NULL THEN
		RETURN ARRAY[queen_cluster.node_of(queue, partition)];
	END IF;
	-- a query would be planned for each call
	FOREACH n IN ARRAY nodes LOOP
		CONTINUE WHEN queen_proxy.is_away(n);
		IF n >= first THEN
			sooner := sooner || n;
		ELSE
			later := later || n;
		END IF;
	END LOOP;
	RETURN coalesce(sooner || later, nodes);
END
$$;

-- Returns the node, whose views then show the consumer's application_name. Repeated each minute, because PL/Proxy reconnects unnoticed.
CREATE FUNCTION queen_proxy.introduced(node integer)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text := current_setting('application_name');
	mark bigint := hashtextextended(current_user || '/' || name, queen_proxy.milliseconds(clock_timestamp()) / 60000);
BEGIN
	IF coalesce(queen_proxy.recall('introduced', node) <> mark, name <> '') THEN
		PERFORM queen_proxy.set_application(node, coalesce(nullif(name, ''), 'queen_cluster'));
		PERFORM queen_proxy.remember('introduced', node, mark);
	END IF;
	RETURN node;
END
$$;

-- A node has failed. Warns and returns true if others remain.
CREATE FUNCTION queen_proxy.skip_node(failed integer, nodes integer[], state text, message text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF failed >= cardinality(nodes) OR queen_proxy.is_refusal(message) THEN
		RETURN false;
	END IF;
	RAISE WARNING USING ERRCODE = state, MESSAGE = message, DETAIL = queen_proxy.with_reason('Its messages are delivered when it is back.', state);
	RETURN true;
END
$$;

-- A node lacks the group that a pop names (QN006). It gets the group if another node has it, or if it is the queue's first.
CREATE FUNCTION queen_proxy.spread_group(queue text, consumer_group text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (SELECT bool_or(result) FROM queen_proxy.all_has_other_groups(queue, consumer_group)) AND NOT EXISTS (SELECT FROM queen_proxy.all_read_group(queue, consumer_group)) THEN
		RAISE EXCEPTION 'queue "%" has no consumer group "%"', queue, consumer_group USING ERRCODE = 'undefined_object',
			DETAIL = 'The queue has other groups, and a new one would get all its messages again.',
			HINT = 'Pass the consumer_group that you mean, or create this one with queen_cluster.subscribe().';
	END IF;
	PERFORM queen_cluster.subscribe(queue, consumer_group);
END
$$;

-- hinted: the node that has announced work, or -1.
CREATE FUNCTION queen_proxy.any_has_work(queue text, consumer_group text, partition text, hinted integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	failed integer := 0;
	nodes integer[];
	n integer;
BEGIN
	IF hinted >= 0 THEN
		PERFORM queen_proxy.remember('away_until', hinted, NULL), queen_proxy.remember('next_node', queen_cluster.bucket(queue), hinted);
		-- asking would cost as much as a pop that finds nothing
		IF partition IS NULL THEN
			RETURN true;
		END IF;
	END IF;
	nodes := queen_proxy.nodes_in_turn(queue, partition);
	FOREACH n IN ARRAY nodes LOOP
		CONTINUE WHEN n <> nodes[1] AND queen_proxy.is_quiet(n, ARRAY[queue], ARRAY[consumer_group]);
		BEGIN
			IF (SELECT result FROM queen_proxy.has_work(queen_proxy.introduced(n), queue, consumer_group, partition)) THEN
				PERFORM queen_proxy.remember('next_node', queen_cluster.bucket(queue), n), queen_proxy.note_work(n, queue);
				RETURN true;
			END IF;
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
			failed := failed + 1;
			IF NOT queen_proxy.skip_node(failed, nodes, SQLSTATE, SQLERRM) THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	RETURN false;
END
$$;

-- One check of wait_any: what is ready on any node.
CREATE FUNCTION queen_proxy.list_ready(queues text[], consumer_groups text[], OUT ready_queues text[], OUT ready_groups text[])
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.nodes_in_turn('Default', NULL);
	failed integer := 0;
	answers queen_proxy.which_have_work_row[];
	n integer;
BEGIN
	FOREACH n IN ARRAY nodes LOOP
		CONTINUE WHEN n <> nodes[1] AND queen_proxy.is_quiet(n, queues, consumer_groups);
		BEGIN
			answers := answers || ARRAY(SELECT r FROM queen_proxy.which_have_work(queen_proxy.introduced(n), queues, consumer_groups) r WHERE r.ready_queues <> '{}');
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
			failed := failed + 1;
			IF NOT queen_proxy.skip_node(failed, nodes, SQLSTATE, SQLERRM) THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	PERFORM queen_proxy.note_work(a.node, q) FROM unnest(answers) a, unnest(a.ready_queues) q;
	SELECT coalesce(array_agg(q ORDER BY place), '{}'), coalesce(array_agg(coalesce(g, 'default') ORDER BY place), '{}') INTO ready_queues, ready_groups
	FROM unnest(queues, consumer_groups) WITH ORDINALITY u (q, g, place)
	WHERE answers <> '{}' AND (q, coalesce(g, 'default')) IN (SELECT unnest(a.ready_queues), unnest(a.ready_groups) FROM unnest(answers) a);
END
$$;

CREATE FUNCTION queen_proxy.deadline(wait interval)
RETURNS timestamptz LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF wait IS NULL THEN
		RAISE EXCEPTION 'wait must not be null' USING ERRCODE = 'null_value_not_allowed';
	ELSIF wait NOT BETWEEN '0' AND '1 day' THEN
		RAISE EXCEPTION 'wait % is out of range', wait USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 0 and 1 day.';
	END IF;
	RETURN clock_timestamp() + wait;
END
$$;

-- Returns the partition.
CREATE FUNCTION queen_proxy.refuse_auto_ack(auto_ack boolean, partition text)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF auto_ack THEN
		RAISE EXCEPTION 'auto_ack is not supported across nodes' USING ERRCODE = 'feature_not_supported',
			DETAIL = 'The messages would be completed on their node before you have received them.',
			HINT = 'Call queen_cluster.ack() after the work.';
	END IF;
	RETURN partition;
END
$$;

-- The node for a message of a work queue: that of a random bucket, so that a node without buckets gets none.
CREATE FUNCTION queen_proxy.random_node(queue text)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	first integer := floor(random() * 1024);
	node integer;
BEGIN
	IF NOT queen_proxy.map_is_complete() AND queen_proxy.map_age_ms() > 1000 THEN
		PERFORM queen_proxy.refresh_map(true);
	END IF;
	FOR i IN first .. first + 1023 LOOP
		node := queen_proxy.recall('owner', i % 1024);
		CONTINUE WHEN node IS NULL OR queen_proxy.is_away(node);
		RETURN queen_proxy.owner_of(i % 1024);
	END LOOP;
	RETURN queen_proxy.owner_of(first);
END
$$;

CREATE FUNCTION queen_cluster.worker_declare(worker uuid, declaration jsonb, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	problems json[] := '{}';
	done boolean := true;
	item record;
BEGIN
	FOR item IN
		SELECT s.queue, CASE WHEN s.group IS NULL THEN 'work' ELSE 'log' END AS kind, s.group,
			-- a repeat goes back to the worker's start, and a little more, since a node refuses a time in its future
			CASE WHEN s.start = 'latest' AND coalesce(s.repeat, (options ->> 'repeat')::boolean)
				THEN to_json(now() - (options ->> 'uptime')::interval - interval '5 s') #>> '{}' ELSE s.start END AS start
		FROM jsonb_to_recordset(nullif(declaration -> 'sources', 'null')) s (queue text, "group" text, start text, any_kind boolean, repeat boolean)
		WHERE s.any_kind IS NOT TRUE
		UNION ALL
		SELECT r.queue, CASE WHEN r.key IS NOT NULL OR r.options <> '{}' THEN 'work' ELSE 'log' END, NULL, NULL
		FROM jsonb_to_recordset(declaration #> '{cron, rules}') r (queue text, key text, options jsonb)
	LOOP
		BEGIN
			-- this leaves a queue of the other kind as it is, and one that the role may not create
			PERFORM queen_proxy.spread_kind(item.queue, item.kind, 'declare_queue');
			PERFORM queen_cluster.subscribe(item.queue, item.group, coalesce(item.start, 'earliest')) WHERE item.group IS NOT NULL;
		EXCEPTION
			WHEN undefined_object OR wrong_object_type THEN
				NULL; -- the nodes report what is wrong with it
			WHEN insufficient_privilege OR configuration_limit_exceeded OR connection_exception OR object_not_in_prerequisite_state
				OR lock_not_available OR SQLSTATE 'QN002' THEN
				problems := problems || json_build_object('queue', item.queue, 'sqlstate', SQLSTATE, 'error', SQLERRM);
				done := done AND SQLSTATE = '42501';
		END;
	END LOOP;
	RETURN json_build_object('problems', problems, 'removed', '[]'::json, 'done', done);
END
$$;
COMMENT ON FUNCTION queen_cluster.worker_declare(uuid, jsonb, jsonb) IS
'Creates the queues and consumer groups of a declaration on all nodes. The worker then calls queen.worker_declare on each node, with the option on_node.';
