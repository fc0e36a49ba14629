-- Forwarding the outbox, in rounds. No row waits for another one's trouble, unless the order of its partition requires that.
--
-- Each bucket gets its share of a round, and those of a node that is away are not read. A row that its node refuses is parked: it gets a
-- retry_at, which takes it out of its bucket's index. So are the rows that it holds up, when their turn comes.

-- Tokens that the nodes may forget after queen_cluster.outbox_memory.
CREATE TABLE queen_proxy.spent_tokens (
	spent_at        timestamptz NOT NULL,
	tokens          uuid[]      NOT NULL
);
ALTER TABLE queen_proxy.spent_tokens REPLICA IDENTITY FULL;
CREATE INDEX spent_tokens_idx ON queen_proxy.spent_tokens (spent_at);

-- Locked by the one session that forwards. Any role could take an advisory lock.
CREATE TABLE queen_proxy.forwarder_lock ();

CREATE FUNCTION queen_proxy.check_max_rows(max_rows integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (max_rows BETWEEN 1 AND 100000) IS NOT TRUE THEN
		RAISE EXCEPTION 'max_rows % is out of range', max_rows USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 1 and 100000.';
	END IF;
END
$$;

CREATE FUNCTION queen_proxy.flush_wal() RETURNS pg_lsn LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_flush_wal';

-- A commit is visible before it is safe if its session has lowered synchronous_commit, or if its wait was cancelled. This makes those safe that precede
-- this transaction's last write. Returns false if the synchronous standbys do not confirm that in time.
-- It waits for them only if a commit of this session would.
CREATE FUNCTION queen_proxy.make_durable()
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

-- Sends rows of one queue, kind and role, and deletes them. Returns their tokens. patience is the node's lock_timeout.
-- The SET clauses restore role and tenant.
CREATE FUNCTION queen_proxy.send_batch(node integer, ids bigint[], patience text)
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

-- A message that is itself to blame would hold up its partition for ever, and a role's trouble is not that of other roles.
CREATE FUNCTION queen_proxy.park(ids bigint[], state text, error text)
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

-- Parks the rows that an earlier one holds up, and returns the others.
CREATE FUNCTION queen_proxy.park_followers(ids bigint[])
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

-- Sends these rows, or parks those that are to blame. must_stop: some are neither sent nor parked, so the later ones of their queue must wait.
CREATE FUNCTION queen_proxy.forward_rows(node integer, ids bigint[], deadline timestamptz, OUT spent uuid[], OUT must_stop boolean)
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
		IF queen_proxy.is_refusal(error) THEN
			-- as for any invalid message, the others of its batch go on
			state := '22000';
		ELSIF state IN ('08001', '08006', '55000', 'QN005') THEN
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

-- The buckets that have rows which are not parked, each with the first of them.
CREATE FUNCTION queen_proxy.waiting_buckets(OUT bucket integer, OUT id bigint)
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

-- Reads the map again, and says why the rows of buckets without a node wait.
CREATE FUNCTION queen_proxy.mark_stranded()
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

-- Locks the rows of a round, which are the first of their buckets. has_new: some have never failed.
CREATE FUNCTION queen_proxy.choose_rows(max_rows integer, OUT ids bigint[], OUT has_new boolean)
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

CREATE FUNCTION queen_proxy.forget_spent_tokens()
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

-- The table is mostly empty, and its statistics say so even when it is not.
CREATE FUNCTION queen_cluster.forward_outbox(max_rows integer DEFAULT 1000)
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

