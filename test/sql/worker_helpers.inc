\set ECHO none
-- For the tests of the workers' protocol; helpers.inc comes first. Deliveries are named by their message, or their partition.
\pset format unaligned
\pset tuples_only on
\pset null ''
\set SHOW_CONTEXT never

CREATE TABLE held (name text PRIMARY KEY, delivery jsonb);
GRANT USAGE ON SCHEMA :schema TO PUBLIC;
GRANT ALL ON held TO PUBLIC;

CREATE FUNCTION worker() RETURNS uuid RETURN md5(current_schema)::uuid;

-- Keep the deliveries of a result, and print them as "name/attempt" with their flags.
CREATE FUNCTION hold(result json) RETURNS text LANGUAGE sql AS $$
	WITH kept AS (
		INSERT INTO held SELECT coalesce(d ->> 'partition', d ->> 'message', d ->> 'payload'), d FROM jsonb_array_elements(result::jsonb -> 'deliveries') d
		ON CONFLICT (name) DO UPDATE SET delivery = excluded.delivery RETURNING name, delivery d)
	SELECT coalesce(string_agg(concat(name, '@' || (d ->> 'offset'), '+' || jsonb_array_length(d -> 'ids'), '/', d ->> 'attempt',
		(SELECT string_agg(' ' || flag, '') FROM unnest('{is_last, after_crash, alone_ms}'::text[]) flag WHERE d ? flag)), ', ' ORDER BY name), '-')
	FROM kept
$$;

CREATE FUNCTION work(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL) RETURNS text
RETURN hold(queen.worker_take(worker(), ARRAY[queue], ARRAY[consumer_group], 100, options => options));

-- Reports have the name of a delivery in "on", and "send" as an array.
CREATE FUNCTION reports(VARIADIC reports jsonb[]) RETURNS json LANGUAGE sql AS $$
	SELECT json_agg(r - 'on' || jsonb_strip_nulls(jsonb_build_object('id', delivery -> 'id', 'lease', delivery -> 'lease', 'send', r ->> 'send')) ORDER BY n)
	FROM unnest(reports) WITH ORDINALITY u (r, n) LEFT JOIN held ON name = r ->> 'on'
$$;

-- Delays are rounded to minutes, since that of a log is read from the clock.
CREATE FUNCTION report(VARIADIC reports jsonb[]) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', a ->> 'status', round(coalesce(a ->> 'delay_ms', a ->> 'lease_ms')::numeric / 60000) || ' min', a ->> 'sqlstate', a ->> 'error')
	FROM json_array_elements(queen.worker_report(worker(), reports(VARIADIC reports)) -> 'answers') a
$$;

CREATE FUNCTION jobs(queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', message, state, attempts || '/' || max_attempts, last_error, '=> ' || result::text)
	FROM queen.list_jobs(queue, 'ready,scheduled,running,retrying,dead,completed,cancelled') ORDER BY 1
$$;

CREATE FUNCTION new_queue(queue text, jobs integer, options jsonb DEFAULT '{}') RETURNS void LANGUAGE sql AS $$
	SELECT queen.create_queue(queue, 'work', '{"visibility_timeout": "1 h", "retry_delay": "2 h"}' || options);
	SELECT count(queen.enqueue(queue, to_jsonb(n))) FROM generate_series(1, jobs) n;
$$;

-- As if all leases and delays of a work queue had ended.
CREATE FUNCTION grow_old(queue text) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages m SET enqueued_at = m.enqueued_at - by, visible_at = m.visible_at - by, delivered_at = m.delivered_at - by
	FROM queen.queues q, CAST('5 h' AS interval) by WHERE q.name = queue AND q.log_id = m.log_id
$$;
\set ECHO all
