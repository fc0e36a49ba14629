-- queen.enqueue_array, and every reader of jobs whose JSON is stored as text.
\getenv inputdir PG_ABS_SRCDIR
\set topic enqueue_array
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE VIEW jobs AS SELECT q.name AS queue, m.* FROM queen.messages m JOIN queen.queues q USING (log_id);
CREATE FUNCTION drain(queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', message, payload, priority, headers) FROM queen.dequeue(queue, 100, '1 h') WHERE queen.complete(message_id, receipt)
$$;

-- The text is stored and delivered without white space, and is jsonb for the older functions. Ids are in the order of the arrays.
SELECT queen.enqueue_array('array jobs', ARRAY['{"b":1,  "a":1e2}', NULL, 'null'], payloads => ARRAY[NULL, '\x00ff', NULL]::bytea[]) AS ids \gset
SELECT array_agg(message_id ORDER BY enqueue_order) = :'ids' FROM jobs WHERE queue = 'array jobs';
SELECT message, message_text, payload FROM jobs WHERE queue = 'array jobs' ORDER BY enqueue_order;
SELECT message, payload FROM queen.dequeue_many('array jobs') WHERE queen.requeue(message_id, receipt);
SELECT drain('array jobs');
SELECT queen.enqueue_array('array jobs', '{}'), queen.enqueue_array('array jobs', payloads => '{}');

-- Strings keep their spaces, whatever is escaped in them.
CREATE TABLE texts AS SELECT format(E' {\t%s : [ %s ,\r\n 1 ] } ', to_json(a || b || c), to_json(c || a)) AS json
FROM unnest(ARRAY['', ' ', '"', '\', '\\', 'x']) a, unnest(ARRAY['', ' ', '"', '\']) b, unnest(ARRAY['', ' ', '"', '\']) c;
SELECT cardinality(queen.enqueue_array('array texts', ARRAY(SELECT json FROM texts ORDER BY json)));
SELECT array_agg(message::jsonb) = ARRAY(SELECT json::jsonb FROM texts ORDER BY texts.json), bool_and(message::text LIKE '{"%":["%",1]}')
FROM queen.dequeue_many('array texts');

-- Keys and headers are each job's own, also when neighbors share them; the other options are the call's.
SELECT cardinality(queen.enqueue_array('array jobs', '{1,2,3,4,5,6}', keys => '{a,a,a,NULL,NULL,b}', key => 'z',
	headers => ARRAY['{"h": 1}', '{"h": 1}', '{"h": 2}', '{"h": 2}', NULL, NULL], priority => 'high', ttl => '2 h', max_attempts => 7));
SELECT message_text, priority, expires_at - enqueued_at, headers FROM jobs WHERE queue = 'array jobs' ORDER BY enqueue_order;
SELECT count(DISTINCT key_hash) FROM jobs WHERE queue = 'array jobs';
SELECT count(*) FROM drain('array jobs');

-- A large call sorts the entries of its keys. Each job is found by its key, also after a duplicate has met an earlier one.
SELECT cardinality(queen.enqueue_array('array keys', array_agg(n::text), array_agg((n % 50)::text), dedup_keys => array_agg(CASE WHEN n > 17000 THEN (n % 200)::text END)))
FROM generate_series(1, 17300) n;
SELECT count(*) FROM queen.enqueue_batch('array keys', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n), key => '0');
SELECT sum(count), min(count) FROM generate_series(0, 49) k, queen.count_jobs('array keys', 'ready', key => k::text);

-- Dedup keys are locked in their order, but jobs keep that of the arrays, and each its own headers.
SELECT queen.enqueue_array('array dedup', '{1,2,3,4,5}', dedup_keys => '{z,m,NULL,z,a}', keys => '{k,l,l,l,k}') AS ids \gset
SELECT (:'ids'::uuid[])[1] = (:'ids'::uuid[])[4];
SELECT message_text, headers FROM jobs WHERE queue = 'array dedup' ORDER BY enqueue_order;
SELECT cardinality(queen.enqueue_array('array dedup', '{6}', dedup_keys => '{m}', keys => '{l}', on_duplicate => 'replace'));
SELECT cardinality(queen.enqueue_array('array dedup', '{7}', dedup_keys => '{a}', priority => 'high'));
SELECT attempt($$SELECT queen.enqueue_array('array dedup', '{8,9}', dedup_keys => '{new,z}', on_duplicate => 'error')$$);
SELECT message_text, priority FROM jobs WHERE queue = 'array dedup' ORDER BY enqueue_order;

-- The duplicate of a job that the transaction then completes takes its place.
SELECT cardinality(queen.enqueue_array('array next', '{1}', dedup_keys => '{d}'));
BEGIN;
SELECT message_id AS id, receipt FROM queen.dequeue('array next', 1, '1 h') \gset
SELECT queen.enqueue_array('array next', ARRAY['[2,2]'], dedup_keys => '{d}') = ARRAY[:'id'::uuid];
SELECT queen.complete(:'id', :'receipt');
COMMIT;
SELECT drain('array next');

-- A delayed job is a timer.
SELECT (queen.enqueue_array('array later', ARRAY['{"n":1}'], delay => '1 h', key => 'k'))[1] AS id \gset
SELECT state, message, key FROM queen.get_job('array later', :'id');
SELECT queen.run_job('array later', :'id');
SELECT drain('array later');

-- An invalid element is named, and nothing is added.
SELECT line FROM attempts(
	$$SELECT queen.enqueue_array('array jobs', ARRAY['1', '{"a":'])$$,
	$$SELECT queen.enqueue_array('array jobs', ARRAY['1', '"\u0000"'])$$,
	$$SELECT queen.enqueue_array('array jobs', '{1,NULL}')$$,
	$$SELECT queen.enqueue_array('array jobs', '{1,2}', payloads => '{NULL,x}')$$,
	$$SELECT queen.enqueue_array('array jobs', '{1,2}', keys => '{a}')$$,
	$$SELECT queen.enqueue_array('array jobs', '{1,2}', keys => '{a,""}')$$,
	$$SELECT queen.enqueue_array('array jobs', '{1,2}', dedup_keys => '{a,""}')$$,
	$$SELECT queen.enqueue_array('array jobs', '{1,2}', headers => '{NULL,1}')$$,
	$$SELECT queen.enqueue_array('array jobs')$$) line WHERE line NOT LIKE '  detail%';
SELECT count(*) FROM jobs WHERE queue = 'array jobs';
SELECT queen.create_queue('array log');
SELECT attempt($$SELECT queen.enqueue_array('array log', '{1}')$$);

-- Lists, searches, corrections, exports and erasure read the text, also when it is toasted.
SELECT queen.create_queue('array read', 'work', '{"keep_finished": "1 day", "retry_delay": "1 h", "retry_delay_max": "1 h"}');
SELECT queen.enqueue_array('array read', ARRAY(
	SELECT format('{"n":%s,"pad":"%s"}', n, (SELECT string_agg(md5((i * n)::text), '') FROM generate_series(1, n % 2 * 400) i))
	FROM generate_series(1, 9) n)) AS ids \gset
CREATE VIEW listed AS SELECT message -> 'n' AS n, state, length(message ->> 'pad') AS pad FROM queen.list_jobs('array read', 'ready,dead,completed,cancelled') ORDER BY 1;
SELECT message -> 'n' FROM queen.list_jobs('array read', containing => '{"n": 3}');
SELECT message -> 'n' FROM queen.list_jobs('array read', matching => '$.n == 4', message_ids => :'ids');
SELECT count FROM queen.count_jobs('array read', 'ready', matching => '$.n > 6');
SELECT queen.complete(message_id, receipt) FROM queen.dequeue('array read', 1, '1 h');
SELECT queen.fail(message_id, receipt, 'no') FROM queen.dequeue('array read', 2, '1 h');
SELECT queen.retry(message_id, receipt, error => 'later') FROM queen.dequeue('array read', 1, '1 h');
SELECT queen.run_job('array read', (:'ids'::uuid[])[4], priority => 'high');
SELECT queen.cancel_job('array read', (:'ids'::uuid[])[5]);
SELECT queen.run_job('array read', (:'ids'::uuid[])[6], message => '{"n": 60}');
SELECT queen.run_job('array read', (:'ids'::uuid[])[8], headers => '{"queen_key": "k"}');
CALL queen.erase('array read', containing => '{"n": 7}');
TABLE listed;
SELECT queen.import_queue('array copy', string_agg(line, E'\n'), new_ids => true) IS NOT NULL FROM queen.export_queue('array read') line;
SELECT message -> 'n', state, length(message ->> 'pad') FROM queen.list_jobs('array copy', 'ready,dead,completed,cancelled') EXCEPT TABLE listed;
SELECT count(*) FROM queen.list_jobs('array copy', 'ready,dead,completed,cancelled');

-- What could be too large or deep to convert later is converted at once.
SELECT cardinality(queen.enqueue_array('array jobs', ARRAY[repeat('[', 200) || repeat(']', 200)]));
SELECT message IS NOT NULL, message_text IS NULL FROM jobs WHERE queue = 'array jobs';

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'array %';
CALL queen.maintain();
