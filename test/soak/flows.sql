-- Random flows that record what they do and see, and the rules for that history. For test/t/312_flow_history.pl.
CREATE SCHEMA flowed;

-- A plan lists the kinds of a job's steps. A step's name is its position. Only victims are cancelled, lest that hide a hang.
CREATE TABLE flowed.jobs (job uuid PRIMARY KEY, queue text, plan text[], seed float8, depth integer, is_victim boolean);
CREATE TABLE flowed.links (job uuid, step text, need uuid, is_strict boolean, PRIMARY KEY (job, step, need));

-- Planned with their job. The answer is that of queen.signal_job.
CREATE TABLE flowed.signals (job uuid, step text, is_early boolean, answer text, PRIMARY KEY (job, step));
CREATE INDEX ON flowed.signals (job) WHERE answer IS NULL;

-- The step 'done' commits with the completion. No unique index: it would turn a doubled effect into a failed attempt.
CREATE TABLE flowed.effects (job uuid, step text);
CREATE INDEX ON flowed.effects (job, step);

-- Each answer of queen.await_step, with the needs whose last effect had not committed by then.
CREATE TABLE flowed.seen (job uuid, step text, outcome text, result jsonb, undone uuid[]);

-- What an operator did: cancelled, deleted, retried, or excused, which is to run a job that has lost a need.
CREATE TABLE flowed.acts (job uuid, act text);
CREATE INDEX ON flowed.acts (job);

CREATE TABLE flowed.crowds (job uuid, running bigint);

-- If this were inlined, it would share its number with an ORDER BY random().
CREATE FUNCTION flowed.one_of(VARIADIC choices text[]) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	RETURN choices[1 + floor(random() * cardinality(choices))];
END $$;

-- ---- the application ----

-- Adds a graph of up to five jobs: a flow, or the children of a running job. It depends on the seed alone.
CREATE FUNCTION flowed.add_graph(seed float8, depth integer, parent queen.delivery DEFAULT NULL, step text DEFAULT NULL)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	graph jsonb = '[]';
	needs text[];
	on_failure text;
	ids uuid[];
BEGIN
	PERFORM setseed(seed);
	FOR n IN 1 .. floor(random() * 6) LOOP
		needs = ARRAY(SELECT i::text FROM generate_series(1, n - 1) i WHERE random() < 0.45);
		graph = graph || jsonb_build_object('name', n::text, 'queue', flowed.one_of('keyed', 'limited', 'polled'),
			'key', flowed.one_of('a', 'b', 'c', NULL), 'priority', flowed.one_of('high', 'medium'),
			'delay', CASE WHEN random() < 0.1 THEN 0.05 END,
			'needs', needs, 'on_failure', CASE WHEN needs <> '{}' THEN flowed.one_of('wait', 'run') END,
			'message', jsonb_build_object('seed', random(), 'depth', depth, 'is_victim', random() < 0.08, 'plan', ARRAY(
				SELECT flowed.one_of('save', 'save', 'sleep', 'signal', 'race', 'race', flowed.one_of('raise', 'die'),
					CASE WHEN depth < 2 THEN 'children' ELSE 'save' END)
				FROM generate_series(1, floor(random() * 4)::integer))));
	END LOOP;
	on_failure = flowed.one_of('wait', 'run');
	IF step IS NULL THEN
		ids = ARRAY(SELECT message_id FROM queen.enqueue_flow(graph));
	ELSE
		ids = ARRAY(SELECT message_id FROM queen.enqueue_children(parent.message_id, parent.receipt, step, graph,
			jsonb_build_object('on_failure', on_failure)) WHERE NOT duplicate);
		INSERT INTO flowed.links SELECT parent.message_id, step, unnest(ids), on_failure = 'wait';
		INSERT INTO flowed.effects SELECT parent.message_id, step WHERE ids <> '{}';
	END IF;
	FOR n IN 1 .. cardinality(ids) LOOP
		INSERT INTO flowed.jobs SELECT * FROM jsonb_populate_record(NULL::flowed.jobs,
			graph[n - 1]['message'] || jsonb_build_object('job', ids[n], 'queue', graph[n - 1]['queue']));
		INSERT INTO flowed.links SELECT ids[n], 'needs', ids[need::integer], graph[n - 1] ->> 'on_failure' = 'wait'
		FROM jsonb_array_elements_text(graph[n - 1]['needs']) need;
		INSERT INTO flowed.signals SELECT job, p.step, random() < 0.3 FROM flowed.planned p WHERE job = ids[n] AND kind IN ('signal', 'race');
	END LOOP;
END $$;

CREATE VIEW flowed.planned AS SELECT job, n::text AS step, kind FROM flowed.jobs, unnest(plan) WITH ORDINALITY p (kind, n);

-- Runs a step of the plan, or for 0 reads the needs. Returns whether the delivery goes on.
CREATE FUNCTION flowed.run_step(d queen.delivery, n integer) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	j flowed.jobs = jsonb_populate_record(NULL::flowed.jobs, d.message);
	kind text = coalesce(j.plan[n], 'needs');
	name text = CASE n WHEN 0 THEN 'needs' ELSE n::text END;
	answer record;
BEGIN
	IF kind = 'raise' AND d.attempt = 1 THEN
		RAISE 'planned failure';
	ELSIF kind = 'die' AND NOT EXISTS (SELECT FROM flowed.acts WHERE job = d.message_id) THEN
		PERFORM queen.fail(d.message_id, d.receipt, 'planned death');
		RETURN false;
	ELSIF kind IN ('raise', 'die') THEN
		RETURN true;
	ELSIF kind = 'children' THEN
		PERFORM flowed.add_graph(j.seed / n, j.depth + 1, d, name);
	ELSIF kind = 'save' THEN
		IF queen.save_step(d.message_id, d.receipt, name, to_jsonb(d.message_id || name)) THEN
			INSERT INTO flowed.effects VALUES (d.message_id, name);
		END IF;
	END IF;
	-- a job that has started too early must not make up for that by waiting
	answer = queen.await_step(d.message_id, d.receipt, name, CASE WHEN kind IN ('sleep', 'race') THEN j.seed * interval '60 ms' END,
		jsonb_build_object('sleep', kind = 'sleep', 'wait', kind NOT IN ('needs', 'save')));
	PERFORM flowed.linger();
	IF answer.outcome IN ('waiting', 'lost') THEN
		RETURN false;
	END IF;
	INSERT INTO flowed.seen VALUES (d.message_id, name, answer.outcome, answer.result, ARRAY(
		SELECT need FROM flowed.links WHERE (job, step) = (d.message_id, name)
			AND NOT EXISTS (SELECT FROM flowed.effects WHERE (job, step) = (need, 'done'))));
	RETURN true;
END $$;

-- Gives the others time to meet this transaction's locks.
CREATE FUNCTION flowed.linger() RETURNS void LANGUAGE sql AS $$ SELECT pg_sleep(random() * 0.04) WHERE random() < 0.05 $$;

-- All steps of a delivery commit together.
CREATE FUNCTION flowed.handle(d queen.delivery) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
	IF d.queue = 'limited' THEN
		-- queen.count_jobs would add the deliveries that began after its snapshot
		INSERT INTO flowed.crowds SELECT d.message_id, count(*) FROM queen.messages JOIN queen.queues USING (log_id)
		WHERE name = d.queue AND receipt IS NOT NULL AND visible_at > clock_timestamp();
	END IF;
	FOR n IN 0 .. jsonb_array_length(d.message -> 'plan') LOOP
		IF NOT flowed.run_step(d, n) THEN
			RETURN NULL;
		END IF;
	END LOOP;
	INSERT INTO flowed.effects VALUES (d.message_id, 'done');
	RETURN to_jsonb(d.message_id);
END $$;

-- Each step commits by itself, some after a rollback.
CREATE PROCEDURE flowed.work() LANGUAGE plpgsql AS $$
DECLARE
	d queen.delivery;
	goes_on boolean;
	n integer = 0;
BEGIN
	SELECT * INTO d FROM queen.dequeue('polled', visibility => '2 s');
	goes_on = FOUND;
	COMMIT;
	WHILE goes_on AND n <= jsonb_array_length(d.message -> 'plan') LOOP
		BEGIN
			goes_on = flowed.run_step(d, n);
		EXCEPTION WHEN raise_exception OR SQLSTATE 'QN001' THEN
			goes_on = false;
			BEGIN
				PERFORM queen.retry(d.message_id, d.receipt, error => SQLERRM);
			EXCEPTION WHEN SQLSTATE 'QN001' THEN
				NULL;
			END;
		END;
		-- not by random(), which a repeated step seeds in the same way
		IF gen_random_uuid()::text LIKE '0%' THEN
			ROLLBACK;
			goes_on = true;
		ELSE
			COMMIT;
			n = n + 1;
		END IF;
	END LOOP;
	IF goes_on AND (SELECT * FROM queen.complete_batch(ARRAY[d.message_id], ARRAY[d.receipt], ARRAY[to_jsonb(d.message_id)])) THEN
		INSERT INTO flowed.effects VALUES (d.message_id, 'done');
		PERFORM flowed.linger();
	END IF;
END $$;

-- By queen's own account, so that a lost job ends the wait and is reported.
CREATE VIEW flowed.pending (job) AS
SELECT message_id FROM queen.messages UNION ALL SELECT message_id FROM queen.log_timers UNION ALL SELECT message_id FROM queen.dead_letters;

CREATE FUNCTION flowed.send() RETURNS void LANGUAGE sql AS $$
	SELECT flowed.add_graph(random(), 0) WHERE (SELECT count(*) FROM flowed.pending) < 80 $$;

CREATE FUNCTION flowed.signal() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	s record;
BEGIN
	FOR s IN SELECT job, step, (SELECT queue FROM flowed.jobs WHERE job = g.job) FROM flowed.signals g
		WHERE answer IS NULL AND (is_early OR job NOT IN (TABLE flowed.pending)
			OR EXISTS (SELECT FROM queen.job_steps WHERE (job_id, step) = (g.job, g.step)))
		ORDER BY random() LIMIT 1 FOR UPDATE SKIP LOCKED
	LOOP
		UPDATE flowed.signals SET answer = queen.signal_job(s.queue, job, step, to_jsonb(job || step), '{"missing_ok": true}') WHERE (job, step) = (s.job, s.step);
	END LOOP;
END $$;

-- ---- the operator ----

CREATE FUNCTION flowed.cancel() RETURNS void LANGUAGE sql AS $$
	INSERT INTO flowed.acts SELECT job, 'cancelled'
	FROM (SELECT * FROM flowed.jobs JOIN flowed.pending USING (job) WHERE is_victim ORDER BY random() LIMIT 1) j
	WHERE queen.cancel_job(queue, job, force => random() < 0.3) LIKE 'cancel%' $$;

-- The lock keeps queen.run_job from ending the wait of a job that another call has just revived.
CREATE FUNCTION flowed.revive() RETURNS void LANGUAGE sql SET client_min_messages = error AS $$
	SELECT pg_advisory_xact_lock(1);
	INSERT INTO flowed.acts
	SELECT message_id, CASE WHEN way = 'delete' THEN 'deleted' WHEN way = 'run' AND error LIKE 'a job that it needs%' THEN 'excused' ELSE 'retried' END
	FROM (SELECT *, flowed.one_of('run', 'retry', 'retry', 'delete') AS way
		FROM queen.dead_letters ORDER BY random() LIMIT 1) d
	WHERE 0 < CASE way
		WHEN 'run' THEN (queen.run_job(queue, message_id) IN ('ready', 'waiting'))::integer
		WHEN 'retry' THEN queen.retry_dead(queue, containing => message, since => dead_at, before => dead_at + '1 us')
		ELSE queen.delete_dead(queue, containing => message, since => dead_at, before => dead_at + '1 us') END $$;

-- One turn of a client. The seed is between 0 and 1.
CREATE PROCEDURE flowed.take_turn(seed float8, sends boolean) LANGUAGE plpgsql AS $$
DECLARE
	dice float8;
BEGIN
	PERFORM setseed(seed);
	dice = random();
	CASE
		WHEN dice < 0.4 THEN CALL flowed.work(); RETURN;
		WHEN dice < 0.75 THEN PERFORM flowed.signal();
		WHEN dice < 0.85 THEN PERFORM flowed.revive();
		WHEN dice < 0.87 THEN PERFORM flowed.cancel();
		ELSE PERFORM flowed.send() WHERE sends;
	END CASE;
	PERFORM flowed.linger();
	IF random() < 0.1 THEN
		ROLLBACK;
	END IF;
END $$;

-- ---- the rules ----

CREATE VIEW flowed.done AS SELECT job FROM flowed.effects WHERE step = 'done';

CREATE RECURSIVE VIEW flowed.cancellable (job) AS
SELECT job FROM flowed.acts WHERE act = 'cancelled' UNION SELECT need FROM flowed.links JOIN cancellable USING (job);

-- What a job was told of each of its needs.
CREATE VIEW flowed.told AS
SELECT l.*, need = ANY (undone) AS was_undone, t.state, t.result
FROM flowed.seen s JOIN flowed.links l USING (job, step)
	LEFT JOIN LATERAL jsonb_to_recordset(s.result -> 'jobs') t (message_id uuid, state text, result jsonb) ON t.message_id = need;

-- They hold in every snapshot.
CREATE VIEW flowed.violations (rule, job, step) AS
SELECT 'lost', job, NULL FROM (SELECT job FROM flowed.jobs EXCEPT TABLE flowed.done EXCEPT TABLE flowed.pending
	EXCEPT TABLE flowed.cancellable EXCEPT SELECT job FROM flowed.acts WHERE act = 'deleted') v
UNION ALL
SELECT 'doubled', * FROM flowed.effects GROUP BY job, step HAVING count(*) > 1
UNION ALL
SELECT 'skipped', * FROM (SELECT job, step FROM flowed.planned JOIN flowed.done USING (job) WHERE kind = 'save' EXCEPT TABLE flowed.effects) v
UNION ALL
SELECT 'changed', job, step FROM flowed.seen GROUP BY job, step HAVING count(DISTINCT (outcome, result)) > 1
UNION ALL
SELECT 'too early', job, step FROM flowed.told
WHERE state IS NULL OR was_undone AND (state = 'completed' OR is_strict AND job NOT IN (SELECT job FROM flowed.acts WHERE act = 'excused'))
UNION ALL
SELECT 'wrong end', job, step FROM flowed.told
WHERE CASE state
	WHEN 'completed' THEN result = to_jsonb(need)
	WHEN 'cancelled' THEN need IN (TABLE flowed.cancellable EXCEPT TABLE flowed.done)
	WHEN 'deleted' THEN need IN (SELECT job FROM flowed.acts WHERE act = 'deleted')
	WHEN 'dead' THEN NOT is_strict
		AND need IN (SELECT job FROM flowed.acts UNION SELECT message_id FROM queen.dead_letters UNION TABLE flowed.cancellable)
	END IS NOT TRUE
UNION ALL
SELECT 'wrong result', job, step FROM flowed.seen LEFT JOIN flowed.planned USING (job, step)
WHERE CASE outcome
	WHEN 'timed_out' THEN kind IN ('sleep', 'race')
	WHEN 'ended' THEN result -> 'ended' = result -> 'total' AND (result -> 'total')::integer = jsonb_array_length(result -> 'jobs')
		AND (result -> 'completed')::integer = jsonb_array_length(jsonb_path_query_array(result, '$.jobs[*] ? (@.state == "completed")'))
	ELSE result = to_jsonb(job || step) END IS NOT TRUE
UNION ALL
SELECT 'disputed', job, step FROM flowed.seen JOIN flowed.signals USING (job, step)
WHERE (outcome = 'signalled') <> (answer IS NOT DISTINCT FROM 'signalled')
UNION ALL
SELECT 'wrongly dead', job, NULL FROM flowed.acts
WHERE act = 'excused' AND job NOT IN (SELECT job FROM flowed.links WHERE is_strict AND need NOT IN (TABLE flowed.done))
UNION ALL
SELECT 'over the limit', job, NULL FROM flowed.crowds WHERE running > 2;

-- What the load has met.
CREATE VIEW flowed.figures (what, count) AS
SELECT 'need ' || state, count(DISTINCT need) FROM flowed.told GROUP BY 1
UNION ALL SELECT kind || ' ' || outcome, count(DISTINCT job) FROM flowed.seen JOIN flowed.planned USING (job, step) GROUP BY 1
UNION ALL SELECT 'sender ' || answer, count(*) FROM flowed.signals WHERE answer IS NOT NULL GROUP BY 1
UNION ALL SELECT act, count(*) FROM flowed.acts GROUP BY 1
UNION ALL SELECT 'done', count(*) FROM flowed.done;

SELECT queen.create_queue(queue, 'work', '{"retry_delay": 0, "max_delivery_attempts": 2}' || options::jsonb)
FROM (VALUES ('keyed', '{"max_in_flight_per_key": 1, "keep_finished": 3600}'), ('limited', '{"max_in_flight": 2}'), ('polled', '{}')) q (queue, options);
SELECT queen.declare_handler(queue, 'flowed.handle(queen.delivery)', options => '{"workers": 3}') FROM unnest('{keyed, limited}'::text[]) queue;
