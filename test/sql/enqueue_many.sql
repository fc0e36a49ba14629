-- Jobs with options of their own, bytes for jobs and timers, and delays that are none.
\getenv inputdir PG_ABS_SRCDIR
\set topic enqueue_many
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE VIEW jobs AS SELECT q.name AS queue, m.* FROM queen.messages m JOIN queen.queues q USING (log_id);
CREATE FUNCTION drain(queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', message, payload, priority, headers) FROM queen.dequeue(queue, 100, '1 h') WHERE queen.complete(message_id, receipt)
$$;
-- Deliver a queue's timers now. Updating them waits for a worker that fires them meanwhile.
CREATE PROCEDURE fire(of_queue text) LANGUAGE plpgsql AS $$
BEGIN
	WHILE EXISTS (SELECT FROM queen.log_timers WHERE queue = of_queue) LOOP
		UPDATE queen.log_timers SET deliver_at = deliver_at - interval '200 years' WHERE queue = of_queue AND deliver_at > now();
		COMMIT;
		PERFORM queen.fire_timers();
		COMMIT;
	END LOOP;
END
$$;

-- Each job has its own options, and keeps them and its id through its timer.
CREATE TABLE added AS SELECT * FROM queen.enqueue_many('many jobs', '[
	{"message": {"a": 1}},
	{"message": null, "priority": null, "ttl": 7200},
	{"message": null, "payload": "AP8K", "priority": "high", "max_attempts": 25},
	{"payload": "\\x00ff", "headers": {"h": 1}, "key": "k", "ttl": "400 days", "priority": "low", "delay": "1 hour", "max_attempts": 32767},
	{"payload": "", "deliver_at": "2100-01-01T00:00:00Z"},
	{"message": "soon", "delay": 3600.5}]') WITH ORDINALITY e (message_id, duplicate, n);
SELECT count(*), bool_or(duplicate), array_agg(message_id ORDER BY n) = array_agg(message_id ORDER BY message_id) FROM added;
SELECT n, t.message, t.payload, t.headers FROM added, queen.peek_timer('many jobs', message_id::text) t ORDER BY n;
SELECT max(deliver_at) - min(deliver_at) FROM queen.list_timers('many jobs') WHERE deliver_at < '2099-01-01';
CALL fire('many jobs');
SELECT n, d.message, d.payload, d.headers, d.priority, date_trunc('hour', nullif(expires_at, '9999-01-01 UTC') - enqueued_at)
FROM queen.dequeue('many jobs', 10, '1 h') d FULL JOIN added USING (message_id) ORDER BY n;
SELECT count(*) FROM queen.enqueue_many('many jobs', '[]');
SELECT (queen.enqueue_many('many jobs', jsonb_agg(r))).duplicate FROM (VALUES (NULL::jsonb, '\x5c00'::bytea)) r (message, payload);
SELECT drain('many jobs');

-- Duplicates, of earlier jobs and within the call. The jobs keep their order, although their keys are claimed in another.
SELECT queen.enqueue('many dedup', '"old"', dedup_key => 'old') AS old \gset
SELECT n, duplicate, message_id = :'old', min(n) OVER (PARTITION BY message_id) FROM queen.enqueue_many('many dedup', '[
	{"message": 1, "dedup_key": "z"}, {"message": 2, "dedup_key": "y"}, {"message": 3}, {"message": 4, "dedup_key": "old"},
	{"message": 5, "dedup_key": "z"}, {"message": 6, "dedup_key": "y", "on_duplicate": "replace"},
	{"payload": "Bw==", "dedup_key": "x", "delay": "1 day"}, {"message": 8, "dedup_key": "x", "priority": "low"}]')
	WITH ORDINALITY e (message_id, duplicate, n) ORDER BY n;
SELECT attempt($$SELECT queen.enqueue_many('many dedup', '[{"message": 9}, {"message": 10, "dedup_key": "z", "on_duplicate": "error"}]')$$);
SELECT drain('many dedup');
-- equal delays end in the order of the array
SELECT count(*) FROM queen.enqueue_many('many dedup', (
	SELECT jsonb_agg(jsonb_build_object('message', i, 'dedup_key', (9 - i)::text, 'delay', '1 h')) FROM generate_series(1, 5) i));
CALL fire('many dedup');
SELECT string_agg(d, ', ') FROM drain('many dedup') d;

-- An invalid job is named, and nothing is added.
SELECT attempt(format($$SELECT queen.enqueue_many('many bad', '[{"message": 0}, %s]')$$, job)) FROM unnest(ARRAY[
	'1', '[]', '{}', '{"message": 1, "payload": ""}', '{"message": 1, "prioriti": "low"}', '{"payload": 1}',
	'{"message": 1, "priority": 1}', '{"message": 1, "priority": "urgent"}', '{"message": 1, "ttl": 0}', '{"message": 1, "ttl": true}',
	'{"message": 1, "headers": []}', '{"message": 1, "key": ""}', '{"message": 1, "dedup_key": 5}', '{"message": 1, "dedup_key": "\n"}',
	'{"message": 1, "on_duplicate": "keep"}', '{"message": 1, "max_attempts": 0}', '{"message": 1, "max_attempts": 1.5}',
	'{"message": 1, "max_attempts": "3"}', '{"message": 1, "deliver_at": 1700000000}', '{"message": 1, "deliver_at": "infinity"}',
	'{"message": 1, "delay": 1, "deliver_at": "2100-01-01"}']) job;
-- these end with the server's own words
SELECT regexp_replace(attempt(format($$SELECT queen.enqueue_many('many bad', '[{"message": 0, %s}]')$$, field)), '": .*', '"')
FROM unnest(ARRAY['"payload": "a-b_"', '"delay": "soon"', '"delay": 1e300', '"deliver_at": "never"', '"max_attempts": 1e10']) field;
SELECT queen.declare_queue('many log', 'log');
SELECT attempts($$SELECT queen.enqueue_many('many bad', NULL)$$, $$SELECT queen.enqueue_many('many bad', '{"message": 1}')$$,
	$$SELECT queen.enqueue_many('many log', '[]')$$, $$SELECT queen.enqueue_bytes('many bad', NULL)$$,
	$$SELECT queen.enqueue_bytes('many bad', '', max_attempts => 32768)$$, $$SELECT queen.schedule_bytes('many bad', 'k', NULL, now())$$);
SELECT count(*) FROM queen.describe_queues() WHERE queue = 'many bad';

-- Batches are traced like single jobs.
BEGIN;
SET LOCAL queen.traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
SELECT count(*) FROM queen.enqueue_many('many jobs', '[{"message": 1}]');
SELECT count(*) FROM queen.enqueue_batch('many jobs', '[2, 3]', key => 'all', keys => '[null, "own"]');
COMMIT;
SELECT drain('many jobs') ORDER BY 1;

-- Every way in records the producer where the queue asks for it, and removes a forged one.
SELECT count(queen.create_queue('many producer ' || r, 'work', jsonb_build_object('record_producer', r))) FROM unnest('{t, f}'::boolean[]) r;
CREATE VIEW ways AS
SELECT queen.enqueue(q, '1', headers => h) AS a, queen.enqueue(q, '1', headers => h, delay => '1 h') AS b,
	queen.enqueue_bytes(q, '', headers => h, delay => '1 h', dedup_key => 'k') AS c, (SELECT queen.enqueue_batch(q, '[1]')) AS d,
	(SELECT count(*) FROM queen.enqueue_many(q, jsonb_build_array(jsonb_build_object('message', 1, 'headers', h)))) AS e,
	(queen.schedule(q, 'json', '1', delay => '1 h', headers => h)).verdict AS f,
	(queen.schedule_bytes(q, 'bytes', '', delay => '1 h', headers => h)).verdict AS g,
	(queen.declare_cron(q, 'old', '@every 8760h', '1', headers => h)).verdict AS h,
	(queen.declare_cron(q, 'new', '@every 8760h', '1', headers => h)).verdict AS i
FROM unnest('{many producer true, many producer false}'::text[]) q, CAST('{"queen_producer": "forged"}' AS jsonb) h;
SELECT count(w.*) FROM ways w;
SELECT queue, headers ->> 'queen_producer' = current_user, count(*) FROM (
	SELECT queue, headers FROM jobs UNION ALL SELECT queue, headers FROM queen.log_timers WHERE timer_key > E'\x02'
	UNION ALL SELECT queue, headers FROM queen.log_timer_rules) s
WHERE queue LIKE 'many producer %' GROUP BY 1, 2 ORDER BY 1;

-- A job's own maximum of attempts holds after its timer, and may exceed the queue's.
SELECT queen.create_queue('many attempts', 'work', '{"retry_delay": 0}');
SELECT count(*) FROM queen.enqueue_many('many attempts',
	'[{"message": 1, "max_attempts": 1, "delay": "1 h"}, {"message": 2}, {"message": 3, "max_attempts": 120}]');
CALL fire('many attempts');
DO $$ BEGIN FOR i IN 1..130 LOOP PERFORM queen.retry(message_id, receipt) FROM queen.dequeue('many attempts', 10); END LOOP; END $$;
SELECT message, attempts FROM queen.search_dead('many attempts') ORDER BY 1;
-- the last one fits into its column
SELECT count(queen.enqueue_bytes('many attempts', '', max_attempts => 32767));
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('many attempts');
UPDATE queen.messages SET delivery_attempts = 32766 WHERE message_id IN (SELECT message_id FROM jobs WHERE queue = 'many attempts');
SELECT attempt, queen.retry(message_id, receipt) FROM queen.dequeue('many attempts');
SELECT attempts FROM queen.search_dead('many attempts') WHERE payload = '';

-- One job is the same from its timer to its dead letter, and when it runs again.
SELECT message_id AS id, date_trunc('ms', now()) AS began FROM queen.enqueue_many('many life',
	'[{"message": 1, "delay": "1 h", "priority": "low", "key": "k", "ttl": "60 days", "max_attempts": 1}]') \gset
SELECT created_at, created_at BETWEEN :'began' AND now() AS in_time FROM queen.get_job('many life', :'id') \gset
CREATE VIEW life AS SELECT state, message_id = :'id' AS same_id, created_at = :'created_at' AS same_start, priority, key, max_attempts,
	date_trunc('day', expires_at - created_at) FROM queen.list_jobs('many life');
SELECT :'in_time', * FROM life;
CALL fire('many life');
TABLE life;
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('many life');
TABLE life;
SELECT queen.run_job('many life', :'id');
TABLE life;
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('many life');
SELECT queen.retry_dead('many life', before => 'infinity');
TABLE life;

-- Bytes come out as they went in, also if they are stored out of line.
CREATE TABLE blob AS SELECT string_agg(sha256(int4send(i)), '') AS bytes FROM generate_series(1, 1000) i;
SELECT queen.create_queue('many bytes', 'work', '{"max_delivery_attempts": 1}');
SELECT count(queen.enqueue_bytes('many bytes', bytes)), count(queen.enqueue_bytes('many bytes', bytes, delay => '1 h')),
	count(e.message_id), count(queen.schedule_bytes('many bytes', 'k', bytes, delay => '1 h')),
	count(queen.schedule_bytes('many log', 'k', bytes, delay => '1 h', partition => 'p'))
FROM blob, queen.enqueue_many('many bytes', jsonb_build_array(jsonb_build_object('payload', encode(bytes, 'base64')))) e;
SELECT payload = bytes, message FROM blob, queen.peek_timer('many bytes', 'k');
CALL fire('many bytes');
CALL fire('many log');
SELECT payload = bytes, message, partition FROM blob, queen.pop('many log', auto_ack => true);
SELECT count(*) FILTER (WHERE payload = bytes AND queen.retry(message_id, receipt)) FROM blob, queen.dequeue('many bytes', 10);
SELECT count(*) FILTER (WHERE payload = bytes) FROM blob, queen.search_dead('many bytes');
SELECT queen.retry_dead('many bytes', before => 'infinity');
SELECT count(*) FILTER (WHERE payload = bytes) FROM blob, queen.dequeue('many bytes', 10);

-- A time that has come needs no timer.
BEGIN;
SELECT count(queen.enqueue('many now', '1', delay => '0')), count(queen.enqueue('many now', '2', delay => '-1 h')),
	count(queen.enqueue_bytes('many now', '3', deliver_at => now())), count(queen.enqueue('many now', '4', deliver_at => '2000-01-01 00:00+00'));
SELECT count(*) FROM queen.enqueue_many('many now', '[{"message": 5, "delay": 0}, {"message": 6, "delay": -1, "dedup_key": "k"}]');
SELECT queen.count_timers('many now'), count(*) FROM jobs WHERE queue = 'many now';
COMMIT;
SELECT drain('many now');

-- A delayed job creates its queue, unless that is turned off.
SELECT count(queen.enqueue('many later', '1', delay => '1 h'));
SELECT attempt($$SELECT queen.push('many later', '1')$$);
SET queen.auto_create = off;
SELECT count(queen.enqueue('many missing', '1', delay => '1 h'));
SELECT attempt($$SELECT queen.enqueue('many missing', '1', delay => '0')$$);
RESET queen.auto_create;
SELECT queue, kind FROM queen.describe_queues() WHERE queue IN ('many later', 'many missing');
SELECT queen.cancel(queue, timer_key) FROM queen.log_timers WHERE queue = 'many missing';

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'many %';
CALL queen.maintain();
