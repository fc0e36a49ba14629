-- The workers' protocol on work queues: deliveries, outcomes, what an end sends, and crashes.
\getenv inputdir PG_ABS_SRCDIR
\set topic worker_jobs
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/worker_helpers.inc
\ir :helpers

-- The fields of a delivery.
SELECT new_queue('wj fields', 0, '{"time_limit": 90}'), count(queen.enqueue('wj fields', '{"a": "é\n"}', headers => '{"h": 1}')),
	count(queen.enqueue_bytes('wj fields', '\x00ff', priority => 'high'));
SELECT work('wj fields');
SELECT delivery - '{id, lease, enqueued_at, server_run}'::text[] FROM held ORDER BY name;
SELECT grow_old('wj fields');
SELECT work('wj fields', options => '{"inline": true}');
SELECT delivery -> 'message', delivery -> 'headers' FROM held WHERE delivery ? 'message';

-- One report takes all outcomes, and answers in their order.
SELECT new_queue('wj mixed', 8, '{"keep_finished": "1 day"}');
SELECT work('wj mixed');
SELECT report('{"on": 8, "outcome": "extend"}', '{"on": 1, "outcome": "complete", "result": "[1]"}', '{"on": 2, "outcome": "retry", "error": "busy"}',
	'{"on": 3, "outcome": "retry", "error": "later", "delay": 10800}', '{"on": 4, "outcome": "fail", "error": "never"}',
	'{"on": 5, "outcome": "postpone", "delay": 3600, "error": "too many requests"}', '{"on": 6, "outcome": "requeue", "delay": -0.001}', '{"on": 7, "outcome": "interrupt"}');
SELECT jobs('wj mixed');

-- A repeated report changes nothing, and a heartbeat does not hide the end that follows it.
SELECT report('{"on": 1, "outcome": "complete"}', '{"on": 2, "outcome": "retry"}', '{"on": 8, "outcome": "extend"}', '{"on": 8, "outcome": "complete"}',
	'{"on": 8, "outcome": "fail"}');

-- A bad report costs the others nothing. Where it names a delivery and an end, the attempt fails with the reason,
-- but a bad result is only left out.
SELECT new_queue('wj bad', 7), count(queen.create_queue('wj log'));
SELECT work('wj bad');
SELECT report('{"on": 1, "outcome": "complete"}', '{"on": 2, "outcome": "finish"}', '{"outcome": "complete"}',
	'{"on": 3, "outcome": "complete", "result": "{"}', '{"on": 4, "outcome": "retry", "delay": "soon", "error": "mine"}',
	'{"on": 5, "outcome": "complete", "send": [{"queue": "wj bad", "message": 50}, {"queue": "wj log", "message": 51}]}',
	'{"on": 6, "outcome": "extend", "send": [{"queue": "wj bad", "message": 60}]}', '{"on": 7, "outcome": "complete", "extra_attempt": false}');
-- jsonb would refuse the whole document for these characters
SELECT queen.worker_report(worker(), replace(reports('{"on": 2, "outcome": "fail", "error": "X"}')::text, 'X', 'a\u0000b\ud800c\ud83d\ude00')::json) -> 'answers';
SELECT jobs('wj bad');
-- this would hardly end if each escape cost a pass over the rest
SELECT queen.worker_report(NULL, format('[{"error": "%s"}]', repeat('\u4e2d', 3000000))::json) #>> '{answers, 0, status}';

-- A completion can fail alone.
SELECT new_queue('wj plain', 4);
SELECT work('wj plain');
CREATE FUNCTION plain(of_name text) RETURNS text
RETURN (SELECT format('{"id":%s,"lease":%s,"outcome":"complete"}', delivery -> 'id', delivery -> 'lease') FROM held WHERE name = of_name);
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;
CREATE TRIGGER refuse BEFORE DELETE ON queen.messages FOR EACH ROW WHEN (OLD.message = '2') EXECUTE FUNCTION refuse();
SELECT queen.worker_report(worker(), format('[%s,%s ,{"id":"1"},%s]', plain('1'), plain('2'), plain('3'))::json) -> 'answers';
DROP TRIGGER refuse ON queen.messages;
SELECT queen.worker_report(worker(), format('[%s,%1$s ]', plain('4'))::json) -> 'answers';
SELECT jobs('wj plain');

-- Reports may be spelt in any way that JSON allows.
SELECT new_queue('wj spelt', 1);
SELECT work('wj spelt');
SELECT queen.worker_report(worker(), format(E' [\n{}, null, 1, [{"id": 1}], {"error": {"a": "]"}} ,\t{ %s : %s,\r\n"lease":%s, "outcome": "retry", "outcome" :"fail", "delay": null,"error":%s\n} ] ',
	'"\u0069d"', upper((delivery -> 'id')::text), replace((delivery -> 'lease')::text, '-', ''), to_json('"}], \" \'::text))::json) -> 'answers'
FROM held WHERE delivery ->> 'queue' = 'wj spelt';
SELECT error FROM queen.search_dead('wj spelt');
SELECT queen.worker_report(worker(), reports) -> 'answers' FROM unnest(ARRAY[' null ', '[ ]']::json[]) reports;

-- What an end sends commits with it, once, and may reuse the job's dedup key.
SELECT new_queue('wj chain', 0), count(queen.enqueue('wj chain', '1', dedup_key => 'k'));
SELECT work('wj chain');
\set step '{"on": 1, "outcome": "complete", "send": [{"queue": "wj chain", "message": 2, "dedup_key": "k"}, {"queue": "wj other", "message": 3}]}'
BEGIN;
SELECT report(:'step');
ROLLBACK;
SELECT report(:'step');
SELECT report(:'step');
SELECT jobs('wj chain'), jobs('wj other');

-- A framework's retry is the same job with new content, and leaves the queue's attempts for other failures.
SELECT new_queue('wj framework', 1, '{"max_delivery_attempts": 1, "keep_finished": "1 day"}');
SELECT work('wj framework');
SELECT report('{"on": 1, "outcome": "retry", "extra_attempt": true, "delay": 0, "error": "Timeout", "message": "11", "headers": "{\"try\": 2}", "priority": "high"}');
SELECT jobs('wj framework');
SELECT work('wj framework');
SELECT new.delivery -> 'id' = old.delivery -> 'id', new.delivery ->> 'priority', new.delivery ->> 'headers' FROM held old, held new WHERE (old.name, new.name) = ('1', '11');
SELECT report('{"on": 11, "outcome": "retry", "error": "KeyError"}');
SELECT message, attempts, error, headers ? 'queen_retries' FROM queen.search_dead('wj framework');

-- It does not expire while it waits.
SELECT new_queue('wj ttl', 0, '{"message_ttl": "1 h"}'), count(queen.enqueue('wj ttl', '1', ttl => '1 h'));
SELECT work('wj ttl');
SELECT report('{"on": 1, "outcome": "retry", "extra_attempt": true}');
SELECT expires_at > run_at FROM queen.list_jobs('wj ttl');

-- It gives way to a duplicate that is yet to run, and does not lengthen the queue's delays.
SELECT new_queue('wj twin', 0, '{"dedup_until": "delivered", "retry_delay": "exponential", "retry_delay_base": "1 h", "retry_jitter": 0}');
SELECT count(queen.enqueue('wj twin', to_jsonb(n), dedup_key => n::text)) FROM generate_series(1, 2) n;
SELECT work('wj twin');
SELECT count(queen.enqueue('wj twin', '11', dedup_key => '1'));
SELECT report('{"on": 1, "outcome": "retry", "extra_attempt": true, "delay": 0, "dedup_key": "1"}',
	'{"on": 2, "outcome": "retry", "extra_attempt": true, "delay": 0, "dedup_key": "2"}');
SELECT work('wj twin');
SELECT report('{"on": 2, "outcome": "retry"}');

-- Its retry in another queue leaves no dead letter, and a cancelled job has no successor.
SELECT new_queue('wj replace', 4);
SELECT work('wj replace');
SELECT count(queen.cancel_job('wj replace', (delivery ->> 'id')::uuid)) FROM held WHERE name IN ('2', '3', '4');
SELECT report('{"on": 1, "outcome": "replace", "error": "busy", "send": [{"queue": "wj slow", "message": 1}]}',
	'{"on": 2, "outcome": "replace", "send": [{"queue": "wj slow", "message": 2}]}', '{"on": 3, "outcome": "extend"}',
	'{"on": 4, "outcome": "retry", "extra_attempt": true}');
SELECT jobs('wj replace'), jobs('wj slow');

-- A job runs alone after two deliveries without a report, whatever error it had before. A requeue keeps the count, and a failure resets it.
SELECT new_queue('wj crash', 1, '{"max_delivery_attempts": 6}');
SELECT work('wj crash');
SELECT report('{"on": 1, "outcome": "retry", "error": "earlier", "delay": 0}');
SELECT work('wj crash');
SELECT grow_old('wj crash');
SELECT attempt FROM queen.dequeue('wj crash');
SELECT grow_old('wj crash');
SELECT work('wj crash');
SELECT report('{"on": 1, "outcome": "requeue"}');
SELECT work('wj crash');
SELECT report('{"on": 1, "outcome": "retry", "delay": 0}');
SELECT work('wj crash');
-- on its last attempt, one is enough
SELECT grow_old('wj crash');
SELECT work('wj crash');
SELECT grow_old('wj crash');
SELECT work('wj crash');
SELECT jobs('wj crash');

-- A job that may start only once does not start again after a stop, a crash or a refused report.
SELECT new_queue('wj once', 2), count(*) FROM queen.enqueue_many('wj once', '[{"message": 3, "max_attempts": 1}, {"message": 4}]');
SELECT work('wj once');
SELECT report('{"on": 1, "outcome": "extend", "once": true}', '{"on": 2, "outcome": "extend", "once": true}', '{"on": 2, "outcome": "interrupt"}',
	'{"on": 3, "outcome": "interrupt", "error": "SIGTERM"}', '{"on": 4, "outcome": "extend", "once": true}',
	'{"on": 4, "outcome": "complete", "send": [{"queue": "wj log", "message": 1}]}');
SELECT grow_old('wj once');
SELECT work('wj once');
SELECT jobs('wj once');

-- A job that has not started keeps its attempt, also if its lease just ends. An export keeps both promises.
SELECT new_queue('wj promise', 1), count(*) FROM queen.enqueue_many('wj promise', '[{"message": 2, "max_attempts": 1}]');
SELECT work('wj promise');
SELECT report('{"on": 1, "outcome": "extend", "once": true}', '{"on": 2, "outcome": "extend", "started": false}');
SELECT grow_old('wj promise');
SELECT count(*) FROM queen.import_queue('wj copy', array_to_string(ARRAY(SELECT queen.export_queue('wj promise')), E'\n'));
SELECT work('wj promise'), work('wj copy');

-- A quota fails the attempt, since waiting would not help.
SET queen.max_queues = 1;
SELECT report('{"on": 2, "outcome": "complete", "send": [{"queue": "wj beyond", "message": 1}]}');
RESET queen.max_queues;

-- A late report counts, unless the job has been delivered again.
SELECT new_queue('wj late', 2);
SELECT work('wj late');
SELECT grow_old('wj late');
SELECT message FROM queen.dequeue('wj late');
SELECT report('{"on": 1, "outcome": "complete"}', '{"on": 2, "outcome": "complete"}');

-- A receipt does not expire in the transaction that took the job.
SELECT new_queue('wj open', 1);
BEGIN;
SELECT message_id, receipt FROM queen.dequeue('wj open', 1, '1 s') \gset
SELECT pg_sleep(1.01);
SELECT queen.complete(:'message_id', :'receipt');
COMMIT;

-- A take reports first. A queue of the other kind stops no other.
SELECT new_queue('wj next', 1);
SELECT work('wj next');
SELECT hold(r), r -> 'answers', r -> 'problems' FROM queen.worker_take(worker(), '{wj log, wj absent, wj next}', NULL, 5,
	reports('{"on": 1, "outcome": "complete", "send": [{"queue": "wj next", "message": 2}]}')) r;

-- A consumer can neither send nor change a job. A lease is valid only for its tenant.
CREATE ROLE regress_wj;
SELECT new_queue('wj rights', 3), new_queue('wj foreign', 0), count(queen.enqueue('wj foreign', '9')), queen.grant_consumer('regress_wj', 'wj rights');
SELECT work('wj foreign');
SET ROLE regress_wj;
SELECT hold(r), r -> 'problems' FROM queen.worker_take(worker(), '{wj next, wj rights}', NULL, 5) r;
SELECT report('{"on": 1, "outcome": "complete", "send": [{"queue": "wj rights", "message": 4}]}', '{"on": 2, "outcome": "retry", "message": "5"}',
	'{"on": 3, "outcome": "complete"}');
RESET ROLE;
SET queen.tenant = '00000000-0000-0000-0000-0000000000aa';
SELECT report('{"on": 9, "outcome": "complete"}');
RESET queen.tenant;
SELECT jobs('wj foreign');
SELECT queen.revoke_consumer('regress_wj');
DROP OWNED BY regress_wj;
DROP ROLE regress_wj;

SELECT queen.worker_report(NULL, 'null', 'null');
SELECT attempts($$SELECT queen.worker_report(worker(), '{}')$$, $$SELECT queen.worker_report(worker(), '[]', '{"take": 1}')$$,
	$$SELECT queen.worker_report(worker(), '[]', '{"state": "off"}')$$, $$SELECT queen.worker_take(worker(), '{a}', slots => 10001)$$,
	$$SELECT queen.worker_take(worker(), '{a, b}', '{g}')$$, $$SELECT work('a', options => '{"batch_size": 0}')$$);
SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'wj %';
