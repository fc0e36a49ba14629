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
	ELSIF current_setting('queen.traceparent') <> '' AND headers -> 'traceparent' IS NULL THEN
		headers := jsonb_strip_nulls(jsonb_build_object('traceparent', current_setting('queen.traceparent'),
			'tracestate', nullif(current_setting('queen.tracestate'), ''))) || coalesce(headers, '{}');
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

