\set ECHO none
-- What the tests of flows share. A job's message is its name.
\pset null ''
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
CREATE TABLE jobs (name text PRIMARY KEY, queue text, id uuid, receipt uuid);
CREATE FUNCTION id(text) RETURNS uuid LANGUAGE sql AS 'SELECT id FROM jobs WHERE name = $1';
CREATE FUNCTION receipt(text) RETURNS uuid LANGUAGE sql AS 'SELECT receipt FROM jobs WHERE name = $1';
CREATE FUNCTION remember(name text, queue text, id uuid, receipt uuid DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	INSERT INTO jobs VALUES ($1, $2, $3, $4) ON CONFLICT (name) DO UPDATE SET queue = $2, id = $3, receipt = $4 RETURNING jobs.name
$$;

-- From an object with the further fields of each name.
CREATE FUNCTION array_of(queue text, spec json) RETURNS jsonb LANGUAGE sql AS $$
	SELECT coalesce(jsonb_agg(jsonb_build_object('queue', queue, 'name', key, 'message', key) || value::jsonb), '[]') FROM json_each(spec)
$$;
CREATE FUNCTION flow(queue text, spec json) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(remember(name, f.queue, message_id), ' ') FROM queen.enqueue_flow(array_of($1, $2)) f
$$;
CREATE FUNCTION children(parent text, step text, spec json, options jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(remember(name, queue, message_id) || CASE WHEN duplicate THEN ' again' ELSE '' END, ' ')
	FROM queen.enqueue_children(id($1), receipt($1), $2, array_of(NULL, $3), $4)
$$;

-- Have the ends so far counted.
CREATE FUNCTION settle() RETURNS json LANGUAGE sql AS $$SELECT queen.worker_take(NULL, '{}', slots => 0)$$;

CREATE FUNCTION start(queue text, most int DEFAULT 100) RETURNS text LANGUAGE sql AS $$
	SELECT settle();
	SELECT coalesce(string_agg(remember(message #>> '{}', $1, message_id, receipt), ' ' ORDER BY message), 'nothing') FROM queen.dequeue($1, $2, '1 h')
$$;
CREATE FUNCTION complete(text, jsonb DEFAULT NULL) RETURNS boolean LANGUAGE sql AS 'SELECT queen.complete(id($1), receipt($1), $2)';
CREATE FUNCTION fail(text) RETURNS boolean LANGUAGE sql AS $$SELECT queen.fail(id($1), receipt($1), 'broken')$$;
CREATE FUNCTION save(text, text, jsonb DEFAULT NULL) RETURNS boolean LANGUAGE sql AS 'SELECT queen.save_step(id($1), receipt($1), $2, $3)';
CREATE FUNCTION await(text, text, interval DEFAULT NULL, jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(' ', outcome, coalesce(
		(SELECT string_agg(concat_ws(':', j->>'name', j->>'state', j->>'result'), ' ') FROM jsonb_array_elements(result->'jobs') j), result::text))
	FROM queen.await_step(id($1), receipt($1), $2, $3, $4)
$$;
CREATE FUNCTION signal(text, text, jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS 'SELECT queen.signal_job(queue, id, $2, $3) FROM jobs WHERE name = $1';
CREATE FUNCTION job(text) RETURNS queen.job LANGUAGE sql AS $$
	SELECT settle();
	SELECT j FROM jobs, queen.get_job(queue, id) j WHERE name = $1
$$;
CREATE FUNCTION state(text) RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(': ', coalesce(state, 'absent'), CASE state WHEN 'waiting' THEN wait_reason WHEN 'dead' THEN masked(last_error) END) FROM job($1)
$$;
CREATE FUNCTION steps(text, jsonb DEFAULT NULL) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT settle();
	SELECT concat_ws(' ', step, kind, s.name, s.queue, state, result, completed || '/' || ended || '/' || total)
	FROM jobs j, queen.list_steps(j.queue, id, $2) s WHERE j.name = $1
$$;
CREATE FUNCTION grow_old(name text, by interval) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.job_steps SET deadline = deadline - by WHERE job_id = (SELECT id($1));
	UPDATE queen.dead_letters SET dead_at = dead_at - by WHERE message_id = (SELECT id($1));
	UPDATE queen.messages SET enqueued_at = enqueued_at - by, expires_at = expires_at - by, visible_at = visible_at - by, delivered_at = delivered_at - by
	WHERE message_id = (SELECT id($1));
$$;
\set ECHO all
