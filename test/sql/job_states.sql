-- Every state of a job against a duplicate, a cancellation, expiry, the cleanup and an import; and every way to end.
\getenv inputdir PG_ABS_SRCDIR
\set topic job_states
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset null ''
SET client_min_messages = error;

CREATE FUNCTION grow_old(queue text, by interval) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages m SET enqueued_at = enqueued_at - by, expires_at = expires_at - by, visible_at = visible_at - by, delivered_at = delivered_at - by
	FROM queen.queues q WHERE q.name = queue AND q.log_id = m.log_id;
	UPDATE queen.log_timers SET deliver_at = deliver_at - by WHERE queue = grow_old.queue;
$$;
-- The first job of a queue has the message "old", and the dedup_key "k". Its duplicates have "new".
CREATE TABLE first_jobs (queue text, id uuid);
CREATE FUNCTION act(q text, steps text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	id uuid := (SELECT f.id FROM first_jobs f WHERE f.queue = q);
	step text;
	said text;
BEGIN
	FOREACH step IN ARRAY string_to_array(steps, ' ') LOOP
		CASE step
			WHEN 'add', 'delay' THEN
				PERFORM queen.create_queue(q, 'work',
					'{"max_delivery_attempts": 2, "retry_delay": "1 h", "message_ttl": "1 day", "keep_finished": "1 day", "dead_retention": "14 days"}');
				id := queen.enqueue(q, '"old"', dedup_key => 'k', delay => CASE step WHEN 'delay' THEN interval '1 h' END);
				INSERT INTO first_jobs VALUES (q, id);
			WHEN 'drop', 'replace' THEN
				SELECT CASE WHEN duplicate THEN 'dropped' ELSE 'added' END INTO said
				FROM queen.enqueue_many(q, format('[{"message": "new", "dedup_key": "k", "on_duplicate": "%s"}]', step)::jsonb);
			WHEN 'take' THEN PERFORM queen.dequeue(q, 1, '1 h');
			WHEN 'complete', 'retry', 'fail', 'requeue' THEN EXECUTE format('SELECT queen.%s(message_id, receipt) FROM queen.dequeue(%L)', step, q);
			WHEN 'postpone' THEN PERFORM queen.postpone(message_id, receipt, '1 h') FROM queen.dequeue(q);
			WHEN 'doom' THEN PERFORM queen.retry(message_id, receipt, '30 days') FROM queen.dequeue(q);
			WHEN 'once' THEN PERFORM queen.configure(q, '{"max_delivery_attempts": 1}');
			WHEN 'hours' THEN PERFORM grow_old(q, '2 h');
			WHEN 'days' THEN PERFORM grow_old(q, '2 days');
			WHEN 'fire' THEN PERFORM queen.fire_timers();
			WHEN 'cancel' THEN said := queen.cancel_job(q, id);
			WHEN 'cancel_new' THEN PERFORM queen.cancel_jobs(q, containing => '"new"');
			WHEN 'cancel_timer' THEN said := queen.cancel(q, id::text);
			WHEN 'put_off' THEN PERFORM queen.run_job(q, id, '1 h');
			WHEN 'run' THEN said := queen.run_job(q, id);
			WHEN 'retry_dead' THEN PERFORM queen.retry_dead(q, before => 'infinity', out_of_order => true);
			WHEN 'delete_dead' THEN PERFORM queen.delete_dead(q, before => 'infinity');
			WHEN 'purge_queue', 'drop_queue' THEN EXECUTE format('SELECT queen.%s(%L)', step, q);
			WHEN 'rot' THEN UPDATE queen.dead_letters SET dead_at = dead_at - interval '1 year' WHERE queue = q;
			WHEN 'look' THEN SELECT state || ' ' || attempts INTO said FROM queen.get_job(q, id);
			WHEN 'drain' THEN
				SELECT coalesce(string_agg(message #>> '{}', ' ' ORDER BY message DESC), '-') INTO said
				FROM generate_series(1, 3) n, queen.dequeue(q, n, '1 h');
		END CASE;
	END LOOP;
	RETURN said;
END
$$;

CREATE TABLE states (n serial, state text, steps text);
INSERT INTO states (state, steps) VALUES
	('delayed', 'delay'), ('fired', 'delay hours fire'), ('ready', 'add'), ('requeued', 'add requeue'), ('running', 'add take'),
	('timed out', 'add take hours'), ('retrying', 'add retry'), ('postponed', 'add postpone'), ('retrying too late', 'add doom'),
	('cancelling', 'add take cancel'), ('cancelled, worker gone', 'add take cancel hours'), ('replacing', 'add take replace'),
	('replaced, worker gone', 'add take replace hours'), ('exhausted', 'add once take hours'), ('expired', 'add days'),
	('dead', 'add fail'), ('dead after a delay', 'delay hours fire fail'), ('dead, key used since', 'add fail drop complete'),
	('dead, key taken', 'add fail drop'), ('revived', 'add fail drop complete retry_dead'),
	('revived before its burial', 'add once take hours drop cancel_new run'), ('completed', 'add complete'), ('cancelled', 'add cancel');
CREATE TABLE cells AS SELECT n, event, format('js %s %s', event, n) AS queue, steps, NULL AS result
FROM states, unnest('{duplicate, cancellation, expiry, cleanup, import}'::text[]) event;
-- Do the steps for each state, and add what the last of them says to the column.
CREATE PROCEDURE observe(of_event text, VARIADIC runs text[]) LANGUAGE sql AS $$
	UPDATE cells SET result = concat_ws(', ', result, (SELECT string_agg(act(queue, r), ', ') FROM unnest(runs) r)) WHERE event = of_event
$$;
SELECT count(act(queue, steps)) > 0 AS arranged FROM cells;

-- what becomes of a duplicate, and which jobs run within hours
CALL observe('duplicate', 'drop', 'hours fire drain');
-- the answer, and which jobs run after a duplicate and all means of revival
CALL observe('cancellation', 'cancel', 'drop retry_dead run hours fire drain');
-- state and attempts after the time to live, and what becomes of a duplicate
CALL observe('expiry', 'days fire days look', 'drop');
-- state and attempts afterwards, what becomes of a duplicate after run_job, and which jobs run
CREATE TABLE exports AS SELECT queue, ARRAY(SELECT queen.export_queue(queue)) AS lines FROM cells WHERE event = 'import';
SELECT count(queen.drop_queue(queue)) FROM exports;
CALL queen.maintain();
VACUUM FREEZE queen.messages;
CALL observe('cleanup', 'look', 'run drop', 'hours drain');
-- the same in a copy, from which this session has taken a job before
SELECT count(queen.declare_queue(queue, 'work', (lines[1]::jsonb) -> 'options')), count(queen.enqueue(queue, '0')) FROM exports;
SELECT count(act(queue, 'complete')) FROM exports;
SELECT count(queen.import_queue(queue, array_to_string(lines, E'\n'), append => true)) FROM exports;
CALL observe('import', 'look', 'run drop', 'hours drain');
SELECT state, event, result, array_position('{duplicate, cancellation, expiry, cleanup, import}', event) FROM cells JOIN states USING (n)
ORDER BY n \crosstabview 1 2 3 4

\pset format unaligned
\pset tuples_only on
-- A job from before version 1.3 does not know its key, but gets it back all the same.
SELECT act('js 1.2', 'add fail');
UPDATE queen.dead_letters SET dedup_hash = NULL WHERE queue = 'js 1.2';
CALL queen.maintain();
SELECT act('js 1.2', 'retry_dead drop');

-- A job in a delay stands for a duplicate only if it starts in that one's time to live, or is hurried by it.
SELECT act('js late ' || n, steps), queen.enqueue('js late ' || n, '"new"', priority, ttl::interval, dedup_key => 'k', on_duplicate => action) IS NOT NULL,
	steps, priority, ttl, action, act('js late ' || n, 'drain')
FROM (VALUES (1, 'add retry', 'medium', '50 min', 'drop'), (2, 'add retry', 'medium', '2 h', 'drop'), (3, 'add doom', 'high', NULL, 'drop'),
	(4, 'add doom', 'medium', '40 days', 'drop'), (5, 'add doom', 'medium', NULL, 'error'),
	(6, 'add requeue put_off', 'medium', '50 min', 'drop')) v (n, steps, priority, ttl, action);
-- A replacement does not renew the one requeue through which a job keeps its place.
SELECT act('js turns', 'add'), count(queen.enqueue('js turns', '"other"'));
SELECT act('js turns', 'requeue replace complete drain');
-- A job without a time to live stands for a duplicate however long it has waited.
SELECT count(queen.enqueue('js aged', '"old"', dedup_key => 'k'));
SELECT act('js aged', 'days days days drop days drain');

-- Cron rules: a dedup_key is shared with producers, and a job that will expire first holds nothing back.
SELECT act('js cron', 'add');
SELECT verdict FROM unnest('{a, b}'::text[]) r, queen.declare_cron('js cron', r, '@every 1h', to_jsonb(r), options => '{"dedup_key": "k"}');
SELECT act('js cron', 'hours fire complete drain'), length(act('js cron', 'hours fire drop drain'));
SELECT sum(skipped) FROM queen.list_cron_rules('js cron');
SELECT verdict FROM queen.declare_cron('js skip', 'r', '@every 1h', '"next"', options => '{"skip_while": "waiting", "ttl": "1 day"}');
SELECT act('js skip', 'hours fire doom hours fire drain');

-- Slips that would go unnoticed.
\c
SET search_path = :schema;
\set VERBOSITY terse
SELECT act('js slip', 'add'), queen.cancel('js slip', gen_random_uuid()::text);
SELECT left(answer, 5) FROM unnest(ARRAY[$$SELECT act('js slip', 'cancel_timer')$$, $$SELECT queen.cancel('js cron', 'a')$$]) statement, attempt(statement) answer
WHERE answer NOT LIKE ' %';
SELECT act('js slip', 'take');
SELECT count(queen.enqueue('js slip', '"next"', dedup_key => 'k', deliver_at => now()));
SELECT count(queen.enqueue('js slip', '"last"', dedup_key => 'k')), count(queen.complete(message_id, receipt)) FROM queen.dequeue('js slip');
SELECT act('js slip', 'drain');
SELECT act('js slip', 'drop drain');

-- Each way to end is recorded, once.
SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'js %';
CALL queen.maintain();
CREATE TABLE ends AS SELECT steps FROM unnest(ARRAY[
	'add complete', 'add fail', 'add once retry', 'add once take hours', 'add days', 'add cancel', 'delay cancel', 'add take cancel hours',
	'delay cancel_timer', 'add replace', 'delay replace', 'add take replace hours', 'add purge_queue', 'delay purge_queue', 'add drop_queue',
	'add fail cancel', 'add fail delete_dead', 'add fail rot', 'add fail retry_dead complete', 'add fail run complete']) steps;
\set ECHO none
SET client_min_messages = debug1;
SELECT format('DO $$BEGIN PERFORM act(%1$L, %1$L); END$$', steps), 'CALL queen.maintain()' FROM ends \gexec
SELECT format('DO $$BEGIN PERFORM act(%L, %L); END$$', steps || ' erase', steps),
	format('DO $$DECLARE n bigint; BEGIN CALL queen.erase(%L, containing => ''"old"'', erased => n); END$$', steps || ' erase')
FROM unnest('{add, delay, add fail}'::text[]) steps \gexec
RESET client_min_messages;
\set ECHO all
SELECT count(*) FILTER (WHERE queen.drop_queue(queue)) FROM first_jobs;
CALL queen.maintain();
