-- The workers' protocol on log queues.
\getenv inputdir PG_ABS_SRCDIR
\set topic worker_logs
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/worker_helpers.inc
\ir :helpers

CREATE FUNCTION new_log(queue text, partitions text[], options jsonb DEFAULT '{}') RETURNS void LANGUAGE sql AS $$
	SELECT queen.create_queue(queue, 'log', '{"lease_time": "1 h", "retry_delay": "2 h"}' || options), queen.subscribe(queue, 'g');
	SELECT count(queen.push(queue, to_jsonb(n), p)) FROM unnest(partitions) p, generate_series(0, 2) n;
$$;
CREATE FUNCTION positions(of_queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', partition, committed, CASE WHEN lease IS NOT NULL THEN 'leased' WHEN blocked_until > now() + '30 min' THEN 'waits' END, last_error)
	FROM cursors WHERE queue = of_queue ORDER BY 1
$$;

-- An outcome is about one message: those before it are complete, and those after it are given back.
SELECT new_log('wl mixed', '{a, b, c, d, e, f, g, h}');
SELECT work('wl mixed', 'g', '{"batch_size": 10}');
SELECT delivery - '{ids, lease, enqueued_at, server_run}'::text[] FROM held WHERE name = 'a';
SELECT report('{"on": "a", "outcome": "complete"}', '{"on": "b", "outcome": "complete", "offset": 0}',
	'{"on": "c", "outcome": "retry", "offset": 1, "delay": 3600, "error": "busy"}', '{"on": "d", "outcome": "fail", "offset": 1, "error": "never"}',
	'{"on": "e", "outcome": "postpone", "offset": 1, "delay": 3600, "error": "too many requests"}', '{"on": "f", "outcome": "extend", "offset": 2}',
	'{"on": "g", "outcome": "interrupt"}', '{"on": "h", "outcome": "complete", "offset": 3}');
SELECT positions('wl mixed');
SELECT partition, msg_offset, error FROM queen.search_dead('wl mixed');

-- The server keeps a postponement, also against queen.pop, and it uses no attempt.
SELECT count(*) FROM queen.pop('wl mixed', 'g', partition => 'e');
SELECT time_passes('wl mixed');
SELECT partition, msg_offset, attempt FROM unnest('{b, c, d, e, f, g}'::text[]) p, queen.pop('wl mixed', 'g', partition => p);
SELECT report('{"on": "a", "outcome": "complete"}', '{"on": "f", "outcome": "extend"}');

-- One call completes a message, sends, and takes the next of the same partition.
SELECT new_log('wl next', '{a}');
SELECT work('wl next', 'g');
SELECT hold(queen.worker_take(worker(), '{wl next}', '{g}', 1, reports('{"on": "a", "outcome": "complete", "send": [{"queue": "wl jobs", "message": 1}]}')));
SELECT jobs('wl jobs');

-- A handler may complete its message in its own transaction.
SELECT queen.ack((delivery ->> 'lease')::uuid) FROM held WHERE name = 'a';
SELECT report('{"on": "a", "outcome": "retry", "offset": 1}');
SELECT positions('wl next');

-- Crashes count for one message only.
SELECT new_log('wl crash', '{a}', '{"max_deliveries": 4}');
SELECT work('wl crash', 'g'), time_passes('wl crash');
SELECT work('wl crash', 'g'), time_passes('wl crash');
SELECT work('wl crash', 'g'), time_passes('wl crash');
SELECT work('wl crash', 'g');
SELECT report('{"on": "a", "outcome": "complete"}');
SELECT work('wl crash', 'g');

-- A message that has not started keeps its only attempt.
SELECT new_log('wl unstarted', '{a, b}', '{"max_deliveries": 1}');
SELECT work('wl unstarted', 'g');
SELECT report('{"on": "a", "outcome": "extend", "started": false}', '{"on": "b", "outcome": "extend", "started": false}', '{"on": "b", "outcome": "interrupt"}');
SELECT time_passes('wl unstarted');
SELECT work('wl unstarted', 'g');

-- max_messages bounds all partitions together.
SELECT new_log('wl bound', '{a, b, c}');
SELECT sum(json_array_length(d -> 'ids'))
FROM json_array_elements(queen.worker_take(worker(), '{wl bound}', '{g}', 10, options => '{"batch_size": 3, "max_messages": 4}') -> 'deliveries') d;

-- A take creates no group, since only the declaration knows where it starts.
SELECT queen.worker_take(NULL, '{wl bound, wl jobs}', '{other, g}');
SELECT work('wl jobs', 'g', '{"any_kind": true}');
SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'wl %';
