-- Orders whose jobs wait for something of each kind, and what their handlers must have seen in the end.
SELECT queen.create_queue('orders', 'work', '{"keep_finished": "1 hour", "retry_delay": "1 hour"}');
SELECT queen.create_queue('parts', 'work', '{"visibility_timeout": "1 hour"}');

-- Plain JSON that a step, a signal or a child has given, of which most looks as if it stood for something else.
CREATE TABLE samples (id serial, value jsonb);
INSERT INTO samples (value) VALUES
    ('{"total": 9.9, "day": "2001-02-03", "lines": [1, null, true]}'),
    ('{"$queen": "date", "value": "2001-02-03"}'),
    ('{"$queen": "typed", "step": "quote", "value": {"$queen": "Decimal", "value": "9.90"}}'),
    ('{"$queen": "ruby/decimal", "value": "9.90", "currency": "EUR"}'),
    ('{"$$queen": 1}'),
    ('{"_aj_serialized": "ActiveJob::Serializers::SymbolSerializer", "value": "paid"}'),
    ('{"_aj_symbol_keys": ["state"], "state": "paid"}'),
    ('{"error": "OutOfStock: no blue ones"}');
CREATE FUNCTION samples() RETURNS jsonb RETURN (SELECT jsonb_agg(value ORDER BY id) FROM samples);

CREATE TABLE orders (name text, batch text, kind text, job uuid);
CREATE TABLE trail (name text, what text, value jsonb);
CREATE FUNCTION note(name text, what text, value text DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
    INSERT INTO trail VALUES ($1, $2, $3::jsonb) RETURNING what
$$;

CREATE FUNCTION message(name text) RETURNS jsonb RETURN CASE :'language'
    WHEN 'django' THEN jsonb_build_object('task', '__main__.fulfil', 'args', ARRAY[name])
    WHEN 'rails' THEN jsonb_build_object('job_class', 'FulfilJob', 'arguments', ARRAY[name])
    ELSE to_jsonb(name) END;

-- Each order gets a signal before its job has begun. The kind "again" waits twice for one name.
CREATE PROCEDURE place(batch text) LANGUAGE sql AS $$
    INSERT INTO orders
    SELECT name, batch, kind, queen.enqueue('orders', message(name))
    FROM unnest('{signal, sleep, children, again}'::text[]) kind, concat(kind, ' ', batch) name;
    SELECT queen.signal_job('orders', job, 'early#2', samples()) FROM orders WHERE orders.batch = $1;
$$;

CREATE VIEW jobs AS SELECT name, batch, kind, job, state, last_error FROM orders, queen.get_job('orders', job);

-- Completes one of each order's two children, and keeps the other running.
CREATE TABLE held (name text, message_id uuid, receipt uuid);
CREATE PROCEDURE check_waiting() LANGUAGE plpgsql AS $$
DECLARE
    wrong text := (SELECT string_agg(jobs::text, E'\n') FROM jobs WHERE state <> 'waiting');
    part queen.delivery;
BEGIN
    ASSERT wrong IS NULL, E'these jobs do not wait:\n' || wrong;
    FOR part IN SELECT * FROM queen.dequeue('parts', 100) LOOP
        IF EXISTS (SELECT FROM held WHERE name = part.message ->> 0) THEN
            PERFORM queen.complete(part.message_id, part.receipt, samples());
        ELSE
            INSERT INTO held VALUES (part.message ->> 0, part.message_id, part.receipt);
        END IF;
    END LOOP;
END $$;

CREATE TABLE ended (batch text);
CREATE PROCEDURE end_waits(batch text) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO ended VALUES (batch);
    PERFORM queen.signal_job('orders', job, 'approval', samples()) FROM orders o WHERE o.batch = $1 AND kind IN ('signal', 'again');
    PERFORM queen.signal_job('orders', job, 'approval', '"second"', '{"keep": true}') FROM orders o WHERE o.batch = $1 AND kind = 'again';
    PERFORM queen.run_job('orders', job) FROM orders o WHERE o.batch = $1 AND kind = 'sleep';
    PERFORM queen.complete(message_id, receipt, samples()) FROM held JOIN orders o USING (name) WHERE o.batch = $1;
END $$;

CREATE PROCEDURE await_wakeups() LANGUAGE plpgsql AS $$
BEGIN
    WHILE EXISTS (SELECT FROM jobs JOIN ended USING (batch) WHERE state = 'waiting') LOOP
        COMMIT;
        PERFORM pg_sleep(0.02);
    END LOOP;
END $$;

-- Each step's work was done once, and the last step has seen all values as they were given.
CREATE PROCEDURE check_finished(batch text) LANGUAGE plpgsql AS $$
DECLARE
    it jobs;
    wanted jsonb;
    done jsonb;
BEGIN
    FOR it IN SELECT * FROM jobs WHERE jobs.batch = $1 LOOP
        ASSERT it.state = 'completed', it::text;
        wanted := jsonb_build_array(jsonb_build_array('approval#2', NULL), jsonb_build_array('ship', jsonb_build_object(
            'steps', samples(), 'named', 'approval#2', 'early', samples(), 'waited', CASE it.kind
                WHEN 'signal' THEN jsonb_build_array(samples())
                WHEN 'again' THEN jsonb_build_array(samples(), 'second')
                WHEN 'children' THEN jsonb_build_array(samples(), samples())
                ELSE '[]' END)));
        done := (SELECT jsonb_agg(jsonb_build_array(what, value) ORDER BY what) FROM trail WHERE name = it.name);
        ASSERT done = wanted, format(E'%s has done\n%s, not\n%s', it.name, done, wanted);
    END LOOP;
END $$;

CREATE FUNCTION fulfil(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    name text := job.message ->> 0;
    kind text := split_part(name, ' ', 1);
    steps jsonb := '[]';
    waited jsonb := '[]';
    sample samples;
    wait record;
BEGIN
    FOR sample IN SELECT * FROM samples ORDER BY id LOOP
        PERFORM queen.save_step(job.message_id, job.receipt, 'sample ' || sample.id, sample.value);
        steps := steps || jsonb_build_array((queen.await_step(job.message_id, job.receipt, 'sample ' || sample.id)).result);
    END LOOP;
    IF queen.save_step(job.message_id, job.receipt, 'approval#2', '"approval#2"') THEN PERFORM note(name, 'approval#2'); END IF;
    IF kind = 'sleep' THEN
        wait := queen.await_step(job.message_id, job.receipt, 'trial', '7 days', '{"sleep": true}');
    ELSIF kind = 'children' THEN
        PERFORM queen.enqueue_children(job.message_id, job.receipt, 'parts', jsonb_agg(jsonb_build_object('queue', 'parts', 'message', name)))
        FROM generate_series(1, 2);
        wait := queen.await_step(job.message_id, job.receipt, 'parts');
        waited := jsonb_path_query_array(wait.result, '$.jobs[*].result');
    ELSE
        wait := queen.await_step(job.message_id, job.receipt, 'approval');
        waited := jsonb_build_array(wait.result);
    END IF;
    IF kind = 'again' AND wait.outcome <> 'waiting' THEN
        wait := queen.await_step(job.message_id, job.receipt, 'approval', NULL, '{"round": 2}');
        waited := waited || jsonb_build_array(wait.result);
    END IF;
    IF wait.outcome <> 'waiting' AND queen.save_step(job.message_id, job.receipt, 'ship') THEN
        PERFORM note(name, 'ship', jsonb_build_object('steps', steps, 'waited', waited,
            'named', (queen.await_step(job.message_id, job.receipt, 'approval#2')).result,
            'early', (queen.await_step(job.message_id, job.receipt, 'early#2')).result)::text);
    END IF;
END $$;
