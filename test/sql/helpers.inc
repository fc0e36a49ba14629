\set ECHO none
-- What every regression test begins with. \set topic NAME comes before: the test's own schema test_NAME, first in the
-- search path, holds these helpers and whatever the test makes, so that tests run side by side in one database.
--
-- Nothing that differs from run to run is printed: ids and times are compared, or masked.
--
-- No result may depend on the speed of the machine. Whatever must not end lasts an hour or more, and a test ends it by
-- moving the stored times. A computed time is compared with clock readings taken before and after it.
\pset null '(null)'
\set schema test_ :topic
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS queen;
RESET client_min_messages;
SET intervalstyle = postgres;
CREATE SCHEMA :schema;
SET search_path = :schema;

-- Uuids and times out of a text.
CREATE FUNCTION masked(what text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT regexp_replace(what, '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}', '<uuid>', 'g')
$$;

-- Run a statement; answer "ok", or the SQLSTATE, message, detail and hint of its error, one line each.
CREATE FUNCTION attempt(statement text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
	message text;
	detail text;
	hint text;
BEGIN
	EXECUTE statement;
	RETURN NEXT 'ok';
EXCEPTION WHEN OTHERS THEN
	GET STACKED DIAGNOSTICS message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
	RETURN NEXT left(masked(format('%s: %s', SQLSTATE, message)), 160);
	IF detail <> '' THEN
		RETURN NEXT masked(format('  detail: %s', detail));
	END IF;
	IF hint <> '' THEN
		RETURN NEXT masked(format('  hint: %s', hint));
	END IF;
END
$$;

-- The same for several statements, with each.
CREATE FUNCTION attempts(VARIADIC statements text[]) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
	statement text;
BEGIN
	FOREACH statement IN ARRAY statements LOOP
		RETURN NEXT left('=> ' || statement, 160);
		RETURN QUERY SELECT attempt(statement);
	END LOOP;
END
$$;

-- Messages of a partition as they are in the log: "0=payload 1=payload".
CREATE FUNCTION stored(queue text, partition text DEFAULT 'Default') RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(format('%s=%s', m.msg_offset, coalesce(m.message::text, m.payload::text)), ' ' ORDER BY m.ordinality), '')
	FROM queen.peek(stored.queue, stored.partition, max_messages => 10000) WITH ORDINALITY m
$$;

-- How many partitions a queue of the session's tenant has.
CREATE FUNCTION partition_count(queue text) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM queen.log_partitions JOIN queen.queues q USING (log_id)
	WHERE q.name = partition_count.queue AND q.tenant = coalesce(nullif(current_setting('queen.tenant'), ''), '00000000-0000-0000-0000-000000000000')::uuid
$$;

-- What the last take() took.
CREATE TABLE taken (ordinality bigint, LIKE queen.message);

-- Has the log groups, but not this one?
CREATE FUNCTION lacks_group(queue text, consumer_group text) RETURNS boolean LANGUAGE sql SECURITY DEFINER AS $$
	SELECT bool_and(g.name <> consumer_group) FROM queen.log_groups g JOIN queen.queues q USING (queue_id)
	WHERE q.name = queue AND q.tenant = coalesce(nullif(current_setting('queen.tenant'), ''), '00000000-0000-0000-0000-000000000000')::uuid
$$;

-- Take messages for an hour and keep them; answer them in the order in which they came. Subscribes where a pop would not.
CREATE FUNCTION take(queue text, consumer_group text DEFAULT 'default', max_messages integer DEFAULT 1,
	only_partition text DEFAULT NULL, max_partitions integer DEFAULT 1, auto_ack boolean DEFAULT false)
RETURNS TABLE (partition text, msg_offset bigint, message jsonb, attempt integer) LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
	IF lacks_group(take.queue, take.consumer_group) THEN
		PERFORM queen.subscribe(take.queue, take.consumer_group);
	END IF;
	DELETE FROM taken;
	INSERT INTO taken
	SELECT m.ordinality, m.queue, m.partition, m.msg_offset, m.message_id, m.message, m.payload, m.headers, m.enqueued_at,
		m.attempt, m.consumer_group, m.lease, m.lease_until
	FROM queen.pop(take.queue, take.consumer_group, take.max_messages, queen.optional(take.only_partition), take.max_partitions,
		CASE WHEN NOT take.auto_ack THEN interval '1 hour' END, take.auto_ack) WITH ORDINALITY m;
	RETURN QUERY SELECT t.partition, t.msg_offset, t.message, t.attempt FROM taken t ORDER BY t.ordinality;
END
$$;

-- The lease of what was taken last (of that partition).
CREATE FUNCTION lease(of_partition text DEFAULT NULL) RETURNS uuid LANGUAGE sql AS $$
	SELECT DISTINCT t.lease FROM taken t WHERE of_partition IS NULL OR t.partition = of_partition
$$;

-- Cursors of a queue with names instead of ids.
CREATE VIEW cursors AS
SELECT q.name AS queue, p.name AS partition, g.name AS consumer_group, c.*
FROM queen.log_cursors c
JOIN queen.log_partitions p USING (partition_id)
JOIN queen.log_groups g USING (group_id)
JOIN queen.queues q ON q.queue_id = g.queue_id;

-- As if the time of all leases, and all delays, of a queue were over.
CREATE FUNCTION time_passes(of_queue text) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.log_cursors c SET
		lease_until = c.lease_until - interval '1 day' * 366,
		blocked_until = c.blocked_until - interval '1 day' * 366
	FROM cursors v
	WHERE v.queue = of_queue AND (v.partition_id, v.group_id, v.era) = (c.partition_id, c.group_id, c.era)
$$;

-- Was this time computed by adding the duration to the clock, at some moment since "began"?
CREATE FUNCTION ends_in(ends timestamptz, duration interval, began timestamptz DEFAULT statement_timestamp()) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
	RETURN ends BETWEEN began + duration AND clock_timestamp() + duration;
END
$$;

-- Poll until the queue delivers a message, and tell whether it came before its time.
CREATE FUNCTION take_when_due(queue text, due timestamptz, OUT msg_offset bigint, OUT attempt integer, OUT early boolean)
LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..6000 LOOP
		SELECT t.msg_offset, t.attempt INTO msg_offset, attempt FROM take(queue) t;
		EXIT WHEN FOUND;
		PERFORM pg_sleep(0.01);
	END LOOP;
	early := clock_timestamp() < due;
END
$$;

SELECT current_setting('shared_preload_libraries') ~ 'queen' AS preloaded \gset
\set ECHO all
