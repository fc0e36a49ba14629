-- queen_cluster: the install script is assembled from cluster/sql, in the order of the names. cluster/README.md has the design.

\echo Use "CREATE EXTENSION queen_cluster" to load this file. \quit

DO $$
BEGIN
	IF to_regproc('queen.bucket') IS NULL THEN
		RAISE EXCEPTION 'queen_cluster needs version 1.1 of queen' USING ERRCODE = 'object_not_in_prerequisite_state',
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

-- A node: what it owns, and what proxies ask it beyond queen's own functions.

-- src/log/names/node.cpp reads the first two columns of these two tables.
CREATE TABLE queen_node.membership (
	number          integer     PRIMARY KEY,
	epoch           bigint      NOT NULL,   -- counts the hand-overs of buckets, in both directions
	cluster         uuid        NOT NULL,
	removed         boolean     NOT NULL DEFAULT false,
	peers           integer[]   NOT NULL DEFAULT '{}'   -- the nodes that may own buckets
);
CREATE TABLE queen_node.buckets (
	bucket          integer     PRIMARY KEY CHECK (bucket BETWEEN 0 AND 1023),
	state           text        NOT NULL DEFAULT 'open' CHECK (state IN ('open', 'draining', 'frozen'))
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

-- Messages of outboxes that were pushed here, until their proxy says that it will not send them again.
CREATE TABLE queen_node.forwarded (
	token           uuid        PRIMARY KEY,
	bucket          integer     NOT NULL
);

CREATE FUNCTION queen_node.enter(node integer, epoch bigint, tenant uuid, traceparent text)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_enter';

CREATE FUNCTION queen_node.look_for_work(queue text, consumer_group text, partition text)
RETURNS boolean LANGUAGE C AS '$libdir/queen', 'queen_node_has_work';

CREATE FUNCTION queen_node.read_map(OUT cluster uuid, OUT epoch bigint, OUT buckets integer[], OUT frozen integer[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT m.cluster, m.epoch, ARRAY(SELECT bucket FROM queen_node.buckets ORDER BY 1), ARRAY(SELECT bucket FROM queen_node.buckets WHERE state = 'frozen')
	FROM queen_node.membership m
$$;

-- Another server acts on what this transaction has returned, so a crash must not undo it.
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
	INSERT INTO queen_node.membership VALUES (node, 0, coalesce(cluster, gen_random_uuid()));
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

-- The arguments of subscribe for nodes that lack this group. Once it is confirmed, 'latest' would skip messages that are due to it.
CREATE FUNCTION queen_node.read_group(queue text, consumer_group text, OUT start text, OUT expires interval, OUT confirmed boolean, OUT created_at timestamptz)
RETURNS SETOF record LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe'), queen_node.check_scope(queue, consumer_group, 'queen.subscribe');
	SELECT CASE WHEN l.group_id IS NOT NULL AND c.group_id IS NULL THEN 'latest' ELSE coalesce(to_json(coalesce(g.start_at, c.latest_at)) #>> '{}', 'earliest') END,
		g.expires * interval '1 microsecond', c.group_id IS NOT NULL, g.created_at
	FROM queen.log_groups g LEFT JOIN queen_node.confirmed_groups c USING (group_id, created_at) LEFT JOIN queen_node.latest_groups l USING (group_id, created_at)
	JOIN queen.queues q USING (queue_id) WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name = consumer_group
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

-- Returns the tokens that are new.
CREATE FUNCTION queen_node.take_tokens(queue text, partition text, tokens uuid[])
RETURNS SETOF uuid LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.push_batch');
	SELECT queen_node.commit_durably();
	INSERT INTO queen_node.forwarded SELECT unnest(tokens), queen.bucket(queue, partition) ON CONFLICT DO NOTHING RETURNING token
$$;

CREATE FUNCTION queen_node.push_once(queue text, partition text, tokens uuid[], messages jsonb[], headers jsonb[])
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT count(*) FROM (
		SELECT jsonb_agg(m.message ORDER BY m.n) AS messages, jsonb_agg(m.header ORDER BY m.n) AS headers
		FROM unnest(tokens, messages, headers) WITH ORDINALITY m (token, message, header, n)
		JOIN queen_node.take_tokens(queue, partition, tokens) t (token) USING (token)) b,
		queen.push_batch(queue, coalesce(b.messages, '[]'), partition, b.headers)
$$;

CREATE FUNCTION queen_node.forget_tokens(tokens uuid[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	DELETE FROM queen_node.forwarded WHERE token = ANY (tokens)
$$;

CREATE FUNCTION queen_node.summary(OUT buckets bigint, OUT moving bigint, OUT lag bigint, OUT dead bigint, OUT timers bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.stat_queues');
	SELECT (SELECT count(*) FROM queen_node.buckets), (SELECT count(*) FROM queen_node.departure d, unnest(d.buckets)),
		coalesce((SELECT sum(g.ready + g.in_flight + g.blocked) FROM queen.stat_groups() g), 0)
			+ coalesce(sum(q.ready + q.in_flight) FILTER (WHERE q.kind = 'work'), 0),
		coalesce(sum(q.dead), 0), coalesce(sum(q.timers), 0)
	FROM queen.stat_queues() q
$$;

-- What does not move with buckets.
CREATE FUNCTION queen_node.count_leftovers()
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT (SELECT count(*) FROM queen.messages JOIN queen.queues USING (log_id) WHERE expires_at > now())
		+ (SELECT count(*) FROM queen.dead_letters JOIN queen.queues USING (queue_id))
$$;

-- Lets a role through to queen's functions, whose own rights decide.
CREATE FUNCTION queen_node.admit(role text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	EXECUTE format('GRANT USAGE ON SCHEMA queen_node TO %I', role);
END
$$;

-- Moving buckets: the steps on the node that they leave. Each is a transaction; 60_rebalance.sql calls them in order.
--
-- Rows travel in a parcel: an array of texts, each a table's name followed by a row.

CREATE TABLE queen_node.departure (
	only_row        boolean     PRIMARY KEY DEFAULT true CHECK (only_row),
	move            uuid        NOT NULL,
	target          integer     NOT NULL,
	buckets         integer[]   NOT NULL,
	touched_at      timestamptz NOT NULL,   -- by the last step
	timers          text[]                  -- a parcel: they are taken out of queen's tables, so that they cannot fire twice
);

CREATE TABLE queen_node.departing_partitions (
	partition_id    bigint      PRIMARY KEY,
	copied_to       bigint      NOT NULL DEFAULT -1,    -- the base_offset of the last segment that was sent
	settled_to      bigint      NOT NULL                -- no other segment can appear up to this one
);

CREATE FUNCTION queen_node.insert_row(anyelement) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_insert_row';
CREATE FUNCTION queen_node.wait_for_lockers(regclass) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_wait_for_lockers';

CREATE FUNCTION queen_node.pack(item anyelement)
RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$ SELECT pg_typeof(item)::text || item::text $$;

CREATE FUNCTION queen_node.unpack(parcel text[], row_type anyelement)
RETURNS SETOF anyelement LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY EXECUTE format(
		'SELECT (r).* FROM (SELECT substr(item, length($2))::%s AS r FROM unnest($1) item WHERE starts_with(item, $2) OFFSET 0) s', pg_typeof(row_type))
		USING parcel, pg_typeof(row_type)::text || '(';
END
$$;

-- A key may be in use here with another partition. The one that was scheduled last replaces the other, as on a single server.
CREATE FUNCTION queen_node.unpack_timers(parcel text[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
	rule queen.log_timer_rules;
	timer queen.log_timers;
BEGIN
	FOR rule IN SELECT * FROM queen_node.unpack(parcel, NULL::queen.log_timer_rules) LOOP
		IF EXISTS (SELECT FROM queen.log_timer_rules WHERE (tenant, queue, timer_key) = (rule.tenant, rule.queue, rule.timer_key) FOR UPDATE) THEN
			DELETE FROM queen.log_timer_rules WHERE (tenant, queue, timer_key) = (rule.tenant, rule.queue, rule.timer_key) AND updated_at < rule.updated_at;
			CONTINUE WHEN NOT FOUND;
			DELETE FROM queen.log_timers WHERE (tenant, queue, timer_key) = (rule.tenant, rule.queue, chr(1) || rule.timer_key);
		END IF;
		PERFORM queen_node.insert_row(rule);
	END LOOP;
	FOR timer IN SELECT * FROM queen_node.unpack(parcel, NULL::queen.log_timers) LOOP
		IF starts_with(timer.timer_key, chr(1)) THEN
			-- an occurrence goes with its rule
			CONTINUE WHEN NOT EXISTS (
				SELECT FROM queen.log_timer_rules
				WHERE (tenant, queue, timer_key, partition) = (timer.tenant, timer.queue, substr(timer.timer_key, 2), timer.partition));
		ELSIF EXISTS (SELECT FROM queen.log_timers WHERE (tenant, queue, timer_key) = (timer.tenant, timer.queue, timer.timer_key) FOR UPDATE) THEN
			DELETE FROM queen.log_timers WHERE (tenant, queue, timer_key) = (timer.tenant, timer.queue, timer.timer_key) AND updated_at < timer.updated_at;
			CONTINUE WHEN NOT FOUND;
		END IF;
		PERFORM queen_node.insert_row(timer);
	END LOOP;
END
$$;

CREATE FUNCTION queen_node.begin_departure(move uuid, target integer, buckets integer[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	INSERT INTO queen_node.departure VALUES (true, move, target, buckets, clock_timestamp()) ON CONFLICT DO NOTHING;
	IF NOT FOUND OR NOT buckets <@ ARRAY(SELECT bucket FROM queen_node.buckets) THEN
		RAISE EXCEPTION 'another session is moving buckets' USING ERRCODE = 'object_in_use', HINT = 'Try again when it has finished.';
	END IF;
END
$$;

CREATE FUNCTION queen_node.read_departure(OUT move uuid, OUT target integer, OUT abandoned boolean)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	-- a step that is still running has locked the row
	SELECT d.move, d.target, EXISTS (SELECT FROM queen_node.departure WHERE touched_at < clock_timestamp() - interval '10 s' FOR UPDATE SKIP LOCKED)
	FROM queen_node.departure d
$$;

-- Begins each step, and ends the long ones. Returns the buckets.
CREATE FUNCTION queen_node.touch_departure(move uuid)
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	moving integer[];
BEGIN
	UPDATE queen_node.departure d SET touched_at = clock_timestamp() WHERE d.move = touch_departure.move RETURNING d.buckets INTO moving;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the move was cancelled by another session' USING ERRCODE = 'object_in_use', HINT = 'Try again.';
	END IF;
	PERFORM queen_node.commit_durably();
	RETURN moving;
END
$$;

CREATE FUNCTION queen_node.set_state(move uuid, state text)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	UPDATE queen_node.buckets SET state = set_state.state WHERE bucket IN (SELECT unnest(queen_node.touch_departure(move)))
$$;

-- Waits for all transactions that may have seen an older state of the buckets; 55P03 if that takes long.
CREATE FUNCTION queen_node.wait_for_transactions()
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
	SELECT queen_node.wait_for_lockers('queen_node.membership');
	-- pushes that began before this database was a node
	SELECT queen_node.wait_for_lockers('queen.partition_ids')
$$;

CREATE FUNCTION queen_node.note_ends(buckets integer[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO queen_node.departing_partitions (partition_id, settled_to)
	SELECT p.partition_id, coalesce((SELECT max(s.base_offset) FROM queen.log_segments s WHERE s.partition_id = p.partition_id), -1)
	FROM queen.log_partitions p JOIN queen.queues q USING (log_id) WHERE queen.bucket(q.name, p.name) = ANY (buckets)
	ON CONFLICT (partition_id) DO UPDATE SET settled_to = excluded.settled_to
$$;

-- Releases the segments that are there now for copying. Pushes may commit out of the order of their offsets, hence the wait.
CREATE FUNCTION queen_node.settle_segments(move uuid)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.note_ends(queen_node.touch_departure(move));
	SELECT queen_node.wait_for_transactions();
	SELECT queen_node.touch_departure(move)
$$;

-- The next few megabytes; null at the end.
CREATE FUNCTION queen_node.send_segments(move uuid)
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	room bigint := 4 * 1024 * 1024;
	parcel text[];
	part queen_node.departing_partitions;
	segment queen.log_segments;
BEGIN
	PERFORM queen_node.touch_departure(move);
	FOR part IN SELECT * FROM queen_node.departing_partitions WHERE copied_to < settled_to LOOP
		FOR segment IN
			SELECT * FROM queen.log_segments WHERE partition_id = part.partition_id AND base_offset > part.copied_to AND base_offset <= part.settled_to
			ORDER BY base_offset
		LOOP
			parcel := array_append(parcel, queen_node.pack(segment));
			room := room - octet_length(segment.blob) - 200;
			EXIT WHEN room <= 0;
		END LOOP;
		UPDATE queen_node.departing_partitions SET copied_to = CASE WHEN room <= 0 THEN segment.base_offset ELSE settled_to END
		WHERE partition_id = part.partition_id;
		EXIT WHEN room <= 0;
	END LOOP;
	RETURN parcel;
END
$$;

CREATE FUNCTION queen_node.count_leases(move uuid)
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.touch_departure(move);
	SELECT count(*) FROM queen.log_cursors JOIN queen_node.departing_partitions USING (partition_id) WHERE lease_until > clock_timestamp()
$$;

-- The buckets are frozen. After this step nothing of them changes here, except that retention deletes.
CREATE FUNCTION queen_node.seal(move uuid)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
	moving integer[] := queen_node.touch_departure(move);
	parcel text[];
BEGIN
	PERFORM queen_node.wait_for_transactions();
	-- these wait for timers that are firing, whose messages are then among the segments
	WITH gone AS (DELETE FROM queen.log_timer_rules r WHERE queen.bucket(r.queue, r.partition) = ANY (moving) RETURNING queen_node.pack(r) AS item)
	SELECT array_agg(item) INTO parcel FROM gone;
	WITH gone AS (DELETE FROM queen.log_timers t WHERE queen.bucket(t.queue, t.partition) = ANY (moving) RETURNING queen_node.pack(t) AS item)
	UPDATE queen_node.departure SET timers = parcel || ARRAY(SELECT item FROM gone);
	PERFORM queen_node.note_ends(moving);
	-- even an expired lease can be acknowledged, and the target would not learn of it
	WHILE EXISTS (SELECT FROM queen.log_cursors JOIN queen_node.departing_partitions USING (partition_id) WHERE lease IS NOT NULL) LOOP
		UPDATE queen.log_cursors SET lease = NULL, lease_until = NULL, batch_end = NULL, batch_count = NULL
		WHERE lease IS NOT NULL AND partition_id IN (SELECT partition_id FROM queen_node.departing_partitions);
	END LOOP;
	PERFORM queen_node.touch_departure(move);
END
$$;

-- Everything but the segments, as one snapshot sees it.
CREATE FUNCTION queen_node.send_state(move uuid)
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parcel text[];
BEGIN
	PERFORM queen_node.touch_departure(move);
	SELECT d.timers || ARRAY(
		SELECT queen_node.pack(r) FROM queen.queues r
		UNION ALL SELECT queen_node.pack(r) FROM queen.log_groups r
		UNION ALL SELECT queen_node.pack(r) FROM queen_node.confirmed_groups r
		UNION ALL SELECT queen_node.pack(r) FROM queen_node.latest_groups r
		UNION ALL SELECT queen_node.pack(r) FROM queen.log_starts r WHERE r.partition_id < 0
		UNION ALL SELECT queen_node.pack(r) FROM queen.log_starts r JOIN queen_node.departing_partitions USING (partition_id)
		UNION ALL SELECT queen_node.pack(r) FROM queen.log_partitions r JOIN queen_node.departing_partitions USING (partition_id)
		UNION ALL SELECT queen_node.pack(r) FROM queen.log_cursors r JOIN queen_node.departing_partitions USING (partition_id)
		UNION ALL SELECT queen_node.pack(r) FROM queen.log_txns r JOIN queen_node.departing_partitions USING (partition_id)
		UNION ALL SELECT queen_node.pack(r) FROM queen.job_keys r JOIN queen.queues q USING (log_id) WHERE queen.bucket(q.name) = ANY (d.buckets)
		UNION ALL SELECT queen_node.pack(r) FROM queen.dead_letters r WHERE queen.bucket(r.queue, coalesce(r.partition, 'Default')) = ANY (d.buckets)
			AND r.partition IS NOT NULL
		UNION ALL SELECT queen_node.pack(r) FROM queen_node.forwarded r WHERE r.bucket = ANY (d.buckets))
	INTO parcel FROM queen_node.departure d;
	PERFORM queen_node.touch_departure(move);
	RETURN parcel;
END
$$;

-- arrived is the target's final word. Does nothing if another session was quicker.
CREATE FUNCTION queen_node.end_departure(move uuid, arrived boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	ended queen_node.departure;
BEGIN
	DELETE FROM queen_node.departure d WHERE d.move = end_departure.move RETURNING * INTO ended;
	IF NOT FOUND THEN
		RETURN;
	ELSIF arrived THEN
		-- queen's maintenance deletes the rest in small steps
		WITH gone AS (DELETE FROM queen.log_partitions WHERE partition_id IN (SELECT partition_id FROM queen_node.departing_partitions) RETURNING partition_id)
		INSERT INTO queen.log_dropped (dropped_id, partition_id, dropped_at) SELECT nextval('queen.dropped_ids'), partition_id, now() FROM gone;
		DELETE FROM queen.dead_letters r WHERE queen.bucket(r.queue, coalesce(r.partition, 'Default')) = ANY (ended.buckets) AND r.partition IS NOT NULL;
		DELETE FROM queen_node.forwarded WHERE bucket = ANY (ended.buckets);
		DELETE FROM queen_node.buckets WHERE bucket = ANY (ended.buckets);
		UPDATE queen_node.membership SET epoch = epoch + 1;
	ELSE
		PERFORM queen_node.unpack_timers(ended.timers);
		UPDATE queen_node.buckets SET state = 'open' WHERE bucket = ANY (ended.buckets);
	END IF;
	DELETE FROM queen_node.departing_partitions;
	PERFORM queen_node.commit_durably();
END
$$;

-- Undoes a move that has not been sealed. It cannot have arrived, so the target need not be asked.
CREATE FUNCTION queen_node.withdraw_departure(move uuid)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	WITH unsealed AS (SELECT FROM queen_node.departure d WHERE d.move = withdraw_departure.move AND d.timers IS NULL FOR UPDATE)
	SELECT queen_node.end_departure(move, false) FROM unsealed
$$;

-- Moving buckets: the steps on the node that they go to. Queues, groups and partitions have other ids here.

-- The outcome of each move is decided here, once.
CREATE TABLE queen_node.arrivals (
	move            uuid        PRIMARY KEY,
	arrived         boolean                 -- null: undecided
);

-- Their segments are already in queen.log_segments, but nobody finds them until the partitions have their rows.
CREATE TABLE queen_node.arriving_partitions (
	move            uuid,
	source_id       bigint,
	partition_id    bigint      NOT NULL,
	PRIMARY KEY (move, source_id)
);

-- Begins each step, and gives ids to the source's partitions.
CREATE FUNCTION queen_node.touch_arrival(this_move uuid, source_ids bigint[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_node.check_not_removed();
	INSERT INTO queen_node.arrivals AS a VALUES (this_move) ON CONFLICT (move) DO UPDATE SET arrived = NULL WHERE a.arrived IS NULL;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the move was cancelled by another session' USING ERRCODE = 'object_in_use', HINT = 'Try again.';
	END IF;
	INSERT INTO queen_node.arriving_partitions SELECT this_move, id, nextval('queen.partition_ids')
	FROM (SELECT unnest(source_ids) EXCEPT SELECT source_id FROM queen_node.arriving_partitions WHERE move = this_move) s (id);
	PERFORM queen_node.commit_durably();
END
$$;

-- Inserts a row of the source with other values in some columns.
CREATE FUNCTION queen_node.adopt(item anyelement, columns text[], ids bigint[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.insert_row(jsonb_populate_record(item, jsonb_object(columns, ids::text[])))
$$;

CREATE FUNCTION queen_node.receive_segments(this_move uuid, parcel text[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	segments queen.log_segments[] := ARRAY(SELECT s FROM queen_node.unpack(parcel, NULL::queen.log_segments) s);
BEGIN
	PERFORM queen_node.touch_arrival(this_move, ARRAY(SELECT partition_id FROM unnest(segments)));
	PERFORM queen_node.adopt(s, '{partition_id}', ARRAY[a.partition_id])
	FROM unnest(segments) s JOIN queen_node.arriving_partitions a ON a.move = this_move AND a.source_id = s.partition_id;
END
$$;

-- Creates the queues that are missing. Returns the ids of this node by those of the source, for queues and for logs.
CREATE FUNCTION queen_node.receive_queues(parcel text[], OUT queue_ids jsonb, OUT log_ids jsonb)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sent queen.queues[] := ARRAY(SELECT q FROM queen_node.unpack(parcel, NULL::queen.queues) q);
	clash text;
BEGIN
	SELECT name INTO clash FROM unnest(sent) s JOIN queen.queues q USING (tenant, name) WHERE q.kind <> s.kind;
	IF FOUND THEN
		RAISE EXCEPTION 'queue "%" is a log queue on one node and a work queue on another', clash
			USING ERRCODE = 'wrong_object_type', HINT = 'Drop one of them on its node.';
	END IF;
	-- on a node without buckets, a subscription may have created a queue with the default options
	IF NOT EXISTS (SELECT FROM queen_node.buckets) THEN
		EXECUTE (
			SELECT format('UPDATE queen.queues q SET %s FROM unnest($1) s WHERE (s.tenant, s.name) = (q.tenant, q.name)',
				string_agg(format('%1$I = s.%1$I', attname), ', '))
			FROM pg_attribute WHERE attrelid = 'queen.queues'::regclass AND attnum > 0 AND NOT attisdropped AND attname NOT IN ('queue_id', 'log_id'))
		USING sent;
	END IF;
	PERFORM queen_node.adopt(s, '{queue_id, log_id}', array_fill(nextval('queen.queue_ids'), '{2}'))
	FROM unnest(sent) s WHERE NOT EXISTS (SELECT FROM queen.queues q WHERE (q.tenant, q.name) = (s.tenant, s.name));
	SELECT jsonb_object_agg(s.queue_id, q.queue_id), jsonb_object_agg(s.log_id, q.log_id) INTO queue_ids, log_ids
	FROM unnest(sent) s JOIN queen.queues q USING (tenant, name);
END
$$;

CREATE FUNCTION queen_node.new_id(ids jsonb, source_id bigint) RETURNS bigint IMMUTABLE RETURN (ids -> source_id::text)::bigint;

-- Subscriptions at 'latest' that have reached only the source: a mere copy of the group would begin at this node's earliest messages.
CREATE FUNCTION queen_node.subscribe_latest(parcel text[], queue_ids jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET queen.tenant = '' AS $$
DECLARE
	r record;
BEGIN
	FOR r IN
		SELECT q.tenant, q.name AS queue, s.name, s.expires
		FROM queen_node.unpack(parcel, NULL::queen_node.latest_groups) JOIN queen_node.unpack(parcel, NULL::queen.log_groups) s USING (group_id, created_at)
		JOIN queen.queues q ON q.queue_id = queen_node.new_id(queue_ids, s.queue_id)
	LOOP
		PERFORM set_config('queen.tenant', r.tenant::text, true);
		PERFORM queen_node.subscribe(r.queue, r.name, 'latest', r.expires * interval '1 microsecond');
	END LOOP;
END
$$;

-- Those that have reached only this node begin at the end of the partitions that have arrived.
CREATE FUNCTION queen_node.seek_latest(group_ids jsonb, partition_ids jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET queen.tenant = '' AS $$
DECLARE
	r record;
BEGIN
	FOR r IN
		SELECT q.tenant, q.name AS queue, q.log_id, g.name
		FROM queen_node.latest_groups JOIN queen.log_groups g USING (group_id, created_at) JOIN queen.queues q USING (queue_id)
		WHERE g.group_id NOT IN (SELECT value::bigint FROM jsonb_each(group_ids))
	LOOP
		PERFORM set_config('queen.tenant', r.tenant::text, true);
		PERFORM queen.seek_to_end(r.queue, r.name, p.name)
		FROM jsonb_each(partition_ids) i JOIN queen.log_partitions p ON p.partition_id = i.value::bigint WHERE p.log_id = r.log_id;
	END LOOP;
END
$$;

-- Creates the consumer groups that are missing, and returns their ids as receive_queues does.
CREATE FUNCTION queen_node.receive_groups(parcel text[], queue_ids jsonb, OUT group_ids jsonb)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sent queen.log_groups[] := ARRAY(SELECT g FROM queen_node.unpack(parcel, NULL::queen.log_groups) g WHERE queue_ids ? g.queue_id::text);
BEGIN
	UPDATE queen.log_groups g SET start_at = s.start_at, paused = s.paused, expires = s.expires, active_at = greatest(g.active_at, s.active_at)
	FROM unnest(sent) s WHERE (g.queue_id, g.name) = (queen_node.new_id(queue_ids, s.queue_id), s.name) AND NOT EXISTS (SELECT FROM queen_node.buckets);
	PERFORM queen_node.adopt(s, '{group_id, queue_id}', ARRAY[nextval('queen.group_ids'), queen_node.new_id(queue_ids, s.queue_id)])
	FROM unnest(sent) s WHERE NOT EXISTS (SELECT FROM queen.log_groups g WHERE (g.queue_id, g.name) = (queen_node.new_id(queue_ids, s.queue_id), s.name));
	SELECT jsonb_object_agg(s.group_id, g.group_id) INTO group_ids
	FROM unnest(sent) s JOIN queen.log_groups g ON (g.queue_id, g.name) = (queen_node.new_id(queue_ids, s.queue_id), s.name);
	INSERT INTO queen_node.confirmed_groups SELECT g.group_id, g.created_at, c.latest_at
	FROM unnest(sent) s JOIN queen_node.unpack(parcel, NULL::queen_node.confirmed_groups) c USING (group_id, created_at)
	JOIN queen.log_groups g ON g.group_id = queen_node.new_id(group_ids, s.group_id) ON CONFLICT DO NOTHING;
END
$$;

-- Where partitions begin, and where new ones of each log will: no offset is used twice under a name.
CREATE FUNCTION queen_node.receive_starts(parcel text[], partition_ids jsonb, log_ids jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sent queen.log_starts;
BEGIN
	FOR sent IN SELECT * FROM queen_node.unpack(parcel, NULL::queen.log_starts) LOOP
		sent.partition_id := coalesce(queen_node.new_id(partition_ids, sent.partition_id), -queen_node.new_id(log_ids, -sent.partition_id));
		IF EXISTS (SELECT FROM queen.log_starts WHERE partition_id = sent.partition_id) THEN
			UPDATE queen.log_starts SET log_start = sent.log_start WHERE partition_id = sent.partition_id AND log_start < sent.log_start;
		ELSIF sent.partition_id IS NOT NULL THEN
			PERFORM queen_node.insert_row(sent);
			-- retention has deleted these on the source since they were copied
			DELETE FROM queen.log_segments WHERE partition_id = sent.partition_id AND base_offset < sent.log_start;
		END IF;
	END LOOP;
END
$$;

-- With the commit of this step, the buckets belong to this node.
CREATE FUNCTION queen_node.receive_state(this_move uuid, buckets integer[], parcel text[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $$
DECLARE
	partitions queen.log_partitions[] := ARRAY(SELECT p FROM queen_node.unpack(parcel, NULL::queen.log_partitions) p);
	queue_ids jsonb;
	log_ids jsonb;
	group_ids jsonb;
	partition_ids jsonb;
BEGIN
	PERFORM queen_node.touch_arrival(this_move, ARRAY(SELECT partition_id FROM unnest(partitions)));
	LOCK TABLE queen_node.latest_groups IN SHARE ROW EXCLUSIVE MODE;
	SELECT * INTO queue_ids, log_ids FROM queen_node.receive_queues(parcel);
	PERFORM queen_node.subscribe_latest(parcel, queue_ids);
	group_ids := queen_node.receive_groups(parcel, queue_ids);
	-- those of queues that were purged or dropped meanwhile are left to settle_arrival
	WITH kept AS (
		DELETE FROM queen_node.arriving_partitions a USING unnest(partitions) p
		WHERE a.move = this_move AND a.source_id = p.partition_id AND log_ids ? p.log_id::text RETURNING a.*)
	SELECT jsonb_object_agg(source_id, partition_id) INTO partition_ids FROM kept;

	PERFORM queen_node.adopt(r, '{partition_id, log_id}', ARRAY[queen_node.new_id(partition_ids, r.partition_id), queen_node.new_id(log_ids, r.log_id)])
	FROM unnest(partitions) r WHERE partition_ids ? r.partition_id::text;
	PERFORM queen_node.receive_starts(parcel, partition_ids, log_ids);
	PERFORM queen_node.adopt(r, '{partition_id}', ARRAY[queen_node.new_id(partition_ids, r.partition_id)])
	FROM queen_node.unpack(parcel, NULL::queen.log_txns) r WHERE partition_ids ? r.partition_id::text;
	PERFORM queen_node.adopt(r, '{partition_id, group_id}', ARRAY[p, g]), queen_node.insert_row((p, g, now())::queen.log_consumers)
	FROM queen_node.unpack(parcel, NULL::queen.log_cursors) r, queen_node.new_id(partition_ids, r.partition_id) p, queen_node.new_id(group_ids, r.group_id) g
	WHERE p IS NOT NULL AND g IS NOT NULL;
	PERFORM queen_node.adopt(r, '{dead_id, queue_id, partition_id}',
		ARRAY[nextval('queen.dead_ids'), coalesce(queen_node.new_id(queue_ids, r.queue_id), 0),
			-- the partition may have been purged; its dead letters must not be taken for those of another
			coalesce(queen_node.new_id(partition_ids, r.partition_id), -abs(r.partition_id))])
	FROM queen_node.unpack(parcel, NULL::queen.dead_letters) r WHERE r.queue_id = 0 OR queue_ids ? r.queue_id::text ORDER BY r.dead_id;
	PERFORM queen_node.seek_latest(group_ids, partition_ids);
	PERFORM queen_node.unpack_timers(parcel);
	-- the source keeps these for the jobs that stay there, so an older version may be here from an earlier move
	INSERT INTO queen.job_keys AS k
	SELECT queen_node.new_id(log_ids, r.log_id), r.key_hash, r.message_id, r.enqueued_at FROM queen_node.unpack(parcel, NULL::queen.job_keys) r
	ON CONFLICT (log_id, key_hash) DO UPDATE SET message_id = excluded.message_id, enqueued_at = excluded.enqueued_at WHERE k.enqueued_at < excluded.enqueued_at;
	INSERT INTO queen_node.forwarded SELECT * FROM queen_node.unpack(parcel, NULL::queen_node.forwarded);

	-- its trigger makes the server forget what it knows of partitions, so that consumers find the new ones
	UPDATE queen.log_partitions SET name = name WHERE false;
	INSERT INTO queen_node.buckets SELECT unnest(buckets);
	UPDATE queen_node.membership SET epoch = epoch + 1;
	PERFORM queen_node.check_not_removed();
	UPDATE queen_node.arrivals SET arrived = true WHERE move = this_move;
END
$$;

CREATE FUNCTION queen_node.undecided_arrivals()
RETURNS SETOF uuid LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT move FROM queen_node.arrivals WHERE arrived IS NULL
$$;

-- Returns whether the buckets have arrived. If they have not, they never will.
CREATE FUNCTION queen_node.settle_arrival(this_move uuid)
RETURNS boolean LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	INSERT INTO queen_node.arrivals AS a VALUES (this_move, false) ON CONFLICT (move) DO UPDATE SET arrived = coalesce(a.arrived, false);
	WITH unused AS (DELETE FROM queen_node.arriving_partitions WHERE move = this_move RETURNING partition_id)
	INSERT INTO queen.log_dropped (dropped_id, partition_id, dropped_at) SELECT nextval('queen.dropped_ids'), partition_id, now() FROM unused;
	SELECT arrived FROM queen_node.arrivals WHERE move = this_move
$$;

-- How a proxy calls a node. For each remote call NAME, install_call creates from the catalog:
--
--   queen_node.call_NAME      runs it, and returns an error as a value: PL/Proxy drops its connection after a remote error
--   queen_proxy.send_NAME     in PL/Proxy
--   queen_proxy.NAME          (node, arguments [, epoch]): returns rows of queen_proxy.NAME_row, or raises the node's error
--
-- The generated functions of queen_proxy run under the search_path that their callers have pinned. 90_rights.sql drops the generators.

CREATE FUNCTION queen_proxy.tenant(required boolean) RETURNS uuid LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_tenant';

CREATE FUNCTION queen_proxy.raise_failure(failure text[])
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF failure[3] <> '' AND failure[4] <> '' THEN
		RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2], DETAIL = failure[3], HINT = failure[4];
	ELSIF failure[3] <> '' THEN
		RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2], DETAIL = failure[3];
	ELSIF failure[4] <> '' THEN
		RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2], HINT = failure[4];
	END IF;
	RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2];
END
$$;

-- PL/Proxy reports all trouble with a connection as XX000. Returns if the error is of another kind.
CREATE FUNCTION queen_proxy.raise_if_away(node integer, state text, message text, began timestamptz)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reason text := rtrim(regexp_replace(message, '^.*?\] (PQ\w+|REMOTE \S+): ', ''), E'\n');
BEGIN
	IF NOT (state LIKE '57P%' OR state = 'XX000' AND message ~ '\] (PQ\w+|REMOTE \S+): |: query timeout$') THEN
		RETURN;
	END IF;
	-- the longer it took to find out, the longer pops leave the node alone
	PERFORM queen_proxy.remember('away_until', node, queen_proxy.milliseconds(clock_timestamp() + interval '1 s' + 3 * (clock_timestamp() - began)));
	IF message ~ '\] PQconnect' THEN
		RAISE EXCEPTION 'could not connect to node %', node USING ERRCODE = 'sqlclient_unable_to_establish_sqlconnection', DETAIL = reason,
			HINT = 'queen_cluster.list_nodes() shows the state of all nodes.';
	END IF;
	RAISE EXCEPTION 'lost the connection to node %', node USING ERRCODE = 'connection_failure', DETAIL = reason,
		HINT = 'The call may or may not have committed there.';
END
$$;

-- "$2, $3, $4" for (2, 3), each followed by a comma if asked
CREATE FUNCTION queen_proxy.install_parameters(first integer, count integer, comma boolean DEFAULT false)
RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(string_agg('$' || n, ', ') || CASE WHEN comma THEN ', ' ELSE '' END, '') FROM generate_series(first, first + count - 1) n
$$;

-- The columns that a function returns; a scalar is called result.
CREATE FUNCTION queen_proxy.install_columns(routine regproc, OUT names text[], OUT types regtype[])
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(c.names, '{result}'), coalesce(c.types, ARRAY[p.prorettype])::regtype[]
	FROM pg_proc p JOIN pg_type t ON t.oid = p.prorettype, LATERAL (
		SELECT array_agg(name ORDER BY n) AS names, array_agg(type ORDER BY n) AS types FROM (
			SELECT name, type, n FROM unnest(p.proargnames, p.proallargtypes, p.proargmodes) WITH ORDINALITY a (name, type, mode, n) WHERE mode = 'o'
			UNION ALL
			SELECT attname::text COLLATE "C", atttypid, attnum FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) s) c
	WHERE p.oid = routine
$$;

-- source: what the node selects from, with the arguments as $1, $2, ...; tenant: the expression that the proxy sends.
CREATE FUNCTION queen_proxy.install_call(name text, arguments oidvector, source text, names text[], types regtype[], tenant text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
DECLARE
	count integer := cardinality(arguments::oid[]);
	inputs text := coalesce(nullif(oidvectortypes(arguments), '') || ', ', '');
	columns record;
	signature text;
BEGIN
	SELECT string_agg(format('%I %s', c.name, c.type), ', ') AS named, string_agg(format('c%s %s', c.n, c.type), ', ') AS numbered,
		string_agg('c' || c.n, ', ') AS aliases, string_agg(format('r.c%s::%s', c.n, c.type), ', ') AS selected
	INTO columns FROM unnest(names, array_replace(types, 'void'::regtype, 'text'::regtype)) WITH ORDINALITY c (name, type, n);
	signature := format('%s(%s node integer, epoch bigint, tenant uuid, traceparent text) RETURNS TABLE (failure text[], %s)',
		name, (SELECT string_agg(format('a%s %s,', n, type::regtype), ' ') FROM unnest(arguments::oid[]) WITH ORDINALITY a (type, n)), columns.numbered);

	EXECUTE format('CREATE TYPE queen_proxy.%s_row AS (node integer, %s)', name, columns.named);
	EXECUTE format($create$
		CREATE FUNCTION queen_node.call_%s LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
		DECLARE
			detail text;
			hint text;
		BEGIN
			PERFORM queen_node.enter(node, epoch, tenant, traceparent);
			RETURN QUERY SELECT NULL::text[], %s FROM %s r (%s);
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
			failure := ARRAY[SQLSTATE, SQLERRM, detail, hint];
			RETURN NEXT;
		END
		$$ $create$, signature, columns.selected, source, columns.aliases);
	EXECUTE format($create$
		CREATE FUNCTION queen_proxy.send_%s LANGUAGE plproxy AS $$
			CLUSTER 'queen_cluster'; RUN ON node; TARGET queen_node.call_%s;
		$$ $create$, signature, name);
	EXECUTE format($create$
		CREATE FUNCTION queen_proxy.%1$s(node integer, %2$s epoch bigint DEFAULT NULL) RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql %6$s AS $$
		DECLARE
			began timestamptz := clock_timestamp();
		BEGIN
			RETURN QUERY SELECT node, %3$s FROM queen_proxy.send_%1$s(%4$s node, epoch, %5$s, nullif(current_setting('queen.traceparent', true), '')) r
			WHERE CASE WHEN r.failure IS NULL THEN true ELSE queen_proxy.raise_failure(r.failure) END;
		EXCEPTION WHEN internal_error OR admin_shutdown OR crash_shutdown OR idle_session_timeout THEN
			PERFORM queen_proxy.raise_if_away(node, SQLSTATE, SQLERRM, began);
			RAISE;
		END
		$$ $create$, name, inputs, columns.selected, queen_proxy.install_parameters(2, count, true), tenant,
		-- times and intervals travel as text
		concat(CASE WHEN inputs ~ 'timestamp' THEN 'SET DateStyle = ISO ' END, CASE WHEN inputs ~ 'interval' THEN 'SET IntervalStyle = postgres' END));
END
$install$;

CREATE FUNCTION queen_proxy.install_function(routine regproc, of_tenant boolean, source text DEFAULT NULL)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.install_call(p.proname, p.proargtypes, coalesce(source, format('%s(%s)', routine, queen_proxy.install_parameters(1, p.pronargs))),
		c.names, c.types, CASE WHEN of_tenant THEN 'queen_proxy.tenant(true)' ELSE 'NULL' END)
	FROM pg_proc p, queen_proxy.install_columns(routine) c WHERE p.oid = routine
$$;

-- queen_proxy.all_NAME(arguments) calls every node. It starts over if buckets were handed over meanwhile, so that it misses no
-- partition; what it has changed by then still counts. A queue or group is unknown only if no node knows it.
CREATE FUNCTION queen_proxy.install_broadcast(routine regproc, changes boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
BEGIN
	EXECUTE (SELECT format($create$
		CREATE FUNCTION queen_proxy.all_%1$s(%2$s) RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql AS $$
		DECLARE
			began timestamptz := clock_timestamp();
			results queen_proxy.%1$s_row[];
			nodes integer[];
			n integer;
			unknown integer;
		BEGIN
			LOOP
				nodes := queen_proxy.complete_nodes();
				unknown := 0;
				BEGIN
					FOREACH n IN ARRAY nodes LOOP
						BEGIN
							results := results || ARRAY(SELECT r FROM queen_proxy.%1$s(n, %3$s queen_proxy.recall('epoch', n)) r);
						EXCEPTION WHEN undefined_object THEN
							unknown := unknown + 1;
							IF unknown = cardinality(nodes) THEN
								RAISE;
							END IF;
						END;
					END LOOP;
					RETURN QUERY SELECT * FROM unnest(results);
					RETURN;
				EXCEPTION WHEN SQLSTATE 'QN005' THEN
					results := %4$s;
					PERFORM queen_proxy.await_move(began);
				END;
			END LOOP;
		END
		$$ $create$, proname, oidvectortypes(proargtypes), queen_proxy.install_parameters(1, pronargs, true), CASE WHEN changes THEN 'results' ELSE 'NULL' END)
	FROM pg_proc WHERE oid = routine);
END
$install$;

SELECT queen_proxy.install_function(('queen_node.' || name)::regproc, true) FROM unnest('{has_work, read_group, confirm_group, push_once}'::text[]) name;
SELECT queen_proxy.install_function(('queen_node.' || name)::regproc, false) FROM unnest('{
	read_map, join_cluster, leave_cluster, change_peers, inherit_buckets, forget_tokens, summary, count_leftovers, admit,
	begin_departure, read_departure, touch_departure, set_state, settle_segments, send_segments, count_leases, seal, send_state, end_departure,
	withdraw_departure, touch_arrival, receive_segments, receive_state, undecided_arrivals, settle_arrival}'::text[]) name;
SELECT queen_proxy.install_function('queen.change_rights', false);
SELECT queen_proxy.install_broadcast('queen_node.read_group', false);
SELECT queen_proxy.install_broadcast('queen_node.confirm_group', true), queen_proxy.install_broadcast('queen_node.forget_tokens', true);

-- Which node has which bucket. Only the nodes know that; each session of a proxy remembers what they said last:
--
--   owner         by bucket: its node; null if that is away or unknown, or if two nodes claim it
--   epoch         by node; null if it was away
--   away_until    by node: it is skipped until then, where another node will do
--   map_read_at   at index 0; at index 1 too if the map was complete
--   next_node     by a queue's bucket: where its next pop begins, so that all nodes get their turn
--   work_queue    by a queue's bucket: a hash of the work queue that was last seen to exist on that bucket's node

CREATE TABLE queen_proxy.nodes (
	number          integer     PRIMARY KEY CHECK (number BETWEEN 0 AND 255),
	connection      text        NOT NULL
);

CREATE FUNCTION queen_proxy.remember(topic text, index integer, value bigint) RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_remember';
CREATE FUNCTION queen_proxy.recall(topic text, index integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_recall';

CREATE FUNCTION queen_proxy.milliseconds(at timestamptz) RETURNS bigint RETURN date_part('epoch', at) * 1000;
CREATE FUNCTION queen_proxy.is_away(node integer) RETURNS boolean
RETURN coalesce(queen_proxy.recall('away_until', node), 0) > queen_proxy.milliseconds(clock_timestamp());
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
	maps queen_proxy.read_map_row[];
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
					failure := ARRAY['08001', format('node %s is away', n)];
				ELSE
					maps := maps || ARRAY(SELECT m FROM queen_proxy.read_map(n) m);
				END IF;
			EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR insufficient_privilege THEN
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
			'A node may have been restored from a backup that is older than the last rebalance.'];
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

CREATE FUNCTION queen_cluster.server_of(queue text, partition text DEFAULT 'Default')
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF queen_proxy.map_age_ms() > 1000 THEN
		PERFORM queen_proxy.refresh_map(true);
	END IF;
	PERFORM queen_cluster.node_of(queue, partition);
	RETURN 'queen_cluster';
END
$$;
COMMENT ON FUNCTION queen_cluster.server_of(text, text) IS
'For the CLUSTER clause of your own PL/Proxy functions. Returns the foreign server, and looks up the partition''s node, which PL/Proxy does not allow within RUN ON.';

-- Calls for which any node will do: consuming, waiting, and adding to work queues.

CREATE FUNCTION queen_proxy.hint_channel(queue text) RETURNS integer LANGUAGE C AS '$libdir/queen', 'queen_node_hint_channel';
CREATE FUNCTION queen_proxy.wait(queue text, consumer_group text, timeout interval, partition text)
RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_in_transaction';

CREATE PROCEDURE queen_cluster.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait';
COMMENT ON PROCEDURE queen_cluster.wait(text, text, interval, text, boolean) IS 'As queen.wait, until any node may have work.';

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
			RAISE WARNING USING ERRCODE = failure[1], MESSAGE = failure[2], DETAIL = 'Some messages cannot be delivered.';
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

-- A node has failed. Warns and returns true if others remain.
CREATE FUNCTION queen_proxy.skip_node(failed integer, nodes integer[], state text, message text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF failed >= cardinality(nodes) THEN
		RETURN false;
	END IF;
	RAISE WARNING USING ERRCODE = state, MESSAGE = message, DETAIL = 'Its messages are delivered when it is back.';
	RETURN true;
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
		BEGIN
			IF (SELECT result FROM queen_proxy.has_work(n, queue, consumer_group, partition)) THEN
				PERFORM queen_proxy.remember('next_node', queen_cluster.bucket(queue), n);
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
	home integer := queen_cluster.bucket(queue);
	-- changes each minute, because the queue may be dropped
	mark bigint := hashtextextended(queen_proxy.tenant(true)::text || queue, queen_proxy.milliseconds(clock_timestamp()) / 60000);
	node integer;
BEGIN
	-- The node of the queue's timers must know its kind, or they would create a log queue there. An empty batch creates it.
	IF queen_proxy.recall('work_queue', home) IS DISTINCT FROM mark THEN
		BEGIN
			PERFORM queen_proxy.enqueue_batch(queen_proxy.owner_of(home), queue, '[]', 'medium', NULL, NULL, NULL, NULL, 'drop');
		EXCEPTION WHEN connection_exception THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM;
		END;
		PERFORM queen_proxy.remember('work_queue', home, mark);
	END IF;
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

-- The functions of queen_cluster, with the names, arguments, defaults and results of queen's. Each function that queen.list_rights()
-- gives to a tenant needs a route here, or the installation fails.
--
--   key      to the node of the partition
--   token    to the node that gave the lease or receipt; how: the argument
--   spread   to any node; how: an expression for it
--   take     to each node in turn, until one has messages; how: the consumer group and the partition
--   read     to all nodes; how: the query that merges their rows, which are %2$s, with the columns %1$s
--   change   the same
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

DO $install$
DECLARE
	all_rows CONSTANT text := 'SELECT %s FROM %s';
	total CONSTANT text := 'SELECT sum(result)::bigint FROM %2$s';
	any_true CONSTANT text := 'SELECT bool_or(result) FROM %2$s';
	verdict CONSTANT text := $$SELECT result FROM %2$s ORDER BY array_position('{too_late, cancelled}', result) LIMIT 1$$;
	-- LIMIT 0 would not ask the nodes, which check the argument
	by_timer_key CONSTANT text := 'SELECT %s FROM %s ORDER BY timer_key COLLATE "C" LIMIT greatest($3, 1)';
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
			('{push, push_batch, push_bytes, schedule, schedule_cron, peek}'::text[], 'key', NULL),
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
			('{create_queue}', 'change', 'SELECT FROM %2$s'),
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
			('{list_timers, list_crons}', 'read', by_timer_key),
			('{next_timer}', 'read', 'SELECT min(result) FROM %2$s'),
			('{list_dead}', 'read', all_rows || ' ORDER BY 1 LIMIT greatest($4, 1)'),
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
			-- wait is in 35_consume.sql
			('{wait, list_rights}', 'none', NULL)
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
			EXECUTE format('CREATE %1$s queen_cluster.%2$s(%3$s) %4$s LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS %5$L;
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
		-- peek and enqueue do not check a bucket, so the node checks that the whole map is current
		respond := format('%s FROM queen_proxy.%s(n, %s%s) r', columns, f.name, arguments,
			CASE WHEN f.route = 'spread' OR f.name = 'peek' THEN $$, queen_proxy.recall('epoch', n)$$ END);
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
		WHEN 'split' THEN
			-- a node that fails must not cost the leases on the others, so its error is raised last
			EXECUTE format($create$
				CREATE FUNCTION queen_proxy.each_%1$s(%2$s) RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql AS $$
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

		EXECUTE format('CREATE FUNCTION queen_cluster.%s(%s) RETURNS %s LANGUAGE %s SET search_path = pg_catalog, pg_temp AS %L',
			f.name, pg_get_function_arguments(f.routine), pg_get_function_result(f.routine),
			CASE WHEN f.route IN ('read', 'change', 'split') THEN 'sql' ELSE 'plpgsql' END, body);
		EXECUTE format('COMMENT ON FUNCTION queen_cluster.%s IS %L', f.name, format('Calls queen.%s on %s, in a transaction of its own.', f.name,
			CASE f.route WHEN 'key' THEN 'the node of the partition' WHEN 'token' THEN 'the node of the ' || f.how WHEN 'spread' THEN 'one of the nodes'
				WHEN 'take' THEN 'the next node that has messages' WHEN 'split' THEN 'each node concerned' ELSE 'each node' END));
	END LOOP;
END
$install$;

-- The nodes of a proxy. PL/Proxy finds them in the foreign server queen_cluster, whose partition pN is node N. The server is not a
-- member of the extension, so that pg_dump includes it, with its rights and user mappings.

-- What the connection says comes last, and wins.
CREATE FUNCTION queen_proxy.with_defaults(connection text) RETURNS text IMMUTABLE
RETURN 'application_name=queen_cluster tcp_user_timeout=10000 keepalives_idle=5 keepalives_interval=1 '
	|| $$options='-c DateStyle=ISO -c IntervalStyle=postgres -c jit=off -c default_transaction_isolation=read\\ committed' $$ || connection;

CREATE FUNCTION queen_proxy.update_server()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	old text[] := ARRAY(SELECT 'DROP ' || option_name FROM pg_foreign_server, pg_options_to_table(srvoptions) WHERE srvname = 'queen_cluster' AND option_name ~ '^p\d+$');
	-- PL/Proxy allows no gaps; the next node fills one
	new text[] := ARRAY(
		SELECT format('p%s %L', n, (SELECT queen_proxy.with_defaults(connection) FROM queen_proxy.nodes WHERE number >= n ORDER BY number LIMIT 1))
		FROM generate_series(0, (SELECT max(number) FROM queen_proxy.nodes)) n ORDER BY n);
BEGIN
	IF old = '{}' THEN
		EXECUTE format($create$CREATE SERVER queen_cluster FOREIGN DATA WRAPPER plproxy OPTIONS (modular_mapping '1', query_timeout '60', %s)$create$,
			array_to_string(new, ', '));
		-- without options, each role connects under its own name
		CREATE USER MAPPING FOR PUBLIC SERVER queen_cluster;
		GRANT USAGE ON FOREIGN SERVER queen_cluster TO pg_monitor;
	ELSIF new <> '{}' THEN
		EXECUTE format('ALTER SERVER queen_cluster OPTIONS (%s)', array_to_string(old || new, ', '));
	END IF;
	PERFORM queen_proxy.remember('map_read_at', i, NULL) FROM generate_series(0, 1) i;
END
$$;

CREATE FUNCTION queen_cluster.add_node(number integer, connection text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known integer[];
	cluster_id uuid;
	n integer;
BEGIN
	IF number IS NULL OR connection IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN number IS NULL THEN 'number' ELSE 'connection' END USING ERRCODE = 'null_value_not_allowed';
	ELSIF number NOT BETWEEN 0 AND 255 THEN
		RAISE EXCEPTION 'node number % is out of range', number USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 0 and 255.';
	ELSIF connection !~ '^\s*\w+\s*=' OR connection !~ '\m(dbname|service)\s*=' THEN
		RAISE EXCEPTION 'invalid connection for node %', number USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Use keywords and values, and name the database, as in "host=db2 dbname=app".';
	ELSIF connection ~ '(user|password)\s*=' THEN
		RAISE EXCEPTION 'the connection for node % must not contain a user or a password', number USING ERRCODE = 'invalid_parameter_value',
			DETAIL = 'All roles can read it, and each connects under its own name.',
			HINT = 'Put passwords into the password file of the proxy''s server, or into user mappings for server queen_cluster.';
	END IF;
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	known := queen_proxy.node_numbers(false);
	INSERT INTO queen_proxy.nodes VALUES (number, connection) ON CONFLICT ON CONSTRAINT nodes_pkey DO UPDATE SET connection = excluded.connection;
	PERFORM queen_proxy.update_server();

	FOREACH n IN ARRAY array_remove(known, number) LOOP
		BEGIN
			cluster_id := (SELECT cluster FROM queen_proxy.read_map(n));
			EXIT WHEN cluster_id IS NOT NULL;
		EXCEPTION WHEN connection_exception THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM;
		END;
	END LOOP;
	IF known <> '{}' AND (number = ANY (known) OR cluster_id IS NULL) AND (SELECT cluster FROM queen_proxy.read_map(number)) IS NULL THEN
		RAISE EXCEPTION 'the database of node % is not part of the cluster', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'A new database needs an unused number, and another node that can be reached.';
	END IF;
	PERFORM queen_proxy.join_cluster(number, cluster_id, getdatabaseencoding());
	IF number <> ALL (known) AND cluster_id IS NOT NULL THEN
		PERFORM queen_proxy.remember('away_until', number, NULL);
		IF (SELECT buckets <> '{}' FROM queen_proxy.read_map(number)) AND (queen_proxy.refresh_map(true))[2] LIKE '% more than one node' THEN
			RAISE EXCEPTION 'node % claims buckets that belong to other nodes', number USING ERRCODE = 'object_not_in_prerequisite_state',
				DETAIL = 'It has been given up, or restored from an old backup.', HINT = 'The server can join again with a new database.';
		END IF;
		PERFORM queen_proxy.copy_rights(n, number);
	END IF;
EXCEPTION WHEN invalid_schema_name THEN
	RAISE EXCEPTION 'node % does not have the extension queen_cluster', number USING ERRCODE = 'object_not_in_prerequisite_state',
		HINT = 'Run CREATE EXTENSION queen_cluster CASCADE there.';
END
$$;
COMMENT ON FUNCTION queen_cluster.add_node(integer, text) IS
'Adds a node to this proxy, or changes its connection. number is its setting queen.node. The first node of a cluster owns all buckets; the others get theirs from queen_cluster.rebalance.';

CREATE FUNCTION queen_proxy.check_known(number integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (number = ANY (queen_proxy.node_numbers())) IS NOT TRUE THEN
		RAISE EXCEPTION 'node % does not exist on this proxy', number USING ERRCODE = 'undefined_object', HINT = 'queen_cluster.list_nodes() shows the nodes.';
	END IF;
END
$$;

CREATE FUNCTION queen_proxy.forget_node(node integer, force boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	leftovers bigint := (SELECT result FROM queen_proxy.count_leftovers(node) WHERE force IS NOT TRUE);
BEGIN
	IF leftovers > 0 THEN
		RAISE EXCEPTION 'node % still has % messages or dead letters of work queues', node, leftovers USING ERRCODE = 'object_in_use',
			DETAIL = 'Its buckets have moved, and it gets no new messages.',
			HINT = 'Let the workers finish, redrive or purge the dead letters, and call queen_cluster.remove_node() again.';
	ELSIF force IS NOT TRUE THEN
		PERFORM queen_proxy.leave_cluster(node);
		PERFORM FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.change_peers(n, '{}', ARRAY[forget_node.node]);
	END IF;
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	DELETE FROM queen_proxy.nodes WHERE number = node;
	PERFORM queen_proxy.update_server();
END
$$;

-- For the listener, which connects as the extension's owner.
CREATE FUNCTION queen_proxy.listener_connections(OUT number integer, OUT connection text)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT n.number, queen_proxy.with_defaults(n.connection) || ' application_name=queen_cluster_listener' || (
		SELECT string_agg(format(' %s=''%s''', option_name, regexp_replace(option_value, '[''\\]', '\\\&', 'g')), '')
		FROM pg_options_to_table(ARRAY['user=' || current_user] || (
			SELECT umoptions FROM pg_user_mappings WHERE srvname = 'queen_cluster' AND (usename = current_user OR umuser = 0) ORDER BY umuser DESC LIMIT 1)))
	FROM queen_proxy.nodes n
$$;

-- Moving buckets: the proxy's part. It keeps no state, so any proxy can end a move that another has begun.

-- The target decides whether a move has happened, and the source follows.
CREATE FUNCTION queen_proxy.settle_move(move uuid, source integer, target integer)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT FROM queen_proxy.withdraw_departure(source, move);
	SELECT queen_proxy.check_known(target);
	SELECT FROM queen_proxy.settle_arrival(target, move) a, queen_proxy.end_departure(source, move, a.result)
$$;

-- The forwarder calls this every few seconds.
CREATE FUNCTION queen_proxy.settle_abandoned_moves()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n integer;
BEGIN
	FOREACH n IN ARRAY queen_proxy.node_numbers(false) LOOP
		CONTINUE WHEN queen_proxy.is_away(n);
		BEGIN
			PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM queen_proxy.read_departure(n) d WHERE d.abandoned;
		EXCEPTION
			-- the listener has logged it
			WHEN connection_exception THEN NULL;
			WHEN OTHERS THEN RAISE WARNING 'could not end abandoned moves of node %: %', n, SQLERRM USING ERRCODE = SQLSTATE;
		END;
	END LOOP;
END
$$;

CREATE FUNCTION queen_proxy.copy_segments(move uuid, source integer, target integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parcel text[];
BEGIN
	LOOP
		parcel := (SELECT result FROM queen_proxy.send_segments(source, move));
		EXIT WHEN parcel IS NULL;
		PERFORM queen_proxy.receive_segments(target, move, parcel);
	END LOOP;
END
$$;

-- Copies what has been pushed so far. Transactions that are open on the source get so much time.
CREATE FUNCTION queen_proxy.catch_up(move uuid, source integer, target integer, patience interval)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	deadline timestamptz := clock_timestamp() + patience;
BEGIN
	LOOP
		BEGIN
			PERFORM queen_proxy.settle_segments(source, move);
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF clock_timestamp() > deadline THEN
				RAISE EXCEPTION 'an open transaction on node % keeps buckets from moving', source USING ERRCODE = 'lock_not_available',
					HINT = 'Look for it in pg_stat_activity and pg_prepared_xacts there, and try again.';
			END IF;
			PERFORM queen_proxy.touch_departure(source, move);
		END;
	END LOOP;
	PERFORM queen_proxy.copy_segments(move, source, target);
END
$$;

CREATE FUNCTION queen_proxy.move_buckets(source integer, target integer, buckets integer[], patience interval)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	move uuid := gen_random_uuid();
	deadline timestamptz;
	may_have_arrived boolean := false;
BEGIN
	PERFORM queen_proxy.begin_departure(source, move, target, buckets);
	-- so that the move can be ended even if the source is lost
	PERFORM queen_proxy.touch_arrival(target, move, '{}');
	PERFORM queen_proxy.catch_up(move, source, target, patience);

	-- deliveries stop
	PERFORM queen_proxy.set_state(source, move, 'draining');
	PERFORM queen_proxy.catch_up(move, source, target, patience);
	deadline := clock_timestamp() + patience;
	WHILE clock_timestamp() < deadline AND (SELECT result > 0 FROM queen_proxy.count_leases(source, move)) LOOP
		PERFORM pg_sleep(0.05);
	END LOOP;

	-- pushes wait, but not for a long transaction
	deadline := clock_timestamp() + patience;
	LOOP
		PERFORM queen_proxy.catch_up(move, source, target, patience);
		PERFORM queen_proxy.set_state(source, move, 'frozen');
		BEGIN
			PERFORM queen_proxy.seal(source, move);
			EXIT;
		EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
			IF clock_timestamp() > deadline THEN
				RAISE;
			END IF;
			PERFORM queen_proxy.set_state(source, move, 'draining');
		END;
	END LOOP;
	PERFORM queen_proxy.copy_segments(move, source, target);
	may_have_arrived := true;
	PERFORM FROM queen_proxy.send_state(source, move) s, queen_proxy.receive_state(target, move, buckets, s.result);
	PERFORM queen_proxy.settle_move(move, source, target);
EXCEPTION WHEN OTHERS OR query_canceled THEN
	BEGIN
		-- the source need not wait for a target that is away
		IF NOT may_have_arrived THEN
			PERFORM queen_proxy.end_departure(source, move, false);
		END IF;
		PERFORM queen_proxy.settle_move(move, source, target);
	EXCEPTION WHEN connection_exception THEN
		RAISE WARNING 'could not clean up the move from node % to node %: %', source, target, SQLERRM
			USING ERRCODE = SQLSTATE, HINT = 'Run CALL queen_cluster.rebalance() when both are back.';
	END;
	RAISE;
END
$$;

-- One move from the fullest node, or the one that is leaving, to the emptiest. Returns false if nothing is left to do.
CREATE FUNCTION queen_proxy.rebalance_step(leaving integer, step integer, patience interval)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
	staying integer := cardinality(array_remove(nodes, leaving));
	undecided queen_proxy.undecided_arrivals_row[];
	plan record;
BEGIN
	IF (step BETWEEN 1 AND 1024) IS NOT TRUE THEN
		RAISE EXCEPTION 'step % is out of range', step USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 1 and 1024 buckets.';
	ELSIF (patience BETWEEN '0' AND '1 day') IS NOT TRUE THEN
		RAISE EXCEPTION 'patience % is out of range', patience USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 0 and 1 day.';
	ELSIF staying = 0 THEN
		RAISE EXCEPTION 'cannot remove the last node' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'It becomes a single server again with DROP EXTENSION queen_cluster.';
	END IF;
	undecided := ARRAY(SELECT a FROM unnest(nodes) n, queen_proxy.undecided_arrivals(n) a);
	-- another session's move either ends, or turns out to be abandoned
	IF EXISTS (SELECT FROM unnest(nodes) n, queen_proxy.read_departure(n)) THEN
		PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM unnest(nodes) n, queen_proxy.read_departure(n) d WHERE d.abandoned;
		PERFORM pg_sleep(0.2);
		RETURN true;
	END IF;
	PERFORM queen_proxy.raise_failure(f) FROM queen_proxy.refresh_map(false) f WHERE f IS NOT NULL;
	-- their sources gave up while the target was away
	PERFORM FROM unnest(undecided) a, queen_proxy.settle_arrival(a.node, a.result);

	WITH shares AS (
		SELECT n, m.buckets, cardinality(m.buckets) - CASE WHEN n = leaving THEN 0
			ELSE (1024 + staying - row_number() OVER (ORDER BY n IS NOT DISTINCT FROM leaving, cardinality(m.buckets) DESC, n)) / staying END AS surplus
		FROM unnest(nodes) n, queen_proxy.read_map(n) m)
	SELECT s.n AS source, t.n AS target, s.buckets[:least(step, s.surplus, -t.surplus)] AS buckets INTO plan
	FROM shares s, shares t WHERE s.surplus > 0 AND t.surplus < 0 AND s.n = coalesce(leaving, s.n) ORDER BY s.surplus DESC, t.surplus, s.n, t.n LIMIT 1;
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	PERFORM FROM unnest(nodes) n, queen_proxy.change_peers(n, nodes, '{}');
	PERFORM queen_proxy.move_buckets(plan.source, plan.target, plan.buckets, patience);
	RAISE NOTICE 'moved % buckets from node % to node %', cardinality(plan.buckets), plan.source, plan.target;
	RETURN true;
END
$$;

-- A procedure that commits cannot have a SET clause, so these use no name without its schema, and no operator.
CREATE PROCEDURE queen_cluster.rebalance(step integer DEFAULT 64, patience interval DEFAULT '1 min')
LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		COMMIT;
		EXIT WHEN NOT queen_proxy.rebalance_step(NULL, step, patience);
	END LOOP;
END
$$;
COMMENT ON PROCEDURE queen_cluster.rebalance(integer, interval) IS
'Moves buckets, step at a time, until all nodes have the same number. Each move waits up to patience for leases, and then revokes them. It may be interrupted and called again.';

CREATE PROCEDURE queen_cluster.remove_node(number integer, step integer DEFAULT 64, patience interval DEFAULT '1 min', force boolean DEFAULT false)
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen_proxy.check_known(number);
	WHILE force IS NOT TRUE LOOP
		COMMIT;
		EXIT WHEN NOT queen_proxy.rebalance_step(number, step, patience);
	END LOOP;
	PERFORM queen_proxy.forget_node(number, force);
END
$$;
COMMENT ON PROCEDURE queen_cluster.remove_node(integer, integer, interval, boolean) IS
'Moves the buckets of a node to the others, and removes it from this proxy. With force, nothing is moved and the node is not asked.';

-- Giving up nodes that are lost for good. Nobody knows which buckets they had: those that all the others lack.

CREATE FUNCTION queen_proxy.answers_as_member(node integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- a connection from before a node's restart fails once
	FOR attempt IN 1 .. 2 LOOP
		BEGIN
			RETURN (SELECT cluster IS NOT NULL FROM queen_proxy.read_map(node));
		EXCEPTION WHEN connection_exception OR invalid_schema_name THEN
			EXIT WHEN SQLSTATE <> '08006';
		END;
	END LOOP;
	RETURN false;
END
$$;

CREATE FUNCTION queen_cluster.give_up_nodes(VARIADIC numbers integer[])
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
	survivors integer[] := ARRAY(SELECT unnest(nodes) EXCEPT SELECT unnest(numbers));
	peers integer[];
	maps queen_proxy.read_map_row[];
	orphans integer[];
	culprit integer;
BEGIN
	IF numbers IS NULL OR num_nulls(VARIADIC numbers) > 0 THEN
		RAISE EXCEPTION 'numbers must not be null' USING ERRCODE = 'null_value_not_allowed';
	ELSIF numbers = '{}' THEN
		RETURN 0;
	ELSIF survivors = '{}' THEN
		RAISE EXCEPTION 'cannot give up all nodes' USING ERRCODE = 'object_not_in_prerequisite_state';
	END IF;
	FOREACH culprit IN ARRAY numbers LOOP
		CONTINUE WHEN culprit <> ALL (nodes);
		IF queen_proxy.answers_as_member(culprit) THEN
			RAISE EXCEPTION 'node % is still running', culprit USING ERRCODE = 'object_in_use',
				HINT = 'Use queen_cluster.remove_node(), which keeps its messages.';
		END IF;
	END LOOP;
	peers := ARRAY(SELECT unnest(p.result) FROM unnest(survivors) n, queen_proxy.change_peers(n, '{}', '{}') p);
	PERFORM queen_proxy.check_known(n) FROM unnest(numbers) n WHERE n <> ALL (peers);
	SELECT n INTO culprit FROM unnest(peers) n WHERE n <> ALL (nodes) AND n <> ALL (numbers);
	IF FOUND THEN
		RAISE EXCEPTION 'node % may own buckets, but does not exist on this proxy', culprit USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Add it with queen_cluster.add_node(), or give it up too.';
	END IF;

	-- what was on its way to a lost node stays where it is, and nothing arrives from one any more
	PERFORM queen_proxy.end_departure(n, d.move, false) FROM unnest(survivors) n, queen_proxy.read_departure(n) d WHERE d.target = ANY (numbers);
	PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM unnest(survivors) n, queen_proxy.read_departure(n) d;
	PERFORM FROM unnest(survivors) n, queen_proxy.undecided_arrivals(n) a, queen_proxy.settle_arrival(n, a.result);

	maps := ARRAY(SELECT m FROM unnest(survivors) n, queen_proxy.read_map(n) m);
	SELECT node INTO culprit FROM unnest(maps) WHERE cluster IS NULL;
	IF FOUND THEN
		RAISE EXCEPTION 'the database of node % is not part of the cluster', culprit USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Restore it, or give it up too.';
	END IF;
	orphans := ARRAY(SELECT generate_series(0, 1023) EXCEPT SELECT unnest(m.buckets) FROM unnest(maps) m);
	IF orphans <> '{}' THEN
		-- fails if a hand-over between two answers has hidden buckets
		PERFORM FROM unnest(maps) m, queen_proxy.read_map(m.node, m.epoch);
		-- all proxies choose the same heir; one with buckets has the options and groups of all queues
		PERFORM FROM (SELECT * FROM unnest(maps) ORDER BY buckets = '{}', node LIMIT 1) m, queen_proxy.inherit_buckets(m.node, orphans, m.epoch);
	END IF;
	PERFORM FROM unnest(survivors) n, queen_proxy.change_peers(n, '{}', numbers);
	PERFORM queen_proxy.forget_node(n, true) FROM unnest(numbers) n;
	RETURN cardinality(orphans);
END
$$;
COMMENT ON FUNCTION queen_cluster.give_up_nodes(integer[]) IS
'Removes nodes that are lost for good from this proxy, and gives their buckets to another node, empty. Returns the number of those buckets. ROLLBACK does not undo it.';

-- The outbox: messages that commit with the caller's transaction on the proxy, and go to their nodes afterwards.
--
-- A node stores each message's token with the push, and so ignores a repetition, however late it comes.

-- Producers may insert only queue, partition, message and headers.
CREATE TABLE queen_cluster.outbox (
	id              bigserial   PRIMARY KEY,
	token           uuid        NOT NULL DEFAULT gen_random_uuid(),
	role            name        NOT NULL DEFAULT current_user,
	tenant          uuid        NOT NULL DEFAULT queen_proxy.tenant(true),
	queue           text        NOT NULL COLLATE "C",
	partition       text        NOT NULL COLLATE "C",
	message         jsonb       NOT NULL,
	headers         jsonb,
	created_at      timestamptz NOT NULL DEFAULT now(),
	retry_at        timestamptz,
	last_error      text,
	-- raises for an invalid name, which might not fit into the index
	CONSTRAINT outbox_names_check CHECK (queen_cluster.bucket(queue, partition) >= 0)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX outbox_failed_idx ON queen_cluster.outbox (tenant, queue, partition) WHERE retry_at IS NOT NULL;
COMMENT ON TABLE queen_cluster.outbox IS
'Messages that have not been forwarded yet. One with a last_error holds up its partition until it succeeds or you delete it.';

-- Tokens that the nodes may forget.
CREATE TABLE queen_proxy.spent_tokens (
	spent_at        timestamptz NOT NULL,
	tokens          uuid[]      NOT NULL
);
ALTER TABLE queen_proxy.spent_tokens REPLICA IDENTITY FULL;

-- Locked by the one session that forwards. Any role could take an advisory lock.
CREATE TABLE queen_proxy.forwarder_lock ();

CREATE FUNCTION queen_proxy.wake_forwarder() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wake_forwarder';

CREATE FUNCTION queen_cluster.push_outbox(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- checks the names
	PERFORM queen_cluster.bucket(queue, partition);
	IF message IS NULL THEN
		RAISE EXCEPTION 'message must not be null' USING ERRCODE = 'null_value_not_allowed';
	ELSIF jsonb_typeof(headers) <> 'object' THEN
		RAISE EXCEPTION 'headers must be a JSON object, not %', jsonb_typeof(headers) USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Pass names with values, or null.';
	ELSIF current_setting('queen.traceparent') <> '' THEN
		headers := jsonb_build_object('traceparent', current_setting('queen.traceparent')) || coalesce(headers, '{}');
	END IF;
	INSERT INTO queen_cluster.outbox (queue, partition, message, headers) VALUES (queue, partition, message, headers);
	PERFORM queen_proxy.wake_forwarder();
END
$$;
COMMENT ON FUNCTION queen_cluster.push_outbox(text, jsonb, text, jsonb) IS
'Stores a message on the proxy, in the caller''s transaction. After the commit it is pushed to its node exactly once, with the caller''s role and tenant.';

-- Pushes messages of one partition and role. The SET clauses restore role and tenant.
CREATE FUNCTION queen_proxy.forward_batch(role name, tenant uuid, queue text, partition text, tokens uuid[], messages jsonb[], headers jsonb[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET role = 'none' SET queen.tenant = '' SET queen.traceparent = '' AS $$
DECLARE
	node integer := queen_proxy.recall('owner', queen_cluster.bucket(queue, partition));
BEGIN
	IF node IS NULL OR queen_proxy.is_away(node) THEN
		RAISE EXCEPTION 'the node of partition "%" cannot be reached', partition USING ERRCODE = 'sqlclient_unable_to_establish_sqlconnection';
	END IF;
	PERFORM set_config('queen.tenant', tenant::text, true);
	PERFORM set_config('role', role, true);
	PERFORM queen_proxy.push_once(node, queue, partition, tokens, messages, headers);
END
$$;

CREATE FUNCTION queen_proxy.forget_spent_tokens()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	spent uuid[];
BEGIN
	-- by then no call that was cut off is still on its way
	WITH gone AS (
		DELETE FROM queen_proxy.spent_tokens WHERE ctid IN (SELECT ctid FROM queen_proxy.spent_tokens WHERE spent_at < now() - interval '2 min' LIMIT 100)
		RETURNING tokens)
	SELECT array_agg(token) INTO spent FROM gone, unnest(tokens) token;
	IF spent IS NOT NULL THEN
		PERFORM queen_proxy.all_forget_tokens(spent);
	END IF;
EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR SQLSTATE 'QN005' THEN
	RAISE DEBUG 'the nodes keep their tokens for now: %', SQLERRM;
END
$$;

CREATE FUNCTION queen_cluster.forward_outbox(max_rows integer DEFAULT 1000)
RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	spent uuid[] := '{}';
	failed bigint[] := '{}';
	batch record;
	first integer;
	last integer;
BEGIN
	IF (max_rows BETWEEN 1 AND 100000) IS NOT TRUE THEN
		RAISE EXCEPTION 'max_rows % is out of range', max_rows USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 1 and 100000.';
	END IF;
	IF queen_proxy.node_numbers(false) = '{}' THEN
		RETURN 0;
	END IF;
	BEGIN
		LOCK TABLE queen_proxy.forwarder_lock IN EXCLUSIVE MODE NOWAIT;
	EXCEPTION WHEN lock_not_available THEN
		RETURN 0;
	END;
	FOR batch IN
		WITH due AS (
			SELECT o.*, sum(pg_column_size(o.message) + coalesce(pg_column_size(o.headers), 0))
				OVER (ORDER BY o.id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
			FROM queen_cluster.outbox o WHERE NOT EXISTS (
				SELECT FROM queen_cluster.outbox f WHERE (f.tenant, f.queue, f.partition) = (o.tenant, o.queue, o.partition) AND f.retry_at > now())
			ORDER BY o.id LIMIT max_rows),
		-- a run is consecutive messages of one role in a partition
		runs AS (
			SELECT *, dense_rank() OVER (ORDER BY tenant, queue, partition) AS key, row_number() OVER (PARTITION BY tenant, queue, partition ORDER BY id)
				- row_number() OVER (PARTITION BY tenant, queue, partition, role ORDER BY id) AS run
			FROM due WHERE coalesce(bytes_before, 0) < 1024 * 1024)
		SELECT key, role, tenant, queue, partition, array_agg(id ORDER BY id) AS ids, array_agg(token ORDER BY id) AS tokens,
			array_agg(message ORDER BY id) AS messages, array_agg(headers ORDER BY id) AS headers
		FROM runs GROUP BY key, role, tenant, queue, partition, run ORDER BY min(id)
	LOOP
		CONTINUE WHEN batch.key = ANY (failed);
		-- an old snapshot must fail here: the nodes may have forgotten the tokens of the rows that it sees
		IF current_setting('transaction_isolation') <> 'read committed' THEN
			PERFORM FROM queen_cluster.outbox WHERE id = ANY (batch.ids) FOR UPDATE;
		END IF;
		first := 1;
		last := cardinality(batch.ids);
		WHILE first <= last LOOP
			BEGIN
				IF queen_proxy.map_age_ms() > 1000 THEN
					PERFORM queen_proxy.refresh_map(true);
				END IF;
				PERFORM queen_proxy.forward_batch(batch.role, batch.tenant, batch.queue, batch.partition,
					batch.tokens[first:last], batch.messages[first:last], batch.headers[first:last]);
			EXCEPTION WHEN OTHERS THEN
				-- bad data or a limit: find the message that is to blame
				IF first < last AND left(SQLSTATE, 2) IN ('22', '54') THEN
					last := (first + last) / 2;
					CONTINUE;
				END IF;
				failed := failed || batch.key;
				UPDATE queen_cluster.outbox SET retry_at = clock_timestamp() + least(interval '1 s' + (now() - created_at) / 10, '30 s'), last_error = SQLERRM
				WHERE id = batch.ids[first];
				EXIT;
			END;
			DELETE FROM queen_cluster.outbox WHERE id = ANY (batch.ids[first:last]);
			spent := spent || batch.tokens[first:last];
			first := last + 1;
			last := cardinality(batch.ids);
		END LOOP;
	END LOOP;
	INSERT INTO queen_proxy.spent_tokens SELECT clock_timestamp(), spent WHERE spent <> '{}';
	PERFORM queen_proxy.forget_spent_tokens() WHERE NOT EXISTS (SELECT FROM queen_proxy.nodes WHERE queen_proxy.is_away(number));
	RETURN cardinality(spent);
END
$$;
COMMENT ON FUNCTION queen_cluster.forward_outbox(integer) IS
'Forwards up to max_rows messages of the outbox, and returns their number. A background worker calls it if queen_cluster.databases names this database.';

-- Watching all nodes from a proxy. A node that is away does not hide the others.

CREATE FUNCTION queen_cluster.list_nodes()
RETURNS TABLE (node integer, state text, buckets bigint, moving bigint, lag bigint, dead bigint, timers bigint, connection text, error text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	detail text;
BEGIN
	FOR node, connection IN SELECT n.number, n.connection FROM queen_proxy.nodes n ORDER BY 1 LOOP
		-- a connection from before a node's restart fails once
		FOR attempt IN 1 .. 2 LOOP
			BEGIN
				SELECT 'up', s.buckets, s.moving, s.lag, s.dead, s.timers, NULL INTO state, buckets, moving, lag, dead, timers, error
				FROM queen_proxy.summary(node) s;
				EXIT;
			EXCEPTION WHEN OTHERS THEN
				GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
				SELECT CASE WHEN SQLSTATE LIKE '08%' THEN 'away' ELSE 'failing' END, NULL, NULL, NULL, NULL, NULL, concat_ws(': ', SQLERRM, nullif(detail, ''))
				INTO state, buckets, moving, lag, dead, timers, error;
				EXIT WHEN SQLSTATE <> '08006';
			END;
		END LOOP;
		RETURN NEXT;
	END LOOP;
END
$$;
COMMENT ON FUNCTION queen_cluster.list_nodes() IS
'Returns each node with its state: up, or away or failing with an error. moving: buckets that are leaving it. lag (uncompleted messages, once for each group), dead and timers are those of all tenants at the last collection.';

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
		PERFORM queen_proxy.install_call(v.name, '', 'queen.' || v.name, v.names, v.types, 'NULL');
		EXECUTE format($create$
			CREATE FUNCTION queen_proxy.all_%1$s() RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
			DECLARE
				n integer;
			BEGIN
				FOREACH n IN ARRAY queen_proxy.node_numbers(false) LOOP
					BEGIN
						RETURN QUERY SELECT * FROM queen_proxy.%1$s(n);
					EXCEPTION WHEN connection_exception THEN
						RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = 'Its rows are missing.';
					END;
				END LOOP;
			END
			$$;
			CREATE VIEW queen_cluster.%1$s AS SELECT * FROM queen_proxy.all_%1$s();
			COMMENT ON VIEW queen_cluster.%1$s IS 'The rows of queen.%1$s of all nodes that can be reached.' $create$, v.name);
	END LOOP;
END
$install$;

-- Rights. A role connects to each node under its own name, and queen's rights there decide. On the way there it needs USAGE on the
-- schemas, whose functions run with the caller's rights unless they say otherwise.

SELECT queen_proxy.install_function('queen.list_grants', false);

CREATE FUNCTION queen_proxy.change_rights_everywhere(role text, right_of text, give boolean, queue text, queue_prefix text, consumer_group text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.complete_nodes();
BEGIN
	PERFORM FROM unnest(nodes) n, queen_proxy.change_rights(n, role, right_of, give, queue, queue_prefix, consumer_group);
	IF give THEN
		PERFORM FROM unnest(nodes) n, queen_proxy.admit(n, role);
		EXECUTE format('GRANT USAGE ON SCHEMA queen_cluster, queen_proxy TO %1$I; GRANT USAGE ON FOREIGN SERVER queen_cluster TO %1$I', role);
	END IF;
	IF EXISTS (SELECT FROM queen_proxy.list_grants(nodes[1]) g WHERE g.role = change_rights_everywhere.role AND g.right_of IN ('producer', 'admin')) THEN
		EXECUTE format('GRANT INSERT (queue, partition, message, headers) ON queen_cluster.outbox TO %1$I; GRANT USAGE ON queen_cluster.outbox_id_seq TO %1$I', role);
	ELSE
		EXECUTE format('REVOKE INSERT ON queen_cluster.outbox FROM %1$I; REVOKE USAGE ON queen_cluster.outbox_id_seq FROM %1$I', role);
	END IF;
END
$$;

-- A new node gets the rights of an old one: consumers ask it at once.
CREATE FUNCTION queen_proxy.copy_rights(source integer, target integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	g record;
BEGIN
	-- another proxy has added it long ago
	IF (SELECT buckets <> '{}' FROM queen_proxy.read_map(target)) THEN
		RETURN;
	END IF;
	FOR g IN SELECT * FROM queen_proxy.list_grants(source) WHERE right_of IN ('producer', 'consumer', 'admin') ORDER BY coalesce(queue, queue_prefix, consumer_group) IS NULL LOOP
		CONTINUE WHEN EXISTS (SELECT FROM queen_proxy.list_grants(target) t WHERE to_jsonb(t) - 'node' = to_jsonb(g) - 'node');
		PERFORM queen_proxy.change_rights(target, g.role, g.right_of, true, g.queue, g.queue_prefix, g.consumer_group);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(target) LOOP
		PERFORM queen_proxy.admit(target, g.role);
	END LOOP;
EXCEPTION WHEN undefined_object THEN
	RAISE EXCEPTION 'role "%" does not exist on node %', g.role, target USING ERRCODE = 'undefined_object',
		DETAIL = format('It has rights on node %s.', source), HINT = 'Create it there, with its settings; pg_dumpall --roles-only writes the commands.';
END
$$;

-- PL/Proxy needs USAGE on the server, which also lets a role create its own user mapping. It could name any user there, and the nodes
-- would believe it if they trust the proxy's server or if its password file has that user.
CREATE FUNCTION queen_proxy.check_user_mapping()
RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (
		SELECT FROM pg_event_trigger_ddl_commands() c JOIN pg_user_mappings m ON m.umid = c.objid JOIN pg_foreign_server s ON s.oid = m.srvid
		WHERE s.srvname = 'queen_cluster' AND NOT pg_has_role(s.srvowner, 'USAGE'))
	THEN
		RAISE EXCEPTION 'must be owner of foreign server queen_cluster to change its user mappings' USING ERRCODE = 'insufficient_privilege';
	END IF;
END
$$;
CREATE EVENT TRIGGER queen_cluster_user_mappings ON ddl_command_end WHEN TAG IN ('CREATE USER MAPPING', 'ALTER USER MAPPING')
EXECUTE FUNCTION queen_proxy.check_user_mapping();
ALTER EVENT TRIGGER queen_cluster_user_mappings ENABLE ALWAYS;

DO $install$
DECLARE
	r record;
BEGIN
	FOR r IN SELECT oid, proname, proargnames FROM pg_proc WHERE pronamespace = 'queen'::regnamespace AND proname ~ '^(grant|revoke)_(producer|consumer|admin)$' LOOP
		EXECUTE format($create$
			CREATE FUNCTION queen_cluster.%1$s(%2$s) RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
				SELECT queen_proxy.change_rights_everywhere(role, %3$L, %4$L, queue, queue_prefix, %5$s)
			$$;
			COMMENT ON FUNCTION queen_cluster.%1$s IS 'Calls queen.%1$s on each node, and changes the rights on this proxy to match.' $create$,
			r.proname, pg_get_function_arguments(r.oid), split_part(r.proname, '_', 2), starts_with(r.proname, 'grant'),
			CASE WHEN 'consumer_group' = ANY (r.proargnames) THEN 'consumer_group' ELSE 'NULL' END);
	END LOOP;

	DROP FUNCTION queen_proxy.install_parameters, queen_proxy.install_columns, queen_proxy.install_call, queen_proxy.install_function, queen_proxy.install_broadcast;

	-- takes away what default privileges have given, and the functions that are the owner's alone
	FOR r IN
		WITH schemas AS (SELECT * FROM pg_namespace WHERE nspname IN ('queen_cluster', 'queen_proxy', 'queen_node')),
		objects (name, owner, acl) AS (
			SELECT 'SCHEMA ' || nspname, nspowner, nspacl FROM schemas
			UNION ALL
			SELECT c.oid::regclass::text, c.relowner, c.relacl FROM pg_class c JOIN schemas s ON s.oid = c.relnamespace
			UNION ALL
			SELECT 'ROUTINE ' || p.oid::regprocedure, p.proowner, coalesce(p.proacl, acldefault('f', p.proowner))
			FROM pg_proc p JOIN schemas s ON s.oid = p.pronamespace
			WHERE CASE s.nspname
				WHEN 'queen_node' THEN p.proname !~ '^call_' AND p.proname <> ALL (
					'{enter, has_work, read_map, read_group, subscribe, note_latest, confirm_group, confirmed_group, take_tokens, push_once, summary, own_dead_ids}')
				ELSE p.proname ~ '^(grant|revoke)_' OR p.proname = ANY (
					'{add_node, remove_node, give_up_nodes, rebalance, forward_outbox, forward_batch, listener_connections, change_rights_everywhere}') END)
		SELECT DISTINCT o.name, a.grantee FROM objects o, aclexplode(o.acl) a WHERE a.grantee <> o.owner
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', r.name, CASE r.grantee WHEN 0 THEN 'PUBLIC' ELSE r.grantee::regrole::text END);
	END LOOP;

	FOR r IN SELECT oid::regclass AS name, relkind FROM pg_class WHERE relnamespace = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]) LOOP
		IF r.relkind = 'v' THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', r.name);
		ELSIF r.relkind IN ('r', 'S') THEN
			PERFORM pg_extension_config_dump(r.name, '');
		END IF;
	END LOOP;
END
$install$;

GRANT USAGE ON SCHEMA queen_cluster, queen_proxy, queen_node TO pg_monitor;
GRANT SELECT ON queen_proxy.nodes TO pg_monitor;
GRANT SELECT (id, role, tenant, queue, partition, created_at, retry_at, last_error) ON queen_cluster.outbox TO pg_monitor;
