-- A message tells which operation has pushed it: the header traceparent, from the setting queen.traceparent.
\getenv inputdir PG_ABS_SRCDIR
\set topic traceparent
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

SET queen.traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';

-- all ways to push, with and without headers; headers of one's own come first
SELECT count(queen.push('traced', '1')), count(queen.push('traced', '2', headers => '{"a": 1}')),
	count(queen.push('traced', '3', headers => '{"traceparent": "own"}')), count(queen.push_bytes('traced', '\x04'));
SELECT count(*) FROM queen.push_batch('traced', '[5, 6]');
SELECT count(*) FROM queen.push_batch('traced', '[7, 8]', headers => '{"b": 2}');
SELECT count(*) FROM queen.push_batch('traced', '[9, 10]', headers => '[{"c": 3}, null]');
SELECT verdict FROM queen.schedule('traced', 'later', '11', delay => '0 s');
SELECT count(queen.enqueue('traced_work', '12')), count(queen.enqueue('traced_work', '13', delay => '1 ms'));
-- a rule's messages have no operation that causes them
SELECT verdict FROM queen.declare_cron('traced', 'rule', '@every 24h', '14');

-- the setting of the transaction that pushes counts, not that of the commit
BEGIN;
SET LOCAL queen.traceparent = '00-11111111111111111111111111111111-2222222222222222-00';
SELECT count(queen.push('traced', '15'));
SET LOCAL queen.traceparent = '';
SELECT count(queen.push('traced', '16'));
COMMIT;
RESET queen.traceparent;
SELECT count(queen.push('traced', '17', headers => '{}'));

SELECT pg_sleep(0.01);
SELECT count(*) > 0 AS fired FROM queen.fire_timers();
SELECT coalesce(message::text, payload::text) AS message, headers
FROM queen.pop('traced', 'tracing', max_messages => 100, auto_ack => true) ORDER BY msg_offset;
SELECT message, headers, queen.complete(message_id, receipt) FROM queen.dequeue('traced_work', 10, '1 h') ORDER BY message;
SELECT headers FROM queen.list_cron_rules('traced');

-- The values are a request's. An invalid traceparent is ignored with its tracestate, and a later version is understood.
CREATE FUNCTION sent(traceparent text, tracestate text, own jsonb DEFAULT NULL) RETURNS jsonb LANGUAGE sql AS $$
	SELECT set_config('queen.traceparent', traceparent, true), set_config('queen.tracestate', tracestate, true);
	SELECT queen.enqueue('traced_work', '0', headers => own);
	SELECT headers FROM queen.dequeue('traced_work', 1, '1 h');
$$;
\set ids 0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331
SELECT what, sent(traceparent, tracestate, own::jsonb) FROM (VALUES
	('both', '00-' || :'ids' || '-01', 'rojo=1, congo=2', NULL),
	('too short', '00-' || :'ids', 'rojo=1', NULL),
	('garbage', '"}', '', NULL),
	('absent', NULL, NULL, NULL),
	('later version', '01-' || :'ids' || '-09-more', 'rojo=1', NULL),
	('invalid state', '00-' || :'ids' || '-01', E'rojo=1\r\nHost: x', NULL),
	('own parent', '00-' || :'ids' || '-01', 'rojo=1', '{"traceparent": "own"}'),
	('own state', '00-' || :'ids' || '-01', 'rojo=1', '{"tracestate": "own=1"}')) v (what, traceparent, tracestate, own);

SELECT queen.drop_queue('traced'), queen.drop_queue('traced_work');
