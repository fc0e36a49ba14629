-- queen.dequeue_many: the acknowledgement in the next call, moved rows, and turns of several messages.
\getenv inputdir PG_ABS_SRCDIR
\set topic dequeue_many
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

CREATE TABLE held (n bigint, message_id uuid, receipt uuid, message json, key text, attempt integer);
-- Complete the jobs that are held, take the next ones for an hour, and answer their messages; "lost" for a late one.
CREATE FUNCTION work(queue text, most integer) RETURNS text LANGUAGE sql AS $$
	WITH done AS (DELETE FROM held RETURNING *), kept AS (
		INSERT INTO held
		SELECT d.ordinality, d.message_id, d.receipt, d.message, d.headers ->> 'queen_key', d.attempt
		FROM queen.dequeue_many(queue, most, '1 h', message_ids => ARRAY(SELECT message_id FROM done WHERE receipt IS NOT NULL ORDER BY n),
			receipts => ARRAY(SELECT receipt FROM done WHERE receipt IS NOT NULL ORDER BY n)) WITH ORDINALITY d
		RETURNING *)
	SELECT coalesce(string_agg(CASE WHEN receipt IS NULL THEN 'lost' ELSE left(message::text, 10) END, ' ' ORDER BY n), '') FROM kept
$$;
CREATE FUNCTION put(queue text, first integer, last integer, keys integer DEFAULT NULL) RETURNS integer LANGUAGE sql AS $$
	SELECT cardinality(queen.enqueue_array(queue, array_agg(n::text), keys => array_agg((n % keys)::text))) FROM generate_series(first, last) n
$$;
CREATE FUNCTION counts(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT format('%s ready, %s in flight', sum(count) FILTER (WHERE state = 'ready'), sum(count) FILTER (WHERE state = 'running'))
	FROM queen.count_jobs(queue)
$$;
-- How many rows of queen.messages a statement updates.
CREATE FUNCTION updates(statement text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	before bigint := pg_stat_get_xact_tuples_updated('queen.messages'::regclass);
BEGIN
	EXECUTE statement;
	RETURN pg_stat_get_xact_tuples_updated('queen.messages'::regclass) - before;
END
$$;

-- A call completes the jobs of the previous one. A receipt that came too late has a row, which takes no job's place.
SELECT put('herd', 1, 9), work('herd', 3), work('herd', 3), counts('herd');
SELECT queen.requeue(message_id, receipt) FROM held WHERE message::text = '5';
SELECT work('herd', 3), counts('herd');
SELECT queen.change_visibility(message_id, receipt, '0') IS NOT NULL AS expired FROM held WHERE message::text = '7';
SELECT d.receipt IS NULL AS lost, d.message, d.attempt, d.message_id = h.message_id AS same_job
FROM held h, queen.dequeue_many('herd', 1, '1 h', message_ids => ARRAY[h.message_id], receipts => ARRAY[h.receipt]) d WHERE h.message::text = '7';
-- The jobs may be of another queue, and the call that completes any does not wait.
SELECT count(*) FROM held h, queen.dequeue_many('herd missing', wait => '1 h', message_ids => ARRAY[h.message_id], receipts => ARRAY[h.receipt])
WHERE h.message::text = '8';
SELECT counts('herd');
SELECT count(*) FROM queen.dequeue_many('herd missing', wait => '10 ms', message_ids => '{}', receipts => '{}');
-- A paused queue delivers nothing, but its jobs are completed, with their results.
SELECT queen.configure('herd', '{"keep_finished": "1 day"}') IS NOT NULL AS configured, queen.pause('herd');
SELECT count(*) FROM held h, queen.dequeue_many('herd', message_ids => ARRAY[h.message_id], receipts => ARRAY[h.receipt], results => '{42}')
WHERE h.message::text = '5';
SELECT j.state, j.result FROM held h, queen.get_job('herd', h.message_id) j WHERE h.message::text = '5';
TRUNCATE held;

-- Every way in.
SELECT count(*) FROM (VALUES (queen.enqueue('herd ways', '{"b": 1, "a": 2}', 'high', headers => '{"h": 1}')),
	((queen.enqueue_array('herd ways', ARRAY['{"b":1,  "a":2}']))[1]), (queen.enqueue_bytes('herd ways', '\x00ff', 'low'))) v;
SELECT message::jsonb, payload, headers, priority, attempt, enqueued_at < visible_until AND visible_until < expires_at AS in_order
FROM queen.dequeue_many('herd ways', visibility => '1 h');

SELECT queen.push('herd log', '1') IS NOT NULL AS pushed;
SELECT attempts(
	$$SELECT FROM queen.dequeue_many('herd log')$$,
	$$SELECT FROM queen.dequeue_many('herd', 10001)$$,
	$$SELECT FROM queen.dequeue_many('herd', message_ids => ARRAY[gen_random_uuid()])$$,
	$$SELECT FROM queen.dequeue_many('herd', message_ids => ARRAY[gen_random_uuid()], receipts => '{}')$$,
	$$SELECT FROM queen.dequeue_many('herd', message_ids => '{NULL}', receipts => ARRAY[gen_random_uuid()])$$,
	$$SELECT FROM queen.dequeue_many('herd', message_ids => '{}', receipts => '{}', results => '{1}')$$);

-- First deliveries are moved and not updated, except one whose content is stored out of line.
SELECT put('herd moved', 1, 100), queen.enqueue('herd moved', (SELECT to_jsonb(string_agg(md5(n::text), '')) FROM generate_series(1, 1000) n)) IS NOT NULL AS large,
	put('herd moved', 102, 300);
SELECT updates($$SELECT work('herd moved', 200)$$), counts('herd moved');
SELECT count(*), sum(length(m.message::text)) AS large, count(*) FILTER (WHERE m.message_text::text = h.n::text) AS small
FROM held h JOIN queen.messages m USING (message_id, receipt);
-- They are jobs like any other.
SELECT h.n, j.state, j.attempts FROM held h, queen.get_job('herd moved', h.message_id) j WHERE h.n IN (1, 200) ORDER BY 1;
SELECT queen.change_visibility(message_id, receipt, '2 h') IS NOT NULL AS extended FROM held WHERE n = 1;
SELECT queen.retry(message_id, receipt, '0') FROM held WHERE n = 2;
SELECT queen.cancel_job('herd moved', message_id) FROM held WHERE n = 3;
SELECT queen.requeue(message_id, receipt) FROM held WHERE n IN (3, 4);
SELECT work('herd moved', 4), counts('herd moved');
-- A rollback brings back both the completed and the delivered ones.
BEGIN;
SAVEPOINT s;
SELECT work('herd moved', 2), work('herd moved', 2), counts('herd moved');
ROLLBACK TO s;
SELECT counts('herd moved'), bool_and(queen.complete(message_id, receipt)) FROM held WHERE receipt IS NOT NULL;
COMMIT;
TRUNCATE held;

-- An index of a user gets its entries, and a trigger sees a delivery as an update.
CREATE INDEX many_idx ON queen.messages ((receipt::text));
SELECT put('herd watched', 1, 6), updates($$SELECT work('herd watched', 3)$$);
SET enable_seqscan = off;
SELECT count(*) FROM held h WHERE EXISTS (SELECT FROM queen.messages m WHERE m.receipt::text = h.receipt::text OFFSET 0);
RESET enable_seqscan;
DROP INDEX queen.many_idx;
TRUNCATE held;
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', TG_OP; RETURN NULL; END $$;
CREATE TRIGGER tell AFTER INSERT OR UPDATE OR DELETE ON queen.messages FOR EACH ROW EXECUTE FUNCTION tell();
SELECT work('herd watched', 2);
DROP TRIGGER tell ON queen.messages;
TRUNCATE held;

-- So does a foreign key: a deletion would cascade.
CREATE TABLE notes (message_id uuid REFERENCES queen.messages ON DELETE CASCADE);
INSERT INTO notes SELECT queen.enqueue('herd noted', to_jsonb(n)) FROM generate_series(1, 3) n;
SELECT updates($$SELECT work('herd noted', 3)$$);
SELECT count(*) FROM notes;
DROP TABLE notes;
TRUNCATE held;

-- A burial adds the job's next run, unless its dedup_key has passed to another job: here one that the call has just moved.
SELECT queen.create_queue('herd chained', 'work', '{"dedup_until": "done", "max_delivery_attempts": 1}');
SELECT queen.enqueue('herd chained', '"first"', dedup_key => 'k') IS NOT NULL AS added;
SELECT work('herd chained', 1);
BEGIN;
SELECT queen.enqueue('herd chained', '"next run"', dedup_key => 'k') = message_id AS dropped FROM held;
SELECT queen.run_job('herd chained', queen.enqueue('herd chained', '"urgent"', 'high', delay => '1 h', dedup_key => 'k'));
SELECT queen.change_visibility(message_id, receipt, '0') IS NOT NULL AS ended FROM held;
TRUNCATE held;
SELECT updates($$SELECT work('herd chained', 10)$$);
COMMIT;
SELECT message, state FROM queen.list_jobs('herd chained') ORDER BY message;
TRUNCATE held;

-- A job that a transaction has locked at two savepoint levels is not held against it.
SELECT queen.create_queue('herd levels', 'work', '{"retry_delay": 0}');
BEGIN;
SELECT put('herd levels', 1, 1);
INSERT INTO held (message_id, receipt) SELECT message_id, receipt FROM queen.dequeue('herd levels');
SAVEPOINT s;
SELECT queen.retry(message_id, receipt) FROM held;
RELEASE s;
SELECT message, attempt FROM queen.dequeue('herd levels');
COMMIT;
TRUNCATE held;

-- A turn is a tenth of the call, at most ten messages. Jobs without a key count as one key.
CREATE VIEW turns AS
	SELECT count(*) AS turns, min(length) AS shortest, max(length) AS longest, count(DISTINCT coalesce(key, '')) AS keys
	FROM (SELECT key, count(*) AS length FROM (SELECT key, n - rank() OVER (PARTITION BY key ORDER BY n) AS run FROM held) r GROUP BY key, run) t;
SELECT put('herd keys', 1, 900, 3), put('herd keys', 1, 300);
SELECT work('herd keys', 16) <> '' AS taken;
TABLE turns;
SELECT work('herd keys', 40) <> '' AS taken;
TABLE turns;
SELECT work('herd keys', 400) <> '' AS taken;
TABLE turns;

-- With many small keys, each job is delivered once and in the order of its key, also beside a large key and a retry.
TRUNCATE held;
CREATE TABLE seen (place bigint GENERATED ALWAYS AS IDENTITY, message integer, key text);
CREATE FUNCTION drain(queue text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
	WHILE work(queue, 100) <> '' LOOP
		INSERT INTO seen (message, key) SELECT message::text::integer, key FROM held ORDER BY n;
	END LOOP;
	RETURN count(*) FROM seen;
END
$$;
SELECT put('herd small', 1, 3000, 1000), put('herd small', 3001, 3500, 1), put('herd small', 3501, 5000, 100);
SELECT queen.retry(message_id, receipt, '0') FROM queen.dequeue('herd small');
SELECT drain('herd small'), counts('herd small');
SELECT count(DISTINCT message), count(*) FILTER (WHERE message < earlier) AS out_of_order
FROM (SELECT message, lag(message) OVER (PARTITION BY key ORDER BY place) AS earlier FROM seen) s;

-- A job that was corrected in place is found through the entry of its first version, by the lookup and then by the turn.
SELECT count(queen.run_job('herd corrected', queen.enqueue('herd corrected', to_jsonb(n), key => n::text), headers => '{"run": 2}'))
FROM generate_series(1, 20) n;
SELECT count(*) FROM queen.dequeue_many('herd corrected');

SELECT count(*) FROM queen_internal.rollup_drift();
SELECT count(queen.drop_queue(q)) FROM unnest('{herd, herd ways, herd log, herd moved, herd watched, herd keys, herd small, herd corrected, herd noted, herd chained, herd levels}'::text[]) q;
