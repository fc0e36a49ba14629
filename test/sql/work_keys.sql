-- Keys of work queues, deduplication of jobs, requeue, and pop's argument ack. The key that has the first turn may differ.
\getenv inputdir PG_ABS_SRCDIR
\set topic work_keys
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset tuples_only on
\pset format unaligned

CREATE TABLE held (LIKE queen.delivery);
-- Dequeue, and return the messages with their keys, sorted.
CREATE FUNCTION next(queue text, most integer DEFAULT 100) RETURNS text LANGUAGE sql AS $$
	DELETE FROM held;
	INSERT INTO held SELECT * FROM queen.dequeue(queue, most, '1 h');
	SELECT string_agg(m, ' ' ORDER BY m COLLATE "C") FROM held, concat(headers ->> 'queen_key', message) m
$$;

-- each key gets one message in a round, as do all messages without a key together; priorities come first
SELECT count(*) FROM queen.enqueue_batch('k_turns', '[1, 2, 3, 4, 5, 6]', key => 'a');
SELECT count(*) FROM queen.enqueue_batch('k_turns', '[1, 2, 3, 1, 2, 1]', keys => '[null, null, null, "b", "b", "c"]');
SELECT count(*) FROM queen.enqueue_batch('k_turns', '[8, 9]', 'high', key => 'a');
SELECT next('k_turns', 2);
SELECT next('k_turns', 4);
SELECT m FROM (SELECT next('k_turns', 1) AS m FROM generate_series(1, 3)) s ORDER BY m COLLATE "C";
-- a transaction sees its own messages, and those that it rolls back are gone
BEGIN;
SELECT count(queen.enqueue('k_turns', '1', key => 'd'));
SAVEPOINT s;
SELECT count(queen.enqueue('k_turns', '1', key => 'e'));
ROLLBACK TO s;
SELECT next('k_turns', 3);
COMMIT;
SELECT next('k_turns');
SELECT next('k_turns');
-- more keys than a transaction has notes for
SELECT count(queen.enqueue('k_turns', '0', key => 'k' || i)) FROM generate_series(1, 11000) i;
SELECT count(*) FROM queen.dequeue('k_turns', 10000, '1 h');
SELECT count(*) FROM queen.dequeue('k_turns', 10000, '1 h');

-- timers and dead letters keep the key
SELECT queen.create_queue('k_later', 'work', '{"max_delivery_attempts": 1}');
SELECT count(queen.enqueue('k_later', '1', key => 'a"', headers => '{"x": 1}', deliver_at => '2000-01-01'));
SELECT verdict FROM queen.schedule('k_later', 't', '2', '2000-01-01', key => 'b');
SELECT verdict FROM queen.declare_cron('k_later', 'r', '@every 1000h', '3', key => 'c');
SELECT headers FROM queen.list_cron_rules('k_later');
SELECT queen.fire_timers() >= 0;
SELECT next('k_later');
SELECT bool_and(queen.retry(message_id, receipt)) FROM held;
SELECT queen.retry_dead('k_later', before => 'infinity');
SELECT count(DISTINCT key_hash) FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'k_later';
SELECT next('k_later');
-- so do the messages of a rule, which is made due here
UPDATE queen.log_timers SET deliver_at = '2000-01-01' WHERE queue = 'k_later';
SELECT queen.fire_timers() >= 0;
SELECT count(DISTINCT key_hash) FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'k_later';
SELECT next('k_later');

-- requeue counts no attempt, and the message keeps its position
SELECT queen.create_queue('k_back', 'work', '{"retry_delay": 0}');
SELECT count(*) FROM queen.enqueue_batch('k_back', '[1, 2, 3]', key => 'a');
SELECT next('k_back', 2);
SELECT queen.requeue_batch(array_agg(message_id), array_agg(receipt)) FROM held;
SELECT queen.requeue(message_id, receipt), queen.complete_batch(ARRAY[message_id], ARRAY[receipt]) FROM held;
SELECT next('k_back', 1);
SELECT attempt, queen.retry(message_id, receipt) FROM held;
SELECT next('k_back', 1);
SELECT attempt, queen.requeue(message_id, receipt) FROM held;
SELECT message, attempt FROM queen.dequeue('k_back', 3);

-- Enqueue with one dedup_key; returns whether the id is new.
CREATE TABLE ids (id uuid PRIMARY KEY);
CREATE FUNCTION add(queue text, message jsonb, action text DEFAULT 'drop', delay interval DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	WITH fresh AS (INSERT INTO ids SELECT queen.enqueue(queue, message, dedup_key => 'x', on_duplicate => action, delay => delay)
		ON CONFLICT DO NOTHING RETURNING 1)
	SELECT CASE count(*) WHEN 1 THEN 'added' ELSE 'dropped' END FROM fresh
$$;
-- until it is done
SELECT add('k_done', '1'), add('k_done', '2'), next('k_done'), add('k_done', '3');
SELECT attempt($$SELECT add('k_done', '4', 'error')$$);
SELECT queen.complete(message_id, receipt), add('k_done', '5') FROM held;
-- a replacement takes the position of a waiting message, and is added beside a running one
SELECT count(queen.enqueue('k_done', '6')), add('k_done', '7', 'replace');
SELECT next('k_done', 1), add('k_done', '8', 'replace'), next('k_done');
-- until it is delivered
SELECT queen.create_queue('k_waits', 'work', '{"dedup_until": "delivered"}');
SELECT add('k_waits', '1'), add('k_waits', '2'), next('k_waits'), add('k_waits', '3'), next('k_waits');
-- a requeue of the first attempt makes the job wait again, even after a postponement
SELECT queen.postpone(message_id, receipt, '0') FROM held;
SELECT next('k_waits');
SELECT queen.requeue(message_id, receipt), add('k_waits', '30') FROM held;
SELECT next('k_waits');
-- debounce
SELECT add('k_waits', '4', 'replace', '1 h'), add('k_waits', '5', 'replace', '1 h'), add('k_waits', '6', 'drop', '2 h');
SELECT message FROM queen.log_timers WHERE queue = 'k_waits';
-- a delayed job keeps its dedup_key when its timer fires
SELECT add('k_fired', '1', 'drop', '0'), queen.fire_timers() >= 0;
SELECT add('k_fired', '2'), next('k_fired');
-- for a window, unless the message dies or is purged
SELECT queen.create_queue('k_window', 'work', '{"dedup_until": "window", "dedup_window": "1 h", "max_delivery_attempts": 1}');
SELECT add('k_window', '1'), next('k_window');
SELECT queen.retry(message_id, receipt), queen.delete_dead('k_window', before => 'infinity'), add('k_window', '2') FROM held;
SELECT next('k_window');
SELECT queen.complete(message_id, receipt), add('k_window', '3') FROM held;
UPDATE queen.job_keys SET enqueued_at = enqueued_at - interval '1 h';
SELECT add('k_window', '4'), queen.purge_queue('k_window'), add('k_window', '5');
-- within a batch
SELECT count(DISTINCT id) FROM queen.enqueue_batch('k_batch', '[1, 2, 3, 4]', dedup_keys => '["a", "a", null, "b"]') id;
SELECT count(*) FROM queen.enqueue_batch('k_batch', '[5, 6]', dedup_keys => '["b", "b"]', on_duplicate => 'replace');
SELECT next('k_batch');
SELECT bool_and(queen.complete(message_id, receipt)) FROM held;
-- the clean-up keeps the keys that still reject duplicates
CALL queen.maintain();
SELECT DISTINCT name FROM queen.job_keys LEFT JOIN queen.queues USING (log_id) ORDER BY name;

-- a duplicate starts a postponed job by its own start, but does not shorten a retry's delay
SELECT count(queen.enqueue('k_postponed', to_jsonb(k), dedup_key => k)) FROM unnest('{now, soon, retry}'::text[]) k;
SELECT next('k_postponed');
SELECT count(CASE message WHEN '"retry"' THEN queen.retry(message_id, receipt, '2 days')::text
	ELSE queen.postpone(message_id, receipt, '2 days')::text END) FROM held;
SELECT count(queen.enqueue('k_postponed', '0', dedup_key => k, delay => d))
FROM (VALUES ('now', NULL), ('retry', NULL), ('soon', interval '1 h'), ('soon', '3 days')) v (k, d);
SELECT next('k_postponed');
SELECT message, visible_at < now() + '2 h' FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'k_postponed' AND message <> '"now"' ORDER BY 1;

-- a key's retries come before its new jobs, however many retries of others were due before them
SELECT count(queen.enqueue(q, '"other"', key => CASE q WHEN 'k_crowd' THEN 'other' END))
FROM unnest('{k_keyless, k_crowd}'::text[]) q, generate_series(1, 3000);
CREATE FUNCTION behind_retries(queue text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE seen text := '';
BEGIN
	PERFORM queen.enqueue(queue, to_jsonb(n), key => 'a') FROM generate_series(1, 2) n;
	DELETE FROM held;
	INSERT INTO held SELECT * FROM queen.dequeue(queue, 4000, '1 h');
	PERFORM queen.retry(message_id, receipt, '0') FROM held WHERE message = '"other"';
	PERFORM queen.retry(message_id, receipt, '0') FROM (SELECT * FROM held WHERE message <> '"other"' ORDER BY message) h;
	PERFORM queen.enqueue(queue, '3', key => 'a');
	FOR i IN 1..3 LOOP
		seen := seen || (SELECT coalesce(string_agg(message::text, ''), '') FROM queen.dequeue(queue, 2, '1 h') WHERE message <> '"other"');
	END LOOP;
	RETURN seen;
END $$;
SELECT behind_retries('k_keyless'), behind_retries('k_crowd');

-- one call completes a lease and takes what follows; it does not sleep on uncommitted acknowledgements
SELECT count(*) FROM queen.push_batch('k_log', '[1, 2, 3]');
SELECT lease FROM queen.pop('k_log', ack => '{}') \gset
SELECT lease, message FROM queen.pop('k_log', ack => ARRAY[:'lease'::uuid]) \gset
SELECT :message, queen.ack(:'lease');
SELECT lease, message FROM queen.pop('k_log') \gset
SELECT :message, count(*) FROM queen.pop('k_log', ack => ARRAY[:'lease'::uuid], wait => '1 h');
SELECT lag FROM queen.list_groups('k_log');

SELECT attempts(
	$$SELECT queen.pop('k_log', ack => '{NULL}')$$,
	$$SELECT queen.enqueue('k_done', '1', key => '')$$,
	$$SELECT queen.enqueue('k_done', '1', on_duplicate => 'keep')$$,
	$$SELECT queen.enqueue_batch('k_done', '[1, 2]', keys => '["a"]')$$,
	$$SELECT queen.enqueue_batch('k_done', '[1]', keys => '[7]')$$,
	$$SELECT queen.schedule('k_log', 't', '1', delay => '1 h', key => 'a')$$,
	$$SELECT queen.declare_cron('k_log', 't', '@daily', '1', key => 'a')$$,
	$$SELECT queen.configure('k_done', '{"dedup_until": "never"}')$$,
	$$SELECT queen.configure('k_done', '{"max_in_flight": 0}')$$);
SELECT count(*) FROM queen_internal.rollup_drift();
SELECT count(*) FILTER (WHERE queen.drop_queue(queue)) FROM queen.describe_queues() WHERE starts_with(queue, 'k_');
CALL queen.maintain();
