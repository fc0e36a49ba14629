-- push_many: its arrays, its errors, and its messages in every function that reads a log.
\getenv inputdir PG_ABS_SRCDIR
\set topic push_many
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

-- Ids come in the order of the elements, whatever their partitions and the arrays' lower bounds.
SELECT queen.push_many('at once', ARRAY['{"b": 1,  "a": [1.50]}', NULL, '"three"', 'null', NULL],
	partitions => '[0:4]={a, b, a, NULL, a}', partition => 'rest',
	headers => ARRAY['{"h": 1}', '{"h": 1}', NULL, '{}', '{"h": 5}'],
	payloads => '[7:11]={NULL, "\\x00ff", NULL, NULL, ""}') AS ids \gset
SELECT array_position(:'ids', message_id) AS element, partition, msg_offset, message, payload, headers
FROM unnest('{a, b, rest}'::text[]) p, queen.peek('at once', p) ORDER BY 1;
SELECT array_dims(:'ids'::uuid[]), (SELECT partition_count(queue) AS partitions FROM queen.describe_queues() WHERE queue = 'at once');

-- An empty batch creates nothing.
SELECT queen.push_many('at once empty', '{}'), queen.push_many('at once empty', payloads => '{}', partitions => '{}', headers => '{}', dedup_keys => '{}');
SELECT count(*) FROM queen.describe_queues() WHERE queue = 'at once empty';

-- All ways in share one order.
BEGIN;
SELECT queen.push('at once mixed', '1') IS NOT NULL AS pushed, cardinality(queen.push_many('at once mixed', '{2, 3}')), queen.push_bytes('at once mixed', '4') IS NOT NULL AS bytes;
SAVEPOINT s;
SELECT cardinality(queen.push_many('at once mixed', '{5, 6}', dedup_keys => '{k, l}'));
ROLLBACK TO s;
SELECT cardinality(queen.push_many('at once mixed', '{7}', dedup_keys => '{k}'));
COMMIT;
SELECT stored('at once mixed');

-- An invalid element is named by its subscript, and the valid ones before it are not pushed.
SELECT queen.create_queue('at once work', 'work');
SELECT attempts(
	$$SELECT queen.push_many('at once bad')$$,
	$$SELECT queen.push_many('at once bad', '{1, NULL}')$$,
	$$SELECT queen.push_many('at once bad', payloads => '[0:1]={a, NULL}')$$,
	$$SELECT queen.push_many('at once bad', '{1, NULL}', payloads => '{NULL, NULL}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', payloads => '{NULL, b}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', payloads => '{NULL}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', '{a}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', headers => '{}')$$,
	$$SELECT queen.push_many('at once bad', '{}', dedup_keys => '{a, b}')$$,
	$$SELECT queen.push_many('at once bad', '{{1, 2}, {3, 4}}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', '{{a}, {b}}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', '{a, ""}')$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', dedup_keys => ARRAY['a', repeat('k', 256)])$$,
	$$SELECT queen.push_many('at once bad', '{1, 2}', headers => '{NULL, []}')$$,
	$$SELECT queen.push_many('at once bad', '{1}', partition => NULL)$$,
	$$SELECT queen.push_many('at once work', '{}')$$);
SELECT substring(error FROM '^\w+: \S+') AS error FROM unnest(ARRAY[
	$$'{1, 2, three}'$$, $$'[-1:0]={1, ""}'$$, $$ARRAY['1', '"\u0000"']$$, $$'{1, 1e999999}'$$, $$ARRAY['1', repeat('[', 1000000)]$$,
	$$'{1, 2}', headers => '{NULL, h}'$$, $$'{1}', headers => ARRAY['{"a": 1e999999}']$$, $$'{1}', headers => ARRAY[repeat('{"a":', 100000)]$$,
	$$'{1, two}', dedup_keys => '{a, a}'$$]) arguments,
	LATERAL (SELECT attempt(format('SELECT queen.push_many(''at once bad'', %s)', arguments)) LIMIT 1) a (error);
SELECT count(*) FROM queen.describe_queues() WHERE queue = 'at once bad';

-- A dedup_key holds within its partition: in the call, in the transaction, and against every other way in.
SELECT queen.push('at once keys', '0', 'a', dedup_key => 'old') AS old \gset
SELECT queen.push_many('at once keys', '{1, 2, 3, 4, 5, 6}', '{a, b, a, b, a, a}', dedup_keys => '{k, k, k, old, old, NULL}') AS ids \gset
SELECT stored('at once keys', 'a'), stored('at once keys', 'b'), ids[3] = ids[1] AS same_call, ids[5] = :'old' AS committed,
	queen.push('at once keys', '7', 'b', dedup_key => 'k') = ids[2] AS later
FROM (VALUES (:'ids'::uuid[])) v (ids);
SELECT queen.configure('at once keys', '{"dedup": "error"}') ->> 'dedup';
SELECT attempt($$SELECT queen.push_many('at once keys', '{8, 9}', '{a, a}', dedup_keys => '{new, k}')$$) LIMIT 1;

-- More messages than are looked up together, than a segment holds, and than the buffer keeps in memory.
SET queen.push_buffer_size = '2MB';
CREATE TABLE large AS SELECT queen.push_many('at once large', array_agg(format('{"n": %s}', n)), array_agg((n % 3)::text),
	array_agg(format('{"h": %s}', n / 100)), array_agg((n % 18000)::text)) AS ids FROM generate_series(1, 20000) n;
RESET queen.push_buffer_size;
SELECT p, count(*), bool_and((message ->> 'n')::integer = n AND (headers ->> 'h')::integer = n / 100 AND (n - 1) / 3 = msg_offset) AS in_place
FROM unnest('{0, 1, 2}'::text[]) p CROSS JOIN queen.peek('at once large', p, max_messages => 10000)
	LEFT JOIN (SELECT id, min(n) AS n FROM large, unnest(ids) WITH ORDINALITY u (id, n) GROUP BY 1) i ON i.id = message_id
GROUP BY 1 ORDER BY 1;
SELECT count(DISTINCT id) FROM large, unnest(ids) id;

-- Nobody forges the producer's header, however it is spelled.
SELECT cardinality(queen.push_many('at once forged', '{1, 2, 3}', headers => ARRAY['{"queen_producer": "a"}', '{"queen_produce\u0072": "a"}', ' {"b":1, "a":2}']));
SELECT headers FROM queen.peek('at once forged');

-- The trace context and the producer are added to the headers of each message.
SELECT queen.create_queue('at once traced', options => '{"record_producer": true}');
SET queen.traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
SELECT cardinality(queen.push_many('at once traced', '{1, 2, 3}', headers => ARRAY[NULL, '{"queen_producer": "forged"}', '{"traceparent": "own"}']));
SELECT cardinality(queen.push_many('at once traced', '{4}'));
RESET queen.traceparent;
SELECT message, headers ->> 'queen_producer' = current_user AS recorded, headers ->> 'traceparent' AS traceparent FROM queen.peek('at once traced');

-- Whatever reads a log finds jsonb.
SELECT resume_after AS start FROM queen.follow('at once', after => 'now') \gset
SELECT queen.push_many('at once', ARRAY['{"c":1}', '{"c":"\u0041"}', '{"c":3}', E'{"c":\n4}'], partition => 'read',
	headers => ARRAY['{"h":1}', NULL, '{"h":3}', '{"h":4}']) AS ids \gset
SELECT message FROM queen.follow('at once', after => :'start') WHERE message_id IS NOT NULL;
SELECT message FROM queen.list_messages('at once', containing => '{"c": "A"}');
SELECT message FROM queen.list_messages('at once', matching => '$.c > 3');
SELECT message FROM queen.list_messages('at once', headers => '{"h": 4}');
SELECT messages, headers FROM queen.pop_many('at once', 'arrays', partition => 'read', auto_ack => true);
SELECT place, msg_offset FROM queen.find('at once', (:'ids'::uuid[])[3]);
SELECT * FROM take('at once', only_partition => 'read');
SELECT queen.nack(lease(), dead => true);
SELECT message, headers FROM queen.search_dead('at once', containing => '{"c": 1}');
SELECT queen.retry_dead('at once', before => 'infinity', out_of_order => true);
CALL queen.erase('at once', containing => '{"c": 3}') \gset
SELECT stored('at once', 'read');
CREATE TABLE exported AS SELECT string_agg(line, E'\n' ORDER BY n) AS lines FROM queen.export_queue('at once') WITH ORDINALITY e (line, n);
SELECT count(*) > 0 AS imported FROM exported, queen.import_queue('at once copy', lines, new_ids => true);
SELECT stored('at once copy', 'read'), stored('at once copy', 'a');

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'at once%';
