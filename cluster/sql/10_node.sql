-- A node: what it owns, and what proxies ask it beyond queen's own functions.

-- src/queue/node.cpp reads the first two columns of these two tables, and least_epoch.
CREATE TABLE queen_node.membership (
	number          integer     PRIMARY KEY,
	epoch           bigint      NOT NULL,   -- grows with each hand-over of buckets, failover and repair
	cluster         uuid        NOT NULL,
	removed         boolean     NOT NULL DEFAULT false,
	peers           integer[]   NOT NULL DEFAULT '{}',  -- the nodes that may own buckets
	least_epoch     bigint      NOT NULL DEFAULT 0,     -- if epoch is less, this copy of the node is out of date
	epochs          jsonb       NOT NULL DEFAULT '{}',  -- by node: the greatest that any proxy has seen
	timeline        text                                -- on which the epoch was last advanced
);
CREATE TABLE queen_node.buckets (
	bucket          integer     PRIMARY KEY CHECK (bucket BETWEEN 0 AND 1023),
	state           text        NOT NULL DEFAULT 'open' CHECK (state IN ('open', 'draining', 'frozen')),
	arrived_at      timestamptz NOT NULL DEFAULT now()
);
CREATE FUNCTION queen_node.changed() RETURNS trigger LANGUAGE C AS '$libdir/queen', 'queen_node_changed';
CREATE TRIGGER changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen_node.membership EXECUTE FUNCTION queen_node.changed();
CREATE TRIGGER changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen_node.buckets EXECUTE FUNCTION queen_node.changed();
ALTER TABLE queen_node.membership ENABLE ALWAYS TRIGGER changed;
ALTER TABLE queen_node.buckets ENABLE ALWAYS TRIGGER changed;

-- Groups that are known to exist on all nodes. Ids of groups are reused, hence the time.
CREATE TABLE queen_node.confirmed_groups (
	group_id        bigint,
	created_at      timestamptz,
	latest_at       timestamptz,            -- when it was subscribed, if that was at 'latest'
	PRIMARY KEY (group_id, created_at)
);

-- Groups that were created here at 'latest', and are not confirmed yet. A hand-over completes their subscription on its two nodes.
CREATE TABLE queen_node.latest_groups (
	group_id        bigint,
	created_at      timestamptz,
	PRIMARY KEY (group_id, created_at)
);

CREATE FUNCTION queen_node.enter(node integer, epoch bigint, tenant uuid, traceparent text)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_enter';

CREATE FUNCTION queen_node.serve(request text) RETURNS SETOF text LANGUAGE C STRICT ROWS 1 AS 'MODULE_PATHNAME', 'queen_cluster_serve';
CREATE FUNCTION queen_node.serve_value(request text) RETURNS text LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_serve_value';
CREATE FUNCTION queen_node.settle_kind(queue text, kind text, routine text)
RETURNS text LANGUAGE C SET lock_timeout = '3s' AS '$libdir/queen', 'queen_node_settle_kind';

CREATE FUNCTION queen_cluster.routed(queue text, node integer, epoch bigint) RETURNS text LANGUAGE C AS '$libdir/queen', 'queen_node_routed';
COMMENT ON FUNCTION queen_cluster.routed(text, integer, bigint) IS
'For a client that calls a node directly: returns the queue, to be passed to a function of queen. Raises QN005 unless this server is that node at that epoch of queen_cluster.bucket_map; a null epoch is not compared. Instead of creating the queue or a consumer group on this node alone, the function then raises QN006.';

CREATE FUNCTION queen_node.look_for_work(queue text, consumer_group text, partition text)
RETURNS boolean LANGUAGE C AS '$libdir/queen', 'queen_node_has_work';

CREATE FUNCTION queen_node.read_map(OUT cluster uuid, OUT epoch bigint, OUT buckets integer[], OUT frozen integer[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT m.cluster, m.epoch, ARRAY(SELECT bucket FROM queen_node.buckets ORDER BY 1), ARRAY(SELECT bucket FROM queen_node.buckets WHERE state = 'frozen')
	FROM queen_node.membership m
$$;

-- Another server acts on what this transaction has returned, so a crash must not undo it. The value local stays,
-- because that is how an admin gets past an absent standby.
CREATE FUNCTION queen_node.commit_durably()
RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'
$$;

-- A removed node has missed changes of queues, groups and rights.
CREATE FUNCTION queen_node.check_not_removed()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (SELECT removed FROM queen_node.membership) THEN
		RAISE EXCEPTION 'node % has been removed from the cluster', current_setting('queen.node') USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Call queen_cluster.remove_node() on each proxy. The server can join again with a new database.';
	END IF;
END
$$;

CREATE FUNCTION queen_node.leave_cluster()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	UPDATE queen_node.membership SET removed = true;
	IF EXISTS (SELECT FROM queen_node.buckets) THEN
		RAISE EXCEPTION 'another session is moving buckets' USING ERRCODE = 'object_in_use', HINT = 'Try again when it has finished.';
	END IF;
	PERFORM queen_node.commit_durably();
END
$$;

-- Returns the peers.
CREATE FUNCTION queen_node.change_peers(added integer[], gone integer[])
RETURNS integer[] LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET peers = ARRAY(SELECT unnest(peers || added) EXCEPT SELECT unnest(gone)) WHERE NOT peers @> added OR peers && gone;
	SELECT peers FROM queen_node.membership
$$;

-- Takes over the buckets of lost nodes, empty.
CREATE FUNCTION queen_node.inherit_buckets(buckets integer[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET epoch = epoch + 1;
	INSERT INTO queen_node.buckets SELECT unnest(buckets) ON CONFLICT DO NOTHING;
	SELECT queen_node.check_not_removed()
$$;

-- Without a cluster, this node founds one, and owns all buckets.
CREATE FUNCTION queen_node.join_cluster(cluster uuid, encoding text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	node integer := current_setting('queen.node');
	joined uuid := (SELECT m.cluster FROM queen_node.membership m);
BEGIN
	IF encoding <> getdatabaseencoding() THEN
		RAISE EXCEPTION 'node % has encoding %, but the proxy has %', node, getdatabaseencoding(), encoding
			USING ERRCODE = 'feature_not_supported', HINT = 'Use the same encoding in all databases of a cluster.';
	ELSIF joined <> cluster THEN
		RAISE EXCEPTION 'node % belongs to another cluster', node USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Check the connection. A node leaves its cluster with DROP EXTENSION queen_cluster.';
	ELSIF joined IS NOT NULL THEN
		PERFORM queen_node.check_not_removed();
		RETURN;
	ELSIF cluster IS NULL THEN
		INSERT INTO queen_node.buckets SELECT generate_series(0, 1023);
	ELSIF EXISTS (SELECT FROM queen.log_partitions JOIN queen.queues USING (log_id)) OR EXISTS (SELECT FROM queen.log_timers) THEN
		RAISE EXCEPTION 'node % already has partitions or timers', node USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Only the first node may bring messages. Drop the queues there, or use a new database.';
	END IF;
	INSERT INTO queen_node.membership (number, epoch, cluster, timeline) VALUES (node, 0, coalesce(cluster, gen_random_uuid()), queen_node.timeline());
	PERFORM queen_node.commit_durably();
END
$$;

-- For functions with the owner's rights: the session must have the right to one of queen's.
CREATE FUNCTION queen_node.check_right(routine regproc)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT has_function_privilege(session_user, routine, 'EXECUTE') THEN
		RAISE EXCEPTION 'permission denied for function %', routine USING ERRCODE = 'insufficient_privilege';
	END IF;
END
$$;

-- And its grants must cover the queue and the group.
CREATE FUNCTION queen_node.check_scope(queue text, consumer_group text, routine regproc)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_check_scope';

-- Queen does not limit the queues of a function that PUBLIC may call, so look_for_work is the owner's.
CREATE FUNCTION queen_node.has_work(queue text, consumer_group text, partition text)
RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_node.check_right('queen.wait'), queen_node.check_scope(queue, consumer_group, 'queen.wait');
	RETURN queen_node.look_for_work(queue, consumer_group, partition);
END
$$;

-- One check of queen.wait_any, which cannot be called from a function.
CREATE FUNCTION queen_node.which_have_work(queues text[], consumer_groups text[], OUT ready_queues text[], OUT ready_groups text[])
LANGUAGE C AS '$libdir/queen', 'queen_node_which_have_work';

-- Nulls if there may be work. Otherwise none appears for so long, unless one of these slots of the board's digest changes.
CREATE FUNCTION queen_node.watch(queues text[], consumer_groups text[], partition text, OUT milliseconds integer, OUT slots integer[])
LANGUAGE C AS '$libdir/queen', 'queen_node_watch';

CREATE FUNCTION queen_node.hint_counters(OUT sent bigint, OUT coalesced bigint, OUT dropped bigint) LANGUAGE C AS '$libdir/queen', 'queen_node_count_hints';
CREATE FUNCTION queen_node.count_hints(OUT sent bigint, OUT coalesced bigint, OUT dropped bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen_internal.stat_collector');
	SELECT * FROM queen_node.hint_counters()
$$;

CREATE FUNCTION queen_node.set_application(name text) RETURNS text RETURN set_config('application_name', name, false);

CREATE FUNCTION queen_node.session_tenant() RETURNS uuid STABLE
RETURN coalesce(nullif(current_setting('queen.tenant'), '')::uuid, '00000000-0000-0000-0000-000000000000');

CREATE FUNCTION queen_node.confirm_group(queue text, consumer_group text)
RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe'), queen_node.check_scope(queue, consumer_group, 'queen.subscribe');
	-- first, as a hand-over does
	LOCK TABLE queen_node.latest_groups IN ROW EXCLUSIVE MODE;
	DELETE FROM queen_node.confirmed_groups c WHERE NOT EXISTS (SELECT FROM queen.log_groups g WHERE (g.group_id, g.created_at) = (c.group_id, c.created_at));
	INSERT INTO queen_node.confirmed_groups
	SELECT g.group_id, g.created_at, l.created_at FROM queen.queues q JOIN queen.log_groups g USING (queue_id)
	LEFT JOIN queen_node.latest_groups l ON (l.group_id, l.created_at) = (g.group_id, g.created_at)
	WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name = consumer_group
	ON CONFLICT DO NOTHING;
	DELETE FROM queen_node.latest_groups WHERE (group_id, created_at) NOT IN (
		SELECT group_id, created_at FROM queen.log_groups EXCEPT SELECT group_id, created_at FROM queen_node.confirmed_groups)
$$;

-- No node may create a log queue for a subscription if another has a work queue of that name.
CREATE FUNCTION queen_node.check_not_work(queue text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (SELECT FROM queen.queues q WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND q.kind = 'work') THEN
		RAISE EXCEPTION 'queue "%" is a work queue', queue USING ERRCODE = 'wrong_object_type', HINT = 'A work queue has no consumer groups.';
	END IF;
END
$$;

-- The arguments of subscribe for nodes that lack this group. Once it is confirmed, 'latest' would skip messages that are due to it.
CREATE FUNCTION queen_node.read_group(queue text, consumer_group text, OUT start text, OUT expires interval, OUT confirmed boolean, OUT created_at timestamptz)
RETURNS SETOF record LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe'), queen_node.check_scope(queue, consumer_group, 'queen.subscribe');
	SELECT queen_node.check_not_work(queue);
	SELECT CASE WHEN l.group_id IS NOT NULL AND c.group_id IS NULL THEN 'latest' ELSE coalesce(to_json(coalesce(g.start_at, c.latest_at)) #>> '{}', 'earliest') END,
		g.expires * interval '1 microsecond', c.group_id IS NOT NULL, g.created_at
	FROM queen.log_groups g LEFT JOIN queen_node.confirmed_groups c USING (group_id, created_at) LEFT JOIN queen_node.latest_groups l USING (group_id, created_at)
	JOIN queen.queues q USING (queue_id) WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name = consumer_group
$$;

CREATE FUNCTION queen_node.has_other_groups(queue text, consumer_group text)
RETURNS boolean LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe'), queen_node.check_scope(queue, consumer_group, 'queen.subscribe');
	SELECT EXISTS (
		SELECT FROM queen.queues q JOIN queen.log_groups g USING (queue_id) WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name <> consumer_group)
$$;

-- Notes a group if this transaction has created it. In any case, no buckets arrive until the transaction ends.
CREATE FUNCTION queen_node.note_latest(queue text, consumer_group text)
RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe');
	INSERT INTO queen_node.latest_groups
	SELECT g.group_id, g.created_at FROM queen.queues q JOIN queen.log_groups g USING (queue_id)
	WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name = consumer_group AND g.created_at >= now()
		AND EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND transactionid = g.xmin)
	ON CONFLICT DO NOTHING
$$;

CREATE FUNCTION queen_node.subscribe(queue text, consumer_group text, start text, expires interval)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.note_latest(NULL, NULL);
	SELECT queen.subscribe(queue, consumer_group, start, expires);
	SELECT queen_node.note_latest(queue, consumer_group) WHERE start = 'latest'
$$;

-- Returns the group's name. A pop must not create a group on this node alone: the others would delete what it has not read.
CREATE FUNCTION queen_node.confirmed_group(queue text, consumer_group text)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	IF EXISTS (
		SELECT FROM queen.queues q WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND q.kind = 'log' AND NOT EXISTS (
			SELECT FROM queen.log_groups g JOIN queen_node.confirmed_groups c USING (group_id, created_at)
			WHERE g.queue_id = q.queue_id AND g.name = consumer_group))
	THEN
		PERFORM queen_node.check_right('queen.pop'), queen_node.check_scope(queue, consumer_group, 'queen.pop');
		RAISE EXCEPTION 'consumer group "%" is not subscribed on all nodes', consumer_group USING ERRCODE = 'QN006';
	END IF;
	RETURN consumer_group;
END
$$;

CREATE FUNCTION queen_node.summary(OUT buckets bigint, OUT moving bigint, OUT lag bigint, OUT dead bigint, OUT timers bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	-- these are the sums of all tenants, which an admin may not see
	SELECT queen_node.check_right(CASE WHEN has_type_privilege(session_user, 'queen.own_statistics', 'USAGE')
		THEN 'queen_internal.stat_collector' ELSE 'queen_internal.stat_queue_states' END::regproc);
	SELECT (SELECT count(*) FROM queen_node.buckets), (SELECT count(*) FROM queen_node.departure d, unnest(d.buckets)),
		coalesce((SELECT sum(g.ready + g.in_flight + g.blocked) FROM queen.pg_stat_queen_groups g), 0)
			+ coalesce(sum(q.messages - q.exhausted - q.expired) FILTER (WHERE q.kind = 'work'), 0),
		coalesce(sum(q.dead), 0), coalesce(sum(q.timers), 0)
	FROM queen.pg_stat_queen_queues q
$$;

-- What does not move with buckets.
CREATE FUNCTION queen_node.count_leftovers()
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT (SELECT count(*) FROM queen.messages JOIN queen.queues USING (log_id) WHERE expires_at > now() OR ttl_chosen IS NOT TRUE)
		+ (SELECT count(*) FROM queen.dead_letters JOIN queen.queues USING (queue_id))
$$;

-- Lets a role through to queen's functions, whose own rights decide.
CREATE FUNCTION queen_node.admit(role text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	EXECUTE format('GRANT USAGE ON SCHEMA queen_node TO %I', role);
	-- For queen_cluster.routed. A proxy grants this itself, in the transaction that waits for this call.
	IF NOT EXISTS (SELECT FROM queen_proxy.nodes) THEN
		EXECUTE format('GRANT USAGE ON SCHEMA queen_cluster TO %I', role);
	END IF;
END
$$;

