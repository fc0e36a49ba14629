-- Whether this copy of a node is the current one, and whether it can serve calls. 55_fencing.sql has the proxy's part.

CREATE FUNCTION queen_node.check_identity(node integer) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_node_check_identity';
CREATE FUNCTION queen_node.is_locked(regclass) RETURNS boolean LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_is_locked';

-- A promotion changes it, and so does a recovery to a point in time.
CREATE FUNCTION queen_node.timeline() RETURNS text RETURN left(pg_walfile_name(pg_current_wal_lsn()), 8);

-- Another copy may have made moves that nobody else has heard of.
CREATE FUNCTION queen_node.far_beyond(epoch bigint) RETURNS bigint IMMUTABLE RETURN coalesce(epoch, 0) + 10000;

-- The last four columns describe the move that is leaving this node.
CREATE FUNCTION queen_node.read_standing(OUT cluster uuid, OUT epoch bigint, OUT buckets integer[], OUT frozen integer[], OUT epochs jsonb,
	OUT is_promoted boolean, OUT target integer, OUT leaving integer[], OUT leaving_state text, OUT touched_at timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT m.cluster, m.epoch, ARRAY(SELECT bucket FROM queen_node.buckets ORDER BY 1), ARRAY(SELECT bucket FROM queen_node.buckets WHERE state = 'frozen'),
		m.epochs, m.timeline IS DISTINCT FROM queen_node.timeline(),
		d.target, d.buckets, (SELECT state FROM queen_node.buckets WHERE bucket = d.buckets[1]), d.touched_at
	FROM queen_node.membership m LEFT JOIN queen_node.departure d ON true
$$;

CREATE FUNCTION queen_node.read_arrivals(OUT bucket integer, OUT arrived_at timestamptz)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT bucket, arrived_at FROM queen_node.buckets
$$;

-- Once it knows of a greater epoch of its own, this copy refuses messages and deliveries, also to clients that call it directly.
CREATE FUNCTION queen_node.note_epochs(of_cluster uuid, seen jsonb)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET least_epoch = greatest(least_epoch, (seen -> number::text)::bigint),
		epochs = epochs || (SELECT jsonb_object_agg(key, greatest(value, epochs -> key)) FROM jsonb_each(seen))
	WHERE cluster = of_cluster AND NOT epochs @> seen
$$;

-- Puts all other copies of this node out of date.
CREATE FUNCTION queen_node.advance_epoch()
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_node.commit_durably();
	UPDATE queen_node.membership SET epoch = queen_node.far_beyond(greatest(epoch, least_epoch)), timeline = queen_node.timeline()
$$;

-- Deletes its copies of buckets that have arrived on other nodes at these times, and makes this copy of the node the current one.
CREATE FUNCTION queen_node.repair(known_epoch bigint, ceded integer[], times timestamptz[], force boolean)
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

-- What the listener of each proxy asks twice a second. obstacle says why calls would wait; epochs are pairs of numbers, each after a space.
CREATE FUNCTION queen_node.ping(OUT obstacle text, OUT epochs text, OUT cluster uuid)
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

CREATE FUNCTION queen_node.read_board(known_total bigint, OUT era bigint, OUT total bigint, OUT digest text)
LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_read_board';

-- Goes with each ping. When mark changes, waiters look again, and the forwarder checks for failovers and abandoned moves.
CREATE FUNCTION queen_node.read_news(known_total bigint, OUT mark text, OUT total bigint, OUT digest text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
	SELECT b.era || concat(' ', (SELECT xmin FROM queen_node.membership), (SELECT date_trunc('second', now()) FROM queen_node.departure)), b.total, b.digest
	INTO mark, total, digest FROM queen_node.read_board(known_total) b;
END
$$;

