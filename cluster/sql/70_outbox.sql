-- The outbox: messages that commit with the caller's transaction on the proxy, and go to their nodes afterwards.
--
-- A node stores each message's token with the push, and so ignores a repetition, however late it comes.

-- Producers may insert only queue, partition, message, headers and job. The partition of a job only chooses its node.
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
	job             jsonb,                  -- options for queen.enqueue_many; null for a log queue
	holds_up        name,                   -- until retry_at, the later rows of its partition: of this role, or '' for all; null for none
	-- raises for an invalid name, which might not fit into the index
	CONSTRAINT outbox_names_check CHECK (queen_cluster.bucket(queue, partition) >= 0)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX outbox_ready_idx ON queen_cluster.outbox (queen_cluster.bucket(queue, partition), id) WHERE retry_at IS NULL;
CREATE INDEX outbox_failed_idx ON queen_cluster.outbox (tenant, queue, partition, holds_up, id) WHERE retry_at IS NOT NULL;
CREATE INDEX outbox_retry_idx ON queen_cluster.outbox (retry_at DESC, id) WHERE retry_at IS NOT NULL;
COMMENT ON TABLE queen_cluster.outbox IS 'Messages and jobs that have not been forwarded yet. queen_cluster.list_outbox says why each one waits.';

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

CREATE FUNCTION queen_proxy.check_job(queue text, message jsonb, priority text, ttl interval, headers jsonb, delay interval, deliver_at timestamptz,
	key text, dedup_key text, on_duplicate text, type text, max_attempts integer, dedup_window interval)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_check_job';
CREATE FUNCTION queen_proxy.check_message(message jsonb, headers jsonb) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_check_message';
CREATE FUNCTION queen_proxy.wake_forwarder() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_wake_forwarder';

CREATE FUNCTION queen_proxy.with_trace(headers jsonb) RETURNS jsonb STABLE
RETURN CASE WHEN current_setting('queen.traceparent') = '' OR headers ? 'traceparent' THEN headers ELSE
	jsonb_strip_nulls(jsonb_build_object('traceparent', current_setting('queen.traceparent'), 'tracestate', nullif(current_setting('queen.tracestate'), '')))
	|| coalesce(headers, '{}') END;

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

CREATE FUNCTION queen_cluster.enqueue_outbox(queue text, message jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL, headers jsonb DEFAULT NULL,
	delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL, key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop',
	type text DEFAULT NULL, max_attempts integer DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_proxy.check_job(queue, message, priority, ttl, headers, delay, deliver_at, key, dedup_key, on_duplicate, type, max_attempts, dedup_window),
		queen_proxy.node_numbers();
	IF on_duplicate = 'error' THEN
		RAISE EXCEPTION 'on_duplicate "error" is not supported in the outbox' USING ERRCODE = 'feature_not_supported',
			DETAIL = 'A duplicate is found only after the commit.', HINT = 'Use "drop" or "replace", or call queen_cluster.enqueue().';
	ELSIF delay > '0' THEN
		deliver_at := clock_timestamp() + make_interval(secs => extract(epoch FROM delay));
	END IF;
	INSERT INTO queen_cluster.outbox (queue, partition, message, headers, job) VALUES (queue,
		CASE num_nonnulls(deliver_at, key, dedup_key, headers -> 'queen_key') WHEN 0 THEN to_hex(floor(random() * 65536)::integer) ELSE 'Default' END,
		message, queen_proxy.with_trace(headers), jsonb_strip_nulls(jsonb_build_object('priority', priority, 'ttl', extract(epoch FROM ttl),
			'deliver_at', deliver_at, 'key', key, 'dedup_key', dedup_key, 'on_duplicate', on_duplicate, 'type', type, 'max_attempts', max_attempts,
			'dedup_window', extract(epoch FROM dedup_window))));
	PERFORM queen_proxy.wake_forwarder();
END
$$;
COMMENT ON FUNCTION queen_cluster.enqueue_outbox IS
'As push_outbox for a job, with the arguments of queen.enqueue. A delay counts from this call. The node applies dedup_key when the job arrives.';

-- The role outside of all functions that run with their owner's rights.
CREATE FUNCTION queen_proxy.caller() RETURNS name STABLE RETURN coalesce(nullif(current_setting('role'), 'none'), session_user);

-- For functions with the owner's rights: the caller's grants of these rights, according to the first node that answers.
CREATE FUNCTION queen_proxy.caller_grants(rights text[])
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

CREATE FUNCTION queen_proxy.admin_grants() RETURNS queen_proxy.list_grants_row[] RETURN queen_proxy.caller_grants('{admin}');

CREATE FUNCTION queen_proxy.manages(name text, grants queen_proxy.list_grants_row[]) RETURNS boolean IMMUTABLE
RETURN EXISTS (SELECT FROM unnest(grants) g WHERE coalesce(g.queue = name, starts_with(name, g.queue_prefix), true));

CREATE FUNCTION queen_proxy.check_manages(queue text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- checks the name
	PERFORM queen_cluster.bucket(queue);
	IF NOT queen_proxy.manages(queue, queen_proxy.admin_grants()) THEN
		RAISE EXCEPTION 'permission denied for the outbox of queue "%"', queue USING ERRCODE = 'insufficient_privilege', HINT = 'That needs queen_cluster.grant_admin().';
	END IF;
END
$$;

-- Of the rows for a node that is away, only the first of each bucket has a last_error.
CREATE FUNCTION queen_proxy.bucket_errors()
RETURNS text[] LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT array_agg((SELECT last_error FROM queen_cluster.outbox WHERE queen_cluster.bucket(queue, partition) = b AND retry_at IS NULL ORDER BY id LIMIT 1) ORDER BY b)
	FROM generate_series(0, 1023) b
$$;

CREATE FUNCTION queen_cluster.count_outbox()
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

CREATE FUNCTION queen_cluster.list_outbox(queue text, after_id bigint DEFAULT NULL, max_rows integer DEFAULT NULL)
RETURNS TABLE (id bigint, role name, partition text, message jsonb, headers jsonb, job jsonb, created_at timestamptz, retry_at timestamptz, last_error text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	SELECT queen_cluster.bucket($1);
	SELECT queen_proxy.check_manages($1) WHERE NOT queen_proxy.manages($1, queen_proxy.caller_grants('{reader}'));
	SELECT queen_proxy.check_max_rows(max_rows) WHERE max_rows IS NOT NULL;
	SELECT id, role, CASE WHEN job IS NULL THEN partition END, message, headers, job, created_at, retry_at,
		coalesce(last_error, (SELECT queen_proxy.bucket_errors())[queen_cluster.bucket(queue, partition) + 1])
	FROM queen_cluster.outbox WHERE tenant = (SELECT queen_proxy.tenant(true)) AND queue = $1 AND id > coalesce(after_id, 0) ORDER BY id LIMIT max_rows
$$;
COMMENT ON FUNCTION queen_cluster.list_outbox(text, bigint, integer) IS
'Returns the messages of a queue that wait in the outbox, the oldest first, with the reason in last_error. For admins and readers of the queue.';

-- RAISE LOG would log the statement, too, with the criteria of an erasure.
CREATE FUNCTION queen_proxy.audit_outbox(queue text, deleted bigint)
RETURNS bigint LANGUAGE C STRICT AS '$libdir/queen', 'queen_audit_outbox';

CREATE FUNCTION queen_cluster.discard_outbox(queue text, ids bigint[])
RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.check_manages($1);
	SELECT queen_proxy.raise_failure('{22004, ids must not be null}') WHERE ids IS NULL;
	WITH gone AS (DELETE FROM queen_cluster.outbox WHERE id = ANY (ids) AND tenant = (SELECT queen_proxy.tenant(true)) AND queue = $1 RETURNING 1)
	SELECT queen_proxy.audit_outbox($1, count(*)) FROM gone
$$;
COMMENT ON FUNCTION queen_cluster.discard_outbox(text, bigint[]) IS
'Deletes these messages of a queue from the outbox, and returns their number. For admins of the queue. One whose node has failed during the call may have arrived all the same.';

