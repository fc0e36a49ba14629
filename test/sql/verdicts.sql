-- What a worker can say about a delivery: complete, retry, postpone and fail. The backoff, and a job's own maximum of attempts.
\getenv inputdir PG_ABS_SRCDIR
\set topic verdicts
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''
\set SHOW_CONTEXT never

CREATE VIEW jobs AS SELECT q.name AS queue, m.* FROM queen.messages m JOIN queen.queues q USING (log_id);
CREATE FUNCTION grow_old(of_queue text, by interval) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages m SET enqueued_at = m.enqueued_at - by, expires_at = m.expires_at - by, visible_at = m.visible_at - by,
		delivered_at = m.delivered_at - by
	FROM jobs j WHERE j.queue = of_queue AND j.message_id = m.message_id
$$;
CREATE FUNCTION dead(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(format('%s after %s: %s', message, attempts, error), ', ' ORDER BY message) FROM queen.search_dead(queue)
$$;
CREATE FUNCTION taken(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(format('%s/%s', message, attempt), ' '), '-') FROM queen.dequeue(queue, 10, '1 h')
$$;
CREATE FUNCTION state_of(verdict text, id uuid, receipt uuid) RETURNS text LANGUAGE sql AS $$
	SELECT left(a, 5) FROM attempt(format('SELECT queen.%s(%L, %L%s)', verdict, id, receipt, CASE verdict WHEN 'postpone' THEN ', ''0''' END)) a LIMIT 1
$$;
CREATE FUNCTION job(queue text) RETURNS jobs LANGUAGE sql AS $$ SELECT * FROM jobs j WHERE j.queue = job.queue $$;

-- retry: the worker's delay, then the queue's, and a dead letter after the last attempt whatever the delay.
SELECT count(queen.create_queue('vd retry', 'work', '{"max_delivery_attempts": 3, "retry_delay": "2 h"}')), count(queen.enqueue('vd retry', '1'));
SELECT queen.retry(message_id, receipt, '1 year', 'busy'), state_of('retry', message_id, receipt), ends_in((job(queue)).visible_at, '8640 h')
FROM queen.dequeue('vd retry');
SELECT grow_old('vd retry', '359 days'), taken('vd retry');
CALL queen.maintain();
SELECT grow_old('vd retry', '2 days');
SELECT attempt, queen.retry(message_id, receipt), ends_in((job(queue)).visible_at, '2 h'), (job(queue)).last_error FROM queen.dequeue('vd retry');
SELECT grow_old('vd retry', '3 h');
SELECT attempt, queen.retry(message_id, receipt, '1 day', 'still busy'), dead(queue) FROM queen.dequeue('vd retry');

-- postpone counts no attempt, also on the only one, and keeps the last error.
SELECT count(queen.create_queue('vd postpone', 'work', '{"max_delivery_attempts": 1}')), count(queen.enqueue('vd postpone', '1'));
DO $$ BEGIN
	FOR i IN 1..1000 LOOP
		PERFORM FROM queen.dequeue('vd postpone') WHERE attempt = 1 AND queen.postpone(message_id, receipt, '0');
		ASSERT FOUND;
	END LOOP;
END $$;
SELECT queen.postpone(message_id, receipt, '30 days'), state_of('complete', message_id, receipt), ends_in((job(queue)).visible_at, '720 h')
FROM queen.dequeue('vd postpone');
SELECT grow_old('vd postpone', '29 days'), taken('vd postpone');
CALL queen.maintain();
SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
SELECT grow_old('vd postpone', '2 days');
SELECT attempt, queen.requeue(message_id, receipt), (job(queue)).state FROM queen.dequeue('vd postpone');
SELECT count(queen.enqueue('vd second', '1'));
SELECT queen.retry(message_id, receipt, '0', 'first') FROM queen.dequeue('vd second');
SELECT attempt, queen.postpone(message_id, receipt, '0'), (job(queue)).last_error FROM queen.dequeue('vd second');
SELECT taken('vd second');

-- A time to live ends even during a delay, as on_expiry says. By default there is none.
SELECT count(queen.create_queue('vd ttl', 'work', '{"keep_finished": "1 year"}'));
SELECT count(queen.enqueue('vd ttl', '"default"')), count(queen.enqueue('vd ttl', '"retried"', ttl => '7 days')),
	count(queen.enqueue('vd ttl', '"postponed"', ttl => '1 day')), count(queen.enqueue('vd ttl', '"came back"', ttl => '25 days'));
SELECT count(CASE WHEN message = '"postponed"' THEN queen.postpone(message_id, receipt, '20 days') ELSE queen.retry(message_id, receipt, '20 days', 'busy') END)
FROM queen.dequeue('vd ttl', 10);
SELECT grow_old('vd ttl', '8 days');
CALL queen.maintain();
SELECT message, state FROM queen.list_jobs('vd ttl') ORDER BY message;
SELECT grow_old('vd ttl', '18 days');
CALL queen.maintain();
SELECT (job('vd ttl')).message, grow_old('vd ttl', '2 days');
CALL queen.maintain();
SELECT dead('vd ttl'), taken('vd ttl');
SELECT queen.complete(message_id, receipt) FROM job('vd ttl');
SELECT count(queen.configure('vd ttl', '{"on_expiry": "dead"}')), count(queen.enqueue('vd ttl', '"kept"', ttl => '1 day'));
SELECT queen.retry(message_id, receipt, '20 days', 'busy'), grow_old('vd ttl', '2 days') FROM queen.dequeue('vd ttl');
CALL queen.maintain();
SELECT dead('vd ttl');

-- fail is final, frees the dedup_key, and leaves no letter of a job that was replaced meanwhile.
SELECT count(queen.create_queue('vd fail', 'work', '{"dedup_until": "window"}')), count(queen.enqueue('vd fail', '1', dedup_key => 'k'));
SELECT queen.fail(message_id, receipt, 'no such user'), state_of('fail', message_id, receipt) FROM queen.dequeue('vd fail');
SELECT count(queen.enqueue('vd fail', '2', dedup_key => 'k'));
SELECT * FROM queen.dequeue('vd fail', 1, '1 h') \gset job_
SELECT count(queen.enqueue('vd fail', '3', dedup_key => 'k', on_duplicate => 'replace'));
SELECT queen.fail(:'job_message_id', :'job_receipt'), dead('vd fail'), taken('vd fail');

-- A postponed job is not done, but it was delivered. Its duplicate starts it.
SELECT count(queen.create_queue(u, 'work', jsonb_build_object('dedup_until', substr(u, 4)))), count(queen.enqueue(u, '1', dedup_key => 'k'))
FROM unnest('{vd done, vd delivered}'::text[]) u;
SELECT u, queen.postpone(message_id, receipt, '1 day'), queen.enqueue(u, '2', dedup_key => 'k') = message_id, taken(u)
FROM unnest('{vd done, vd delivered}'::text[]) u, queen.dequeue(u);

-- A receipt counts after its lease, until the next delivery.
CREATE FUNCTION late(queue text, dedup_key text DEFAULT NULL) RETURNS jobs LANGUAGE sql AS $$
	SELECT queen.enqueue(queue, '1', dedup_key => late.dedup_key);
	SELECT queen.dequeue(queue);
	SELECT grow_old(queue, '1 h');
	SELECT job(queue)
$$;
CREATE TABLE late AS SELECT v, j.* FROM unnest('{complete, retry, postpone, fail}'::text[]) v, late('vd late ' || v) j;
SELECT count(queen.configure('vd late retry', '{"retry_delay": "1 h"}'));
SELECT v, state_of(v, message_id, receipt) FROM late;
SELECT v, (SELECT j.state FROM queen.get_job(l.queue, l.message_id) j) FROM late l;
TRUNCATE late;
INSERT INTO late SELECT v, j.* FROM unnest('{complete, retry, postpone, fail}'::text[]) v, late('vd overtaken ' || v) j;
SELECT v, taken(queue), state_of(v, message_id, receipt) FROM late;
SELECT queen.requeue(message_id, receipt), queen.change_visibility(message_id, receipt, '1 h'), queen.save_step(message_id, receipt, 's'),
	queen.complete_batch(ARRAY[message_id], ARRAY[receipt]) FROM late LIMIT 1;
SELECT * FROM late('vd late others') \gset job_
SELECT queen.save_step(:'job_message_id', :'job_receipt', 's');
SELECT ends_in(queen.change_visibility(:'job_message_id', :'job_receipt', '1 h'), '1 h'), taken('vd late others');
SELECT grow_old('vd late others', '2 h');
SELECT queen.requeue(:'job_message_id', :'job_receipt'), taken('vd late others');
-- A late job's own next run is kept, whether it has a time, or is sent with the completion.
SELECT * FROM late('vd late timed', 'k') \gset job_
SELECT queen.enqueue('vd late timed', '2', dedup_key => 'k', deliver_at => now()) <> :'job_message_id';
SELECT queen.complete(:'job_message_id', :'job_receipt'), taken('vd late timed');
SELECT * FROM late('vd late next', 'k') \gset job_
SELECT count(queen.enqueue('vd late next', '2', dedup_key => 'k')) \; SELECT queen.complete(:'job_message_id', :'job_receipt');
SELECT taken('vd late next');

-- A verdict is undone with its savepoint.
SELECT count(queen.enqueue('vd undone', '1'));
SELECT * FROM queen.dequeue('vd undone', 1, '1 h') \gset job_
BEGIN;
SAVEPOINT s;
SELECT queen.fail(:'job_message_id', :'job_receipt');
ROLLBACK TO s;
SELECT queen.postpone(:'job_message_id', :'job_receipt', '1 day');
ROLLBACK TO s;
SELECT queen.complete(:'job_message_id', :'job_receipt'), dead('vd undone');
COMMIT;

-- A result that the queue does not keep is reported once.
SELECT count(*) FROM queen.enqueue_batch('vd results', '[1, 2, 3, 4]');
SELECT queen.complete(message_id, receipt, 'null') FROM queen.dequeue('vd results');
SELECT queen.complete(message_id, receipt, '{"sent": true}') FROM queen.dequeue('vd results', 3);

-- The header queen_max_attempts, which any producer can write.
SELECT count(queen.create_queue('vd most', 'work', '{"max_delivery_attempts": 2, "retry_delay": 0}'));
SELECT count(queen.enqueue('vd most', most, headers => jsonb_build_object('queen_max_attempts', most)))
FROM jsonb_array_elements('[1, 4, 0, -1, 3.5, "5", null, [6]]') most;
SELECT count(queen.enqueue('vd most', '"huge"', headers => '{"queen_max_attempts": 1e400}'));
SELECT count(queen.retry(message_id, receipt, error => 'no')) FROM generate_series(1, 30) i, queen.dequeue('vd most', 10 + 0 * i);
SELECT dead('vd most'), (job('vd most')).message;
-- also when leases run out: in the counts, for a dequeue and for the cleanup
SELECT count(queen.create_queue(q, 'work', '{"max_delivery_attempts": 1}')), count(queen.enqueue(q, '2', headers => '{"queen_max_attempts": 2}'))
FROM unnest('{vd more}'::text[]) q;
SELECT count(queen.enqueue(q, '1', headers => '{"queen_max_attempts": 1}')) FROM unnest('{vd less, vd old}'::text[]) q;
SELECT q, taken(q), grow_old(q, '2 h') FROM unnest('{vd more, vd less, vd old}'::text[]) q;
SELECT q, state, count FROM unnest('{vd more, vd less}'::text[]) q, queen.count_jobs(q) WHERE count > 0;
SELECT count(*) FROM queen.collect();
SELECT queue, ready, exhausted FROM queen.pg_stat_queen_queues WHERE queue IN ('vd more', 'vd less') AND priority = 'medium' ORDER BY 1;
SELECT q, taken(q), dead(q) FROM unnest('{vd more, vd less}'::text[]) q;
SELECT grow_old('vd old', '8 days');
CALL queen.maintain();
SELECT dead('vd old');

-- The backoff. Each delay is rounded down to hours, and measured from the end of the attempt.
CREATE FUNCTION delays(queue text, options jsonb) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
	all_delays bigint[];
	began timestamptz;
BEGIN
	PERFORM queen.create_queue(queue, 'work', options || '{"keep_finished": "1 day"}'), queen.enqueue(queue, '1');
	LOOP
		PERFORM queen.retry(message_id, receipt) FROM queen.dequeue(queue, 1, '1 h');
		ASSERT FOUND;
		EXIT WHEN (job(queue)).visible_at IS NULL;
		SELECT max(ended_at) INTO began FROM queen.job_attempts WHERE message_id = (job(queue)).message_id;
		all_delays := all_delays || floor(extract(epoch FROM (job(queue)).visible_at - began) / 3600)::bigint;
		PERFORM grow_old(queue, (job(queue)).visible_at - began);
	END LOOP;
	RETURN all_delays;
END
$$;
SELECT delays('vd doubles', '{"retry_delay_base": "3 h", "retry_delay_max": "10 days", "retry_jitter": 0, "max_delivery_attempts": 10}');
SELECT count(*), min(d) >= 500, max(d) <= 1000, min(d) < 700, max(d) > 800
FROM unnest(delays('vd jitter', '{"retry_delay_base": "1000 h", "retry_delay_max": "1000 h", "retry_jitter": 50, "max_delivery_attempts": 100}')) d;
SELECT count(queen.create_queue('vd log', 'log', '{"retry_delay_base": "1 h", "retry_delay_max": "12 h"}')), count(queen.push('vd log', '1'));
SELECT count(*) FROM take('vd log');
SELECT count(*) FROM queen.nack(lease());
SELECT blocked_until BETWEEN now() + '10 min' AND now() + '1 h' FROM cursors WHERE queue = 'vd log';

\set id '''00000000-0000-7000-8000-000000000000'''
SELECT attempts(
	$$SELECT queen.configure('vd log', '{"retry_delay_max": "13 h"}')$$,
	$$SELECT queen.configure('vd retry', '{"retry_delay_base": "2 min", "retry_delay_max": "1 min"}')$$,
	$$SELECT queen.configure('vd retry', '{"retry_jitter": 0.5}')$$,
	format($$SELECT queen.retry(%1$L, %1$L, '-1 s')$$, :id),
	format($$SELECT queen.postpone(%1$L, %1$L, '366 days')$$, :id),
	format($$SELECT queen.postpone(%1$L, %1$L, NULL)$$, :id),
	format($$SELECT queen.fail(%1$L, NULL)$$, :id),
	format($$SELECT queen.complete_batch('{%1$s}', '{%1$s}', '{1, 2}')$$, :id));
SELECT state_of(v, :id, :id) FROM unnest('{complete, retry, postpone, fail}'::text[]) v;
SELECT queen.complete(:id, :id);

SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
SELECT bool_and(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'vd %';
