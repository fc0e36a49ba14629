-- What a node does with the messages of outboxes (70_outbox.sql).

-- Those that have arrived, until their proxy says that not even its backups will send them again.
CREATE TABLE queen_node.forwarded (
	token           uuid        PRIMARY KEY,
	bucket          integer     NOT NULL,
	added_in        xid8        NOT NULL DEFAULT pg_current_xact_id()   -- lets a move copy most tokens before it freezes their buckets
);
CREATE INDEX forwarded_added_idx ON queen_node.forwarded (added_in);

-- Returns the tokens that are new. Unless may_create, a missing queue raises QN006 later in this transaction.
CREATE FUNCTION queen_node.claim_tokens(queue text, partitions text[], tokens uuid[], are_jobs boolean, may_create boolean)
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

-- Messages of one queue, all or none. jobs has the options of each, or only nulls for a log queue.
CREATE FUNCTION queen_node.accept_outbox(queue text, partitions text[], tokens uuid[], messages jsonb[], headers jsonb[], jobs jsonb[], may_create boolean,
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

CREATE FUNCTION queen_node.forget_tokens(tokens uuid[])
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	DELETE FROM queen_node.forwarded WHERE token = ANY (tokens)
$$;

