-- Moving buckets: the steps on the node that they leave. Each is a transaction; 60_rebalance.sql calls them in order.
--
-- Rows travel in a parcel: an array of texts, each a table's name followed by a row.

CREATE TABLE queen_node.departure (
	only_row        boolean     PRIMARY KEY DEFAULT true CHECK (only_row),
	move            uuid        NOT NULL,
	target          integer     NOT NULL,
	buckets         integer[]   NOT NULL,
	touched_at      timestamptz NOT NULL,   -- by the last step
	timers          text[],                 -- a parcel: they are taken out of queen's tables, so that they cannot fire twice
	tokens_to       xid8        NOT NULL DEFAULT '0'    -- the tokens of all earlier transactions were sent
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
	INSERT INTO queen.cron_runs SELECT * FROM queen_node.unpack(parcel, NULL::queen.cron_runs) ON CONFLICT DO NOTHING;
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

-- The signals that delayed jobs have got early. queue_ids has this node's ids by those of the source; null if this is the source.
CREATE FUNCTION queen_node.unpack_steps(parcel text[], queue_ids jsonb)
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
	-- A step that is still running has locked the row. Open buckets hold up nobody, so their parcels may travel longer.
	SELECT d.move, d.target, EXISTS (SELECT FROM queen_node.departure
		WHERE touched_at < clock_timestamp() - CASE b.state WHEN 'open' THEN interval '1 min' ELSE '10 s' END FOR UPDATE SKIP LOCKED)
	FROM queen_node.departure d LEFT JOIN queen_node.buckets b ON b.bucket = d.buckets[1]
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

-- The next tokens of outboxes; null if only a few are left, which go with the state.
CREATE FUNCTION queen_node.send_tokens()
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
	parcel := coalesce(parcel, queen_node.send_tokens());
	PERFORM queen_node.touch_departure(move);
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
	WITH gone AS (
		DELETE FROM queen.cron_runs c
		WHERE NOT EXISTS (SELECT FROM queen.log_timer_rules r WHERE (r.tenant, r.queue, r.timer_key) = (c.tenant, c.queue, c.timer_key))
		RETURNING queen_node.pack(c) AS item)
	SELECT parcel || array_agg(item) INTO parcel FROM gone;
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

-- Everything but the segments, as one snapshot sees it.
CREATE FUNCTION queen_node.send_state(move uuid)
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

-- The timers that an interrupted move has stored under version 1.2 or before lack the last two columns.
CREATE FUNCTION queen_node.update_timers(parcel text[])
RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM FROM queen_node.unpack(parcel, NULL::queen.log_timers);
	RETURN parcel;
EXCEPTION WHEN invalid_text_representation THEN
	RETURN ARRAY(SELECT CASE WHEN starts_with(item, 'queen.log_timers(') THEN left(item, -1) || ',,)' ELSE item END FROM unnest(parcel) item);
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

-- Undoes a move that has not been sealed. It cannot have arrived, so the target need not be asked.
CREATE FUNCTION queen_node.withdraw_departure(move uuid)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	WITH unsealed AS (SELECT FROM queen_node.departure d WHERE d.move = withdraw_departure.move AND d.timers IS NULL FOR UPDATE)
	SELECT queen_node.end_departure(move, false) FROM unsealed
$$;

