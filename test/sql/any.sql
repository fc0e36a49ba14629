-- queen.dequeue_any, and what queen.wait_any finds without sleeping. The wakeups are in 156_any.
\getenv inputdir PG_ABS_SRCDIR
\set topic any
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

CREATE TABLE delivered (LIKE queen.delivery);
-- Take for an hour, and answer "queue=message" in the order of delivery, without the prefix of the names.
CREATE FUNCTION take_any(queues text, most integer DEFAULT 1, in_order boolean DEFAULT false) RETURNS text LANGUAGE sql AS $$
	WITH kept AS (
		INSERT INTO delivered
		SELECT * FROM queen.dequeue_any(string_to_array('any_' || replace(queues, ' ', ' any_'), ' '), most, '1 h', in_order => in_order)
		RETURNING queue, message)
	SELECT coalesce(string_agg(format('%s=%s', substr(queue, 5), message), ' '), '') FROM kept
$$;
CREATE FUNCTION put(queue text, first integer, last integer) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(queen.enqueue('any_' || queue, to_jsonb(n))) FROM generate_series(first, last) n
$$;
CREATE FUNCTION sorted(words text) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(w, ' ' ORDER BY w COLLATE "C") FROM string_to_table(words, ' ') w
$$;

-- Queues take turns, also across calls. The first lap's order is random, and later laps repeat it.
SELECT put('a', 1, 20), put('b', 1, 20), put('c', 1, 3);
SELECT string_agg(take_any('a b c missing'), ' ') AS lap FROM generate_series(1, 3) \gset
SELECT sorted(:'lap'), string_agg(take_any('a b c missing'), ' ') = replace(:'lap', '1', '2') AS repeats FROM generate_series(1, 3);
-- They share a call equally, and the others get what one leaves.
SELECT sorted(take_any('a b c missing', 9));
-- In order, a queue gets only what those before it cannot supply.
SELECT take_any('c b a', 3, true), take_any('c b a', 13, true);
SELECT take_any('a a', 100) ~ '^(a=\d+ ){11}a=20$' AS named_twice, take_any('a b c');

-- A session notices what its own open transaction does to a queue that it has found empty.
BEGIN;
SELECT take_any('a b c own');
SELECT put('b', 21, 21), take_any('a b c own');
SELECT put('own', 1, 2), take_any('a b c own');
SAVEPOINT s;
SELECT queen.pause('any_own'), take_any('a b c own');
ROLLBACK TO s;
SELECT take_any('a b c own');
COMMIT;

-- One queue's trouble stays its own.
SELECT put('a', 30, 30), put('b', 30, 30), put('c', 30, 30), queen.pause('any_a');
SELECT queen.drop_queue('any_b');
SELECT take_any('a b c', 10);
SELECT queen.resume('any_a'), put('b', 31, 31);
SELECT take_any('a b c', 10, true);
SELECT queen.purge_queue('any_c'), put('c', 32, 32);
SELECT take_any('a b c', 10);

-- Each queue's own visibility_timeout applies.
SELECT queen.configure('any_a', '{"visibility_timeout": "1 h"}') IS NULL, queen.configure('any_b', '{"visibility_timeout": "2 h"}') IS NULL;
SELECT put('a', 33, 33), put('b', 33, 33);
SELECT queue, ends_in(visible_until, n * interval '1 h') FROM queen.dequeue_any('{any_a,any_b}', 2, in_order => true) WITH ORDINALITY
	d (queue, message_id, receipt, message, payload, headers, priority, attempt, enqueued_at, expires_at, visible_until, n);

-- A last attempt is alone in its call. A call that has taken from another queue skips it.
SELECT queen.create_queue('any_last', 'work', '{"max_delivery_attempts": 2, "retry_delay": 0}'), put('last', 1, 2), put('a', 40, 49);
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('any_last', 2);
SELECT take_any('last a', 5, true) AS first;
SELECT queen.purge_queue('any_last'), queen.purge_queue('any_a'), put('a', 50, 50), put('last', 3, 3);
SELECT queen.retry(message_id, receipt) FROM queen.dequeue('any_last');
SELECT take_any('a last', 5, true) AS skipped, take_any('a last', 5, true) AS later;

-- Completions come first. Each invalid receipt gives a row, and the call does not sleep.
TRUNCATE delivered;
SELECT queen.create_queue('any_done', 'work', '{"keep_finished": "1 day"}'), put('done', 1, 4), take_any('done', 3);
SELECT array_agg(message_id ORDER BY message) AS ids,
	array_agg(CASE message WHEN '2' THEN gen_random_uuid() ELSE receipt END ORDER BY message) AS receipts FROM delivered \gset
SELECT d.queue, d.message, d.receipt IS NULL AS lost, (SELECT message FROM delivered WHERE message_id = d.message_id) AS was
FROM queen.dequeue_any('{any_done}', 1, '1 h', message_ids => :'ids', receipts => :'receipts', results => '{10,20,null}') d;
SELECT d.message, f.result FROM delivered d JOIN queen.finished_jobs f USING (message_id) ORDER BY 1;
SELECT count(*) FROM queen.dequeue_any('{}', wait => '1 h', message_ids => (SELECT array_agg(message_id) FROM delivered WHERE message = '2'),
	receipts => (SELECT array_agg(receipt) FROM delivered WHERE message = '2'));
SELECT count FROM queen.count_jobs('any_done', 'running');
SELECT count(*) FROM queen.dequeue_any('{any_done}', wait => '10 ms', message_ids => '{}', receipts => '{}');

-- wait_any returns all that are ready, of both kinds, and takes nothing.
SELECT queen.create_queue('any_log'), queen.subscribe('any_log', 'g'), queen.subscribe('any_log', 'default');
\set list '\'{any_a,any_log,any_log,any_none,any_b}\', \'{null,g,null,x,ignored}\''
CALL queen.wait_any(:list, '10 ms');
SELECT queen.push('any_log', '1') IS NULL, put('b', 60, 60);
CALL queen.wait_any(:list, '0');
CALL queen.wait_any(:list, '1 h');
SELECT count(*), queen.pause('any_b') FROM queen.pop('any_log', 'g', auto_ack => true);
CALL queen.wait_any(:list, '0');
SELECT queen.pause('any_log', 'default'), queen.resume('any_b'), put('a', 60, 60);
CALL queen.wait_any(:list, '0');
CALL queen.wait_any('{}', timeout => '0');
DO $$ DECLARE q text[]; g text[]; BEGIN CALL queen.wait_any('{any_none,any_a}', ready_queues => q, ready_groups => g); RAISE NOTICE '% %', q, g; END $$;

-- A missing group is not created. The second report comes a second later, with a warning.
CALL queen.wait_any('{any_log}', '{new}', '1 h');
CALL queen.wait_any('{any_log}', '{new}', '1 h');
SELECT count(*) FROM queen.list_groups('any_log');

-- Errors come before anything is taken: the messages keep their first attempts.
SELECT attempts(
	$$SELECT FROM queen.dequeue_any('{any_a,any_log}', in_order => true)$$,
	$$SELECT FROM queen.dequeue_any('{any_a,null}')$$,
	$$SELECT FROM queen.dequeue_any('{any_a,""}')$$,
	$$SELECT FROM queen.dequeue_any(NULL)$$,
	$$SELECT FROM queen.dequeue_any('{any_a}', 0)$$,
	$$SELECT FROM queen.dequeue_any('{any_a}', visibility => '0')$$,
	$$SELECT FROM queen.dequeue_any('{any_a}', wait => NULL)$$,
	$$SELECT FROM queen.dequeue_any('{any_a}', in_order => NULL)$$,
	$$SELECT FROM queen.dequeue_any('{any_a}', receipts => ARRAY[gen_random_uuid()])$$,
	$$SELECT FROM queen.dequeue_any('{any_a}', results => '{1}')$$,
	$$SELECT FROM queen.dequeue_any(array_fill('q'::text, '{1000001}'))$$,
	$$CALL queen.wait_any('{any_a}')$$);
CALL queen.wait_any('{any_a,any_b}', '{g}');
CALL queen.wait_any('{any_a}', timeout => NULL);
CALL queen.wait_any('{any_a}', '{""}');
SELECT queue, attempt FROM queen.dequeue_any('{any_a,any_b}', 10, '1 h', in_order => true);

-- Another tenant has other queues under the same names.
SELECT put('a', 70, 70);
SET queen.tenant = '123e4567-e89b-12d3-a456-426614174156';
SELECT take_any('a b');
CALL queen.wait_any('{any_a}', timeout => '0');
RESET queen.tenant;
CALL queen.wait_any('{any_a}', timeout => '0');
SELECT take_any('a b');

SELECT queen.configure('any_a', '{"notify": true}') -> 'notify' AS notify;
SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE starts_with(queue, 'any_');
