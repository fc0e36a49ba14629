-- The option keep_finished: what is recorded, and how it is deleted again.
\getenv inputdir PG_ABS_SRCDIR
\set topic job_history
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''
SET application_name = 'mailer';

CREATE VIEW finished AS SELECT q.name AS queue, j.* FROM queen.finished_jobs j JOIN queen.queues q USING (queue_id);
CREATE VIEW tries AS SELECT q.name AS queue, a.* FROM queen.job_attempts a JOIN queen.queues q USING (queue_id);
CREATE FUNCTION kept(of_queue text) RETURNS text LANGUAGE sql AS $$
	SELECT format('%s finished, %s attempts', (SELECT count(*) FROM finished WHERE queue = of_queue), (SELECT count(*) FROM tries WHERE queue = of_queue))
$$;
CREATE FUNCTION grow_old(of_queue text, by interval) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages SET enqueued_at = enqueued_at - by, expires_at = expires_at - by, visible_at = visible_at - by, delivered_at = delivered_at - by
	WHERE log_id = (SELECT log_id FROM queen.queues WHERE name = of_queue);
	UPDATE queen.finished_jobs SET finished_at = finished_at - by WHERE queue_id = (SELECT queue_id FROM queen.queues WHERE name = of_queue);
	UPDATE queen.job_attempts SET started_at = started_at - by, ended_at = ended_at - by WHERE queue_id = (SELECT queue_id FROM queen.queues WHERE name = of_queue)
$$;
CREATE FUNCTION new_queue(queue text) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(queen.create_queue(queue, 'work', '{"keep_finished": "1 day", "retry_delay": 0}'))
$$;
-- Complete so many jobs, each at its second attempt.
CREATE FUNCTION finish(queue text, jobs integer) RETURNS bigint LANGUAGE sql AS $$
	SELECT queen.enqueue_batch(queue, (SELECT jsonb_agg(jsonb_build_object('user', n)) FROM generate_series(1, jobs) n));
	SELECT queen.retry(message_id, receipt, error => 'about ' || message::text) FROM queen.dequeue(queue, jobs, '1 h');
	SELECT count(*) FROM (SELECT array_agg(message_id) i, array_agg(receipt) r, array_agg(message) m FROM queen.dequeue(queue, jobs, '1 h')) d,
		queen.complete_batch(i, r, m) done WHERE done
$$;

-- A failure and a lease that ran out are attempts. A postponement and a requeue are not.
SELECT new_queue('jh life'), count(queen.enqueue('jh life', '"mail"', 'high', key => 'k'));
SELECT queen.retry(message_id, receipt, '0', 'busy') FROM queen.dequeue('jh life');
SELECT queen.postpone(message_id, receipt, '0') FROM queen.dequeue('jh life');
SELECT queen.requeue(message_id, receipt) FROM queen.dequeue('jh life');
SELECT attempt FROM queen.dequeue('jh life', 1, '1 h');
SELECT grow_old('jh life', '2 h');
SELECT attempt, queen.complete(message_id, receipt, '{"sent": true}') FROM queen.dequeue('jh life');
SELECT serial, attempt, outcome, error, ended_at >= started_at, ended_at - started_at = '1 h', pid = pg_backend_pid(), application_name, role_name = current_user
FROM tries WHERE queue = 'jh life' ORDER BY serial;
SELECT state, message, headers, priority, attempts, result, last_error, enqueued_at < started_at AND started_at <= finished_at, pid = pg_backend_pid(),
	application_name, role_name = current_user
FROM finished WHERE queue = 'jh life';

-- Each result goes to its own job, also a large one, and only for a valid receipt.
SELECT new_queue('jh batch'), finish('jh batch', 150);
SELECT count(*) FROM finished WHERE queue = 'jh batch' AND result = message;
SELECT new_queue('jh large');
CREATE TABLE large AS SELECT to_jsonb(string_agg(md5(n::text), '')) AS body FROM generate_series(1, 3000) n;
SELECT count(queen.enqueue('jh large', body)) FROM large, generate_series(1, 3);
SELECT queen.complete_batch(ARRAY[i[3], i[1], i[1], i[2]], ARRAY[r[3], r[1], r[1], r[1]], ARRAY[body, NULL, '1', '2'])
FROM (SELECT array_agg(message_id) i, array_agg(receipt) r FROM queen.dequeue('jh large', 3, '1 h')) d, large;
VACUUM queen.messages;
SELECT message = body, result = body FROM finished, large WHERE queue = 'jh large' ORDER BY message_id;

-- The other ends. A dead job is not finished, but has its attempts.
SELECT new_queue('jh ends');
SELECT count(queen.enqueue('jh ends', '"failed"')), count(queen.enqueue('jh ends', '"timed out"', headers => '{"queen_max_attempts": 1}'));
SELECT count(*) FROM queen.dequeue('jh ends', 2, '1 h') WHERE CASE WHEN message = '"failed"' THEN queen.fail(message_id, receipt, 'never') END;
SELECT count(queen.enqueue('jh ends', '"delayed"', delay => '1 h', dedup_key => 'k'));
SELECT count(queen.enqueue('jh ends', '"waiting"', dedup_key => 'k', on_duplicate => 'replace'));
SELECT count(queen.enqueue('jh ends', '"short-lived"', ttl => '1 h', dedup_key => 'k', on_duplicate => 'replace'));
SELECT queen.cancel('jh ends', queen.enqueue('jh ends', '"unwanted"', delay => '1 h')::text);
SELECT grow_old('jh ends', '2 h');
CALL queen.maintain();
SELECT count(*) FROM queen.dequeue('jh ends');
SELECT state, message, attempts, started_at, pid FROM finished WHERE queue = 'jh ends' ORDER BY state, message;
SELECT d.message, t.outcome, t.error FROM tries t JOIN queen.dead_letters d USING (message_id) ORDER BY 1;

-- Attempts stay for as long as their job does.
SELECT count(queen.enqueue('jh ends', '"retrying"'));
SELECT queen.retry(message_id, receipt, '1 year') FROM queen.dequeue('jh ends');
SELECT grow_old('jh ends', '20 h');
CALL queen.maintain();
SELECT kept('jh ends'), grow_old('jh ends', '10 days');
CALL queen.maintain();
SELECT kept('jh ends'), queen.delete_dead('jh ends', before => 'infinity');
CALL queen.maintain();
SELECT kept('jh ends');

-- The option is shortened, then turned off. Each takes several steps, and leaves other queues alone.
SELECT new_queue('jh many'), finish('jh many', 1200), grow_old('jh many', '2 h'), finish('jh many', 600), count(queen.enqueue('jh many', '1'));
SELECT queen.retry(message_id, receipt, '1 h') FROM queen.dequeue('jh many');
SELECT queen.configure('jh many', '{"keep_finished": "1 h"}') -> 'keep_finished', kept('jh many');
CALL queen.maintain();
SELECT kept('jh many'), queen.configure('jh many', '{"keep_finished": "off"}') -> 'keep_finished';
CALL queen.maintain();
SELECT kept('jh many'), kept('jh batch');
SELECT count(queen.enqueue('jh many', '2'));
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('jh many');
SELECT queen.complete(message_id, receipt), kept('jh many') FROM queen.dequeue('jh many');

-- A user's trigger sees each finished job. If it refuses an expired one, the others still expire.
CREATE TABLE seen (message jsonb);
CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO test_job_history.seen VALUES (NEW.message);
	RETURN NEW;
END
$$;
CREATE TRIGGER see AFTER INSERT ON queen.finished_jobs FOR EACH ROW EXECUTE FUNCTION see();
ALTER TABLE queen.finished_jobs ADD CONSTRAINT refuses CHECK (message <> '"refused"');
SELECT new_queue('jh trigger'), finish('jh trigger', 70);
SELECT count(*) FROM queen.enqueue_batch('jh trigger', '["refused", "expired"]', ttl => '1 h');
SELECT grow_old('jh trigger', '2 h');
\set VERBOSITY sqlstate
CALL queen.maintain();
\set VERBOSITY default
SELECT kept('jh trigger'), count(*) FROM seen;
DROP TRIGGER see ON queen.finished_jobs;
ALTER TABLE queen.finished_jobs DROP CONSTRAINT refuses;

-- A purge keeps the history.
SELECT queen.purge_queue('jh batch');
CALL queen.maintain();
SELECT kept('jh batch');

-- Erasing takes results and errors along, also the errors of jobs that were deleted before.
CALL queen.erase('jh batch', containing => '{"user": 7}');
SELECT kept('jh batch');
SELECT count(*) FROM queen.enqueue_batch('jh batch', '[{"user": 7}, {"user": 8}, {"user": 7, "dead": true}]');
SELECT count(CASE WHEN message ? 'dead' THEN queen.fail(message_id, receipt, 'about ' || message::text) ELSE queen.retry(message_id, receipt, '1 h', 'about ' || message::text) END)
FROM queen.dequeue('jh batch', 3);
SELECT queen.delete_dead('jh batch', before => 'infinity'), kept('jh batch');
CALL queen.erase('jh batch', containing => '{"user": 7}');
SELECT kept('jh batch'), count(*) FROM tries WHERE queue = 'jh batch' AND error ~ ': 7\D';
SELECT finish('jh batch', 500);
CALL queen.erase('jh batch', matching => '$.user > 0');
SELECT kept('jh batch'), kept('jh life');
ANALYZE queen.finished_jobs, queen.job_attempts;
SELECT count(*) FROM pg_stats WHERE schemaname = 'queen' AND tablename IN ('finished_jobs', 'job_attempts')
	AND attname IN ('message', 'payload', 'headers', 'result', 'last_error', 'error');
SELECT table_name FROM queen.pg_stat_queen_storage WHERE table_name IN ('finished_jobs', 'job_attempts') ORDER BY 1;

BEGIN;
UPDATE queen.finished_jobs SET state = 'done' WHERE message = '"mail"';
UPDATE queen.job_attempts SET queue_id = -1 WHERE error = 'busy';
SELECT item, masked(object), problem FROM queen.verify() WHERE item NOT IN ('segment', 'start') ORDER BY 2;
ROLLBACK;

-- The history of a dropped queue can be erased until it is deleted.
SELECT array_agg(queue_id) AS ids FROM queen.queues WHERE name LIKE 'jh %' \gset
SELECT bool_and(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'jh %';
CALL queen.erase('jh life', key => 'k');
SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
CALL queen.maintain();
SELECT count(*) FROM (SELECT queue_id FROM queen.finished_jobs UNION ALL SELECT queue_id FROM queen.job_attempts) h WHERE queue_id = ANY (:'ids');
SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
