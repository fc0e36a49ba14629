-- Jobs where two features meet.
\getenv inputdir PG_ABS_SRCDIR
\set topic job_corners
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE FUNCTION two_hours_pass(queue text) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages m SET visible_at = m.visible_at - interval '2 h', delivered_at = m.delivered_at - interval '2 h',
		enqueued_at = m.enqueued_at - interval '2 h', expires_at = m.expires_at - interval '2 h'
	FROM queen.queues q WHERE q.name = queue AND q.log_id = m.log_id
$$;
CREATE FUNCTION states(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT format('%s; %s letters', string_agg(count || ' ' || state, ', '), (SELECT count(*) FROM queen.search_dead(queue, max_rows => 10000)))
	FROM queen.count_jobs(queue) WHERE count > 0
$$;
CREATE FUNCTION abandon(queue text, jobs integer) RETURNS void LANGUAGE sql AS $$
	SELECT queen.create_queue(queue, 'work', '{"max_delivery_attempts": 1}');
	SELECT queen.enqueue(queue, to_jsonb(i), (ARRAY['high', 'low'])[1 + i % 2]) FROM generate_series(1, jobs) i;
	SELECT queen.dequeue(queue, jobs, '1 h');
	SELECT two_hours_pass(queue);
$$;

-- The cleanup buries jobs whose last lease has ended, more than fit into one step, and no others.
SELECT count(queen.create_queue('jc swept', 'work', '{"max_delivery_attempts": 1}'));
SELECT count(*) FROM queen.enqueue_many('jc swept', '[{"message": "has another attempt", "max_attempts": 2}, {"message": "runs"}]');
SELECT count(*) FROM queen.dequeue('jc swept', 1, '1 h');
SELECT count(*) FROM queen.dequeue('jc swept', 1, '6 h');
SELECT abandon('jc swept', 1100);
SELECT states('jc swept');
CALL queen.maintain();
SELECT states('jc swept');

-- Also after rollbacks, which only a preloaded server counts.
SELECT count(queen.create_queue('jc undone', 'work', '{"max_delivery_attempts": 1}'));
SELECT count(queen.enqueue('jc undone', '1', key => key)) FROM unnest('{NULL, k}'::text[]) key;
BEGIN;
SELECT count(*) FROM queen.dequeue('jc undone', 2);
ROLLBACK;
CALL queen.maintain();
SELECT count(*) = 2 * :'preloaded'::boolean::integer FROM queen.search_dead('jc undone');

-- retry_dead and delete_dead do not need the cleanup.
SELECT abandon('jc retried', 1100), abandon('jc deleted', 3);
SELECT queen.retry_dead('jc retried', before => 'infinity'), queen.delete_dead('jc deleted', containing => '2');
SELECT states('jc retried'), states('jc deleted');

-- A lowered maximum exhausts a job during its retry delay. The cleanup does not read that far.
SELECT count(queen.enqueue('jc lowered', '1'));
SELECT queen.retry(message_id, receipt, '30 days', 'no luck') FROM queen.dequeue('jc lowered');
SELECT count(queen.configure('jc lowered', '{"max_delivery_attempts": 1}'));
CALL queen.maintain();
SELECT states('jc lowered');
SELECT queen.retry_dead('jc lowered', 'no luck'), states('jc lowered');

-- describe_queues counts as the view does.
SELECT count(queen.enqueue('jc counts', to_jsonb(i), delay => CASE WHEN i = 7 THEN interval '1 h' END)) FROM generate_series(1, 7) i;
SELECT count(CASE WHEN message = '1' THEN queen.postpone(message_id, receipt, '1 h') WHEN message > '4' THEN queen.retry(message_id, receipt, '1 h') END)
FROM queen.dequeue('jc counts', 6, '1 h');
SELECT count(queen.collect());
SELECT in_flight, scheduled, running, retrying FROM queen.describe_queues('jc counts')
UNION ALL SELECT sum(in_flight), sum(scheduled), sum(running), sum(retrying) FROM queen.pg_stat_queen_queues WHERE queue = 'jc counts';

-- run_job on an expired job answers the same before and after the cleanup.
CREATE TABLE expired AS
SELECT queue, cleaned, queen.enqueue(queue, '1', ttl => '1 h') AS id
FROM (SELECT queue, queen.create_queue(queue, 'work', options::jsonb)
	FROM (VALUES ('jc gone', '{"keep_finished": "1 h"}'), ('jc kept', '{"on_expiry": "dead"}')) v (queue, options) OFFSET 0) q,
	unnest('{f, t}'::boolean[]) cleaned;
BEGIN;
SELECT two_hours_pass('jc gone'), two_hours_pass('jc kept');
SELECT queue, queen.run_job(queue, id) FROM expired WHERE NOT cleaned ORDER BY 1;
COMMIT;
CALL queen.maintain();
SELECT queue, queen.run_job(queue, id) FROM expired WHERE cleaned ORDER BY 1;

-- Timers with keys of their own leave a history, however they end.
SELECT count(queen.create_queue('jc timers', 'work', '{"keep_finished": "1 h"}'));
SELECT count(queen.schedule('jc timers', key, to_jsonb(key), delay => '1 h')) FROM unnest('{again, cancel, job, prefix}'::text[]) key;
SELECT verdict FROM queen.schedule('jc timers', 'again', '"newer"', delay => '1 h');
SELECT queen.cancel('jc timers', 'cancel'), queen.cancel_prefix('jc timers', 'pre'), queen.cancel_jobs('jc timers', containing => '"job"');
SELECT message, state, priority FROM queen.list_jobs('jc timers') ORDER BY message::text COLLATE "C";

-- An attempt that a cancellation ends is recorded as such.
SELECT count(queen.create_queue('jc stopped', 'work', '{"keep_finished": "1 h"}'));
SELECT count(queen.enqueue('jc stopped', m)) FROM unnest('{true, false}'::jsonb[]) m;
SELECT queen.cancel_job(queue, message_id, force => message::boolean), queen.change_visibility(message_id, receipt, '1 h')
FROM queen.dequeue('jc stopped', 2, '1 h');
SELECT state, jsonb_path_query_array(attempt_history, '$.outcome'), duration IS NOT NULL FROM queen.list_jobs('jc stopped');

-- A position belongs to its queue, and in a list of jobs to its criteria.
SELECT count(queen.push(queue, to_jsonb(i))) FROM unnest('{jc log, jc other log}'::text[]) queue, generate_series(1, 3) i;
SELECT (SELECT resume_after FROM queen.list_jobs('jc retried', 'ready', max_rows => 1)) AS job,
	(SELECT resume_after FROM queen.search_dead('jc deleted', max_rows => 1)) AS letter,
	(SELECT resume_after FROM queen.list_messages('jc log', 1)) AS message \gset
SELECT (SELECT count(*) FROM queen.list_jobs('jc retried', 'ready', after => :'job', max_rows => 5)),
	(SELECT count(*) FROM queen.search_dead('jc deleted', before => 'infinity', after => :'letter')),
	(SELECT count(*) FROM queen.list_messages('jc log', until => 'infinity', after => :'message'));
SELECT call, (SELECT left(a, 30) FROM attempt(format('SELECT queen.%s, after => %L)', call, after)) a LIMIT 1)
FROM (VALUES ($$list_jobs('jc swept', 'ready'$$, :'job'), ($$list_jobs('jc retried', 'running'$$, :'job'),
	($$search_dead('jc swept'$$, :'letter'), ($$list_dead_causes('jc swept'$$, :'letter'),
	($$list_messages('jc other log'$$, :'message')) v (call, after);

-- A row that to_jsonb has converted has both fields.
SELECT attempt($$SELECT queen.enqueue_many('jc many', '[{"message": null, "payload": null}]')$$);

-- A repeated queue gets one share.
SELECT count(queen.enqueue(queue, '1')) FROM unnest('{jc a, jc b}'::text[]) queue, generate_series(1, 20);
SELECT queue, count(*) FROM queen.dequeue_any('{jc a, jc a, jc b, jc a}', 12) GROUP BY 1 ORDER BY 1;

SELECT count(*) FROM queen.verify() WHERE item NOT IN ('segment', 'start');
SELECT count(queen.drop_queue(name)) FROM queen.queues WHERE name LIKE 'jc %';
