-- How jobs end, and what a duplicate does to a job in each state.
\getenv inputdir PG_ABS_SRCDIR
\set topic job_ends
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE VIEW jobs AS SELECT q.name AS queue, m.* FROM queen.messages m JOIN queen.queues q USING (log_id);
-- Move the times of a queue's jobs back.
CREATE FUNCTION grow_old(of_queue text, by interval) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages m SET enqueued_at = m.enqueued_at - by, expires_at = m.expires_at - by, visible_at = m.visible_at - by,
		delivered_at = m.delivered_at - by
	FROM jobs j WHERE j.queue = of_queue AND j.message_id = m.message_id
$$;
CREATE FUNCTION dead(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(format('%s: %s', message, coalesce(error, 'exhausted')), ', ' ORDER BY message) FROM queen.search_dead(queue)
$$;
CREATE FUNCTION drain(queue text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	d queen.delivery;
	done text;
BEGIN
	FOR i IN 1..4 LOOP
		FOR d IN SELECT * FROM queen.dequeue(queue, 10, '1 h') LOOP
			PERFORM queen.complete(d.message_id, d.receipt);
			done := concat_ws(' ', done, d.message #>> '{}');
		END LOOP;
	END LOOP;
	RETURN coalesce(done, '-');
END
$$;

-- Only a time to live that somebody chose ends a job, even one of 7 days, also in a paused queue.
SELECT count(queen.create_queue(q, 'work', o::jsonb)) FROM (VALUES ('e default', '{}'), ('e chosen', '{"message_ttl": "7 days"}'),
	('e dead', '{"message_ttl": "1 day", "on_expiry": "dead"}'), ('e off', '{"message_ttl": "off"}')) v (q, o);
CREATE VIEW expiring AS SELECT queue FROM queen.describe_queues() WHERE queue LIKE 'e %' ORDER BY queue COLLATE "C";
SELECT count(queen.enqueue(queue, '"failed"')) FROM expiring;
SELECT count(queen.retry(message_id, receipt, error => 'busy')) FROM expiring e, queen.dequeue(e.queue);
SELECT count(queen.enqueue(queue, '"plain"')), count(queen.enqueue(queue, '"ttl"', ttl => '7 days')) FROM expiring;
SELECT queen.pause('e default'), count(grow_old(queue, '3000 days')) FROM expiring;
CALL queen.maintain();
SELECT queue, dead(queue), (SELECT count(*) FROM jobs j WHERE j.queue = e.queue) FROM expiring e;
SELECT count(queen.enqueue('e off', '"new"', 'high'));
SELECT expires_at = '9999-01-01 00:00+00' FROM queen.dequeue('e off');
SELECT queen.configure('e off', '{}') -> 'message_ttl', attempt($$SELECT queen.configure('e off', '{"on_expiry": "keep"}')$$);
-- jobs that were stored by version 1.1
SELECT count(queen.enqueue('x6', '"plain"')), count(queen.enqueue('x6', '"ttl"', ttl => '1 day'));
UPDATE queen.messages SET ttl_chosen = NULL WHERE message_id IN (SELECT message_id FROM jobs WHERE queue = 'x6');
SELECT grow_old('x6', '8 days');
CALL queen.maintain();
SELECT dead('x6');

-- a job whose dead letter is refused stays, and holds up no other
ALTER TABLE queen.dead_letters ADD CONSTRAINT refuses CHECK (message <> '"refused"');
SELECT queen.create_queue('x0', 'work', '{"message_ttl": "7 days", "on_expiry": "dead"}');
SELECT count(*) FROM queen.enqueue_batch('x0', '["refused", "accepted"]');
SELECT grow_old('x0', '8 days');
\set VERBOSITY sqlstate
CALL queen.maintain();
\set VERBOSITY default
ALTER TABLE queen.dead_letters DROP CONSTRAINT refuses;
SELECT dead('x0'), message FROM jobs WHERE queue = 'x0';

-- The last delivery times out while the time to live ends: a dead letter, whether the cleanup or a dequeue finds it.
SELECT count(queen.create_queue(q, 'work', '{"max_delivery_attempts": 1}')), count(queen.enqueue(q, '1', ttl => '1 h')) FROM unnest('{x1, x2}'::text[]) q;
SELECT count(*) FROM unnest('{x1, x2}'::text[]) q, queen.dequeue(q, 1, '2 h');
SELECT grow_old('x1', '3 h'), grow_old('x2', '3 h'), drain('x1'), dead('x1');
CALL queen.maintain();
SELECT dead('x2');

-- Each state and fate of job "a" against each dedup_until and on_duplicate of a job "b". A cell has the jobs that are completed
-- in the end, and begins with = if enqueue returned the id of a.
CREATE TABLE pairs AS
SELECT format('p %s %s %s', fate, until, action) AS queue, f.*, u.*, a.*, NULL::uuid AS id, NULL::uuid AS receipt, '' AS cell
FROM unnest('{delayed, waiting, retrying, timed out, runs and completes, runs and fails, runs and is requeued, runs and times out,
	completed, dead, dead and purged, exhausted, expired, expired and cleaned, cancelled, cancelled by prefix, rescheduled, purged}'::text[])
	WITH ORDINALITY f (fate, f), unnest('{done, delivered, window}'::text[]) WITH ORDINALITY u (until, u),
	unnest('{drop, replace, error}'::text[]) WITH ORDINALITY a (action, a);
SELECT count(queen.create_queue(queue, 'work', jsonb_build_object('dedup_until', until, 'dedup_window', '1 day', 'retry_delay', '1 h',
	'max_delivery_attempts', CASE WHEN fate ~ 'dead|exhausted' THEN 1 ELSE 5 END))) FROM pairs;
UPDATE pairs SET id = queen.enqueue(queue, '"a"', dedup_key => 'k', ttl => CASE WHEN fate ~ 'expired' THEN interval '1 h' END,
	delay => CASE WHEN fate ~ 'delayed|cancelled|rescheduled' THEN interval '1 h' END);
UPDATE pairs SET receipt = (SELECT d.receipt FROM queen.dequeue(queue, 1, '1 h') d) WHERE fate ~ 'retrying|time|runs|completed|dead|exhausted';
SELECT count(CASE
	WHEN fate ~ 'retrying|dead' THEN queen.retry(id, receipt)::text
	WHEN fate = 'completed' THEN queen.complete(id, receipt)::text
	WHEN fate ~ 'timed out|exhausted|expired' THEN grow_old(queue, '2 h')::text
	WHEN fate = 'cancelled' THEN queen.cancel(queue, id::text)
	WHEN fate = 'cancelled by prefix' THEN queen.cancel_prefix(queue, left(id::text, 4))::text
	WHEN fate = 'rescheduled' THEN queen.schedule(queue, id::text, '"other"', delay => '1 day')::text
	WHEN fate = 'purged' THEN queen.purge_queue(queue)::text END) FROM pairs WHERE fate <> 'expired';
SELECT sum(queen.delete_dead(queue, before => 'infinity')) FROM pairs WHERE fate = 'dead and purged';
CALL queen.maintain();
SELECT count(grow_old(queue, '2 h')) FROM pairs WHERE fate = 'expired';
CREATE FUNCTION second(p pairs) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	RETURN CASE WHEN queen.enqueue(p.queue, '"b"', dedup_key => 'k', on_duplicate => p.action) = p.id THEN '=' ELSE '' END;
EXCEPTION WHEN unique_violation THEN
	RETURN '23505 ';
END
$$;
UPDATE pairs SET cell = second(pairs);
UPDATE pairs SET cell = cell || CASE WHEN queen.complete(id, receipt) THEN 'a ' END WHERE fate = 'runs and completes';
SELECT count(CASE fate WHEN 'runs and fails' THEN queen.retry(id, receipt) WHEN 'runs and is requeued' THEN queen.requeue(id, receipt) END) FROM pairs;
UPDATE queen.log_timers SET deliver_at = '2000-01-01' WHERE queue LIKE 'p delayed%';
SELECT queen.fire_timers() >= 0;
SELECT count(grow_old(queue, '2 h')) FROM pairs;
UPDATE pairs SET cell = cell || drain(queue);
\pset format aligned
\pset tuples_only off
SELECT fate AS a, until AS dedup_until, min(cell) FILTER (WHERE a = 1) AS drop, min(cell) FILTER (WHERE a = 2) AS replace,
	min(cell) FILTER (WHERE a = 3) AS error
FROM pairs GROUP BY f, fate, u, until ORDER BY f, u;
\pset format unaligned
\pset tuples_only on
-- nothing but exhausted jobs became dead letters, and the counts agree with the rows
SELECT DISTINCT fate FROM pairs WHERE dead(queue) IS NOT NULL ORDER BY 1;
SELECT count(*) FROM queen.verify() WHERE object ~ ANY (SELECT 'log ' || log_id || ',' FROM queen.queues WHERE name LIKE 'p %');

CREATE FUNCTION add(queue text, message text, priority text DEFAULT 'medium', ttl interval DEFAULT NULL, delay interval DEFAULT NULL)
RETURNS void LANGUAGE sql AS $$ SELECT queen.enqueue(queue, to_jsonb(message), priority, ttl, delay => delay, dedup_key => 'k') $$;
CREATE FUNCTION terms(of_queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', message, 'priority', priority, 'lives',
		CASE WHEN expires_at > '9000-01-01' THEN 'for ever' ELSE date_trunc('hour', expires_at - enqueued_at + '30 min')::text END) FROM jobs WHERE queue = of_queue
	UNION ALL
	SELECT concat_ws(' ', message, 'priority', priority, 'in', date_trunc('hour', deliver_at - created_at + '30 min'),
		'lives ' || date_trunc('hour', ttl * interval '1 us' + '30 min')) FROM queen.log_timers WHERE queue = of_queue
$$;

-- The survivor gets the higher priority, the earlier start and the later expiry.
SELECT add('s1', 'a', 'low', delay => '6 days'), add('s1', 'b', 'high');
SELECT add('s2', 'a', 'low', '1 h', '6 h'), add('s2', 'b', 'medium', '1 h', '2 h'), add('s2', 'c', 'low', '1 h', '3 h');
SELECT add('s3', 'a', 'low', '1 h'), add('s3', 'b', 'high', '5 h'), add('s3', 'c', 'medium', '2 h');
SELECT add('s4', 'a', 'high', '1 h'), add('s4', 'b', 'low');
SELECT add('s5', 'a', ttl => '1 h'), add('s5', 'b', ttl => '1 h', delay => '3 h');
SELECT add('s6', 'a', delay => '-1 year'), add('s6', 'b', delay => '1 h');
SELECT queen.create_queue('s0', 'work', '{"message_ttl": "1 h"}'), add('s0', 'a', delay => '5 h'), add('s0', 'b');
SELECT q, terms(q) FROM unnest('{s0, s1, s2, s3, s4, s5, s6}'::text[]) q;
SELECT priority, count AS ready FROM unnest('{high, medium, low}'::text[]) priority, queen.count_jobs('s3', 'ready', priority => priority);
SELECT priority, sum(ready_count) FROM queen.queue_priority_state_shard JOIN queen.queues USING (log_id) WHERE name = 's3' GROUP BY 1 ORDER BY 1;
SELECT drain('s1'), drain('s3');
-- only a more urgent duplicate ends a retry delay
SELECT queen.create_queue('s7', 'work', '{"retry_delay": "1 h"}'), add('s7', 'a');
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('s7');
SELECT add('s7', 'b'), drain('s7');
SELECT add('s7', 'c', 'high'), drain('s7');
-- a running job that stands for a duplicate does not expire unseen
SELECT add('s8', 'a', ttl => '1 h');
SELECT count(*) FROM queen.dequeue('s8', 1, '1 h');
SELECT add('s8', 'b', ttl => '1 day'), grow_old('s8', '2 h');
SELECT add('s9', 'a', ttl => '30 days', delay => '1 h'), add('s9', 'b');
SELECT terms('s9'), grow_old('s9', '31 days');
CALL queen.maintain();
SELECT dead('s8'), dead('s9');
-- one that has expired already stands for none
SELECT add('x3', 'a', ttl => '1 h');
SELECT count(*) FROM queen.dequeue('x3', 1, '3 h');
SELECT grow_old('x3', '2 h'), add('x3', 'b'), drain('x3');

-- A job enqueues its own next run before it is acknowledged: at once in the same transaction, or for later.
SELECT queen.create_queue('chain', 'work', '{"max_delivery_attempts": 1}'), add('chain', '1');
SELECT add('chain', '2'), add('chain', 'again', 'high'), queen.complete(message_id, receipt) FROM queen.dequeue('chain');
SELECT terms('chain');
SELECT add('chain', '3'), queen.retry(message_id, receipt, error => 'failed') FROM queen.dequeue('chain');
SELECT terms('chain'), dead('chain');
SELECT message_id, receipt FROM queen.dequeue('chain', 1, '1 h') \gset
BEGIN;
SAVEPOINT s;
SELECT add('chain', 'rolled back');
ROLLBACK TO s;
SELECT add('chain', '4');
SAVEPOINT s;
SELECT queen.complete(:'message_id', :'receipt');
ROLLBACK TO s;
SELECT queen.complete_batch(ARRAY[:'message_id'::uuid], ARRAY[:'receipt'::uuid]);
COMMIT;
SELECT terms('chain');
SELECT message_id, receipt FROM queen.dequeue('chain', 1, '1 h') \gset
SELECT add('chain', '5', delay => '1 h');
SELECT queen.complete(:'message_id', :'receipt'), add('chain', 'duplicate', delay => '2 h');
SELECT terms('chain');
-- also after its timeout, in the transaction that took it or in another
SELECT add('slow chain', '1');
BEGIN;
SELECT message_id, receipt FROM queen.dequeue('slow chain', 1, '1 h') \gset
SELECT grow_old('slow chain', '2 h'), add('slow chain', '2'), queen.complete(:'message_id', :'receipt');
COMMIT;
SELECT drain('slow chain'), add('slow chain', '3');
SELECT message_id, receipt FROM queen.dequeue('slow chain', 1, '1 h') \gset
SELECT grow_old('slow chain', '2 h');
SELECT add('slow chain', '4', 'high'), queen.complete(:'message_id', :'receipt');
SELECT drain('slow chain');
-- also if the next run is late; a delay of 0 is none
SELECT add('x4', '1');
SELECT count(*) FROM queen.dequeue('x4', 1, '1 h');
SELECT add('x4', 'duplicate', delay => '0');
SELECT add('x4', '2', delay => '-1 h');
SELECT queen.fire_timers() >= 0, drain('x4');

-- A key stays free after a job is lost, even if the window is configured later.
SELECT add('x7', 'a', delay => '1 h');
SELECT queen.cancel(queue, timer_key) FROM queen.log_timers WHERE queue = 'x7';
SELECT queen.configure('x7', '{"dedup_until": "window", "dedup_window": "1 day"}') IS NOT NULL, add('x7', 'b'), drain('x7');

-- A batch keeps its order, although it claims its keys in another.
SELECT count(*) = count(DISTINCT id), array_agg(id ORDER BY n) = array_agg(id ORDER BY id)
FROM queen.enqueue_batch('x5', '[1, 2, 3, 4, 5, 6]', dedup_keys => '["f", "e", null, "c", "b", "a"]') WITH ORDINALITY e (id, n);
SELECT drain('x5');

-- The kind of a queue that a timer creates.
SELECT queen.declare_queue('declared', 'work'), queen.declare_queue('declared', 'work');
SELECT count(queen.enqueue('guessed', '1', delay => '1 h'));
SELECT (queen.schedule(q, 'k', '"timer"', delay => '-1 s')).verdict FROM unnest('{declared, guessed}'::text[]) q;
SELECT queen.fire_timers() >= 0, drain('declared'), drain('guessed');
SET queen.auto_create = off;
SELECT attempts($$SELECT queen.declare_queue('declared', 'log')$$, $$SELECT queen.declare_queue('missing', 'work')$$,
	$$SELECT queen.declare_cron('declared', 'nightly', '@daily', '1', partition => 'p')$$);
RESET queen.auto_create;

SELECT count(queen.drop_queue(queue)) > 0 FROM queen.describe_queues() WHERE queue ~ '^([ep] |(x|s)[0-9]$|(chain|declared|guessed)$)';
CALL queen.maintain();
