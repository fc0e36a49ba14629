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

-- The source keeps its own until their proxy has all nodes forget them, so some may be here from an earlier move.
CREATE FUNCTION queen_node.receive_tokens(parcel text[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO queen_node.forwarded SELECT token, bucket FROM queen_node.unpack(parcel, NULL::queen_node.forwarded) ON CONFLICT DO NOTHING
$$;

CREATE FUNCTION queen_node.receive_segments(this_move uuid, parcel text[])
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

-- Creates the queues that are missing, with the limits of their keys. Returns the ids of this node by those of the source, for queues and for logs.
CREATE FUNCTION queen_node.receive_queues(parcel text[], OUT queue_ids jsonb, OUT log_ids jsonb)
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

-- Where partitions begin, and where new ones of each log will: no offset is used twice under a name.
CREATE FUNCTION queen_node.receive_starts(parcel text[], partition_ids jsonb, log_ids jsonb)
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

