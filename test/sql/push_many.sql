-- push_many: its arrays, its errors, and its messages in every function that reads a log.
\getenv inputdir PG_ABS_SRCDIR
\set topic push_many
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

-- Ids come in the order of the elements, whatever their partitions and the arrays' lower bounds.
SELECT queen.push_many('many', ARRAY['{"b": 1,  "a": [1.50]}', NULL, '"three"', 'null', NULL],
	partitions => '[0:4]={a, b, a, NULL, a}', partition => 'rest',
	headers => ARRAY['{"h": 1}', '{"h": 1}', NULL, '{}', '{"h": 5}'],
	payloads => '[7:11]={NULL, "\\x00ff", NULL, NULL, ""}') AS ids \gset
SELECT array_position(:'ids', message_id) AS element, partition, msg_offset, message, payload, headers
FROM unnest('{a, b, rest}'::text[]) p, queen.peek('many', p) ORDER BY 1;
SELECT array_dims(:'ids'::uuid[]), (SELECT partitions FROM queen.list_queues() WHERE queue = 'many');

-- An empty batch creates nothing.
SELECT queen.push_many('many empty', '{}'), queen.push_many('many empty', payloads => '{}', partitions => '{}', headers => '{}', dedup_keys => '{}');
SELECT count(*) FROM queen.list_queues() WHERE queue = 'many empty';

-- All ways in share one order.
BEGIN;
SELECT queen.push('many mixed', '1') IS NOT NULL AS pushed, cardinality(queen.push_many('many mixed', '{2, 3}')), queen.push_bytes('many mixed', '4') IS NOT NULL AS bytes;
SAVEPOINT s;
SELECT cardinality(queen.push_many('many mixed', '{5, 6}', dedup_keys => '{k, l}'));
ROLLBACK TO s;
SELECT cardinality(queen.push_many('many mixed', '{7}', dedup_keys => '{k}'));
COMMIT;
SELECT stored('many mixed');

-- An invalid element is named by its subscript, and the valid ones before it are not pushed.
SELECT queen.create_queue('many work', 'work');
SELECT attempts(
	$$SELECT queen.push_many('many bad')$$,
	$$SELECT queen.push_many('many bad', '{1, NULL}')$$,
	$$SELECT queen.push_many('many bad', payloads => '[0:1]={a, NULL}')$$,
	$$SELECT queen.push_many('many bad', '{1, NULL}', payloads => '{NULL, NULL}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', payloads => '{NULL, b}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', payloads => '{NULL}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', '{a}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', headers => '{}')$$,
	$$SELECT queen.push_many('many bad', '{}', dedup_keys => '{a, b}')$$,
	$$SELECT queen.push_many('many bad', '{{1, 2}, {3, 4}}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', '{{a}, {b}}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', '{a, ""}')$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', dedup_keys => ARRAY['a', repeat('k', 256)])$$,
	$$SELECT queen.push_many('many bad', '{1, 2}', headers => '{NULL, []}')$$,
	$$SELECT queen.push_many('many bad', '{1}', partition => NULL)$$,
	$$SELECT queen.push_many('many work', '{}')$$);
SELECT substring(error FROM '^\w+: \S+') AS error FROM unnest(ARRAY[
	$$'{1, 2, three}'$$, $$'[-1:0]={1, ""}'$$, $$ARRAY['1', '"\u0000"']$$, $$'{1, 1e999999}'$$, $$ARRAY['1', repeat('[', 1000000)]$$,
	$$'{1, 2}', headers => '{NULL, h}'$$, $$'{1, two}', dedup_keys => '{a, a}'$$]) arguments,
	LATERAL (SELECT attempt(format('SELECT queen.push_many(''many bad'', %s)', arguments)) LIMIT 1) a (error);
SELECT count(*) FROM queen.list_queues() WHERE queue = 'many bad';

-- A dedup_key holds within its partition: in the call, in the transaction, and against every other way in.
SELECT queen.push('many keys', '0', 'a', dedup_key => 'old') AS old \gset
SELECT queen.push_many('many keys', '{1, 2, 3, 4, 5, 6}', '{a, b, a, b, a, a}', dedup_keys => '{k, k, k, old, old, NULL}') AS ids \gset
SELECT stored('many keys', 'a'), stored('many keys', 'b'), ids[3] = ids[1] AS same_call, ids[5] = :'old' AS committed,
	queen.push('many keys', '7', 'b', dedup_key => 'k') = ids[2] AS later
FROM (VALUES (:'ids'::uuid[])) v (ids);
SELECT queen.configure('many keys', '{"dedup": "error"}') ->> 'dedup';
SELECT attempt($$SELECT queen.push_many('many keys', '{8, 9}', '{a, a}', dedup_keys => '{new, k}')$$) LIMIT 1;

-- More messages than are looked up together, than a segment holds, and than the buffer keeps in memory.
SET queen.push_buffer_size = '2MB';
CREATE TABLE large AS SELECT queen.push_many('many large', array_agg(format('{"n": %s}', n)), array_agg((n % 3)::text),
	array_agg(format('{"h": %s}', n / 100)), array_agg((n % 18000)::text)) AS ids FROM generate_series(1, 20000) n;
RESET queen.push_buffer_size;
SELECT p, count(*), bool_and((message ->> 'n')::integer = n AND (headers ->> 'h')::integer = n / 100 AND (n - 1) / 3 = msg_offset) AS in_place
FROM unnest('{0, 1, 2}'::text[]) p CROSS JOIN queen.peek('many large', p, max_messages => 10000)
	LEFT JOIN (SELECT id, min(n) AS n FROM large, unnest(ids) WITH ORDINALITY u (id, n) GROUP BY 1) i ON i.id = message_id
GROUP BY 1 ORDER BY 1;
SELECT count(DISTINCT id) FROM large, unnest(ids) id;

-- The trace context and the producer are added to the headers of each message.
SELECT queen.create_queue('many traced', options => '{"record_producer": true}');
SET queen.traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
SELECT cardinality(queen.push_many('many traced', '{1, 2, 3}', headers => ARRAY[NULL, '{"queen_producer": "forged"}', '{"traceparent": "own"}']));
SELECT cardinality(queen.push_many('many traced', '{4}'));
RESET queen.traceparent;
SELECT message, headers ->> 'queen_producer' = current_user AS recorded, headers ->> 'traceparent' AS traceparent FROM queen.peek('many traced');

-- Whatever reads a log finds jsonb.
SELECT resume_after AS start FROM queen.follow('many', after => 'now') \gset
SELECT queen.push_many('many', ARRAY['{"c":1}', '{"c": 2, "c": "\u0041"}', '{"c":3}', '{"c":4}'], partition => 'read') AS ids \gset
SELECT message FROM queen.follow('many', after => :'start') WHERE message_id IS NOT NULL;
SELECT message FROM queen.list_messages('many', containing => '{"c": "A"}');
SELECT message FROM queen.list_messages('many', matching => '$.c > 3');
SELECT place, msg_offset FROM queen.find('many', (:'ids'::uuid[])[3]);
SELECT * FROM take('many', only_partition => 'read');
SELECT queen.nack(lease(), dead => true);
SELECT message FROM queen.search_dead('many', containing => '{"c": 1}');
SELECT queen.redrive('many');
CALL queen.erase('many', containing => '{"c": 3}') \gset
SELECT stored('many', 'read');
CREATE TABLE exported AS SELECT string_agg(line, E'\n' ORDER BY n) AS lines FROM queen.export_queue('many') WITH ORDINALITY e (line, n);
SELECT count(*) > 0 AS imported FROM exported, queen.import_queue('many copy', lines, new_ids => true);
SELECT stored('many copy', 'read'), stored('many copy', 'a');

SELECT count(queen.drop_queue(queue)) FROM queen.list_queues() WHERE queue LIKE 'many%';
