-- queen_cluster--1.1--1.4.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.1. It must end in what a fresh install of 1.4 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.4'" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- The proxy's tables come first: in a database that is also a node, the forwarder holds the outbox while it waits for its own node.
ALTER TABLE queen_cluster.outbox ADD job jsonb, ADD holds_up name;
UPDATE queen_cluster.outbox SET retry_at = NULL WHERE retry_at IS NOT NULL;
DROP INDEX queen_cluster.outbox_failed_idx;
CREATE INDEX outbox_ready_idx ON queen_cluster.outbox (queen_cluster.bucket(queue, partition), id) WHERE retry_at IS NULL;
CREATE INDEX outbox_failed_idx ON queen_cluster.outbox (tenant, queue, partition, holds_up, id) WHERE retry_at IS NOT NULL;
CREATE INDEX outbox_retry_idx ON queen_cluster.outbox (retry_at DESC, id) WHERE retry_at IS NOT NULL;
CREATE INDEX spent_tokens_idx ON queen_proxy.spent_tokens (spent_at);
CREATE TRIGGER changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen_proxy.nodes EXECUTE FUNCTION queen_node.changed();
ALTER TABLE queen_proxy.nodes ENABLE ALWAYS TRIGGER changed;

ALTER TABLE queen_node.membership ADD least_epoch bigint NOT NULL DEFAULT 0, ADD epochs jsonb NOT NULL DEFAULT '{}', ADD timeline text;
ALTER TABLE queen_node.buckets ADD arrived_at timestamptz NOT NULL DEFAULT now();
ALTER TABLE queen_node.departure ADD tokens_to xid8 NOT NULL DEFAULT '0';
ALTER TABLE queen_node.forwarded ADD added_in xid8 NOT NULL DEFAULT pg_current_xact_id();
CREATE INDEX forwarded_added_idx ON queen_node.forwarded (added_in);

DO $$
BEGIN
	IF (SELECT string_to_array(extversion, '.')::integer[] < '{1, 4}' FROM pg_extension WHERE extname = 'queen') THEN
		RAISE EXCEPTION 'queen_cluster needs version 1.4 of queen' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Run ALTER EXTENSION queen UPDATE, or create queen_cluster with the VERSION that queen has.';
	END IF;
END
$$;
COMMENT ON SCHEMA queen_cluster IS 'The functions of queen over several servers. Each call commits on its node, even if the caller rolls back.';
COMMENT ON SCHEMA queen_proxy IS 'Internals of queen_cluster that run on a proxy.';
COMMENT ON SCHEMA queen_node IS 'Internals of queen_cluster that run on a node.';
CREATE OR REPLACE FUNCTION queen_node.changed() RETURNS trigger LANGUAGE C AS '$libdir/queen', 'queen_node_changed';
CREATE OR REPLACE FUNCTION queen_node.enter(node integer, epoch bigint, tenant uuid, traceparent text)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_enter';
CREATE OR REPLACE FUNCTION queen_node.serve(request text) RETURNS SETOF text LANGUAGE C STRICT ROWS 1 AS 'MODULE_PATHNAME', 'queen_cluster_serve';
CREATE OR REPLACE FUNCTION queen_node.serve_value(request text) RETURNS text LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_serve_value';
CREATE OR REPLACE FUNCTION queen_node.settle_kind(queue text, kind text, routine text)
RETURNS text LANGUAGE C SET lock_timeout = '3s' AS '$libdir/queen', 'queen_node_settle_kind';
CREATE OR REPLACE FUNCTION queen_cluster.routed(queue text, node integer, epoch bigint) RETURNS text LANGUAGE C AS '$libdir/queen', 'queen_node_routed';
COMMENT ON FUNCTION queen_cluster.routed(text, integer, bigint) IS
'For a client that calls a node directly: returns the queue, to be passed to a function of queen. Raises QN005 unless this server is that node at that epoch of queen_cluster.bucket_map; a null epoch is not compared. Instead of creating the queue or a consumer group on this node alone, the function then raises QN006.';
CREATE OR REPLACE FUNCTION queen_node.look_for_work(queue text, consumer_group text, partition text)
RETURNS boolean LANGUAGE C AS '$libdir/queen', 'queen_node_has_work';
CREATE OR REPLACE FUNCTION queen_node.read_map(OUT cluster uuid, OUT epoch bigint, OUT buckets integer[], OUT frozen integer[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT m.cluster, m.epoch, ARRAY(SELECT bucket FROM queen_node.buckets ORDER BY 1), ARRAY(SELECT bucket FROM queen_node.buckets WHERE state = 'frozen')
	FROM queen_node.membership m
$$;
CREATE OR REPLACE FUNCTION queen_node.commit_durably()
RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'
$$;
CREATE OR REPLACE FUNCTION queen_node.check_not_removed()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (SELECT removed FROM queen_node.membership) THEN
		RAISE EXCEPTION 'node % has been removed from the cluster', current_setting('queen.node') USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Call queen_cluster.remove_node() on each proxy. The server can join again with a new database.';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.leave_cluster()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	UPDATE queen_node.membership SET removed = true;
	IF EXISTS (SELECT FROM queen_node.buckets) THEN
		RAISE EXCEPTION 'another session is moving buckets' USING ERRCODE = 'object_in_use', HINT = 'Try again when it has finished.';
	END IF;
	PERFORM queen_node.commit_durably();
END
$$;
CREATE OR REPLACE FUNCTION queen_node.change_peers(added integer[], gone integer[])
RETURNS integer[] LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET peers = ARRAY(SELECT unnest(peers || added) EXCEPT SELECT unnest(gone)) WHERE NOT peers @> added OR peers && gone;
	SELECT peers FROM queen_node.membership
$$;
CREATE OR REPLACE FUNCTION queen_node.inherit_buckets(buckets integer[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET epoch = epoch + 1;
	INSERT INTO queen_node.buckets SELECT unnest(buckets) ON CONFLICT DO NOTHING;
	SELECT queen_node.check_not_removed()
$$;
CREATE OR REPLACE FUNCTION queen_node.join_cluster(cluster uuid, encoding text)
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
CREATE OR REPLACE FUNCTION queen_node.check_right(routine regproc)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT has_function_privilege(session_user, routine, 'EXECUTE') THEN
		RAISE EXCEPTION 'permission denied for function %', routine USING ERRCODE = 'insufficient_privilege';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.check_scope(queue text, consumer_group text, routine regproc)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_check_scope';
CREATE OR REPLACE FUNCTION queen_node.has_work(queue text, consumer_group text, partition text)
RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_node.check_right('queen.wait'), queen_node.check_scope(queue, consumer_group, 'queen.wait');
	RETURN queen_node.look_for_work(queue, consumer_group, partition);
END
$$;
CREATE OR REPLACE FUNCTION queen_node.which_have_work(queues text[], consumer_groups text[], OUT ready_queues text[], OUT ready_groups text[])
LANGUAGE C AS '$libdir/queen', 'queen_node_which_have_work';
CREATE OR REPLACE FUNCTION queen_node.watch(queues text[], consumer_groups text[], partition text, OUT milliseconds integer, OUT slots integer[])
LANGUAGE C AS '$libdir/queen', 'queen_node_watch';
CREATE OR REPLACE FUNCTION queen_node.hint_counters(OUT sent bigint, OUT coalesced bigint, OUT dropped bigint) LANGUAGE C AS '$libdir/queen', 'queen_node_count_hints';
CREATE OR REPLACE FUNCTION queen_node.count_hints(OUT sent bigint, OUT coalesced bigint, OUT dropped bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.stat_collector');
	SELECT * FROM queen_node.hint_counters()
$$;
CREATE OR REPLACE FUNCTION queen_node.set_application(name text) RETURNS text RETURN set_config('application_name', name, false);
CREATE OR REPLACE FUNCTION queen_node.session_tenant() RETURNS uuid STABLE
RETURN coalesce(nullif(current_setting('queen.tenant'), '')::uuid, '00000000-0000-0000-0000-000000000000');
CREATE OR REPLACE FUNCTION queen_node.confirm_group(queue text, consumer_group text)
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
CREATE OR REPLACE FUNCTION queen_node.check_not_work(queue text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (SELECT FROM queen.queues q WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND q.kind = 'work') THEN
		RAISE EXCEPTION 'queue "%" is a work queue', queue USING ERRCODE = 'wrong_object_type', HINT = 'A work queue has no consumer groups.';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.read_group(queue text, consumer_group text, OUT start text, OUT expires interval, OUT confirmed boolean, OUT created_at timestamptz)
RETURNS SETOF record LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe'), queen_node.check_scope(queue, consumer_group, 'queen.subscribe');
	SELECT queen_node.check_not_work(queue);
	SELECT CASE WHEN l.group_id IS NOT NULL AND c.group_id IS NULL THEN 'latest' ELSE coalesce(to_json(coalesce(g.start_at, c.latest_at)) #>> '{}', 'earliest') END,
		g.expires * interval '1 microsecond', c.group_id IS NOT NULL, g.created_at
	FROM queen.log_groups g LEFT JOIN queen_node.confirmed_groups c USING (group_id, created_at) LEFT JOIN queen_node.latest_groups l USING (group_id, created_at)
	JOIN queen.queues q USING (queue_id) WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name = consumer_group
$$;
CREATE OR REPLACE FUNCTION queen_node.note_latest(queue text, consumer_group text)
RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.subscribe');
	INSERT INTO queen_node.latest_groups
	SELECT g.group_id, g.created_at FROM queen.queues q JOIN queen.log_groups g USING (queue_id)
	WHERE q.tenant = queen_node.session_tenant() AND q.name = queue AND g.name = consumer_group AND g.created_at >= now()
		AND EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND transactionid = g.xmin)
	ON CONFLICT DO NOTHING
$$;
CREATE OR REPLACE FUNCTION queen_node.subscribe(queue text, consumer_group text, start text, expires interval)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.note_latest(NULL, NULL);
	SELECT queen.subscribe(queue, consumer_group, start, expires);
	SELECT queen_node.note_latest(queue, consumer_group) WHERE start = 'latest'
$$;
CREATE OR REPLACE FUNCTION queen_node.confirmed_group(queue text, consumer_group text)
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
CREATE OR REPLACE FUNCTION queen_node.summary(OUT buckets bigint, OUT moving bigint, OUT lag bigint, OUT dead bigint, OUT timers bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	-- these are the sums of all tenants, which an admin may not see
	SELECT queen_node.check_right(CASE WHEN has_type_privilege(session_user, 'queen.own_statistics', 'USAGE') THEN 'queen.stat_collector' ELSE 'queen.stat_queues' END::regproc);
	SELECT (SELECT count(*) FROM queen_node.buckets), (SELECT count(*) FROM queen_node.departure d, unnest(d.buckets)),
		coalesce((SELECT sum(g.ready + g.in_flight + g.blocked) FROM queen.stat_groups() g), 0)
			+ coalesce(sum(q.messages - q.exhausted - q.expired) FILTER (WHERE q.kind = 'work'), 0),
		coalesce(sum(q.dead), 0), coalesce(sum(q.timers), 0)
	FROM queen.stat_queues() q
$$;
CREATE OR REPLACE FUNCTION queen_node.read_version()
RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$ SELECT extversion FROM pg_extension WHERE extname = 'queen' $$;
CREATE OR REPLACE FUNCTION queen_node.count_leftovers()
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT (SELECT count(*) FROM queen.messages JOIN queen.queues USING (log_id) WHERE expires_at > now())
		+ (SELECT count(*) FROM queen.dead_letters JOIN queen.queues USING (queue_id))
$$;
CREATE OR REPLACE FUNCTION queen_node.admit(role text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	EXECUTE format('GRANT USAGE ON SCHEMA queen_node TO %I', role);
	-- For queen_cluster.routed. A proxy grants this itself, in the transaction that waits for this call.
	IF NOT EXISTS (SELECT FROM queen_proxy.nodes) THEN
		EXECUTE format('GRANT USAGE ON SCHEMA queen_cluster TO %I', role);
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.claim_tokens(queue text, partitions text[], tokens uuid[], are_jobs boolean, may_create boolean)
RETURNS uuid[] LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	node integer := current_setting('queen.node');
	claimed uuid[];
BEGIN
	PERFORM queen_node.check_right(CASE WHEN are_jobs THEN 'queen.enqueue_many' ELSE 'queen.push_batch' END::regproc), queen_node.commit_durably();
	PERFORM queen_cluster.routed(queue, node, NULL) WHERE NOT may_create;
	-- unlike a push, a job would be accepted by a node that lacks its token
	IF are_jobs AND EXISTS (
		SELECT FROM unnest(partitions) p WHERE NOT EXISTS (SELECT FROM queen_node.buckets WHERE bucket = queen.bucket(queue, p) AND state <> 'frozen'))
	THEN
		RAISE EXCEPTION 'buckets of node % are being moved', node USING ERRCODE = 'QN005';
	END IF;
	WITH added AS (
		INSERT INTO queen_node.forwarded SELECT t, queen.bucket(queue, p) FROM unnest(tokens, partitions) u (t, p) ON CONFLICT DO NOTHING RETURNING token)
	SELECT array_agg(token) INTO claimed FROM added;
	-- The first attempt may be visible without having reached the standby. Only a commit that has written something waits for that.
	IF claimed IS NULL THEN
		PERFORM FROM queen_node.forwarded WHERE token = tokens[1] FOR KEY SHARE;
	END IF;
	RETURN claimed;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.accept_outbox(queue text, partitions text[], tokens uuid[], messages jsonb[], headers jsonb[], jobs jsonb[], may_create boolean,
	patience text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	claimed uuid[];
BEGIN
	-- a partition or key that is locked must not hold up the whole outbox
	PERFORM set_config('lock_timeout', patience, true);
	claimed := queen_node.claim_tokens(queue, partitions, tokens, jobs[1] IS NOT NULL, may_create);
	IF jobs[1] IS NULL THEN
		PERFORM FROM (
			SELECT m.partition, jsonb_agg(m.message ORDER BY m.n) AS messages, jsonb_agg(m.header ORDER BY m.n) AS headers
			FROM unnest(tokens, partitions, messages, headers) WITH ORDINALITY m (token, partition, message, header, n)
			WHERE m.token IN (SELECT unnest(claimed)) GROUP BY 1) b,
			queen.push_batch(queue, b.messages, b.partition, b.headers);
	ELSIF claimed IS NOT NULL THEN
		PERFORM FROM queen.enqueue_many(queue, (
			SELECT jsonb_agg(m.job || jsonb_build_object('message', m.message, 'headers', m.header) ORDER BY m.n)
			FROM unnest(tokens, jobs, messages, headers) WITH ORDINALITY m (token, job, message, header, n) WHERE m.token IN (SELECT unnest(claimed))));
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.take_tokens(queue text, partition text, tokens uuid[])
RETURNS SETOF uuid LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.check_right('queen.push_batch');
	SELECT queen_node.commit_durably();
	INSERT INTO queen_node.forwarded SELECT unnest(tokens), queen.bucket(queue, partition) ON CONFLICT DO NOTHING RETURNING token
$$;
CREATE OR REPLACE FUNCTION queen_node.push_once(queue text, partition text, tokens uuid[], messages jsonb[], headers jsonb[])
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT count(*) FROM (
		SELECT jsonb_agg(m.message ORDER BY m.n) AS messages, jsonb_agg(m.header ORDER BY m.n) AS headers
		FROM unnest(tokens, messages, headers) WITH ORDINALITY m (token, message, header, n)
		JOIN queen_node.take_tokens(queue, partition, tokens) t (token) USING (token)) b,
		queen.push_batch(queue, coalesce(b.messages, '[]'), partition, b.headers)
$$;
CREATE OR REPLACE FUNCTION queen_node.forget_tokens(tokens uuid[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	DELETE FROM queen_node.forwarded WHERE token = ANY (tokens)
$$;
CREATE OR REPLACE FUNCTION queen_node.insert_row(anyelement) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_insert_row';
CREATE OR REPLACE FUNCTION queen_node.wait_for_lockers(regclass) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_wait_for_lockers';
CREATE OR REPLACE FUNCTION queen_node.pack(item anyelement)
RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$ SELECT pg_typeof(item)::text || item::text $$;
CREATE OR REPLACE FUNCTION queen_node.unpack(parcel text[], row_type anyelement)
RETURNS SETOF anyelement LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY EXECUTE format(
		'SELECT (r).* FROM (SELECT substr(item, length($2))::%s AS r FROM unnest($1) item WHERE starts_with(item, $2) OFFSET 0) s', pg_typeof(row_type))
		USING parcel, pg_typeof(row_type)::text || '(';
END
$$;
CREATE OR REPLACE FUNCTION queen_node.unpack_timers(parcel text[])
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
	IF to_regclass('queen.cron_runs') IS NOT NULL THEN
		INSERT INTO queen.cron_runs SELECT * FROM queen_node.unpack(parcel, NULL::queen.cron_runs) ON CONFLICT DO NOTHING;
	END IF;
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
CREATE OR REPLACE FUNCTION queen_node.unpack_steps(parcel text[], queue_ids jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
	sent queen.job_steps;
BEGIN
	FOR sent IN SELECT * FROM queen_node.unpack(parcel, NULL::queen.job_steps) s WHERE queue_ids IS NULL OR queue_ids ? s.queue_id::text LOOP
		sent.queue_id := coalesce(queen_node.new_id(queue_ids, sent.queue_id), sent.queue_id);
		DELETE FROM queen.job_steps WHERE (queue_id, job_id, step) = (sent.queue_id, sent.job_id, sent.step);
		PERFORM queen_node.insert_row(sent);
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.begin_departure(move uuid, target integer, buckets integer[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	INSERT INTO queen_node.departure VALUES (true, move, target, buckets, clock_timestamp()) ON CONFLICT DO NOTHING;
	IF NOT FOUND OR NOT buckets <@ ARRAY(SELECT bucket FROM queen_node.buckets) THEN
		RAISE EXCEPTION 'another session is moving buckets' USING ERRCODE = 'object_in_use', HINT = 'Try again when it has finished.';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.read_departure(OUT move uuid, OUT target integer, OUT abandoned boolean)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	-- A step that is still running has locked the row. Open buckets hold up nobody, so their parcels may travel longer.
	SELECT d.move, d.target, EXISTS (SELECT FROM queen_node.departure
		WHERE touched_at < clock_timestamp() - CASE b.state WHEN 'open' THEN interval '1 min' ELSE '10 s' END FOR UPDATE SKIP LOCKED)
	FROM queen_node.departure d LEFT JOIN queen_node.buckets b ON b.bucket = d.buckets[1]
$$;
CREATE OR REPLACE FUNCTION queen_node.touch_departure(move uuid)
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
CREATE OR REPLACE FUNCTION queen_node.set_state(move uuid, state text)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	UPDATE queen_node.buckets SET state = set_state.state WHERE bucket IN (SELECT unnest(queen_node.touch_departure(move)))
$$;
CREATE OR REPLACE FUNCTION queen_node.wait_for_transactions()
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
	SELECT queen_node.wait_for_lockers('queen_node.membership');
	-- pushes that began before this database was a node
	SELECT queen_node.wait_for_lockers('queen.partition_ids')
$$;
CREATE OR REPLACE FUNCTION queen_node.note_ends(buckets integer[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO queen_node.departing_partitions (partition_id, settled_to)
	SELECT p.partition_id, coalesce((SELECT max(s.base_offset) FROM queen.log_segments s WHERE s.partition_id = p.partition_id), -1)
	FROM queen.log_partitions p JOIN queen.queues q USING (log_id) WHERE queen.bucket(q.name, p.name) = ANY (buckets)
	ON CONFLICT (partition_id) DO UPDATE SET settled_to = excluded.settled_to
$$;
CREATE OR REPLACE FUNCTION queen_node.settle_segments(move uuid)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.note_ends(queen_node.touch_departure(move));
	SELECT queen_node.wait_for_transactions();
	SELECT queen_node.touch_departure(move)
$$;
CREATE OR REPLACE FUNCTION queen_node.send_tokens()
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	d queen_node.departure := (SELECT r FROM queen_node.departure r);
	ended xid8 := pg_snapshot_xmin(pg_current_snapshot());
	bound xid8 := (SELECT added_in FROM queen_node.forwarded WHERE added_in > d.tokens_to AND added_in < ended ORDER BY added_in OFFSET 10000 LIMIT 1);
BEGIN
	IF bound IS NULL THEN
		RETURN NULL;
	END IF;
	UPDATE queen_node.departure SET tokens_to = bound;
	RETURN ARRAY(SELECT queen_node.pack(r) FROM queen_node.forwarded r WHERE r.added_in >= d.tokens_to AND r.added_in < bound AND r.bucket = ANY (d.buckets));
END
$$;
CREATE OR REPLACE FUNCTION queen_node.send_segments(move uuid)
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
	parcel := coalesce(parcel, queen_node.send_tokens());
	PERFORM queen_node.touch_departure(move);
	RETURN parcel;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.count_leases(move uuid)
RETURNS bigint LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.touch_departure(move);
	SELECT count(*) FROM queen.log_cursors JOIN queen_node.departing_partitions USING (partition_id) WHERE lease_until > clock_timestamp()
$$;
CREATE OR REPLACE FUNCTION queen_node.seal(move uuid)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
	moving integer[] := queen_node.touch_departure(move);
	parcel text[];
BEGIN
	PERFORM queen_node.wait_for_transactions();
	-- these wait for timers that are firing, whose messages are then among the segments
	WITH gone AS (DELETE FROM queen.log_timer_rules r WHERE queen.bucket(r.queue, r.partition) = ANY (moving) RETURNING queen_node.pack(r) AS item)
	SELECT array_agg(item) INTO parcel FROM gone;
	IF to_regclass('queen.cron_runs') IS NOT NULL THEN
		WITH gone AS (
			DELETE FROM queen.cron_runs c
			WHERE NOT EXISTS (SELECT FROM queen.log_timer_rules r WHERE (r.tenant, r.queue, r.timer_key) = (c.tenant, c.queue, c.timer_key))
			RETURNING queen_node.pack(c) AS item)
		SELECT parcel || array_agg(item) INTO parcel FROM gone;
	END IF;
	WITH gone AS (DELETE FROM queen.log_timers t WHERE queen.bucket(t.queue, t.partition) = ANY (moving) RETURNING tenant, queue, message_id, queen_node.pack(t) AS item),
	-- now, since the cleanup deletes the steps of a job that is not there
	signals AS (
		DELETE FROM queen.job_steps s USING gone t JOIN queen.queues q ON (q.tenant, q.name) = (t.tenant, t.queue)
		WHERE (s.queue_id, s.job_id) = (q.queue_id, t.message_id) RETURNING queen_node.pack(s) AS item)
	UPDATE queen_node.departure SET timers = parcel || ARRAY(SELECT item FROM gone UNION ALL SELECT item FROM signals);
	PERFORM queen_node.note_ends(moving);
	-- even an expired lease can be acknowledged, and the target would not learn of it
	WHILE EXISTS (SELECT FROM queen.log_cursors JOIN queen_node.departing_partitions USING (partition_id) WHERE lease IS NOT NULL) LOOP
		UPDATE queen.log_cursors SET lease = NULL, lease_until = NULL, batch_end = NULL, batch_count = NULL
		WHERE lease IS NOT NULL AND partition_id IN (SELECT partition_id FROM queen_node.departing_partitions);
	END LOOP;
	-- a copy of this node from before this step would not know that the buckets may be gone
	UPDATE queen_node.membership SET epoch = epoch + 1;
	PERFORM queen_node.touch_departure(move);
END
$$;
CREATE OR REPLACE FUNCTION queen_node.send_state(move uuid)
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parcel text[];
BEGIN
	PERFORM queen_node.touch_departure(move);
	SELECT d.timers || ARRAY(
		SELECT queen_node.pack(r) FROM queen.queues r
		UNION ALL SELECT queen_node.pack(r) FROM queen.key_limits r
		UNION ALL SELECT queen_node.pack(r) FROM queen.handlers r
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
		UNION ALL SELECT queen_node.pack(r) FROM queen.job_steps r JOIN queen.dead_letters l ON (l.queue_id, l.message_id) = (r.queue_id, r.job_id)
			WHERE queen.bucket(l.queue, coalesce(l.partition, 'Default')) = ANY (d.buckets) AND l.partition IS NOT NULL
		UNION ALL SELECT queen_node.pack(r) FROM queen_node.forwarded r WHERE r.added_in >= d.tokens_to AND r.bucket = ANY (d.buckets))
	INTO parcel FROM queen_node.departure d;
	PERFORM queen_node.touch_departure(move);
	RETURN parcel;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.update_timers(parcel text[])
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM FROM queen_node.unpack(parcel, NULL::queen.log_timers);
	RETURN parcel;
EXCEPTION WHEN invalid_text_representation THEN
	RETURN ARRAY(SELECT CASE WHEN starts_with(item, 'queen.log_timers(') THEN left(item, -1) || ',,)' ELSE item END FROM unnest(parcel) item);
END
$$;
CREATE OR REPLACE FUNCTION queen_node.end_departure(move uuid, arrived boolean)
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
		DELETE FROM queen_node.buckets WHERE bucket = ANY (ended.buckets);
	ELSE
		PERFORM queen_node.unpack_timers(queen_node.update_timers(ended.timers));
		PERFORM queen_node.unpack_steps(ended.timers, NULL);
		UPDATE queen_node.buckets SET state = 'open' WHERE bucket = ANY (ended.buckets);
	END IF;
	-- a new version of the row tells the proxies' waiters, also of buckets that are open again
	UPDATE queen_node.membership SET epoch = epoch + (arrived IS TRUE)::integer;
	DELETE FROM queen_node.departing_partitions;
	PERFORM queen_node.commit_durably();
END
$$;
CREATE OR REPLACE FUNCTION queen_node.withdraw_departure(move uuid)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	WITH unsealed AS (SELECT FROM queen_node.departure d WHERE d.move = withdraw_departure.move AND d.timers IS NULL FOR UPDATE)
	SELECT queen_node.end_departure(move, false) FROM unsealed
$$;
CREATE OR REPLACE FUNCTION queen_node.touch_arrival(this_move uuid, source_ids bigint[])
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
CREATE OR REPLACE FUNCTION queen_node.adopt(item anyelement, columns text[], ids bigint[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.insert_row(jsonb_populate_record(item, jsonb_object(columns, ids::text[])))
$$;
CREATE OR REPLACE FUNCTION queen_node.receive_tokens(parcel text[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO queen_node.forwarded SELECT token, bucket FROM queen_node.unpack(parcel, NULL::queen_node.forwarded) ON CONFLICT DO NOTHING
$$;
CREATE OR REPLACE FUNCTION queen_node.receive_segments(this_move uuid, parcel text[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	segments queen.log_segments[] := ARRAY(SELECT s FROM queen_node.unpack(parcel, NULL::queen.log_segments) s);
BEGIN
	PERFORM queen_node.touch_arrival(this_move, ARRAY(SELECT partition_id FROM unnest(segments)));
	PERFORM queen_node.adopt(s, '{partition_id}', ARRAY[a.partition_id])
	FROM unnest(segments) s JOIN queen_node.arriving_partitions a ON a.move = this_move AND a.source_id = s.partition_id;
	PERFORM queen_node.receive_tokens(parcel);
END
$$;
CREATE OR REPLACE FUNCTION queen_node.receive_queues(parcel text[], OUT queue_ids jsonb, OUT log_ids jsonb)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sent queen.queues[] := ARRAY(SELECT q FROM queen_node.unpack(parcel, NULL::queen.queues) q);
	-- those whose options come from the source
	copied bigint[] := ARRAY(
		SELECT s.queue_id FROM unnest(sent) s LEFT JOIN queen.queues q USING (tenant, name) WHERE q.queue_id IS NULL OR NOT EXISTS (SELECT FROM queen_node.buckets));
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
	IF copied <> '{}' THEN
		DELETE FROM queen.key_limits WHERE queue_id IN (SELECT queen_node.new_id(queue_ids, unnest(copied)));
		PERFORM queen_node.adopt(k, '{queue_id}', ARRAY[queen_node.new_id(queue_ids, k.queue_id)])
		FROM queen_node.unpack(parcel, NULL::queen.key_limits) k WHERE k.queue_id IN (SELECT unnest(copied));
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.new_id(ids jsonb, source_id bigint) RETURNS bigint IMMUTABLE RETURN (ids -> source_id::text)::bigint;
CREATE OR REPLACE FUNCTION queen_node.subscribe_latest(parcel text[], queue_ids jsonb)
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
CREATE OR REPLACE FUNCTION queen_node.seek_latest(group_ids jsonb, partition_ids jsonb)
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
CREATE OR REPLACE FUNCTION queen_node.receive_groups(parcel text[], queue_ids jsonb, OUT group_ids jsonb)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sent queen.log_groups[] := ARRAY(SELECT g FROM queen_node.unpack(parcel, NULL::queen.log_groups) g WHERE queue_ids ? g.queue_id::text);
BEGIN
	UPDATE queen.log_groups g SET start_at = s.start_at, paused = s.paused, expires = s.expires, library_defaults = s.library_defaults,
		active_at = greatest(g.active_at, s.active_at)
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
CREATE OR REPLACE FUNCTION queen_node.receive_starts(parcel text[], partition_ids jsonb, log_ids jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sent queen.log_starts;
BEGIN
	FOR sent IN SELECT * FROM queen_node.unpack(parcel, NULL::queen.log_starts) LOOP
		sent.partition_id := coalesce(queen_node.new_id(partition_ids, sent.partition_id), -queen_node.new_id(log_ids, -sent.partition_id));
		IF EXISTS (SELECT FROM queen.log_starts WHERE partition_id = sent.partition_id) THEN
			-- a log's own row also says how far retention has reached in partitions that are gone
			UPDATE queen.log_starts SET log_start = greatest(log_start, sent.log_start),
				last_created_at = CASE WHEN partition_id < 0 THEN greatest(last_created_at, sent.last_created_at) ELSE last_created_at END
			WHERE partition_id = sent.partition_id AND (log_start < sent.log_start OR partition_id < 0);
		ELSIF sent.partition_id IS NOT NULL THEN
			PERFORM queen_node.insert_row(sent);
			-- retention has deleted these on the source since they were copied
			DELETE FROM queen.log_segments WHERE partition_id = sent.partition_id AND base_offset < sent.log_start;
		END IF;
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.receive_state(this_move uuid, buckets integer[], parcel text[])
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
	-- a node that has buckets has been part of every declaration since it got them
	IF NOT EXISTS (SELECT FROM queen_node.buckets) THEN
		DELETE FROM queen.handlers;
		PERFORM queen_node.insert_row(r) FROM queen_node.unpack(parcel, NULL::queen.handlers) r;
	END IF;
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
	PERFORM queen_node.unpack_steps(parcel, coalesce(queue_ids, '{}'));
	-- the source keeps these for the jobs that stay there, so an older version may be here from an earlier move
	DELETE FROM queen.job_keys k USING queen_node.unpack(parcel, NULL::queen.job_keys) r
	WHERE k.log_id = queen_node.new_id(log_ids, r.log_id) AND k.key_hash = r.key_hash AND k.enqueued_at < r.enqueued_at;
	PERFORM queen_node.adopt(r, '{log_id}', ARRAY[l]) FROM queen_node.unpack(parcel, NULL::queen.job_keys) r, queen_node.new_id(log_ids, r.log_id) l
	WHERE NOT EXISTS (SELECT FROM queen.job_keys k WHERE k.log_id = l AND k.key_hash = r.key_hash);
	PERFORM queen_node.receive_tokens(parcel);

	-- its trigger makes the server forget what it knows of partitions, so that consumers find the new ones
	UPDATE queen.log_partitions SET name = name WHERE false;
	INSERT INTO queen_node.buckets SELECT unnest(buckets);
	UPDATE queen_node.membership SET epoch = epoch + 1;
	PERFORM queen_node.check_not_removed();
	UPDATE queen_node.arrivals SET arrived = true WHERE move = this_move;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.undecided_arrivals()
RETURNS SETOF uuid LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT move FROM queen_node.arrivals WHERE arrived IS NULL
$$;
CREATE OR REPLACE FUNCTION queen_node.settle_arrival(this_move uuid)
RETURNS boolean LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	INSERT INTO queen_node.arrivals AS a VALUES (this_move, false) ON CONFLICT (move) DO UPDATE SET arrived = coalesce(a.arrived, false);
	WITH unused AS (DELETE FROM queen_node.arriving_partitions WHERE move = this_move RETURNING partition_id)
	INSERT INTO queen.log_dropped (dropped_id, partition_id, dropped_at) SELECT nextval('queen.dropped_ids'), partition_id, now() FROM unused;
	SELECT arrived FROM queen_node.arrivals WHERE move = this_move
$$;
CREATE OR REPLACE FUNCTION queen_node.check_identity(node integer) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_check_identity';
CREATE OR REPLACE FUNCTION queen_node.is_locked(regclass) RETURNS boolean LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_is_locked';
CREATE OR REPLACE FUNCTION queen_node.timeline() RETURNS text RETURN left(pg_walfile_name(pg_current_wal_lsn()), 8);
CREATE OR REPLACE FUNCTION queen_node.far_beyond(epoch bigint) RETURNS bigint IMMUTABLE RETURN coalesce(epoch, 0) + 10000;
CREATE OR REPLACE FUNCTION queen_node.read_standing(OUT cluster uuid, OUT epoch bigint, OUT buckets integer[], OUT frozen integer[], OUT epochs jsonb,
	OUT is_promoted boolean, OUT target integer, OUT leaving integer[], OUT leaving_state text, OUT touched_at timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT m.cluster, m.epoch, ARRAY(SELECT bucket FROM queen_node.buckets ORDER BY 1), ARRAY(SELECT bucket FROM queen_node.buckets WHERE state = 'frozen'),
		m.epochs, m.timeline IS DISTINCT FROM queen_node.timeline(),
		d.target, d.buckets, (SELECT state FROM queen_node.buckets WHERE bucket = d.buckets[1]), d.touched_at
	FROM queen_node.membership m LEFT JOIN queen_node.departure d ON true
$$;
CREATE OR REPLACE FUNCTION queen_node.read_arrivals(OUT bucket integer, OUT arrived_at timestamptz)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT bucket, arrived_at FROM queen_node.buckets
$$;
CREATE OR REPLACE FUNCTION queen_node.note_epochs(of_cluster uuid, seen jsonb)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET least_epoch = greatest(least_epoch, (seen -> number::text)::bigint),
		epochs = epochs || (SELECT jsonb_object_agg(key, greatest(value, epochs -> key)) FROM jsonb_each(seen))
	WHERE cluster = of_cluster AND NOT epochs @> seen
$$;
CREATE OR REPLACE FUNCTION queen_node.advance_epoch()
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET epoch = queen_node.far_beyond(greatest(epoch, least_epoch)), timeline = queen_node.timeline()
$$;
CREATE OR REPLACE FUNCTION queen_node.repair(known_epoch bigint, ceded integer[], times timestamptz[], force boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	move uuid := gen_random_uuid();
	strays record;
BEGIN
	PERFORM queen_node.check_not_removed();
	PERFORM queen_node.end_departure(d.move, false) FROM queen_node.departure d;
	IF ceded <> '{}' THEN
		PERFORM queen_node.wait_for_transactions();
		SELECT count(*), min(format('partition "%s" of queue "%s"', s.partition, s.queue)) AS example, min(c.at) AS since INTO strays
		FROM unnest(ceded, times) c (bucket, at) JOIN (
			SELECT q.name, p.name, (SELECT created_at FROM queen.log_segments s WHERE s.partition_id = p.partition_id ORDER BY base_offset DESC LIMIT 1)
			FROM queen.log_partitions p JOIN queen.queues q USING (log_id)
			UNION ALL SELECT queue, partition, updated_at FROM queen.log_timers WHERE NOT starts_with(timer_key, chr(1))
		) s (queue, partition, written_at) ON queen.bucket(s.queue, s.partition) = c.bucket AND s.written_at > c.at;
		IF strays.count > 0 AND force IS NOT TRUE THEN
			RAISE EXCEPTION 'node % has accepted messages for partitions that had already moved', current_setting('queen.node') USING ERRCODE = 'object_in_use',
				DETAIL = format('Partitions or timers that were written after %s: %s, such as %s.', strays.since, strays.count, strays.example),
				HINT = 'Read them there with queen.list_messages() and queen.list_timers(), and send again what you need. Then pass force => true, which deletes them.';
		END IF;
		PERFORM queen_node.begin_departure(move, -1, ceded);
		PERFORM queen_node.seal(move);
		PERFORM queen_node.end_departure(move, true);
	END IF;
	UPDATE queen_node.membership SET least_epoch = greatest(least_epoch, known_epoch);
	PERFORM queen_node.advance_epoch();
END
$$;
CREATE OR REPLACE FUNCTION queen_node.ping(OUT obstacle text, OUT epochs text, OUT cluster uuid)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	SELECT format('Table %s is locked.', t) INTO obstacle FROM unnest('{queen.queues, queen.log_partitions, queen.log_starts, queen.log_segments,
		queen.log_txns, queen.log_groups, queen.log_consumers, queen.log_cursors, queen.log_timers, queen.messages, queen.job_keys, queen.dead_letters,
		queen.queue_priority_shards, queen.queue_priority_state_shard, queen_node.buckets}'::regclass[]) t
	WHERE queen_node.is_locked(t) LIMIT 1;
	IF NOT FOUND THEN
		SELECT format('Commits wait for %s.', CASE wait_event WHEN 'SyncRep' THEN 'a synchronous standby' ELSE 'the disk' END) INTO obstacle
		FROM pg_stat_get_activity(NULL)
		WHERE lower(wait_event) IN ('syncrep', 'walwrite', 'walsync') AND query_start < now() - interval '1 s'
			-- the calls of proxies, and those of clients that come directly
			AND (query LIKE '% queen\_node.%' OR wait_event = 'SyncRep' AND query ~* '^commit|queen_cluster\.routed')
		LIMIT 1;
	END IF;
	SELECT (SELECT string_agg(format(' %s %s', key, value), '') FROM jsonb_each(m.epochs)), m.cluster INTO epochs, cluster FROM queen_node.membership m;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.read_board(known_total bigint, OUT era bigint, OUT total bigint, OUT digest text)
LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_read_board';
CREATE OR REPLACE FUNCTION queen_node.read_news(known_total bigint, OUT mark text, OUT total bigint, OUT digest text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	SELECT b.era || concat(' ', (SELECT xmin FROM queen_node.membership), (SELECT date_trunc('second', now()) FROM queen_node.departure)), b.total, b.digest
	INTO mark, total, digest FROM queen_node.read_board(known_total) b;
END
$$;
CREATE OR REPLACE PROCEDURE queen_node.erase(tenant uuid, queue text, message_ids uuid[], partition text, key text, containing jsonb, headers jsonb,
	matching jsonpath, vars jsonb, INOUT erased bigint)
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen_node.enter(pg_catalog.current_setting('queen.node')::pg_catalog.int4, NULL, tenant, NULL);
	CALL queen.erase(queue, message_ids, partition, key, containing, headers, matching, vars, erased);
	COMMIT;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.delete_copies()
RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	copies bigint[];
BEGIN
	PERFORM queen_node.check_right('queen.erase'), queen_node.commit_durably();
	-- their sources gave up while this node was away
	PERFORM queen_node.settle_arrival(m.move) FROM (SELECT DISTINCT move FROM queen_node.arriving_partitions) m;
	copies := ARRAY(SELECT partition_id FROM queen.log_dropped WHERE partition_id IS NOT NULL);
	DELETE FROM queen.log_segments WHERE ctid = ANY (ARRAY(SELECT ctid FROM queen.log_segments WHERE partition_id = ANY (copies) LIMIT 1000));
	IF NOT FOUND THEN
		DELETE FROM queen.log_txns WHERE ctid = ANY (ARRAY(SELECT ctid FROM queen.log_txns WHERE partition_id = ANY (copies) LIMIT 10000));
	END IF;
	IF NOT FOUND THEN
		UPDATE queen.log_cursors SET last_error = NULL WHERE partition_id = ANY (copies) AND last_error IS NOT NULL;
	END IF;
	RETURN FOUND;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.tenant(required boolean) RETURNS uuid LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_tenant';
CREATE OR REPLACE FUNCTION queen_proxy.send_packed(node integer, request text) RETURNS SETOF text LANGUAGE plproxy AS $$
	CLUSTER 'queen_cluster'; RUN ON node; SELECT queen_node.serve(request);
$$;
CREATE OR REPLACE FUNCTION queen_proxy.send_for_value(node integer, request text) RETURNS text LANGUAGE plproxy AS $$
	CLUSTER 'queen_cluster'; RUN ON node; SELECT queen_node.serve_value(request);
$$;
CREATE OR REPLACE FUNCTION queen_proxy.send_version(node integer) RETURNS boolean LANGUAGE plproxy AS $$
	CLUSTER 'queen_cluster'; RUN ON node; SELECT pg_catalog.to_regproc('queen_node.serve') IS NOT NULL;
$$;
CREATE OR REPLACE FUNCTION queen_proxy.is_updated(node integer) RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_is_updated';
CREATE OR REPLACE FUNCTION queen_proxy.connect(node integer, only_detour boolean) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_connect';
CREATE OR REPLACE FUNCTION queen_proxy.failure_reason(node integer) RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_failure_reason';
CREATE OR REPLACE FUNCTION queen_proxy.with_reason(detail text, state text, node integer DEFAULT NULL) RETURNS text
RETURN concat_ws(E'\n', detail, CASE WHEN state LIKE '08%' THEN queen_proxy.failure_reason(node) END);
CREATE OR REPLACE FUNCTION queen_proxy.raise_failure(failure text[])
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
CREATE OR REPLACE FUNCTION queen_proxy.check_writable(routine text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_check_writable';
CREATE OR REPLACE FUNCTION queen_proxy.raise_if_away(node integer, state text, message text, began timestamptz)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reason text := rtrim(regexp_replace(message, '^.*?\] (PQ\w+|REMOTE \S+): ', ''), E'\n');
BEGIN
	IF NOT (state LIKE '57P%' OR state LIKE '08%' OR state = 'XX000' AND message ~ '\] (PQ\w+|REMOTE \S+): |: query timeout$') THEN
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
CREATE OR REPLACE FUNCTION queen_proxy.install_parameters(first integer, count integer, comma boolean DEFAULT false)
RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(string_agg('$' || n, ', ') || CASE WHEN comma THEN ', ' ELSE '' END, '') FROM generate_series(first, first + count - 1) n
$$;
CREATE OR REPLACE FUNCTION queen_proxy.install_columns(routine regproc, OUT names text[], OUT types regtype[])
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(c.names, '{result}'), coalesce(c.types, ARRAY[p.prorettype])::regtype[]
	FROM pg_proc p JOIN pg_type t ON t.oid = p.prorettype, LATERAL (
		SELECT array_agg(name ORDER BY n) AS names, array_agg(type ORDER BY n) AS types FROM (
			SELECT name, type, n FROM unnest(p.proargnames, p.proallargtypes, p.proargmodes) WITH ORDINALITY a (name, type, mode, n) WHERE mode = 'o'
			UNION ALL
			SELECT attname::text COLLATE "C", atttypid, attnum FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) s) c
	WHERE p.oid = routine
$$;
CREATE OR REPLACE FUNCTION queen_proxy.install_call(name text, arguments oidvector, source text, names text[], types regtype[], of_tenant boolean, changes boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
DECLARE
	inputs text := coalesce(nullif(oidvectortypes(arguments), '') || ', ', '');
	columns record;
	signature text;
BEGIN
	SELECT string_agg(format('%I %s', c.name, c.type), ', ') AS named, string_agg(format('c%s %s', c.n, c.type), ', ') AS numbered,
		string_agg('c' || c.n, ', ') AS aliases, string_agg(format('r.c%s::%s', c.n, c.type), ', ') AS selected
	INTO columns FROM unnest(names, array_replace(types, 'void'::regtype, 'text'::regtype)) WITH ORDINALITY c (name, type, n);
	signature := format('%s(%s node integer, epoch bigint, tenant uuid, traceparent text) RETURNS TABLE (failure text[], %s)',
		name, (SELECT string_agg(format('a%s %s,', n, type::regtype), ' ') FROM unnest(arguments::oid[]) WITH ORDINALITY a (type, n)), columns.numbered);

	-- an update runs this again
	IF to_regtype(format('queen_proxy.%s_row', name)) IS NULL THEN
		EXECUTE format('CREATE TYPE queen_proxy.%s_row AS (node integer, %s)', name, columns.named);
	END IF;
	-- a pooler drops the connection's jit=off, and the estimates for tables of one row are high enough to compile each call
	EXECUTE format($create$
		CREATE OR REPLACE FUNCTION queen_node.call_%s LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
		DECLARE
			detail text;
			hint text;
		BEGIN
			PERFORM queen_node.%s;
			RETURN QUERY SELECT NULL::text[], %s FROM %s r (%s);
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
			failure := ARRAY[SQLSTATE, SQLERRM, detail, hint];
			RETURN NEXT;
		END
		$$ $create$, signature,
		CASE WHEN name IN ('read_standing', 'read_arrivals', 'note_epochs', 'repair') THEN 'check_identity(node)' ELSE 'enter(node, epoch, tenant, traceparent)' END,
		columns.selected, source, columns.aliases);
	EXECUTE format($create$
		CREATE OR REPLACE FUNCTION queen_proxy.send_%s LANGUAGE plproxy AS $$
			CLUSTER 'queen_cluster'; RUN ON node; TARGET queen_node.call_%s;
		$$ $create$, signature, name);
	EXECUTE format($create$
		CREATE OR REPLACE FUNCTION queen_proxy.%1$s(node integer, %2$s epoch bigint DEFAULT NULL) RETURNS SETOF queen_proxy.%1$s_row
		LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_%3$s%4$s' $create$,
		name, inputs, CASE WHEN changes THEN 'change' ELSE 'ask' END, CASE WHEN of_tenant THEN '_for_tenant' END);
END
$install$;
CREATE OR REPLACE FUNCTION queen_proxy.install_function(routine regproc, of_tenant boolean, changes boolean, source text DEFAULT NULL)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.install_call(p.proname, p.proargtypes, coalesce(source, format('%s(%s)', routine, queen_proxy.install_parameters(1, p.pronargs))),
		c.names, c.types, of_tenant, changes)
	FROM pg_proc p, queen_proxy.install_columns(routine) c WHERE p.oid = routine
$$;
CREATE OR REPLACE FUNCTION queen_proxy.install_broadcast(routine regproc, changes boolean, goes_on boolean DEFAULT false)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
BEGIN
	EXECUTE (SELECT format($create$
		CREATE OR REPLACE FUNCTION queen_proxy.all_%1$s(%2$s) RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql AS $$
		DECLARE
			began timestamptz := clock_timestamp();
			results queen_proxy.%1$s_row[];
			nodes integer[];
			n integer;
			unknown integer;
			failed integer;
		BEGIN
			LOOP
				nodes := CASE WHEN %5$s THEN queen_proxy.reachable_nodes() ELSE queen_proxy.complete_nodes() END;
				unknown := 0;
				failed := 0;
				BEGIN
					FOREACH n IN ARRAY nodes LOOP
						BEGIN
							-- a move to a node that is away cannot end, so it is no use waiting for that
							results := results || ARRAY(
								SELECT r FROM queen_proxy.%1$s(n, %3$s CASE WHEN queen_proxy.map_is_complete() THEN queen_proxy.recall('epoch', n) END) r);
						EXCEPTION
							WHEN undefined_object THEN
								unknown := unknown + 1;
								IF unknown + failed = cardinality(nodes) THEN
									RAISE;
								END IF;
							WHEN connection_exception OR object_not_in_prerequisite_state THEN
								failed := failed + 1;
								IF NOT %5$s OR unknown + failed = cardinality(nodes) THEN
									RAISE;
								END IF;
								PERFORM queen_proxy.leave_out(n, SQLSTATE, SQLERRM);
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
		$$ $create$, proname, oidvectortypes(proargtypes), queen_proxy.install_parameters(1, pronargs, true), CASE WHEN changes THEN 'results' ELSE 'NULL' END,
		goes_on::text)
	FROM pg_proc WHERE oid = routine);
END
$install$;
SELECT queen_proxy.install_function(('queen_node.' || name)::regproc, of_tenant, changes) FROM (VALUES
	(true, false, '{has_work, which_have_work, watch, read_group, push_once, accept_outbox}'::text[]),
	(true, true, '{confirm_group, settle_kind}'),
	(false, false, '{read_map, read_standing, read_arrivals, set_application, forget_tokens, summary, count_leftovers, read_departure, undecided_arrivals,
		read_version, count_hints}'),
	(false, true, '{join_cluster, leave_cluster, change_peers, inherit_buckets, admit, note_epochs, advance_epoch, repair, delete_copies,
		begin_departure, touch_departure, set_state, settle_segments, send_segments, count_leases, seal, send_state, end_departure,
		withdraw_departure, touch_arrival, receive_segments, receive_state, settle_arrival}')
) c (of_tenant, changes, names), unnest(names) name;
SELECT queen_proxy.install_function('queen.change_rights', false, true), queen_proxy.install_function('queen.list_grants', false, false);
SELECT queen_proxy.install_broadcast('queen_node.read_group', false, true), queen_proxy.install_broadcast('queen_node.confirm_group', true, true);
SELECT queen_proxy.install_broadcast('queen_node.forget_tokens', true);
CREATE OR REPLACE FUNCTION queen_proxy.keyword_pattern() RETURNS text IMMUTABLE RETURN '(\w+)\s*=\s*(?:''((?:[^''\\]|\\.)*)''|(?![''\s])((?:[^\s\\]|\\.)*))';
CREATE OR REPLACE FUNCTION queen_proxy.each_keyword(connection text, OUT keyword text, OUT value text)
RETURNS SETOF record LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT m[1], regexp_replace(coalesce(m[2], m[3]), '\\(.)', '\1', 'g') FROM regexp_matches(connection, queen_proxy.keyword_pattern(), 'g') m
$$;
CREATE OR REPLACE FUNCTION queen_proxy.keywords(connection text) RETURNS jsonb IMMUTABLE
RETURN (SELECT jsonb_object_agg(keyword, value) FROM queen_proxy.each_keyword(connection));
CREATE OR REPLACE FUNCTION queen_proxy.connection_string(keywords jsonb) RETURNS text IMMUTABLE
RETURN (SELECT string_agg(format('%s=''%s''', key, regexp_replace(value, '[''\\]', '\\\&', 'g')), ' ') FROM jsonb_each_text(keywords));
CREATE OR REPLACE FUNCTION queen_proxy.options_of(connection text) RETURNS text LANGUAGE C STABLE STRICT AS 'MODULE_PATHNAME', 'queen_cluster_options_of';
CREATE OR REPLACE FUNCTION queen_proxy.with_defaults(connection text) RETURNS text STABLE
RETURN queen_proxy.connection_string(
	'{"application_name": "queen_cluster", "tcp_user_timeout": 10000, "keepalives_idle": 5, "keepalives_interval": 1}' || queen_proxy.keywords(connection)
	|| jsonb_build_object('options', concat_ws(' ',
		CASE WHEN ('options', '') NOT IN (SELECT * FROM queen_proxy.each_keyword(connection)) THEN
			'-c DateStyle=ISO -c IntervalStyle=postgres -c jit=off -c client_connection_check_interval=500 -c default_transaction_isolation=read\ committed' END,
		CASE WHEN queen_proxy.keywords(connection) ?| '{options, service}' THEN queen_proxy.options_of(connection) END)));
CREATE OR REPLACE FUNCTION queen_proxy.without_address_list(connection text) RETURNS text IMMUTABLE
RETURN coalesce((
	SELECT queen_proxy.connection_string(k - 'hostaddr' || jsonb_build_object('host', (
		SELECT string_agg(coalesce(nullif(name, ''), address), ',')
		FROM unnest(string_to_array(k ->> 'host', ','), string_to_array(k ->> 'hostaddr', ',')) h (name, address))))
	FROM queen_proxy.keywords(connection) k WHERE k ->> 'hostaddr' LIKE '%,%'), connection);
CREATE OR REPLACE FUNCTION queen_proxy.host_in_use(node integer) RETURNS integer LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_host_in_use';
CREATE OR REPLACE FUNCTION queen_proxy.rotate_hosts(connection text, skipped integer) RETURNS text IMMUTABLE
RETURN coalesce((
	SELECT queen_proxy.connection_string(k || jsonb_object_agg(keyword, array_to_string(parts[skipped + 1:] || parts[:skipped], ',')))
	FROM queen_proxy.keywords(connection) k, unnest('{host, hostaddr, port}'::text[]) keyword, string_to_array(k ->> keyword, ',') parts
	WHERE skipped > 0 AND k ? keyword AND NOT k ? 'service' GROUP BY k), connection);
CREATE OR REPLACE FUNCTION queen_proxy.remember(topic text, index integer, value bigint) RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_remember';
CREATE OR REPLACE FUNCTION queen_proxy.recall(topic text, index integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_recall';
CREATE OR REPLACE FUNCTION queen_proxy.milliseconds(at timestamptz) RETURNS bigint RETURN date_part('epoch', at) * 1000;
CREATE OR REPLACE FUNCTION queen_proxy.is_away(node integer) RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_is_away';
CREATE OR REPLACE FUNCTION queen_proxy.least_epoch(node integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_least_epoch';
CREATE OR REPLACE FUNCTION queen_proxy.map_age_ms() RETURNS bigint
RETURN queen_proxy.milliseconds(clock_timestamp()) - coalesce(queen_proxy.recall('map_read_at', 0), 0);
CREATE OR REPLACE FUNCTION queen_proxy.map_is_complete() RETURNS boolean RETURN queen_proxy.recall('map_read_at', 1) IS NOT NULL;
CREATE OR REPLACE FUNCTION queen_cluster.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS '$libdir/queen', 'queen_bucket';
COMMENT ON FUNCTION queen_cluster.bucket(text, text) IS 'Returns the bucket of a partition, as queen.bucket does.';
CREATE OR REPLACE FUNCTION queen_proxy.node_numbers(required boolean DEFAULT true)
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
CREATE OR REPLACE FUNCTION queen_proxy.standing_of(node integer)
RETURNS queen_proxy.read_standing_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	standing queen_proxy.read_standing_row;
BEGIN
	IF queen_proxy.is_updated(node) THEN
		SELECT * INTO standing FROM queen_proxy.read_standing(node);
	ELSE
		SELECT * INTO standing.node, standing.cluster, standing.epoch, standing.buckets, standing.frozen FROM queen_proxy.read_map(node);
	END IF;
	RETURN standing;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.refresh_map(skip_away boolean)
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
					maps := maps || queen_proxy.standing_of(n);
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
				maps := maps || queen_proxy.standing_of(known.node);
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
CREATE OR REPLACE FUNCTION queen_proxy.complete_nodes()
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
CREATE OR REPLACE FUNCTION queen_proxy.statement_mark() RETURNS bigint RETURN extract(epoch FROM statement_timestamp()) * 1000000;
CREATE OR REPLACE FUNCTION queen_proxy.leave_out(node integer, state text, message text)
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
CREATE OR REPLACE FUNCTION queen_proxy.check_none_left_out()
RETURNS boolean LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.raise_failure(ARRAY['08001', format('could not connect to node %s', n),
		queen_proxy.with_reason('The other nodes do not have what the call looks for.', '08001', n)])
	FROM unnest(queen_proxy.node_numbers()) n WHERE queen_proxy.recall('skipped_in', n) = queen_proxy.statement_mark();
	SELECT false
$$;
CREATE OR REPLACE FUNCTION queen_proxy.reachable_nodes()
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
CREATE OR REPLACE FUNCTION queen_proxy.owner_of(bucket integer)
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
CREATE OR REPLACE FUNCTION queen_proxy.nodes_for_search(queue text)
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN ARRAY(SELECT n FROM unnest(queen_proxy.node_numbers()) n ORDER BY queen_proxy.is_away(n), n <> queen_proxy.recall('owner', queen_cluster.bucket(queue)), n);
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.await_move(began timestamptz)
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
CREATE OR REPLACE FUNCTION queen_proxy.issuer_of(token uuid, nodes integer[]) RETURNS integer IMMUTABLE
RETURN CASE WHEN get_byte(uuid_send(token), 15) = ANY (nodes) THEN get_byte(uuid_send(token), 15) ELSE nodes[1] END;
CREATE OR REPLACE FUNCTION queen_cluster.node_of(queue text, partition text DEFAULT 'Default') RETURNS integer
RETURN queen_proxy.owner_of(queen_cluster.bucket(queue, partition));
COMMENT ON FUNCTION queen_cluster.node_of(text, text) IS 'Returns the node of a partition, as this session has learned it last.';
CREATE OR REPLACE FUNCTION queen_proxy.connection_of(node integer) RETURNS text SECURITY DEFINER
RETURN (SELECT connection FROM queen_proxy.nodes WHERE number = node);
CREATE OR REPLACE FUNCTION queen_cluster.bucket_map()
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
CREATE OR REPLACE FUNCTION queen_cluster.server_of(queue text, partition text DEFAULT 'Default')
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
CREATE OR REPLACE FUNCTION queen_proxy.spread_kind(queue text, kind text, routine text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	lacking integer[] := queen_proxy.node_numbers();
	settled text;
	answer text;
	n integer;
BEGIN
	FOR pass IN 1 .. 2 LOOP
		FOREACH n IN ARRAY lacking LOOP
			BEGIN
				CONTINUE WHEN queen_proxy.is_away(n) OR NOT queen_proxy.is_updated(n);
				answer := (SELECT result FROM queen_proxy.settle_kind(n, queue, CASE pass WHEN 2 THEN coalesce(settled, kind) END, routine));
				settled := coalesce(settled, answer);
				CONTINUE WHEN answer IS NULL;
			EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR insufficient_privilege OR configuration_limit_exceeded OR lock_not_available THEN
				-- it gets the queue with its first message, or refuses that message
				NULL;
			END;
			lacking := array_remove(lacking, n);
		END LOOP;
		EXIT WHEN settled IS NULL AND kind IS NULL;
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.spread_queue(name text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known record;
BEGIN
	SELECT min(q.kind) AS kind, array_agg(q.node) AS nodes INTO known FROM queen_proxy.all_list_queues() q WHERE q.queue = name;
	PERFORM queen_proxy.create_queue(n, name, known.kind, '{}') FROM unnest(queen_proxy.reachable_nodes()) n WHERE n <> ALL (known.nodes);
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.hint_channel(queue text) RETURNS integer LANGUAGE C AS '$libdir/queen', 'queen_node_hint_channel';
CREATE OR REPLACE FUNCTION queen_proxy.is_quiet(node integer, queues text[], consumer_groups text[]) RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_is_quiet';
CREATE OR REPLACE FUNCTION queen_proxy.note_work(node integer, queue text) RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_note_work';
CREATE OR REPLACE FUNCTION queen_proxy.wait(queue text, consumer_group text, timeout interval, partition text)
RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_in_transaction';
CREATE OR REPLACE PROCEDURE queen_cluster.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait';
COMMENT ON PROCEDURE queen_cluster.wait(text, text, interval, text, boolean) IS 'As queen.wait, until any node may have work.';
CREATE OR REPLACE FUNCTION queen_proxy.wait_any(queues text[], consumer_groups text[], timeout interval)
RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_any_in_transaction';
CREATE OR REPLACE PROCEDURE queen_cluster.wait_any(queues text[], consumer_groups text[] DEFAULT NULL, timeout interval DEFAULT '30s',
	INOUT ready_queues text[] DEFAULT NULL, INOUT ready_groups text[] DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_any';
COMMENT ON PROCEDURE queen_cluster.wait_any(text[], text[], interval, text[], text[]) IS 'As queen.wait_any, until any node may have work.';
CREATE OR REPLACE FUNCTION queen_proxy.nodes_in_turn(queue text, partition text)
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
CREATE OR REPLACE FUNCTION queen_proxy.introduced(node integer)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text := current_setting('application_name');
	mark bigint := hashtextextended(current_user || '/' || name, queen_proxy.milliseconds(clock_timestamp()) / 60000);
BEGIN
	IF coalesce(queen_proxy.recall('introduced', node) <> mark, name <> '') THEN
		BEGIN
			PERFORM queen_proxy.set_application(node, coalesce(nullif(name, ''), 'queen_cluster'));
		EXCEPTION WHEN undefined_function THEN
			RAISE DEBUG 'node % has not been updated yet', node;
		END;
		PERFORM queen_proxy.remember('introduced', node, mark);
	END IF;
	RETURN node;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.skip_node(failed integer, nodes integer[], state text, message text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF failed >= cardinality(nodes) THEN
		RETURN false;
	END IF;
	RAISE WARNING USING ERRCODE = state, MESSAGE = message, DETAIL = queen_proxy.with_reason('Its messages are delivered when it is back.', state);
	RETURN true;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.any_has_work(queue text, consumer_group text, partition text, hinted integer)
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
CREATE OR REPLACE FUNCTION queen_proxy.list_ready(queues text[], consumer_groups text[], OUT ready_queues text[], OUT ready_groups text[])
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
CREATE OR REPLACE FUNCTION queen_proxy.deadline(wait interval)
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
CREATE OR REPLACE FUNCTION queen_proxy.refuse_auto_ack(auto_ack boolean, partition text)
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
CREATE OR REPLACE FUNCTION queen_proxy.random_node(queue text)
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
CREATE OR REPLACE FUNCTION queen_cluster.worker_declare(worker uuid, declaration jsonb, options jsonb DEFAULT NULL)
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
SELECT queen_proxy.install_function('queen.push_many', true, true);
CREATE OR REPLACE FUNCTION queen_proxy.check_push_many(queue text, messages text[], partitions text[], headers text[], dedup_keys text[], payloads bytea[], partition text)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_check_push_many';
CREATE OR REPLACE FUNCTION queen_cluster.push_many(queue text, messages text[] DEFAULT NULL, partitions text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, partition text DEFAULT 'Default')
RETURNS uuid[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	began timestamptz := clock_timestamp();
	is_split boolean := coalesce(cardinality(partitions) > 0, false);
	places bigint[] := '{}'; -- of the messages that have been pushed
	ids uuid[] := '{}';
	part record;
	was_refused boolean := false;
BEGIN
	-- No node may commit its part of an invalid batch, and an error must name the element by its place in the whole.
	IF is_split THEN
		PERFORM queen_proxy.check_push_many(queue, messages, partitions, headers, dedup_keys, payloads, partition);
	END IF;
	LOOP
		BEGIN
			IF NOT is_split THEN
				RETURN (SELECT r.result FROM queen_proxy.push_many(queen_cluster.node_of(queue, partition),
					queue, messages, partitions, headers, dedup_keys, payloads, partition) r);
			END IF;
			FOR part IN
				WITH m AS (
					SELECT * FROM unnest(messages, partitions, headers, dedup_keys, payloads) WITH ORDINALITY u (message, name, header, key, payload, place)
					WHERE NOT EXISTS (SELECT FROM unnest(places) done WHERE done = u.place)),
				owners AS MATERIALIZED (
					SELECT name, queen_cluster.node_of(queue, name) AS node FROM (SELECT DISTINCT coalesce(m.name, partition) COLLATE "C" FROM m) n (name))
				SELECT o.node, array_agg(m.place ORDER BY m.place) AS places, array_agg(m.message ORDER BY m.place) AS messages,
					array_agg(m.name ORDER BY m.place) AS partitions, array_agg(m.header ORDER BY m.place) AS headers,
					array_agg(m.key ORDER BY m.place) AS dedup_keys, array_agg(m.payload ORDER BY m.place) AS payloads
				FROM m JOIN owners o ON o.name = coalesce(m.name, partition) COLLATE "C" GROUP BY o.node ORDER BY o.node
			LOOP
				ids := ids || (SELECT r.result FROM queen_proxy.push_many(part.node,
					queue, part.messages, part.partitions, part.headers, part.dedup_keys, part.payloads, partition) r);
				places := places || part.places;
			END LOOP;
			RETURN ARRAY(SELECT u.id FROM unnest(ids, places) u (id, place) ORDER BY u.place);
		EXCEPTION
			WHEN SQLSTATE 'QN005' THEN
				PERFORM queen_proxy.await_move(began);
			WHEN sqlclient_unable_to_establish_sqlconnection OR object_not_in_prerequisite_state THEN
				-- that node has done nothing, and another one may be the right one
				IF was_refused THEN
					RAISE;
				END IF;
				was_refused := true;
				PERFORM queen_proxy.refresh_map(true);
		END;
	END LOOP;
END
$$;
COMMENT ON FUNCTION queen_cluster.push_many IS 'Calls queen.push_many on the node of each partition, in a transaction for each node. All messages are checked first.';
CREATE OR REPLACE FUNCTION queen_node.read_position(after text, node integer, OUT own text, OUT is_stale boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF after !~ '^\{("\d+": \[\d+, ".*"\])?\}$' THEN
		RAISE invalid_text_representation;
	END IF;
	own := after::jsonb -> node::text ->> 1;
	is_stale := after::jsonb -> node::text ->> 0 <> (queen_node.read_map()).epoch::text;
EXCEPTION WHEN invalid_text_representation THEN
	RAISE EXCEPTION 'invalid value for after: %', to_json(left(after, 100)) USING ERRCODE = 'invalid_parameter_value',
		HINT = 'Pass the column resume_after of a row that a proxy returned for the same other arguments.';
END
$$;
CREATE OR REPLACE FUNCTION queen_node.own_position(after text, node integer)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	place record := queen_node.read_position(after, node);
BEGIN
	IF place.is_stale THEN
		RAISE WARNING 'buckets have moved since the previous page' USING DETAIL = 'Their rows may be repeated or left out.';
	END IF;
	RETURN place.own;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.position_of(node integer, own text) RETURNS jsonb
RETURN jsonb_build_array(queen_proxy.recall('epoch', node), own);
CREATE OR REPLACE FUNCTION queen_proxy.is_listed(n bigint, max_rows integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF max_rows = 100 AND n = 101 THEN
		RAISE NOTICE 'the list stopped after 100 rows, the default of max_rows' USING HINT = 'A WHERE clause sees only these. Pass a larger max_rows.';
	END IF;
	RETURN n <= max_rows;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.cut_page(after text, max_rows integer, warns boolean, nodes integer[], positions text[], stops boolean[],
	OUT n bigint, OUT resume_after text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reached jsonb := coalesce(after, '{}');
	behind integer[] := '{}';
	stop bigint;
	r record;
BEGIN
	FOR r IN SELECT * FROM unnest(nodes, positions, stops) WITH ORDINALITY u (node, own, is_stop, n) LOOP
		EXIT WHEN stop IS NULL AND r.n > max_rows AND NOT (warns AND queen_proxy.is_listed(r.n, max_rows));
		IF r.is_stop THEN
			stop := coalesce(stop, r.n);
		ELSIF stop IS NOT NULL AND r.node <> ALL (behind) THEN
			behind := behind || r.node;
		END IF;
		-- other nodes that have stopped keep their progress, unless the page leaves out rows of theirs
		CONTINUE WHEN r.node = ANY (behind);
		reached := reached || jsonb_build_object(r.node, queen_proxy.position_of(r.node, r.own));
		IF stop IS NULL THEN
			n := r.n;
			resume_after := reached;
			RETURN NEXT;
		END IF;
	END LOOP;
	RETURN QUERY SELECT stop, reached::text WHERE stop IS NOT NULL;
END
$$;
CREATE OR REPLACE FUNCTION queen_node.follower_position(after text, node integer) RETURNS text
RETURN coalesce((SELECT own FROM queen_node.read_position(nullif(after, 'now'), node) WHERE NOT is_stale), 'now');
CREATE OR REPLACE FUNCTION queen_proxy.follower_name(criteria record)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN 'queen_proxy.follower_' || to_hex(hashtextextended(queen_proxy.tenant(true)::text || criteria::text, 0));
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.end_following(queue text, name text, after text, reached jsonb, INOUT missed boolean, OUT resume_after text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous jsonb := nullif(coalesce(after, nullif(current_setting(name, true), '')), 'now');
BEGIN
	IF previous IS NULL AND after IS NULL THEN
		RAISE NOTICE 'following queue "%" from now on', queue USING HINT = 'Repeat the statement in this session, for example with psql''s \watch.';
	ELSIF previous IS NOT NULL AND EXISTS (SELECT FROM jsonb_each(reached) WHERE value -> 0 IS DISTINCT FROM previous -> key -> 0) THEN
		RAISE WARNING 'the follower of queue "%" may have missed messages', queue USING DETAIL = 'Buckets have moved, or the queue is new on a node.';
		missed := true;
	END IF;
	resume_after := reached;
	IF after IS NULL THEN
		PERFORM set_config(name, resume_after, false);
	ELSE
		RETURN NEXT;
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.with_queues(node integer, jobs jsonb)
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
CREATE OR REPLACE FUNCTION queen_proxy.node_of_flow(jobs jsonb)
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
CREATE OR REPLACE FUNCTION queen_cluster.enqueue_children(message_id uuid, receipt uuid, step text, jobs jsonb, options jsonb DEFAULT NULL,
	OUT name text, OUT message_id uuid, OUT queue text, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT r.name, r.message_id, r.queue, r.duplicate
	FROM queen_proxy.node_numbers() nodes, queen_proxy.with_queues(queen_proxy.issuer_of(receipt, nodes), jobs) n,
		queen_proxy.enqueue_children(n, $1, $2, $3, $4, $5) r
$$;
COMMENT ON FUNCTION queen_cluster.enqueue_children IS 'Calls queen.enqueue_children on the node of the receipt, in a transaction of its own.';
CREATE OR REPLACE FUNCTION queen_proxy.look_at_job(queue text, message_id uuid, options jsonb, OUT state text, OUT result jsonb, OUT last_error text, OUT has_ended boolean)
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
CREATE OR REPLACE PROCEDURE queen_cluster.wait_job(queue text, message_id uuid, timeout interval DEFAULT '30 seconds', options jsonb DEFAULT NULL,
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL, INOUT last_error text DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wait_job';
COMMENT ON PROCEDURE queen_cluster.wait_job IS 'As queen.wait_job, but it asks the nodes at growing intervals, of at most queen.wait_poll_interval.';
CREATE OR REPLACE FUNCTION queen_node.own_dead_ids(ids bigint[], node integer) RETURNS bigint[] IMMUTABLE STRICT
RETURN ARRAY(SELECT id >> 8 FROM unnest(ids) id WHERE id & 255 = node OR id IS NULL);
CREATE OR REPLACE FUNCTION queen_proxy.by_issuer(tokens uuid[], OUT node integer, OUT part uuid[])
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.issuer_of(t.token, nodes), CASE WHEN cardinality(tokens) > 0 THEN array_agg(t.token ORDER BY t.n) ELSE tokens END
	FROM queen_proxy.node_numbers() nodes LEFT JOIN unnest(tokens) WITH ORDINALITY t (token, n) ON true GROUP BY 1 ORDER BY 1
$$;
CREATE OR REPLACE FUNCTION queen_proxy.share_of(items anyarray, receipts uuid[], node integer)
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
			SELECT result FROM %2$s WHERE max_rows IS NULL OR num_nonnulls($2, $3, $4, $5, $6, $7, $8, $9, $11, $12) = 0
			UNION ALL
			SELECT result FROM (
				SELECT (dead_id & 255)::integer AS node, count(*)::integer AS share
				FROM queen_cluster.search_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, NULL, max_rows, 2147483647) WHERE max_rows IS NOT NULL
				GROUP BY 1) s,
				queen_proxy.%3$s(s.node, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, s.share, $$;
	verdict CONSTANT text := $$
		SELECT result FROM (SELECT result FROM %2$s ORDER BY array_position('{too_late, cancelled}', result) LIMIT 1) v
		WHERE CASE result WHEN 'absent' THEN NOT queen_proxy.check_none_left_out() ELSE true END$$;
	-- Without a node, these could only return a wrong number, or leave the nodes with different queues or positions.
	need_all CONSTANT text[] := '{create_queue, configure, configure_key, drop_queue, purge_queue, drop_handler, unsubscribe, seek, seek_to_time, seek_to_end,
		retry_blocked, cancel_prefix, cancel_jobs, purge_dead, delete_dead, count_timers, count_jobs, count_messages, next_timer, verify}';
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
			('{push, push_batch, push_bytes, schedule, schedule_bytes, schedule_cron, declare_cron, peek, skip}'::text[], 'key', NULL),
			('{ack, nack, extend, release}', 'token', 'lease'),
			('{acknowledge, change_visibility, reject, requeue, complete, retry, postpone, fail, save_step, await_step, load_steps}', 'token', 'receipt'),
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
			('{acknowledge_batch, requeue_batch, complete_batch}', 'split', $$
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
			('{list_cron_runs}', 'read', all_rows || ' ORDER BY r.due_at DESC LIMIT greatest(max_rows, 1)'),
			('{cancel_prefix, cancel_jobs, purge_dead, redrive, retry_blocked}', 'change', total),
			('{delete_dead}', 'change', oldest_dead || $$queen_proxy.recall('epoch', s.node))) r$$),
			('{retry_dead}', 'change', oldest_dead || $$to_group_only, delay, queen_proxy.recall('epoch', s.node))) r$$),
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
			('{list_blocked}', 'read', all_rows || ' ORDER BY r.partition COLLATE "C" LIMIT greatest(max_rows, 1)'),
			('{list_limit_stats}', 'read', all_rows || ' ORDER BY r.key IS NOT NULL, r.at_limit IS NULL, node LIMIT greatest(max_rows, 1)'),
			('{status, list_problems, list_queue_stats, sum_queue_stats}', 'read', 'SELECT * FROM queen_proxy.merge_%3$s(%4$s)'),
			('{list_timers, list_crons, list_cron_rules}', 'list', 'timer_key COLLATE "C"'),
			('{deleted_until}', 'read', 'SELECT max(result) FROM %2$s'),
			('{next_timer}', 'read', 'SELECT min(result) FROM %2$s'),
			('{list_dead}', 'list', 'dead_id, node'),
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
				FROM r LEFT JOIN places p ON p.cause = r.cause AND p.place <= max_rows WHERE resume_after IS NULL GROUP BY p.cause, p.place ORDER BY p.place)
				UNION ALL
				SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, jsonb_object_agg(node, queen_proxy.position_of(node, resume_after))::text
				FROM r WHERE resume_after IS NOT NULL HAVING count(*) > 0$$),
			('{list_job_causes}', 'read', $$
				WITH r AS (SELECT * FROM %2$s),
				summed AS (SELECT *, sum(count) OVER (PARTITION BY r.type, cause) AS total FROM r WHERE resume_after IS NULL),
				ranked AS (SELECT *, dense_rank() OVER (ORDER BY cause IS NULL, total DESC, cause COLLATE "C", s.type COLLATE "C" NULLS FIRST) AS rank FROM summed s),
				placed AS (SELECT *, CASE WHEN cause IS NOT NULL AND rank <= max_rows THEN rank END AS place FROM ranked)
				(SELECT min(p.type) FILTER (WHERE place > 0), min(cause) FILTER (WHERE place > 0), sum(count)::bigint, min(first_failed_at), max(last_failed_at),
					min(next_run_at), (array_agg(example_message_id ORDER BY last_failed_at DESC NULLS LAST, example_message_id))[1],
					(array_agg(example_error ORDER BY last_failed_at DESC NULLS LAST, example_message_id))[1], NULL
				FROM placed p GROUP BY place ORDER BY place)
				UNION ALL
				SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, jsonb_object_agg(node, queen_proxy.position_of(node, resume_after))::text
				FROM r WHERE resume_after IS NOT NULL HAVING count(*) > 0$$),
			-- LIMIT 0 would not ask the nodes, which check the argument
			('{hotlist_candidates}', 'read', all_rows || ' ORDER BY ready_age DESC LIMIT greatest($3, 1)'),
			('{list_partitions}', 'read', all_rows || ' ORDER BY r.partition COLLATE "C" LIMIT greatest(max_rows, 1)'),
			('{list_key_limits}', 'read', $$
				SELECT DISTINCT ON (r.key COLLATE "C") %s FROM %s ORDER BY r.key COLLATE "C", changed_at DESC LIMIT greatest(max_rows, 1)$$),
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
			('{declare_capture, drop_capture, backfill, list_captures, capture}', 'none', NULL),
			-- these are in 35_consume.sql, 36_push.sql, 38_flows.sql, 45_handlers.sql and 75_erase.sql
			('{wait, wait_any, worker_declare, push_many, enqueue_children, wait_job, declare_handler, erase, list_rights}', 'none', NULL)
		) r (names, route, how) ON l.routine = ANY (r.names)
		-- what the node calls, where that is not the function with the same arguments
		LEFT JOIN (VALUES
			('pop', 'queen.pop($1, queen_node.confirmed_group($1, $2), $3, $4, $5, $6, $7)'),
			('pop_many', 'queen.pop_many($1, queen_node.confirmed_group($1, $2), $3, $4, $5, $6, $7)'),
			('subscribe', 'queen_node.subscribe($1, $2, $3, $4)'),
			('dequeue', 'queen.dequeue($1, $2, $3)'),
			('dequeue_any', 'queen.dequeue_any($1, $2, $3, in_order => $5)'),
			('dequeue_many', 'queen.dequeue_many($1, $2, $3)'),
			('list_jobs', 'queen.list_jobs($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, queen_node.own_position($13, node), $14, $15)'),
			('list_messages', 'queen.list_messages($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, queen_node.own_position($12, node), $13)'),
			('follow', 'queen.follow($1, $2, $3, $4, $5, $6, queen_node.follower_position($7, node), $8, $9)'),
			('search_dead', 'queen.search_dead($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, queen_node.own_position($13, node), $14 + ($14 = 100)::integer, $15)'),
			-- all causes, since one that is rare here may be frequent elsewhere; a node without a position has finished counting
			('list_dead_causes', '(SELECT c.* FROM queen_node.own_position($13, node) own,
				queen.list_dead_causes($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, own, CASE WHEN $14 > 0 THEN 2147483647 ELSE $14 END, $15) c
				WHERE $13 IS NULL OR own IS NOT NULL)'),
			('list_job_causes', $$(SELECT c.* FROM queen_node.own_position($5 ->> 'after', node) own,
				queen.list_job_causes($1, $2, $3, CASE WHEN $4 > 0 THEN 2147483647 ELSE $4 END,
					CASE WHEN $5 ->> 'after' IS NULL THEN $5 ELSE $5 || jsonb_build_object('after', own) END) c
				WHERE $5 ->> 'after' IS NULL OR own IS NOT NULL)$$),
			('list_dead', 'queen.list_dead($1, $2, nullif(($3 - node) >> 8, -1), $4)'),
			('purge_dead', 'queen.purge_dead($1, $2, queen_node.own_dead_ids($3, node), $4)'),
			('redrive', 'queen.redrive($1, $2, queen_node.own_dead_ids($3, node), $4, $5)')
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
		PERFORM queen_proxy.install_function(f.routine, f.name NOT IN ('verify', 'has_right'),
			f.name ~ '^seek' OR f.route NOT IN ('read', 'list', 'page') AND f.name NOT IN ('peek', 'get_job'), f.source);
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
								IF n = ANY (refusers) THEN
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
									PERFORM queen_cluster.subscribe(queue, group_name);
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
										IF unknown = cardinality(nodes) THEN
											RAISE;
										END IF;
									WHEN connection_exception OR object_not_in_prerequisite_state OR read_only_sql_transaction THEN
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
		WHEN 'list' THEN
			PERFORM queen_proxy.install_broadcast(f.routine, false, true);
			body := format('SELECT %s FROM (SELECT *, row_number() OVER (ORDER BY %s) AS n FROM queen_proxy.all_%s(%s + (max_rows = 100)::integer)) r '
				'WHERE queen_proxy.is_listed(n, max_rows) ORDER BY n', columns, f.how, f.name, arguments);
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
					queen_proxy.cut_page(after, max_rows, %L, a.nodes, a.positions, a.stops) p JOIN merged r USING (n) ORDER BY n$$,
				f.how, f.name, arguments, replace(columns, 'r.resume_after', 'p.resume_after'), f.name = 'search_dead');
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
			CASE WHEN f.route IN ('read', 'change', 'list', 'page', 'split') THEN 'sql' ELSE 'plpgsql' END, body);
		EXECUTE format('COMMENT ON FUNCTION queen_cluster.%s IS %L', f.name, format('Calls queen.%s on %s, in a transaction of its own.', f.name,
			CASE f.route WHEN 'key' THEN 'the node of the partition' WHEN 'token' THEN 'the node of the ' || f.how WHEN 'spread' THEN 'one of the nodes'
				WHEN 'take' THEN 'the next node that has messages' WHEN 'find' THEN 'the node that has the job'
				WHEN 'split' THEN 'each node concerned' ELSE 'each node' END));
	END LOOP;
END
$install$;
CREATE OR REPLACE FUNCTION queen_node.declare_handler(queue text, handler text, consumer_group text, options jsonb, path text)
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
CREATE OR REPLACE FUNCTION queen_node.try_handler(queue text, handler text, consumer_group text, options jsonb, path text)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $$
BEGIN
	PERFORM queen_node.declare_handler(queue, handler, consumer_group, options, path);
	consumer_group := coalesce(consumer_group, (
		SELECT h.consumer_group FROM queen.stat_handlers() h
		WHERE h.tenant = coalesce(nullif(current_setting('queen.tenant'), ''), repeat('0', 32))::uuid AND h.queue = $1 AND h.consumer_group = 'default'));
	RAISE EXCEPTION 'undo';
EXCEPTION WHEN raise_exception THEN
	RETURN consumer_group;
END
$$;
SELECT queen_proxy.install_function('queen_node.declare_handler', true, true), queen_proxy.install_function('queen_node.try_handler', true, false);
SELECT queen_proxy.install_broadcast('queen_node.declare_handler', true);
CREATE OR REPLACE FUNCTION queen_proxy.nodes_with_buckets() RETURNS integer[]
RETURN ARRAY(SELECT DISTINCT n FROM generate_series(0, 1023) b, queen_proxy.recall('owner', b) n WHERE n IS NOT NULL);
CREATE OR REPLACE FUNCTION queen_proxy.spread_handler(queue text, handler text, consumer_group text, options jsonb, path text)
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
CREATE OR REPLACE FUNCTION queen_cluster.declare_handler(queue text, handler text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL) RETURNS boolean
RETURN queen_proxy.spread_handler(queue, handler, consumer_group, options, current_setting('search_path'));
COMMENT ON FUNCTION queen_cluster.declare_handler(text, text, text, jsonb) IS
'Calls queen.declare_handler on each node, in a transaction of its own, after all have accepted the arguments. handler names a function of the nodes, which the proxy need not have.';
CREATE OR REPLACE FUNCTION queen_proxy.warn_of_handlers(node integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reason text;
BEGIN
	FOR reason IN SELECT DISTINCT wait_reason FROM queen_proxy.pg_stat_queen_handlers($1) WHERE state IN ('blocked', 'off') LOOP
		RAISE WARNING 'a handler cannot run on node %: %', node, reason USING ERRCODE = 'object_not_in_prerequisite_state',
			DETAIL = 'Its messages on that node wait.', HINT = 'queen_cluster.list_problems() says what to do.';
	END LOOP;
EXCEPTION WHEN insufficient_privilege OR undefined_function THEN
	RAISE DEBUG 'the handlers are not checked: %', SQLERRM;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.differing_handlers()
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
EXCEPTION WHEN insufficient_privilege OR undefined_function OR object_not_in_prerequisite_state OR connection_exception THEN
	RAISE DEBUG 'the handlers are not compared: %', SQLERRM;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.create_server()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_foreign_server WHERE srvname = 'queen_cluster') THEN
		CREATE SERVER queen_cluster FOREIGN DATA WRAPPER plproxy OPTIONS (modular_mapping '1', query_timeout '60', p0 'service=no_nodes_yet');
		GRANT USAGE ON FOREIGN SERVER queen_cluster TO pg_monitor;
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.prepare_user_mapping()
RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	statements text;
BEGIN
	GET DIAGNOSTICS statements = PG_CONTEXT;
	IF concat_ws(' ', current_query(), statements) ~* '\mserver\s*"?queen_cluster\M'
		AND has_foreign_data_wrapper_privilege('plproxy', 'USAGE') AND has_schema_privilege('queen_proxy', 'USAGE')
	THEN
		IF has_function_privilege('queen_cluster.add_node(integer, text)', 'EXECUTE') THEN
			PERFORM queen_proxy.create_server();
		END IF;
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.update_server()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	old text[];
	-- PL/Proxy allows no gaps; the next node fills one
	new text[] := ARRAY(
		SELECT format('p%s %L', n, (
			SELECT queen_proxy.without_address_list(queen_proxy.with_defaults(connection)) FROM queen_proxy.nodes WHERE number >= n ORDER BY number LIMIT 1))
		FROM generate_series(0, (SELECT max(number) FROM queen_proxy.nodes)) n ORDER BY n);
BEGIN
	PERFORM queen_proxy.create_server();
	old := ARRAY(SELECT 'DROP ' || option_name FROM pg_foreign_server, pg_options_to_table(srvoptions) WHERE srvname = 'queen_cluster' AND option_name ~ '^p\d+$');
	-- without options, each role connects under its own name
	IF new <> '{}' AND EXISTS (SELECT FROM pg_foreign_server WHERE srvname = 'queen_cluster' AND 'p0=service=no_nodes_yet' = ANY (srvoptions)) THEN
		CREATE USER MAPPING IF NOT EXISTS FOR PUBLIC SERVER queen_cluster;
	END IF;
	IF new <> '{}' THEN
		EXECUTE format('ALTER SERVER queen_cluster OPTIONS (%s)', array_to_string(old || new, ', '));
	END IF;
	PERFORM queen_proxy.remember('map_read_at', i, NULL) FROM generate_series(0, 1) i;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.refuse_connection(message text, hint text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_refuse_connection';
CREATE OR REPLACE FUNCTION queen_proxy.set_connection(number integer, connection text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF regexp_replace(connection, queen_proxy.keyword_pattern(), '', 'g') ~ '\S' OR connection !~ '\m(dbname|service)\s*=' OR connection ~ 'postgres(ql)?://' THEN
		PERFORM queen_proxy.refuse_connection(format('invalid connection for node %s', number),
			'Use keywords and values, and name the database, as in "host=db2 dbname=app".');
	ELSIF connection ~ '(user|password)\s*=' THEN
		PERFORM queen_proxy.refuse_connection(format('the connection for node %s must not contain a user or a password', number),
			'All roles can read it, and each connects under its own name. Use CREATE USER MAPPING FOR CURRENT_USER SERVER queen_cluster OPTIONS (password ''...'').');
	ELSIF number IS NULL OR connection IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN number IS NULL THEN 'number' ELSE 'connection' END USING ERRCODE = 'null_value_not_allowed';
	ELSIF number NOT BETWEEN 0 AND 255 THEN
		RAISE EXCEPTION 'node number % is out of range', number USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 0 and 255.';
	END IF;
	INSERT INTO queen_proxy.nodes VALUES (number, connection) ON CONFLICT ON CONSTRAINT nodes_pkey DO UPDATE SET connection = excluded.connection;
	PERFORM queen_proxy.update_server();
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.fit_options(number integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	connection text := queen_proxy.connection_of(number);
	own text := queen_proxy.keywords(connection) ->> 'options';
	no_options text := $options$options=''$options$;
	detail text;
BEGIN
	PERFORM queen_proxy.connect(number, only_detour => false);
EXCEPTION WHEN connection_exception THEN
	GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
	IF detail !~ 'unsupported (options )?startup parameter' OR own = '' THEN
		RAISE EXCEPTION 'could not connect to node %', number USING ERRCODE = 'sqlclient_unable_to_establish_sqlconnection', DETAIL = detail,
			HINT = CASE WHEN detail ~ 'password' THEN 'Give the password with CREATE USER MAPPING FOR CURRENT_USER SERVER queen_cluster OPTIONS (password ''...'').'
				ELSE 'The connection is made by the proxy''s server, under its system user.' END;
	ELSIF starts_with(connection, no_options) THEN
		RAISE WARNING 'the pooler of node % refuses the options of its connection, so they are left out', number USING DETAIL = detail;
		own := NULL;
	ELSE
		RAISE NOTICE 'node % is behind a pooler that passes on no settings', number
			USING HINT = 'Leave DateStyle, IntervalStyle and default_transaction_isolation at their defaults there, and set client_connection_check_interval.';
	END IF;
	PERFORM queen_proxy.set_connection(number, CASE WHEN own IS NULL THEN connection || ' ' || no_options ELSE no_options || ' ' || connection END);
	PERFORM queen_proxy.fit_options(number);
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.connect_node(number integer, connection text)
RETURNS queen_proxy.read_standing_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_proxy.set_connection(number, connection);
	PERFORM queen_proxy.fit_options(number);
	RETURN queen_proxy.standing_of(number);
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.update_connections()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n integer;
BEGIN
	PERFORM queen_proxy.update_server();
	FOR n IN SELECT number FROM queen_proxy.nodes WHERE queen_proxy.keywords(connection) ->> 'options' <> '' LOOP
		BEGIN
			PERFORM queen_proxy.fit_options(n);
		EXCEPTION WHEN connection_exception THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('Its options were not tried.', SQLSTATE),
				HINT = 'If it is behind a pooler, call queen_cluster.add_node() for it again.';
		END;
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_cluster.add_node(number integer, connection text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known integer[];
	previous text;
	standing queen_proxy.read_standing_row;
	peer queen_proxy.read_standing_row;
	standings queen_proxy.read_standing_row[];
	cluster_id uuid;
	n integer;
BEGIN
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	known := queen_proxy.node_numbers(false);
	previous := queen_proxy.connection_of(number);
	standing := queen_proxy.connect_node(number, connection);
	-- from here on, a copy that is out of date refuses all calls
	standings := queen_proxy.share_epochs(queen_proxy.node_numbers());

	FOREACH n IN ARRAY array_remove(known, number) LOOP
		BEGIN
			peer := queen_proxy.standing_of(n);
			cluster_id := peer.cluster;
			EXIT WHEN cluster_id IS NOT NULL;
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('The call goes on without it.', SQLSTATE);
		END;
	END LOOP;
	IF known <> '{}' AND (number = ANY (known) OR cluster_id IS NULL) AND standing.cluster IS NULL THEN
		RAISE EXCEPTION 'the database of node % is not part of the cluster', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'A new database needs an unused number, and another node that can be reached.';
	END IF;
	PERFORM queen_proxy.join_cluster(number, cluster_id, getdatabaseencoding());
	IF standing.cluster IS NULL THEN
		-- an earlier node has had this number
		IF peer.epochs ? number::text AND queen_proxy.is_updated(number) THEN
			PERFORM queen_proxy.repair(number, (peer.epochs -> number::text)::bigint, '{}', '{}', false);
		END IF;
	ELSIF (queen_proxy.refresh_map(true))[2] LIKE '% more than one node' AND standing.buckets <> '{}' THEN
		RAISE EXCEPTION 'node % claims buckets that belong to other nodes', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'If it was restored from an old backup, call queen_cluster.repair_node(). If it was given up, it can join again with a new database.';
	ELSIF standing.epochs IS NOT NULL AND (standing.is_promoted OR previous <> queen_proxy.connection_of(number)) THEN
		IF queen_proxy.has_witness(number, standings) THEN
			PERFORM queen_proxy.advance_epoch(number);
			PERFORM queen_proxy.fence_other_copies(number, previous);
		ELSE
			RAISE WARNING 'no other node can confirm that node % is up to date', number
				USING DETAIL = 'It is used, and is checked when the others are back.', HINT = 'Make sure that its previous server does not run as a primary.';
		END IF;
	END IF;
	IF previous IS NULL AND cluster_id IS NOT NULL THEN
		PERFORM queen_proxy.copy_rights(n, number);
	END IF;
EXCEPTION WHEN invalid_schema_name THEN
	RAISE EXCEPTION 'node % does not have the extension queen_cluster', number USING ERRCODE = 'object_not_in_prerequisite_state',
		HINT = 'Run CREATE EXTENSION queen_cluster CASCADE there.';
END
$$;
COMMENT ON FUNCTION queen_cluster.add_node(integer, text) IS
'Adds a node to this proxy, or changes its connection; a server that it replaces then refuses all calls. number is its setting queen.node. The first node of a cluster owns all buckets; the others get theirs from queen_cluster.rebalance.';
CREATE OR REPLACE FUNCTION queen_proxy.check_known(number integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (number = ANY (queen_proxy.node_numbers())) IS NOT TRUE THEN
		RAISE EXCEPTION 'node % does not exist on this proxy', number USING ERRCODE = 'undefined_object', HINT = 'queen_cluster.list_nodes() shows the nodes.';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.forget_node(node integer, force boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	leftovers bigint := (SELECT result FROM queen_proxy.count_leftovers(node) WHERE force IS NOT TRUE);
BEGIN
	IF leftovers > 0 THEN
		RAISE EXCEPTION 'node % still has % messages or dead letters of work queues', node, leftovers USING ERRCODE = 'object_in_use',
			DETAIL = 'Its buckets have moved, and it gets no new messages.',
			HINT = 'Let the workers finish, signal or cancel the waiting jobs, redrive or purge the dead letters, and call queen_cluster.remove_node() again.';
	ELSIF force IS NOT TRUE THEN
		PERFORM queen_proxy.leave_cluster(node);
		PERFORM FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.change_peers(n, '{}', ARRAY[forget_node.node]);
	END IF;
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	DELETE FROM queen_proxy.nodes WHERE number = node;
	PERFORM queen_proxy.update_server();
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.listener_connections(OUT number integer, OUT connection text)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT n.number, queen_proxy.with_defaults(n.connection) || ' application_name=queen_cluster_listener ' || (
		SELECT queen_proxy.connection_string(jsonb_object_agg(option_name, option_value))
		FROM pg_options_to_table(ARRAY['user=' || current_user] || (
			SELECT umoptions FROM pg_user_mappings WHERE srvname = 'queen_cluster' AND (usename = current_user OR umuser = 0) ORDER BY umuser DESC LIMIT 1)))
	FROM queen_proxy.nodes n
$$;
CREATE OR REPLACE FUNCTION queen_proxy.standings(nodes integer[])
RETURNS SETOF queen_proxy.read_standing_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n integer;
BEGIN
	FOREACH n IN ARRAY nodes LOOP
		BEGIN
			RETURN NEXT queen_proxy.standing_of(n);
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR invalid_schema_name THEN
			RAISE DEBUG 'node % does not answer: %', n, SQLERRM;
		END;
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.share_epochs(nodes integer[])
RETURNS queen_proxy.read_standing_row[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	standings queen_proxy.read_standing_row[] := ARRAY(SELECT s FROM queen_proxy.standings(nodes) s WHERE s.epochs IS NOT NULL);
	-- by cluster, since a connection may lead into another one
	greatest_epochs jsonb := (
		SELECT jsonb_object_agg(cluster, epochs) FROM (
			SELECT cluster, jsonb_object_agg(key, epoch) AS epochs FROM (
				SELECT s.cluster, e.key, max(e.epoch) AS epoch
				FROM unnest(standings) s, LATERAL (SELECT key, value::bigint FROM jsonb_each(s.epochs) UNION ALL SELECT s.node::text, s.epoch) e (key, epoch)
				GROUP BY 1, 2) n
			GROUP BY 1) c);
	standing queen_proxy.read_standing_row;
BEGIN
	FOR i IN 1 .. cardinality(standings) LOOP
		standing := standings[i];
		CONTINUE WHEN standing.epochs = greatest_epochs -> standing.cluster::text;
		standing.epochs := greatest_epochs -> standing.cluster::text;
		standings[i] := standing;
		BEGIN
			PERFORM queen_proxy.note_epochs(standing.node, standing.cluster, standing.epochs);
		EXCEPTION WHEN connection_exception OR read_only_sql_transaction OR insufficient_resources THEN
			RAISE DEBUG 'node % will be told later: %', standing.node, SQLERRM;
		END;
	END LOOP;
	RETURN standings;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.is_current(standing queen_proxy.read_standing_row) RETURNS boolean IMMUTABLE
RETURN (standing).epoch >= ((standing).epochs -> (standing).node::text)::bigint;
CREATE OR REPLACE FUNCTION queen_proxy.has_witness(number integer, standings queen_proxy.read_standing_row[]) RETURNS boolean
RETURN cardinality(standings) = cardinality(queen_proxy.node_numbers()) AND (SELECT count(DISTINCT b) FROM unnest(standings) s, unnest(s.buckets) b) = 1024
	OR EXISTS (SELECT FROM unnest(standings) s WHERE s.node <> number AND NOT s.is_promoted AND queen_proxy.is_current(s));
CREATE OR REPLACE FUNCTION queen_proxy.fence_other_copies(number integer, previous text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	current_connection text := queen_proxy.connection_of(number);
	standing queen_proxy.read_standing_row := (SELECT s FROM unnest(queen_proxy.share_epochs(queen_proxy.node_numbers())) s WHERE s.node = number);
BEGIN
	IF previous <> current_connection THEN
		PERFORM queen_proxy.set_connection(number, previous);
		PERFORM queen_proxy.note_epochs(number, standing.cluster, standing.epochs);
		PERFORM queen_proxy.set_connection(number, current_connection);
	END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE NOTICE 'could not tell the previous server of node % that it has been replaced', number USING DETAIL = SQLERRM,
		HINT = 'Make sure that it does not run as a primary again.';
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.follow_failovers()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers(false);
	standings queen_proxy.read_standing_row[];
BEGIN
	standings := queen_proxy.share_epochs(nodes);
	PERFORM queen_proxy.advance_epoch(s.node) FROM unnest(standings) s
	WHERE s.is_promoted AND queen_proxy.is_current(s) AND queen_proxy.has_witness(s.node, standings);
	IF FOUND THEN
		PERFORM queen_proxy.share_epochs(nodes);
	END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE WARNING 'could not compare the epochs of the nodes: %', SQLERRM USING ERRCODE = SQLSTATE;
END
$$;
CREATE OR REPLACE FUNCTION queen_cluster.repair_node(number integer, connection text DEFAULT NULL, force boolean DEFAULT false,
	OUT ceded_buckets integer, OUT lost_buckets integer)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[];
	previous text;
	standings queen_proxy.read_standing_row[];
	own queen_proxy.read_standing_row;
	current_nodes integer[];
	ceded record;
BEGIN
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	PERFORM queen_proxy.check_known(number);
	nodes := queen_proxy.node_numbers();
	previous := queen_proxy.connection_of(number);
	PERFORM queen_proxy.connect_node(number, connection) WHERE connection IS NOT NULL;
	-- raises for a node that is away, which may own any bucket
	PERFORM queen_proxy.standing_of(n) FROM unnest(nodes) n;
	standings := queen_proxy.share_epochs(nodes);
	own := (SELECT s FROM unnest(standings) s WHERE s.node = number);
	IF (SELECT count(*) FROM unnest(standings) s WHERE s.cluster = own.cluster) < cardinality(nodes) THEN
		RAISE EXCEPTION 'cannot repair node % unless all nodes are in this cluster and have been updated', number
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Check the connection, and update queen and queen_cluster on all nodes.';
	END IF;
	current_nodes := ARRAY(SELECT s.node FROM unnest(standings) s WHERE s.node <> number AND queen_proxy.is_current(s));
	PERFORM queen_proxy.check_peers(current_nodes, nodes);

	-- Of two old copies, the one that got a bucket later keeps it. A move to this node is left to settle_move.
	SELECT coalesce(array_agg(bucket), '{}') AS buckets, coalesce(array_agg(at), '{}') AS times INTO ceded FROM (
		SELECT bucket, min(theirs.arrived_at) AS at
		FROM unnest(standings) s CROSS JOIN queen_proxy.read_arrivals(s.node) theirs JOIN queen_proxy.read_arrivals(number) ours USING (bucket)
		WHERE s.node <> number AND (s.node = ANY (current_nodes) OR theirs.arrived_at > ours.arrived_at)
			AND NOT (s.target IS NOT DISTINCT FROM number AND bucket = ANY (s.leaving) AND ours.arrived_at > theirs.arrived_at)
		GROUP BY 1) b;
	-- a move by a proxy of version 1.1 may have left no epochs, but only buckets with two owners or none
	IF queen_proxy.is_current(own) AND (cardinality(current_nodes) + 1 < cardinality(nodes) OR queen_proxy.refresh_map(false) IS NULL) THEN
		RAISE EXCEPTION 'node % is not out of date', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'queen_cluster.list_nodes() shows the state of all nodes, and add_node() changes a connection.';
	ELSIF queen_proxy.is_current(own) AND force IS NOT TRUE THEN
		RAISE EXCEPTION 'cannot tell whether node % is the one that is out of date', number USING ERRCODE = 'object_in_use',
			DETAIL = format('It shares %s buckets with other nodes, and would delete its copies of them.', cardinality(ceded.buckets)),
			HINT = 'Pass force => true only if you know that this node was restored.';
	END IF;
	PERFORM queen_proxy.note_epochs(number, own.cluster, jsonb_build_object(number, own.epoch + 1));
	PERFORM queen_proxy.repair(number, queen_proxy.least_epoch(number), ceded.buckets, ceded.times, force);
	PERFORM queen_proxy.fence_other_copies(number, previous);
	-- the copy may remember nodes that have left since
	PERFORM queen_proxy.change_peers(number, '{}', ARRAY(SELECT generate_series(0, 255) EXCEPT SELECT unnest(nodes))) WHERE current_nodes <> '{}';
	ceded_buckets := cardinality(ceded.buckets);
	lost_buckets := CASE WHEN cardinality(current_nodes) + 1 = cardinality(nodes) THEN queen_proxy.adopt_orphans(nodes) END;
	PERFORM queen_proxy.refresh_map(false);
END
$$;
COMMENT ON FUNCTION queen_cluster.repair_node(integer, text, boolean) IS
'Takes a node that is out of date into use again, optionally at a new connection. It keeps all but the buckets that other nodes own by now (ceded_buckets). Those that it had received after its backup begin again, empty (lost_buckets; null while another node awaits its repair). ROLLBACK does not undo it.';
CREATE OR REPLACE FUNCTION queen_proxy.settle_move(move uuid, source integer, target integer)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT FROM queen_proxy.withdraw_departure(source, move);
	SELECT queen_proxy.check_known(target);
	-- a copy that is out of date must not give the verdict, and must be recognized before the source deletes anything
	SELECT queen_proxy.share_epochs(ARRAY[source, target]);
	SELECT FROM queen_proxy.settle_arrival(target, move) a, queen_proxy.end_departure(source, move, a.result)
$$;
CREATE OR REPLACE FUNCTION queen_proxy.settle_abandoned_moves()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n integer;
BEGIN
	PERFORM queen_proxy.follow_failovers();
	FOREACH n IN ARRAY queen_proxy.node_numbers(false) LOOP
		CONTINUE WHEN queen_proxy.is_away(n);
		BEGIN
			PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM queen_proxy.read_departure(n) d WHERE d.abandoned;
		EXCEPTION
			-- list_nodes shows these
			WHEN connection_exception OR object_not_in_prerequisite_state THEN NULL;
			WHEN OTHERS THEN RAISE WARNING 'could not end abandoned moves of node %: %', n, SQLERRM USING ERRCODE = SQLSTATE;
		END;
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.copy_segments(move uuid, source integer, target integer)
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
CREATE OR REPLACE FUNCTION queen_proxy.catch_up(move uuid, source integer, target integer, patience interval)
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
CREATE OR REPLACE FUNCTION queen_proxy.version_of(node integer)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT result FROM queen_proxy.read_version(version_of.node));
EXCEPTION WHEN undefined_function THEN
	RETURN '1.2 or older';
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.move_buckets(source integer, target integer, buckets integer[], patience interval)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	move uuid := gen_random_uuid();
	deadline timestamptz;
	may_have_arrived boolean := false;
BEGIN
	-- rows travel with all their columns
	IF queen_proxy.version_of(source) <> queen_proxy.version_of(target) THEN
		RAISE EXCEPTION 'cannot move buckets from node % to node %, which has another version', source, target
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Update queen and queen_cluster on all nodes.';
	END IF;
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
	PERFORM queen_proxy.share_epochs(ARRAY[source, target]);
	may_have_arrived := true;
	PERFORM FROM queen_proxy.send_state(source, move) s, queen_proxy.receive_state(target, move, buckets, s.result);
	PERFORM queen_proxy.settle_move(move, source, target);
	PERFORM queen_proxy.share_epochs(queen_proxy.node_numbers());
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
CREATE OR REPLACE FUNCTION queen_proxy.rebalance_step(leaving integer, step integer, patience interval)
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
	ELSIF NOT (SELECT bool_and(queen_proxy.is_updated(n)) FROM unnest(nodes) n) THEN
		RAISE EXCEPTION 'cannot move buckets while a node has an older version' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Update queen and queen_cluster on all nodes.';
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
	SELECT s.n AS source, t.n AS target, s.buckets[:least(step, s.surplus, -t.surplus)] AS buckets, t.buckets = '{}' AS is_first INTO plan
	FROM shares s, shares t WHERE s.surplus > 0 AND t.surplus < 0 AND s.n = coalesce(leaving, s.n) ORDER BY s.surplus DESC, t.surplus, s.n, t.n LIMIT 1;
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	PERFORM FROM unnest(nodes) n, queen_proxy.change_peers(n, nodes, '{}');
	PERFORM queen_proxy.move_buckets(plan.source, plan.target, plan.buckets, patience);
	RAISE NOTICE 'moved % buckets from node % to node %', cardinality(plan.buckets), plan.source, plan.target;
	PERFORM queen_proxy.warn_of_handlers(plan.target) WHERE plan.is_first;
	RETURN true;
END
$$;
CREATE OR REPLACE PROCEDURE queen_cluster.rebalance(step integer DEFAULT 64, patience interval DEFAULT '1 min')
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
CREATE OR REPLACE PROCEDURE queen_cluster.remove_node(number integer, step integer DEFAULT 64, patience interval DEFAULT '1 min', force boolean DEFAULT false)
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
CREATE OR REPLACE FUNCTION queen_proxy.answers_as_member(node integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT cluster IS NOT NULL FROM queen_proxy.read_map(node));
EXCEPTION WHEN connection_exception OR invalid_schema_name THEN
	RETURN false;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.check_peers(asked integer[], others integer[])
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	peers integer[] := ARRAY(SELECT unnest(p.result) FROM unnest(asked) n, queen_proxy.change_peers(n, '{}', '{}') p);
	culprit integer := (SELECT min(n) FROM unnest(peers) n WHERE n <> ALL (asked || others));
BEGIN
	IF culprit IS NOT NULL THEN
		RAISE EXCEPTION 'node % may own buckets, but does not exist on this proxy', culprit USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Add it with queen_cluster.add_node(), or give it up with queen_cluster.give_up_nodes().';
	END IF;
	RETURN peers;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.adopt_orphans(survivors integer[])
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	maps queen_proxy.read_map_row[];
	orphans integer[];
	culprit integer;
BEGIN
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
	PERFORM queen_proxy.share_epochs(survivors);
	RETURN cardinality(orphans);
END
$$;
CREATE OR REPLACE FUNCTION queen_cluster.give_up_nodes(VARIADIC numbers integer[])
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
	survivors integer[] := ARRAY(SELECT unnest(nodes) EXCEPT SELECT unnest(numbers));
	outdated integer[];
	inherited integer;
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
	-- a restored node refuses all calls until repair_node, which in turn cannot do without the lost ones
	outdated := ARRAY(SELECT s.node FROM unnest(queen_proxy.share_epochs(survivors)) s WHERE NOT queen_proxy.is_current(s));
	survivors := ARRAY(SELECT unnest(survivors) EXCEPT SELECT unnest(outdated));
	PERFORM queen_proxy.check_known(n) FROM queen_proxy.check_peers(survivors, numbers || outdated) peers, unnest(numbers) n WHERE n <> ALL (peers);
	-- should one come back, it is out of date
	PERFORM FROM (SELECT s.* FROM unnest(survivors) n, queen_proxy.standing_of(n) s WHERE s.epochs IS NOT NULL OFFSET 0) s,
		queen_proxy.note_epochs(s.node, s.cluster, (SELECT jsonb_object_agg(n, queen_node.far_beyond((s.epochs -> n::text)::bigint)) FROM unnest(numbers) n));

	-- what was on its way to a lost node stays where it is, and nothing arrives from one any more
	PERFORM queen_proxy.end_departure(n, d.move, false) FROM unnest(survivors) n, queen_proxy.read_departure(n) d WHERE d.target = ANY (numbers);
	IF outdated = '{}' THEN
		inherited := queen_proxy.adopt_orphans(survivors);
	ELSE
		RAISE NOTICE 'the buckets get a new owner when node % is repaired', outdated[1] USING HINT = 'Call queen_cluster.repair_node().';
	END IF;
	PERFORM FROM unnest(survivors) n, queen_proxy.change_peers(n, '{}', numbers);
	PERFORM queen_proxy.forget_node(n, true) FROM unnest(numbers) n;
	RAISE LOG 'queen: role % gave up nodes % with all their messages in database %', to_json(queen_proxy.caller()), numbers, to_json(current_database());
	RETURN inherited;
END
$$;
COMMENT ON FUNCTION queen_cluster.give_up_nodes(integer[]) IS
'Removes nodes that are lost for good from this proxy, and gives their buckets to another node, empty. Returns the number of those buckets, or null if a node that is out of date must be repaired first. ROLLBACK does not undo it.';
COMMENT ON TABLE queen_cluster.outbox IS 'Messages and jobs that have not been forwarded yet. queen_cluster.list_outbox says why each one waits.';
DO $$
DECLARE
	content name;
BEGIN
	FOR content IN
		SELECT attname FROM pg_attribute own JOIN pg_attribute job USING (attname, atttypid)
		WHERE own.attrelid = 'queen_cluster.outbox'::regclass AND own.attcompression = '' AND job.attrelid = 'queen.messages'::regclass AND job.attcompression = 'l'
	LOOP
		EXECUTE format('ALTER TABLE queen_cluster.outbox ALTER %I SET COMPRESSION lz4', content);
	END LOOP;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.check_job(queue text, message jsonb, priority text, ttl interval, headers jsonb, delay interval, deliver_at timestamptz,
	key text, dedup_key text, on_duplicate text)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_check_job';
CREATE OR REPLACE FUNCTION queen_proxy.check_message(message jsonb, headers jsonb) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_check_message';
CREATE OR REPLACE FUNCTION queen_proxy.wake_forwarder() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wake_forwarder';
CREATE OR REPLACE FUNCTION queen_proxy.with_trace(headers jsonb) RETURNS jsonb STABLE
RETURN CASE WHEN current_setting('queen.traceparent') = '' OR headers ? 'traceparent' THEN headers ELSE
	jsonb_strip_nulls(jsonb_build_object('traceparent', current_setting('queen.traceparent'), 'tracestate', nullif(current_setting('queen.tracestate'), '')))
	|| coalesce(headers, '{}') END;
CREATE OR REPLACE FUNCTION queen_cluster.push_outbox(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- checks the names
	PERFORM queen_cluster.bucket(queue, partition);
	IF message IS NULL THEN
		RAISE EXCEPTION 'message must not be null' USING ERRCODE = 'null_value_not_allowed';
	ELSIF jsonb_typeof(headers) <> 'object' THEN
		RAISE EXCEPTION 'headers must be a JSON object, not %', jsonb_typeof(headers) USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Pass names with values, or null.';
	ELSIF queen_proxy.node_numbers(false) = '{}' THEN
		RAISE WARNING 'this proxy has no nodes' USING DETAIL = 'The message stays in the outbox until it has one.';
	END IF;
	PERFORM queen_proxy.check_message(message, headers);
	INSERT INTO queen_cluster.outbox (queue, partition, message, headers) VALUES (queue, partition, message, queen_proxy.with_trace(headers));
	PERFORM queen_proxy.wake_forwarder();
END
$$;
COMMENT ON FUNCTION queen_cluster.push_outbox(text, jsonb, text, jsonb) IS
'Stores a message on the proxy, in the caller''s transaction. After the commit it is pushed to its node exactly once, with the caller''s role and tenant.';
CREATE OR REPLACE FUNCTION queen_cluster.enqueue_outbox(queue text, message jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL, headers jsonb DEFAULT NULL,
	delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL, key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop')
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_proxy.check_job(queue, message, priority, ttl, headers, delay, deliver_at, key, dedup_key, on_duplicate), queen_proxy.node_numbers();
	IF on_duplicate = 'error' THEN
		RAISE EXCEPTION 'on_duplicate "error" is not supported in the outbox' USING ERRCODE = 'feature_not_supported',
			DETAIL = 'A duplicate is found only after the commit.', HINT = 'Use "drop" or "replace", or call queen_cluster.enqueue().';
	ELSIF delay > '0' THEN
		deliver_at := clock_timestamp() + make_interval(secs => extract(epoch FROM delay));
	END IF;
	INSERT INTO queen_cluster.outbox (queue, partition, message, headers, job) VALUES (queue,
		CASE num_nonnulls(deliver_at, key, dedup_key, headers -> 'queen_key') WHEN 0 THEN to_hex(floor(random() * 65536)::integer) ELSE 'Default' END,
		message, queen_proxy.with_trace(headers), jsonb_strip_nulls(jsonb_build_object('priority', priority, 'ttl', extract(epoch FROM ttl),
			'deliver_at', deliver_at, 'key', key, 'dedup_key', dedup_key, 'on_duplicate', on_duplicate)));
	PERFORM queen_proxy.wake_forwarder();
END
$$;
COMMENT ON FUNCTION queen_cluster.enqueue_outbox IS
'As push_outbox for a job, with the arguments of queen.enqueue. A delay counts from this call. The node applies dedup_key when the job arrives.';
CREATE OR REPLACE FUNCTION queen_proxy.caller() RETURNS name STABLE RETURN coalesce(nullif(current_setting('role'), 'none'), session_user);
CREATE OR REPLACE FUNCTION queen_proxy.caller_grants(rights text[])
RETURNS queen_proxy.list_grants_row[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF has_table_privilege(queen_proxy.caller(), 'queen_cluster.outbox', 'DELETE') AND has_table_privilege(queen_proxy.caller(), 'queen_cluster.outbox', 'SELECT') THEN
		RETURN ARRAY[jsonb_populate_record(NULL::queen_proxy.list_grants_row, '{"right_of": "admin"}')];
	END IF;
	RETURN ARRAY(
		SELECT g FROM queen_proxy.list_grants((queen_proxy.reachable_nodes())[1]) g JOIN pg_roles r ON r.rolname = g.role
		WHERE g.right_of = ANY (rights) AND pg_has_role(queen_proxy.caller(), r.oid, 'USAGE'));
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.admin_grants() RETURNS queen_proxy.list_grants_row[] RETURN queen_proxy.caller_grants('{admin}');
CREATE OR REPLACE FUNCTION queen_proxy.manages(name text, grants queen_proxy.list_grants_row[]) RETURNS boolean IMMUTABLE
RETURN EXISTS (SELECT FROM unnest(grants) g WHERE coalesce(g.queue = name, starts_with(name, g.queue_prefix), true));
CREATE OR REPLACE FUNCTION queen_proxy.check_manages(queue text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- checks the name
	PERFORM queen_cluster.bucket(queue);
	IF NOT queen_proxy.manages(queue, queen_proxy.admin_grants()) THEN
		RAISE EXCEPTION 'permission denied for the outbox of queue "%"', queue USING ERRCODE = 'insufficient_privilege', HINT = 'That needs queen_cluster.grant_admin().';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.bucket_errors()
RETURNS text[] LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT array_agg((SELECT last_error FROM queen_cluster.outbox WHERE queen_cluster.bucket(queue, partition) = b AND retry_at IS NULL ORDER BY id LIMIT 1) ORDER BY b)
	FROM generate_series(0, 1023) b
$$;
CREATE OR REPLACE FUNCTION queen_cluster.count_outbox()
RETURNS TABLE (tenant uuid, queue text, role name, messages bigint, failed bigint, oldest_at timestamptz, last_error text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	WITH sums AS MATERIALIZED (
		SELECT tenant, queue, role, count(*), count(error), min(created_at), min(error) FROM (
			SELECT *, coalesce(last_error, (SELECT queen_proxy.bucket_errors())[queen_cluster.bucket(queue, partition) + 1]) AS error FROM queen_cluster.outbox) o
		GROUP BY 1, 2, 3)
	SELECT * FROM sums WHERE CASE WHEN has_column_privilege(queen_proxy.caller(), 'queen_cluster.outbox', 'last_error', 'SELECT') THEN true
		ELSE tenant = (SELECT queen_proxy.tenant(true)) AND queen_proxy.manages(queue, (SELECT queen_proxy.caller_grants('{admin, reader}'))) END
	ORDER BY 1, 2, 3
$$;
COMMENT ON FUNCTION queen_cluster.count_outbox() IS
'Returns what waits in the outbox, by queue and role. failed counts the messages that wait because of an error. Members of pg_monitor see all tenants; admins and readers see their queues.';
CREATE OR REPLACE FUNCTION queen_cluster.list_outbox(queue text, after_id bigint DEFAULT NULL, max_rows integer DEFAULT 100)
RETURNS TABLE (id bigint, role name, partition text, message jsonb, headers jsonb, job jsonb, created_at timestamptz, retry_at timestamptz, last_error text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	SELECT queen_cluster.bucket($1);
	SELECT queen_proxy.check_manages($1) WHERE NOT queen_proxy.manages($1, queen_proxy.caller_grants('{reader}'));
	SELECT queen_proxy.check_max_rows(max_rows);
	SELECT id, role, CASE WHEN job IS NULL THEN partition END, message, headers, job, created_at, retry_at,
		coalesce(last_error, (SELECT queen_proxy.bucket_errors())[queen_cluster.bucket(queue, partition) + 1])
	FROM queen_cluster.outbox WHERE tenant = (SELECT queen_proxy.tenant(true)) AND queue = $1 AND id > coalesce(after_id, 0) ORDER BY id LIMIT max_rows
$$;
COMMENT ON FUNCTION queen_cluster.list_outbox(text, bigint, integer) IS
'Returns the messages of a queue that wait in the outbox, the oldest first, with the reason in last_error. For admins and readers of the queue.';
CREATE OR REPLACE FUNCTION queen_proxy.audit_outbox(queue text, deleted bigint)
RETURNS bigint LANGUAGE C STRICT AS '$libdir/queen', 'queen_audit_outbox';
CREATE OR REPLACE FUNCTION queen_cluster.discard_outbox(queue text, ids bigint[])
RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.check_manages($1);
	SELECT queen_proxy.raise_failure('{22004, ids must not be null}') WHERE ids IS NULL;
	WITH gone AS (DELETE FROM queen_cluster.outbox WHERE id = ANY (ids) AND tenant = (SELECT queen_proxy.tenant(true)) AND queue = $1 RETURNING 1)
	SELECT queen_proxy.audit_outbox($1, count(*)) FROM gone
$$;
COMMENT ON FUNCTION queen_cluster.discard_outbox(text, bigint[]) IS
'Deletes these messages of a queue from the outbox, and returns their number. For admins of the queue. One whose node has failed during the call may have arrived all the same.';
CREATE OR REPLACE FUNCTION queen_proxy.check_max_rows(max_rows integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (max_rows BETWEEN 1 AND 100000) IS NOT TRUE THEN
		RAISE EXCEPTION 'max_rows % is out of range', max_rows USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 1 and 100000.';
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.flush_wal() RETURNS pg_lsn LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_flush_wal';
CREATE OR REPLACE FUNCTION queen_proxy.make_durable()
RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	written pg_lsn := queen_proxy.flush_wal();
	began timestamptz := clock_timestamp();
	names text := current_setting('synchronous_standby_names');
	needed integer := coalesce(substring(lower(names) FROM '^\s*(?:(?:any|first)\s+)?(\d+)\s*\(')::integer, 1);
BEGIN
	IF names = '' OR current_setting('max_wal_senders') = '0' OR current_setting('synchronous_commit') IN ('local', 'off') THEN
		RETURN true;
	END IF;
	WHILE (SELECT count(*) FROM pg_stat_get_wal_senders() WHERE sync_state IN ('sync', 'quorum') AND flush_lsn >= written) < needed LOOP
		IF clock_timestamp() > began + interval '3 s' THEN
			RETURN false;
		END IF;
		PERFORM pg_sleep_for((clock_timestamp() - began) / 4);
	END LOOP;
	RETURN true;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.forward_batch(role name, tenant uuid, queue text, partition text, tokens uuid[], messages jsonb[], headers jsonb[])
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
CREATE OR REPLACE FUNCTION queen_proxy.send_batch(node integer, ids bigint[], patience text)
RETURNS uuid[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET role = 'none' SET queen.tenant = '' SET queen.traceparent = '' AS $$
DECLARE
	b record;
BEGIN
	WITH gone AS (DELETE FROM queen_cluster.outbox WHERE id = ANY (ids) RETURNING *)
	SELECT role, tenant, queue, array_agg(partition ORDER BY id) AS partitions, array_agg(token ORDER BY id) AS tokens,
		array_agg(message ORDER BY id) AS messages, array_agg(headers ORDER BY id) AS headers, array_agg(job ORDER BY id) AS jobs
	INTO b FROM gone GROUP BY 1, 2, 3;
	IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = b.role) THEN
		RAISE EXCEPTION 'role "%" does not exist', b.role USING ERRCODE = 'invalid_authorization_specification';
	ELSIF NOT queen_proxy.is_updated(node) THEN
		IF b.jobs[1] IS NOT NULL THEN
			RAISE EXCEPTION 'node % takes no jobs from an outbox until it is updated', node USING ERRCODE = 'undefined_function';
		END IF;
		PERFORM queen_proxy.forward_batch(b.role, b.tenant, b.queue, p, array_agg(t ORDER BY n), array_agg(m ORDER BY n), array_agg(h ORDER BY n))
		FROM unnest(b.partitions, b.tokens, b.messages, b.headers) WITH ORDINALITY u (p, t, m, h, n) GROUP BY p;
		RETURN b.tokens;
	END IF;
	PERFORM set_config('queen.tenant', b.tenant::text, true);
	PERFORM set_config('role', b.role, true);
	BEGIN
		PERFORM queen_proxy.accept_outbox(node, b.queue, b.partitions, b.tokens, b.messages, b.headers, b.jobs, false, patience);
	EXCEPTION WHEN SQLSTATE 'QN006' THEN
		PERFORM CASE WHEN b.jobs[1] IS NULL THEN queen_proxy.spread_kind(b.queue, 'log', 'push_batch') ELSE queen_proxy.spread_kind(b.queue, 'work', 'enqueue_many') END;
		PERFORM queen_proxy.accept_outbox(node, b.queue, b.partitions, b.tokens, b.messages, b.headers, b.jobs, true, patience);
	END;
	PERFORM queen_proxy.note_work(node, b.queue);
	RETURN b.tokens;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.park(ids bigint[], state text, error text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	is_invalid boolean := left(state, 2) IN ('22', '54') OR state IN ('23505', '42809');
	first record;
BEGIN
	SELECT id, role, queue, created_at, last_error INTO first FROM queen_cluster.outbox WHERE id = ids[1];
	-- not the error's text, which may quote the message
	IF first.last_error IS NULL AND state <> 'QN005' AND coalesce(queen_proxy.recall('logged_at', 0), 0) < queen_proxy.milliseconds(clock_timestamp()) - 10000 THEN
		RAISE LOG 'could not forward row % of the outbox, of role "%" for queue "%": SQLSTATE %', first.id, first.role, first.queue, state
			USING HINT = 'queen_cluster.count_outbox() shows all errors.';
		PERFORM queen_proxy.remember('logged_at', 0, queen_proxy.milliseconds(clock_timestamp()));
	END IF;
	UPDATE queen_cluster.outbox SET last_error = error, holds_up = CASE WHEN is_invalid THEN NULL WHEN state IN ('28000', '42501') THEN role ELSE '' END,
		retry_at = (SELECT clock_timestamp()) + least(interval '1 s' + (now() - first.created_at) / 10, CASE WHEN is_invalid THEN interval '10 min' ELSE '30 s' END)
	WHERE id = ANY (ids);
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.park_followers(ids bigint[])
RETURNS bigint[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (SELECT FROM queen_cluster.outbox WHERE retry_at IS NOT NULL) THEN
		WITH held AS (
			SELECT o.id, h.retry_at, h.last_error, h.holds_up FROM queen_cluster.outbox o, LATERAL (
				SELECT * FROM queen_cluster.outbox h
				WHERE (h.tenant, h.queue, h.partition) = (o.tenant, o.queue, o.partition) AND h.holds_up = ANY (ARRAY['', o.role]) AND h.id < o.id AND h.retry_at IS NOT NULL
				ORDER BY h.holds_up, h.id LIMIT 1) h
			WHERE o.id = ANY (ids)),
		parked AS (
			UPDATE queen_cluster.outbox o SET (retry_at, last_error, holds_up) = (h.retry_at, h.last_error, h.holds_up) FROM held h WHERE o.id = h.id)
		SELECT array_agg(id ORDER BY id) INTO ids FROM (SELECT unnest(ids) EXCEPT SELECT id FROM held) r (id);
	END IF;
	RETURN ids;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.forward_rows(node integer, ids bigint[], deadline timestamptz, OUT spent uuid[], OUT must_stop boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	size integer := cardinality(ids);
	map record;
	state text;
	error text;
	detail text;
	moving bigint[];
BEGIN
	must_stop := true;
	ids := queen_proxy.park_followers(ids);
	WHILE ids <> '{}' LOOP
		BEGIN
			spent := spent || queen_proxy.send_batch(node, ids[:size], CASE WHEN state IS NULL THEN '200ms' ELSE '5ms' END);
			ids := ids[size + 1:];
			CONTINUE;
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, error = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL;
		END;
		IF state IN ('08001', '08006', '55000', 'QN005') THEN
			BEGIN
				SELECT * INTO map FROM queen_proxy.read_map(node);
			EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
				PERFORM queen_proxy.remember('map_read_at', 0, NULL);
				RETURN;
			END;
		END IF;
		size := least(size, cardinality(ids));
		IF state = 'QN005' THEN
			moving := ARRAY(
				SELECT id FROM queen_cluster.outbox, queen_cluster.bucket(queue, partition) b WHERE id = ANY (ids) AND (b <> ALL (map.buckets) OR b = ANY (map.frozen)));
			EXIT WHEN moving = '{}';
			PERFORM queen_proxy.park(moving, state, error);
			ids := ARRAY(SELECT unnest(ids) EXCEPT SELECT unnest(moving) ORDER BY 1);
		ELSIF left(state, 2) IN ('08', '25', '28', '42') OR state IN ('53100', '55000') THEN
			-- The node answers this session. libpq has no SQLSTATE for a refused login, but a passing failure neither names the role nor lasts.
			IF state = '08001' AND (
				SELECT detail ~ 'password' OR position(format('"%s"', role) IN detail) > 0 OR last_error IS NOT NULL AND created_at < now() - interval '1 min'
				FROM queen_cluster.outbox WHERE id = ids[1])
			THEN
				state := '28000';
			END IF;
			PERFORM queen_proxy.park(ids, state, concat_ws(': ', error, nullif(detail, '')));
			ids := '{}';
		ELSIF size > 1 THEN
			size := size / 2;
		ELSE
			PERFORM queen_proxy.park(ids[:1], state, error);
			ids := coalesce(queen_proxy.park_followers(ids[2:]), '{}');
			size := cardinality(ids);
			EXIT WHEN clock_timestamp() > deadline;
		END IF;
	END LOOP;
	must_stop := coalesce(ids <> '{}', false);
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.waiting_buckets(OUT bucket integer, OUT id bigint)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY WITH RECURSIVE heads (number, head) AS (
		SELECT -1, NULL::bigint
		UNION ALL
		SELECT o.* FROM heads h, LATERAL (
			SELECT queen_cluster.bucket(queue, partition), o.id FROM queen_cluster.outbox o
			WHERE queen_cluster.bucket(queue, partition) > h.number AND retry_at IS NULL ORDER BY 1, 2 LIMIT 1) o)
	SELECT * FROM heads WHERE number >= 0;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.mark_stranded()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	failure text[] := queen_proxy.refresh_map(false);
	-- such a node accepts connections, so the message alone would mislead
	error text := concat_ws(': ', failure[2], substring(failure[3] FROM '^Commits wait.*'));
BEGIN
	UPDATE queen_cluster.outbox SET last_error = error WHERE failure IS NOT NULL AND id = ANY (ARRAY(
		SELECT id FROM queen_cluster.outbox
		WHERE id = ANY (ARRAY(SELECT id FROM queen_proxy.waiting_buckets() WHERE queen_proxy.recall('owner', bucket) IS NULL)) AND last_error IS DISTINCT FROM error
		FOR UPDATE SKIP LOCKED));
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.choose_rows(max_rows integer, OUT ids bigint[], OUT has_new boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	retries jsonb;
	buckets integer[];
	first_ids bigint[];
	locked bigint[];
	busy_queues text[] := '{}';
BEGIN
	-- the latest, which must not wait for a backlog of others that keep failing, and the earliest, which must not starve
	WITH due AS (
		UPDATE queen_cluster.outbox SET retry_at = NULL WHERE id = ANY (ARRAY(
			SELECT id FROM queen_cluster.outbox WHERE retry_at <= (SELECT clock_timestamp()) ORDER BY retry_at DESC, id LIMIT (max_rows + 3) / 4 FOR UPDATE SKIP LOCKED
		) || ARRAY(
			SELECT id FROM queen_cluster.outbox WHERE retry_at = (SELECT min(retry_at) FROM queen_cluster.outbox WHERE retry_at <= now())
			ORDER BY id LIMIT max_rows / 4 FOR UPDATE SKIP LOCKED))
		RETURNING queen_cluster.bucket(queue, partition))
	SELECT jsonb_object_agg(bucket, count) INTO retries FROM (SELECT bucket, count(*) FROM due GROUP BY 1) c;
	buckets := ARRAY(SELECT bucket FROM queen_proxy.waiting_buckets() ORDER BY random());
	IF buckets <> '{}' AND queen_proxy.map_age_ms() > 1000 THEN
		PERFORM queen_proxy.mark_stranded();
	END IF;
	buckets := ARRAY(SELECT b FROM unnest(buckets) b WHERE queen_proxy.recall('owner', b) IS NOT NULL);

	ids := '{}';
	WHILE buckets <> '{}' LOOP
		-- rows that are tried again do not use up the share of their bucket
		SELECT array_agg(id), bool_or(is_new) INTO first_ids, has_new FROM (
			SELECT o.*, sum(o.bytes) OVER (ORDER BY o.place - again, b.turn ROWS UNBOUNDED PRECEDING) - o.bytes AS bytes_before
			FROM unnest(buckets) WITH ORDINALITY b (bucket, turn), coalesce((retries -> b.bucket::text)::integer, 0) again, LATERAL (
				SELECT id, last_error IS NULL AS is_new, pg_column_size(message) + coalesce(pg_column_size(headers), 0) AS bytes,
					row_number() OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) AS place
				FROM queen_cluster.outbox WHERE queen_cluster.bucket(queue, partition) = b.bucket AND retry_at IS NULL AND tenant::text || queue <> ALL (busy_queues)
				ORDER BY id LIMIT again + max_rows / cardinality(buckets) + 1) o
			ORDER BY o.place - again, b.turn LIMIT max_rows - cardinality(ids)) r
		WHERE bytes_before < 1024 * 1024;

		-- an old snapshot fails here, as it must: the nodes may have forgotten the tokens of the rows that it sees
		locked := ARRAY(SELECT id FROM queen_cluster.outbox WHERE id = ANY (first_ids) FOR UPDATE SKIP LOCKED);
		EXIT WHEN first_ids IS NULL OR cardinality(locked) = cardinality(first_ids);
		-- Somebody is deleting the rest, and may still roll back. Their queues keep what precedes them, and the others choose again.
		SELECT ids || array_agg(id) FILTER (WHERE is_free), busy_queues || array_agg(DISTINCT name) INTO ids, busy_queues FROM (
			SELECT id, tenant::text || queue AS name, bool_and(id = ANY (locked)) OVER (PARTITION BY tenant, queue, partition ORDER BY id) AS is_free,
				bool_and(id = ANY (locked)) OVER (PARTITION BY tenant, queue) AS is_queue_free
			FROM queen_cluster.outbox WHERE id = ANY (first_ids)) o
		WHERE NOT is_queue_free;
	END LOOP;
	ids := ids || locked;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.forget_spent_tokens()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	before timestamptz := now() - current_setting('queen_cluster.outbox_memory')::interval;
	spent uuid[];
BEGIN
	-- it is a call to each node, so let a second's worth gather
	IF (SELECT min(spent_at) FROM queen_proxy.spent_tokens) < before - interval '1 s' AND (queen_proxy.map_is_complete() OR queen_proxy.map_age_ms() > 1000) THEN
		PERFORM queen_proxy.complete_nodes();
		WITH old AS (
			SELECT ctid, sum(cardinality(tokens)) OVER (ORDER BY spent_at ROWS UNBOUNDED PRECEDING) - cardinality(tokens) AS tokens_before
			FROM queen_proxy.spent_tokens WHERE spent_at < before ORDER BY spent_at LIMIT 200),
		gone AS (DELETE FROM queen_proxy.spent_tokens WHERE ctid = ANY (ARRAY(SELECT ctid FROM old WHERE tokens_before < 20000)) RETURNING tokens)
		SELECT array_agg(token) INTO spent FROM gone, unnest(tokens) token;
		-- or a failover could bring their rows back
		IF NOT queen_proxy.make_durable() THEN
			RAISE EXCEPTION 'a synchronous standby is behind' USING ERRCODE = 'object_not_in_prerequisite_state';
		END IF;
		-- not the call that waits for moves, which would stop the outbox
		PERFORM FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.forget_tokens(n, spent, queen_proxy.recall('epoch', n));
	END IF;
EXCEPTION WHEN OTHERS THEN
	PERFORM queen_proxy.remember('map_read_at', 1, NULL);
	RAISE DEBUG 'the nodes keep their tokens until a later round: %', SQLERRM;
END
$$;
CREATE OR REPLACE FUNCTION queen_cluster.forward_outbox(max_rows integer DEFAULT 1000)
RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
	spent uuid[] := '{}';
	stopped bigint[] := '{}';
	unconfirmed text := 'the synchronous standby of the proxy has not confirmed the commit';
	chosen record;
	batch record;
	outcome record;
BEGIN
	PERFORM queen_proxy.check_max_rows(max_rows);
	IF queen_proxy.node_numbers(false) = '{}' THEN
		RETURN 0;
	END IF;
	BEGIN
		LOCK TABLE queen_proxy.forwarder_lock IN EXCLUSIVE MODE NOWAIT;
	EXCEPTION WHEN lock_not_available THEN
		RETURN 0;
	END;
	chosen := queen_proxy.choose_rows(max_rows);
	-- locking the rows was a write
	IF chosen.ids <> '{}' AND NOT queen_proxy.make_durable() THEN
		UPDATE queen_cluster.outbox SET last_error = unconfirmed WHERE id = ANY (chosen.ids) AND last_error IS DISTINCT FROM unconfirmed;
		IF coalesce(queen_proxy.recall('logged_at', 0), 0) < queen_proxy.milliseconds(clock_timestamp()) - 60000 THEN
			RAISE LOG 'the outbox waits, because %', unconfirmed
				USING HINT = 'To go on without the standby, clear synchronous_standby_names or set synchronous_commit to local.';
			PERFORM queen_proxy.remember('logged_at', 0, queen_proxy.milliseconds(clock_timestamp()));
		END IF;
		RETURN 0;
	END IF;
	FOR batch IN
		-- a run is consecutive rows of one role in a partition
		WITH changes AS (
			SELECT id, tenant, queue, partition, role, job IS NULL AS is_log, queen_proxy.recall('owner', queen_cluster.bucket(queue, partition))::integer AS node,
				role <> lag(role) OVER (PARTITION BY tenant, queue, partition ORDER BY id) AS is_change
			FROM queen_cluster.outbox WHERE id = ANY (chosen.ids)),
		runs AS (SELECT *, count(*) FILTER (WHERE is_change) OVER (PARTITION BY tenant, queue, partition ORDER BY id) AS run FROM changes)
		SELECT node, dense_rank() OVER (ORDER BY node, tenant, queue) AS line, array_agg(id ORDER BY id) AS ids
		FROM runs GROUP BY node, tenant, queue, role, is_log, run ORDER BY run, min(id)
	LOOP
		CONTINUE WHEN batch.line = ANY (stopped);
		outcome := queen_proxy.forward_rows(batch.node, batch.ids, clock_timestamp() + interval '500 ms');
		spent := spent || outcome.spent;
		IF outcome.must_stop THEN
			stopped := stopped || batch.line;
		END IF;
	END LOOP;
	-- more rows may be behind those that were parked
	PERFORM queen_proxy.wake_forwarder() WHERE chosen.has_new AND spent = '{}' AND stopped = '{}';
	INSERT INTO queen_proxy.spent_tokens SELECT clock_timestamp(), spent WHERE spent <> '{}';
	PERFORM queen_proxy.forget_spent_tokens();
	RETURN cardinality(spent);
END
$$;
COMMENT ON FUNCTION queen_cluster.forward_outbox(integer) IS
'Forwards up to max_rows messages of the outbox, and returns their number. A background worker calls it if queen_cluster.databases names this database.';
CREATE OR REPLACE FUNCTION queen_proxy.erase_on(node integer, tenant text, queue text, message_ids text, partition text, key text, containing text, headers text,
	matching text, vars text)
RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_erase_on';
CREATE OR REPLACE FUNCTION queen_proxy.erase_outbox(queue text, partition text, key text, containing jsonb, headers jsonb, matching jsonpath, vars jsonb)
RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.check_manages($1) WHERE EXISTS (SELECT FROM queen_cluster.outbox o WHERE o.tenant = (SELECT queen_proxy.tenant(true)) AND o.queue = $1);
	WITH gone AS (
		DELETE FROM queen_cluster.outbox o
		WHERE (SELECT queen_proxy.manages($1, queen_proxy.admin_grants())) AND o.tenant = (SELECT queen_proxy.tenant(true)) AND o.queue = $1
			AND ($2 IS NULL OR o.job IS NULL AND o.partition = $2)
			AND ($3 IS NULL OR o.job IS NOT NULL AND coalesce(o.job ->> 'key', o.headers ->> 'queen_key') = $3)
			AND ($4 IS NULL OR o.message @> $4)
			-- as in src/message/filter.cpp, for a message that has no id yet
			AND ($5 IS NULL OR CASE WHEN $5 -> 'queen_type' = 'false' OR queen.job_type(NULL, $5) IS NOT NULL
				THEN queen.job_type(o.message, o.headers) IS NOT DISTINCT FROM queen.job_type(NULL, $5) AND coalesce(o.headers, '{}') @> ($5 - 'queen_type')
				ELSE o.headers @> $5 END)
			AND ($6 IS NULL OR jsonb_path_match(o.message, $6,
				jsonb_build_object('queen_type', queen.job_type(o.message, o.headers), 'queen_id', NULL) || coalesce($7, '{}'), true))
		RETURNING 1)
	SELECT queen_proxy.audit_outbox(coalesce($1, ''), count(*)) FROM gone
$$;
CREATE OR REPLACE FUNCTION queen_proxy.settled_epochs()
RETURNS bigint[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	began timestamptz := clock_timestamp();
	epochs bigint[];
BEGIN
	LOOP
		PERFORM queen_proxy.raise_failure(f) FROM queen_proxy.refresh_map(false) f WHERE f IS NOT NULL;
		SELECT array_agg(s.epoch ORDER BY n) INTO epochs FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.read_standing(n) s HAVING count(s.target) = 0;
		EXIT WHEN FOUND;
		PERFORM queen_proxy.await_move(began);
	END LOOP;
	RETURN epochs;
END
$$;
CREATE OR REPLACE PROCEDURE queen_cluster.erase(queue text, message_ids uuid[] DEFAULT NULL, partition text DEFAULT NULL, key text DEFAULT NULL,
	containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, INOUT erased bigint DEFAULT NULL)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	epochs bigint[];
	is_known boolean;
	unknown text[];
	failure text[];
	detail text;
	hint text;
	n integer;
BEGIN
	-- If the nodes refuse the criteria, this is rolled back. A message has no id before it is on its node.
	erased := CASE WHEN message_ids IS NULL AND num_nonnulls(partition, key, containing, headers, matching) > 0
		THEN queen_proxy.erase_outbox(queue, partition, key, containing, headers, matching, vars) ELSE 0 END;
	is_known := erased > 0;
	-- a message may move to a node that has been visited already
	LOOP
		epochs := queen_proxy.settled_epochs();
		FOREACH n IN ARRAY queen_proxy.node_numbers() LOOP
			BEGIN
				erased := erased + queen_proxy.erase_on(n, queen_proxy.tenant(true)::text, queue, message_ids::text, partition, key, containing::text,
					headers::text, matching::text, vars::text);
				is_known := true;
			EXCEPTION WHEN OTHERS THEN
				GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
				IF SQLSTATE = '42704' THEN
					unknown := ARRAY[SQLSTATE, SQLERRM, detail, hint];
				ELSE
					failure := coalesce(failure, ARRAY[SQLSTATE, SQLERRM, detail, hint]);
				END IF;
			END;
		END LOOP;
		PERFORM queen_proxy.raise_failure(coalesce(failure, unknown)) WHERE failure IS NOT NULL OR NOT is_known;
		EXIT WHEN epochs = queen_proxy.settled_epochs();
	END LOOP;
	FOREACH n IN ARRAY queen_proxy.node_numbers() LOOP
		LOOP
			EXIT WHEN NOT (SELECT result FROM queen_proxy.delete_copies(n));
		END LOOP;
	END LOOP;
END
$$;
COMMENT ON PROCEDURE queen_cluster.erase IS
'Erases messages from the outbox of this proxy, and calls queen.erase on each node, again if buckets have moved meanwhile. Also deletes the copies that moves have left.';
CREATE OR REPLACE FUNCTION queen_cluster.list_nodes()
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
CREATE OR REPLACE FUNCTION queen_cluster.list_moves()
RETURNS TABLE (source integer, target integer, buckets integer[], step text, active_at timestamptz) LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT node, s.target, leaving, CASE leaving_state WHEN 'open' THEN 'copying' ELSE leaving_state END, touched_at
	FROM queen_proxy.standings(queen_proxy.node_numbers(false)) s WHERE s.target IS NOT NULL
$$;
COMMENT ON FUNCTION queen_cluster.list_moves() IS
'Returns the moves of buckets that have not ended, from the nodes that can be reached. step is copying, draining (no deliveries) or frozen (no pushes either).';
CREATE OR REPLACE FUNCTION queen_proxy.hints_received(node integer) RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_hints_received';
CREATE OR REPLACE FUNCTION queen_proxy.list_hints()
RETURNS TABLE (node integer, sent bigint, received bigint, coalesced bigint, dropped bigint) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	FOREACH node IN ARRAY queen_proxy.node_numbers(false) LOOP
		SELECT queen_proxy.hints_received(node), NULL, NULL, NULL INTO received, sent, coalesced, dropped;
		BEGIN
			SELECT c.sent, c.coalesced, c.dropped INTO sent, coalesced, dropped FROM queen_proxy.count_hints(list_hints.node) c;
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR undefined_function OR insufficient_privilege THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('Its counts are missing.', SQLSTATE);
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
CREATE OR REPLACE VIEW queen_cluster.pg_stat_queen_hints AS SELECT * FROM queen_proxy.list_hints();
COMMENT ON VIEW queen_cluster.pg_stat_queen_hints IS
'The hints with which each node announces new messages: sent, coalesced and dropped since the node started, and received since this proxy did.';
CREATE OR REPLACE FUNCTION queen_proxy.install_view_call(name text, view text, names text[], types regtype[], fallback text DEFAULT 'RAISE')
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
BEGIN
	PERFORM queen_proxy.install_call(name, '', 'queen.' || view, names, types, false, false);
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
				WHEN undefined_function THEN
					%2$s;
				END;
			END LOOP;
		END
		$$ $create$, name, fallback);
END
$install$;
DO $install$
DECLARE
	v record;
	name text;
	released integer;
BEGIN
	FOR v IN
		SELECT c.relname AS name, array_agg(a.attname::text ORDER BY a.attnum) AS names,
			-- an object of the node need not exist on the proxy
			array_agg(CASE WHEN a.atttypid::regtype::text LIKE 'reg%' THEN 'text' ELSE a.atttypid::regtype END ORDER BY a.attnum) AS types
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
		WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'v' AND starts_with(c.relname, 'pg_stat_queen_') GROUP BY c.relname
	LOOP
		-- a call cannot get more columns, so that of version 1.1 stays, for proxies that have not been updated, and the view gets another
		name := v.name;
		released := '{"pg_stat_queen_queues": 28, "pg_stat_queen_groups": 19, "pg_stat_queen_limits": 8}'::jsonb -> v.name;
		IF released IS NOT NULL THEN
			PERFORM queen_proxy.install_view_call(name, v.name, v.names[:released], v.types[:released]);
			name := name || '_' || cardinality(v.names);
		END IF;
		IF v.name = 'pg_stat_queen_queues' THEN
			-- so does that of 1.2, which lacks the column waiting
			PERFORM queen_proxy.install_view_call(v.name || '_36', v.name, v.names[:36], v.types[:36]);
			PERFORM queen_proxy.install_view_call(name, v.name, v.names, v.types, 'RETURN QUERY SELECT *, NULL::bigint FROM queen_proxy.pg_stat_queen_queues_36(n)');
		ELSE
			PERFORM queen_proxy.install_view_call(name, v.name, v.names, v.types);
		END IF;
		EXECUTE format($create$
			CREATE OR REPLACE VIEW queen_cluster.%1$s AS SELECT * FROM queen_proxy.all_%2$s();
			COMMENT ON VIEW queen_cluster.%1$s IS 'The rows of queen.%1$s of all nodes that can be reached.' $create$, v.name, name);
	END LOOP;
END
$install$;
CREATE OR REPLACE FUNCTION queen_proxy.missing_workers()
RETURNS SETOF text LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT w FROM unnest('{listener, forwarder}'::text[]) w
	WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'queen_cluster ' || w AND datname = current_database())
$$;
CREATE OR REPLACE FUNCTION queen_proxy.listener_refusal(node integer) RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_listener_refusal';
CREATE OR REPLACE FUNCTION queen_proxy.node_problems(OUT code text, OUT message text, OUT detail text, OUT hint text)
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
CREATE OR REPLACE FUNCTION queen_proxy.has_usable_map() RETURNS boolean
RETURN queen_proxy.map_is_complete() OR (SELECT count(queen_proxy.recall('epoch', n)) BETWEEN 1 AND count(*) - 1 FROM unnest(queen_proxy.node_numbers()) n);
CREATE OR REPLACE FUNCTION queen_proxy.cluster_problems(OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT since timestamptz,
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
				FROM queen_proxy.all_list_queue_stats(NULL, NULL, 'name', false, NULL, 2147483647) q GROUP BY q.queue HAVING count(DISTINCT (q.kind, q.paused)) > 1;
		EXCEPTION WHEN insufficient_privilege OR undefined_function OR object_not_in_prerequisite_state THEN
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
CREATE OR REPLACE FUNCTION queen_proxy.merge_status(OUT item text, OUT state text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN QUERY SELECT 'cluster: ' || p.code, p.severity, concat_ws(': ', p.message, p.detail), p.hint FROM queen_proxy.cluster_problems() p;
	RETURN QUERY SELECT 'node ' || s.node || ': ' || s.item, s.state, s.detail, s.hint FROM queen_proxy.all_status() s WHERE (SELECT queen_proxy.has_usable_map());
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.merge_list_problems(of_queue text, max_rows integer, of_tenant uuid, OUT severity text, OUT code text, OUT tenant uuid,
	OUT queue text, OUT consumer_group text, OUT since timestamptz, OUT message text, OUT detail text, OUT hint text, OUT total bigint)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	WITH own AS (SELECT * FROM queen_proxy.cluster_problems() WHERE (queue = of_queue AND tenant = of_tenant) IS NOT FALSE),
	-- the map is read by the first
	theirs AS (SELECT * FROM queen_proxy.all_list_problems(of_queue, max_rows, of_tenant) WHERE (SELECT count(*) >= 0 AND queen_proxy.has_usable_map() FROM own))
	SELECT p.*, ((SELECT count(*) FROM own) + (SELECT coalesce(sum(total), 0) FROM (SELECT DISTINCT node, total FROM theirs) t))::bigint FROM (
		SELECT severity, code, tenant, queue, NULL, since, message, detail, hint FROM own
		UNION ALL
		SELECT severity, code, tenant, queue, consumer_group, since, format('%s (node %s)', message, node), detail,
			-- the proxy's functions instead of the node's, but not within a quoted name
			regexp_replace(hint, $r$\mqueen\.(?=list_|configure|unsubscribe|resume|skip|extend_all|change_visibility|status|run_job|grant_|(?:declare|drop)_handler|retry_blocked|(?:retry|delete)_dead)(?=(?:[^']*'[^']*')*[^']*$)$r$,
				'queen_cluster.', 'g')
		FROM theirs) p
	ORDER BY array_position('{critical, warning}', severity), queue COLLATE "C" NULLS FIRST, code, message COLLATE "C" LIMIT greatest(max_rows, 1)
$$;
CREATE OR REPLACE FUNCTION queen_proxy.merge_list_queue_stats(of_queue text, search text, order_by text, unattended boolean, after text, max_rows integer,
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
		FROM queen_proxy.all_list_queue_stats(of_queue, search, order_by, unattended <> unattended, NULL, CASE WHEN max_rows > 0 THEN 2147483647 ELSE max_rows END)
		GROUP BY queue)
	SELECT s.*, concat_ws(':', order_by, weight, s.queue)
	FROM sums s, greatest(0, CASE order_by WHEN 'backlog' THEN s.ready + coalesce(s.blocked, 0) WHEN 'dead' THEN s.dead WHEN 'age' THEN (age * 1000)::bigint
		WHEN 'rate' THEN (greatest(added, completed) * 1000)::bigint END) weight
	WHERE (unattended IS NOT TRUE OR s.ready > 0 AND s.consumers = 0)
		AND (after IS NULL OR (-weight, s.queue COLLATE "C") > (-substring(after FROM '^\w+:(\d{1,18}):')::bigint, substring(after FROM '^\w+:\d+:(.*)')))
	ORDER BY weight DESC, s.queue COLLATE "C" LIMIT greatest(max_rows, 1)
$$;
CREATE OR REPLACE FUNCTION queen_proxy.merge_sum_queue_stats(OUT queues bigint, OUT paused bigint, OUT unattended bigint, OUT consumers bigint, OUT ready bigint,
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
DO $install$
DECLARE
	f record;
BEGIN
	FOR f IN
		SELECT oid, proname, CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END AS kind FROM pg_proc
		WHERE pronamespace = 'queen_cluster'::regnamespace AND proname = ANY ('{
			push, push_batch, push_bytes, push_many, enqueue, enqueue_bytes, enqueue_batch, enqueue_array, pop, pop_many, dequeue, dequeue_many,
			ack, ack_all, nack, extend, extend_all, release, release_all,
			acknowledge, acknowledge_batch, change_visibility, complete, complete_batch, fail, postpone, reject, requeue, requeue_batch, retry,
			cancel_jobs, delete_dead, erase, list_problems, list_queue_stats, purge_dead, redrive, retry_dead, run_job, seek, seek_to_end, seek_to_time, skip,
			dismiss_problem, stat_history, stat_job_types, throughput, unsubscribe}')
	LOOP
		EXECUTE regexp_replace(pg_get_functiondef(f.oid), 'queen_cluster\.', 'queen_proxy.route_');
		EXECUTE format('CREATE OR REPLACE %s queen_cluster.%s(%s) %s LANGUAGE C AS %L, %L',
			f.kind, f.proname, pg_get_function_arguments(f.oid), 'RETURNS ' || pg_get_function_result(f.oid), 'MODULE_PATHNAME', 'queen_cluster_entry');
	END LOOP;
END
$install$;
CREATE OR REPLACE FUNCTION queen_proxy.change_rights_everywhere(role text, right_of text, give boolean, queue text, queue_prefix text, consumer_group text)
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
		EXECUTE format('GRANT INSERT (queue, partition, message, headers, job) ON queen_cluster.outbox TO %1$I; GRANT USAGE ON queen_cluster.outbox_id_seq TO %1$I', role);
	ELSE
		EXECUTE format('REVOKE INSERT ON queen_cluster.outbox FROM %1$I; REVOKE USAGE ON queen_cluster.outbox_id_seq FROM %1$I', role);
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.copy_rights(source integer, target integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	g record;
BEGIN
	-- another proxy has added it long ago
	IF (SELECT buckets <> '{}' FROM queen_proxy.read_map(target)) THEN
		RETURN;
	END IF;
	FOR g IN SELECT * FROM queen_proxy.list_grants(source) WHERE right_of IN ('reader', 'producer', 'consumer', 'admin', 'handlers') ORDER BY coalesce(queue, queue_prefix, consumer_group) IS NULL LOOP
		CONTINUE WHEN EXISTS (SELECT FROM queen_proxy.list_grants(target) t WHERE to_jsonb(t) - 'node' = to_jsonb(g) - 'node');
		PERFORM queen_proxy.change_rights(target, g.role, g.right_of, true, g.queue, g.queue_prefix, g.consumer_group);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(source) WHERE right_of NOT IN ('reader', 'producer', 'consumer', 'admin', 'handlers') ORDER BY role LOOP
		RAISE WARNING 'the rights of role "%" on single functions were not copied to node %', g.role, target USING ERRCODE = '01007',
			HINT = format('queen.list_grants() shows them on node %s.', source);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(target) LOOP
		PERFORM queen_proxy.admit(target, g.role);
	END LOOP;
EXCEPTION WHEN undefined_object THEN
	RAISE EXCEPTION 'role "%" does not exist on node %', g.role, target USING ERRCODE = 'undefined_object',
		DETAIL = format('It has rights on node %s.', source), HINT = 'Create it there, with its settings; pg_dumpall --roles-only writes the commands.';
END
$$;
CREATE OR REPLACE FUNCTION queen_proxy.check_user_mapping()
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
CREATE OR REPLACE FUNCTION queen_proxy.settle_rights(known oid[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	owned_by regrole := (SELECT extowner FROM pg_extension WHERE extname = 'queen_cluster');
	made record;
	stranger oid;
BEGIN
	FOR made IN
		WITH schemas AS (SELECT * FROM pg_namespace WHERE nspname IN ('queen_cluster', 'queen_proxy', 'queen_node')),
		objects (oid, kind, name, acl, is_open) AS (
			SELECT oid, 'SCHEMA', nspname::text, nspacl, false FROM schemas
			UNION ALL
			SELECT c.oid, CASE c.relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW' ELSE 'TABLE' END, c.oid::regclass::text,
				CASE c.relkind WHEN 'c' THEN (SELECT typacl FROM pg_type WHERE oid = c.reltype) ELSE c.relacl END, c.relkind = 'c'
			FROM pg_class c JOIN schemas s ON s.oid = c.relnamespace WHERE c.relkind IN ('r', 'S', 'v')
			UNION ALL
			SELECT c.oid, 'TYPE', t.oid::regtype::text, coalesce(t.typacl, acldefault('T', t.typowner)), true
			FROM pg_class c JOIN pg_type t ON t.oid = c.reltype JOIN schemas s ON s.oid = c.relnamespace WHERE c.relkind = 'c'
			UNION ALL
			SELECT p.oid, 'ROUTINE', p.oid::regprocedure::text, coalesce(p.proacl, acldefault('f', p.proowner)), CASE s.nspname
				WHEN 'queen_node' THEN p.proname ~ '^call_' OR p.proname = ANY (
					'{enter, has_work, read_map, read_group, subscribe, note_latest, confirm_group, confirmed_group, take_tokens, push_once, summary, own_dead_ids,
					which_have_work, set_application, read_position, own_position, follower_position, serve, settle_kind, check_identity, read_standing,
					serve_value, claim_tokens, accept_outbox, erase, delete_copies, watch, count_hints, declare_handler, try_handler}')
				ELSE p.proname !~ '^(grant|revoke)_' AND p.proname <> ALL (
					'{add_node, remove_node, repair_node, give_up_nodes, rebalance, forward_outbox, forward_batch, send_batch,
					listener_connections, change_rights_everywhere, settle_rights, flush_wal, options_of, audit_outbox}') END
			FROM pg_proc p JOIN schemas s ON s.oid = p.pronamespace)
		-- a sequence of a column can change its owner only with its table
		SELECT * FROM objects WHERE oid <> ALL (known) ORDER BY kind = 'SEQUENCE', oid
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.name, owned_by);
		FOR stranger IN SELECT DISTINCT a.grantee FROM aclexplode(made.acl) a WHERE a.grantee <> owned_by AND (a.grantee <> 0 OR NOT made.is_open) LOOP
			EXECUTE format('REVOKE ALL ON %s %s FROM %s', replace(made.kind, 'VIEW', 'TABLE'), made.name, CASE stranger WHEN 0 THEN 'PUBLIC' ELSE stranger::regrole::text END);
		END LOOP;
		IF made.kind = 'ROUTINE' AND made.is_open AND NOT EXISTS (SELECT FROM aclexplode(made.acl) a WHERE a.grantee = 0) THEN
			EXECUTE format('GRANT ALL ON %s %s TO PUBLIC', made.kind, made.name);
		ELSIF made.kind = 'VIEW' THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', made.name);
		ELSIF made.kind IN ('TABLE', 'SEQUENCE') THEN
			PERFORM pg_extension_config_dump(made.oid, '');
		END IF;
	END LOOP;
	-- only a superuser can own one
	IF (SELECT rolsuper FROM pg_roles WHERE oid = owned_by) THEN
		EXECUTE format('ALTER EVENT TRIGGER queen_cluster_first_mapping OWNER TO %s', owned_by);
	END IF;
	-- for admins and readers: the nodes check the right
	GRANT SELECT ON queen_cluster.pg_stat_queen_queues, queen_cluster.pg_stat_queen_groups, queen_cluster.pg_stat_queen_blocked,
		queen_cluster.pg_stat_queen_limits, queen_cluster.pg_stat_queen_consumers, queen_cluster.pg_stat_queen_app_workers,
		queen_cluster.pg_stat_queen_job_types, queen_cluster.pg_stat_queen_handlers TO PUBLIC;
END
$$;
DO $install$
DECLARE
	r record;
BEGIN
	FOR r IN SELECT oid, proname FROM pg_proc WHERE pronamespace = 'queen'::regnamespace AND proname ~ '^(grant|revoke)_(reader|producer|consumer|admin|handlers)$' LOOP
		EXECUTE format($create$
			CREATE OR REPLACE FUNCTION queen_cluster.%1$s(%2$s) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_change_right_everywhere';
			COMMENT ON FUNCTION queen_cluster.%1$s IS 'Calls queen.%1$s on each node, and changes the rights on this proxy to match.' $create$,
			r.proname, pg_get_function_arguments(r.oid));
	END LOOP;
END
$install$;
DROP FUNCTION queen_proxy.install_parameters, queen_proxy.install_columns, queen_proxy.install_call, queen_proxy.install_function, queen_proxy.install_broadcast,
	queen_proxy.install_view_call;
CREATE OR REPLACE FUNCTION queen_proxy.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_run_outside_extension';
SELECT queen_proxy.run_outside_extension('GRANT USAGE ON SCHEMA queen_cluster TO pg_database_owner; GRANT SELECT ON queen_cluster.outbox_id_seq TO pg_database_owner');
SELECT queen_proxy.run_outside_extension('SELECT queen.update_grants()');
DROP FUNCTION queen_proxy.run_outside_extension(text);
DO $$
DECLARE
	dumped text;
BEGIN
	FOR dumped IN
		SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname) FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
		WHERE e.extname = 'queen_cluster' AND c.relkind = 'r'
	LOOP
		PERFORM pg_extension_config_dump(dumped::regclass, format(
			'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
			'true', format('table %s was rewritten during the dump, as by pg_repack: dump again', dumped), dumped));
	END LOOP;
END
$$;
DO $$
DECLARE
	publication name;
BEGIN
	FOR publication IN
		SELECT pubname FROM pg_publication WHERE puballtables ORDER BY 1
	LOOP
		RAISE WARNING 'publication "%" includes the tables of queen_cluster', publication
			USING DETAIL = 'A subscriber that lacks them stops for all tables at the first change, and its slot retains WAL.',
				HINT = 'Create the extension on each subscriber, or publish only your own tables or schemas.';
	END LOOP;
END
$$;

UPDATE queen_node.membership SET timeline = queen_node.timeline();
CREATE EVENT TRIGGER queen_cluster_first_mapping ON ddl_command_start WHEN TAG IN ('CREATE USER MAPPING') EXECUTE FUNCTION queen_proxy.prepare_user_mapping();
SELECT queen_proxy.update_connections() FROM pg_foreign_server WHERE srvname = 'queen_cluster';
GRANT SELECT (holds_up) ON queen_cluster.outbox TO pg_monitor;

ALTER TABLE queen_cluster.outbox ALTER message SET STATISTICS 0, ALTER headers SET STATISTICS 0, ALTER last_error SET STATISTICS 0, ALTER job SET STATISTICS 0;

-- ALTER TYPE discards the samples that exist, and rewrites nothing.
DO $$
BEGIN
	IF EXISTS (SELECT FROM pg_stats WHERE (schemaname, tablename) = ('queen_cluster', 'outbox')) THEN
		ALTER TABLE queen_cluster.outbox ALTER message TYPE jsonb, ALTER headers TYPE jsonb, ALTER last_error TYPE text;
	END IF;
EXCEPTION WHEN feature_not_supported THEN
	RAISE WARNING 'pg_stats still shows samples of table queen_cluster.outbox' USING DETAIL = format('They could not be discarded: %s.', SQLERRM),
		HINT = 'Remove what uses the columns, run ALTER TABLE queen_cluster.outbox ALTER message TYPE jsonb, ALTER headers TYPE jsonb, ALTER last_error TYPE text, and put it back.';
END
$$;

-- pg_dump would leave out grants that an update makes.
CREATE FUNCTION pg_temp.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_run_outside_extension';
SELECT pg_temp.run_outside_extension(format('GRANT USAGE ON SCHEMA queen_cluster TO %s', a.grantee::regrole))
FROM pg_namespace n, aclexplode(n.nspacl) a WHERE n.nspname = 'queen_node' AND a.privilege_type = 'USAGE' AND a.grantee <> 0;
SELECT pg_temp.run_outside_extension(format('GRANT INSERT (job) ON queen_cluster.outbox TO %s', a.grantee::regrole))
FROM pg_attribute c, aclexplode(c.attacl) a
WHERE c.attrelid = 'queen_cluster.outbox'::regclass AND c.attname = 'message' AND a.privilege_type = 'INSERT' AND a.grantee <> 0;
DROP FUNCTION pg_temp.run_outside_extension(text);

-- The outbox is compressed as jobs are, unless it has a method of its own.
DO $$
DECLARE
	content name;
BEGIN
	FOR content IN
		SELECT attname FROM pg_attribute own JOIN pg_attribute job USING (attname, atttypid)
		WHERE own.attrelid = 'queen_cluster.outbox'::regclass AND own.attcompression = '' AND job.attrelid = 'queen.messages'::regclass AND job.attcompression = 'l'
	LOOP
		EXECUTE format('ALTER TABLE queen_cluster.outbox ALTER %I SET COMPRESSION lz4', content);
	END LOOP;
END
$$;

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
