-- The results of a framework's tasks: writes, groups, reports, the ends of jobs, expiry, erasure, tenants and rights.
\pset null ''
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS queen;
CREATE SCHEMA results;
GRANT USAGE ON SCHEMA results TO PUBLIC;
SET search_path = results;
CREATE FUNCTION writes(jsonb) RETURNS jsonb RETURN (SELECT jsonb_agg('{"queue": "r.results"}' || w) FROM jsonb_array_elements($1) w);
CREATE FUNCTION put(jsonb) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen.write_results(writes($1)::json);
	RETURN 'ok';
EXCEPTION WHEN OTHERS THEN
	RETURN SQLSTATE || ': ' || SQLERRM;
END
$$;
CREATE FUNCTION listed(jsonb) RETURNS text RETURN (
	SELECT coalesce(string_agg(concat_ws(' ', r->>'id', r->>'state', r->>'value', r->>'error'), '; '), 'nothing') FROM jsonb_array_elements($1) r);
CREATE FUNCTION get(ids text[], versions bigint[] DEFAULT NULL, OUT reply json) LANGUAGE plpgsql AS $$
BEGIN
	CALL queen.wait_results('r.results', ids, versions, '0', NULL, reply);
END
$$;
CREATE FUNCTION show(VARIADIC text[]) RETURNS text RETURN listed(get($1)::jsonb);
CREATE FUNCTION settle() RETURNS json RETURN queen.worker_take(NULL, '{}', slots => 0);
CREATE FUNCTION sent(queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT (message->>'task') || ': ' || listed(message->'members') FROM queen.dequeue(queue, 10) WHERE queen.complete(message_id, receipt)
$$;
-- Takes the next job, and answers with the status of a report on it.
CREATE FUNCTION report(outcome text, results jsonb, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(' ', a->>'status', a->>'sqlstate') FROM queen.dequeue('r.jobs') d,
		json_array_elements(queen.worker_report(NULL, jsonb_build_array(jsonb_build_object(
			'id', message_id, 'lease', receipt, 'outcome', outcome, 'results', writes(results)::text) || more)::json)->'answers') a
$$;
CREATE FUNCTION job(ends jsonb, delay interval DEFAULT NULL, message jsonb DEFAULT '1') RETURNS uuid
RETURN queen.enqueue('r.jobs', message, delay => delay, headers => jsonb_build_object('queen_results', writes(ends)));

-- a failure can be mended, but a success is final
SELECT put('[{"id": "a", "state": "pending", "value": {"done": 1}}]'), show('a', 'unknown');
SELECT put('[{"id": "a", "state": "failed", "value": 2}]'), show('a');
SELECT put('[{"id": "a", "state": "completed", "value": 3}, {"id": "a", "state": "failed", "value": 4}]'), show('a');
SELECT get('{a}', ARRAY[(get('{a}')->0->>'version')::bigint]), get('{a}', '{-1}'), listed(get('{a}', '{7}')::jsonb);
SELECT put('[{"id": "a", "forget": true}, {"id": "unknown", "forget": true}]'), show('a');

-- a value stays as it is, even if jsonb would refuse it
SELECT queen.write_results('[{"queue": "r.results", "id": "odd", "state": "failed", "value": {"z": "\u0000\ud800",  "a": 1.10}}]');
SELECT listed(get('{odd}', '{-1}')::jsonb);

SELECT put(w) FROM unnest('{"[{}]", "[{\"id\": \"x\"}]", "[{\"id\": \"x\", \"state\": \"gathering\"}]", "[{\"id\": \"x\", \"colour\": 1}]",
	"[{\"id\": \"x\", \"state\": \"failed\", \"ttl\": -1}]", "[{\"id\": \"x\", \"size\": -1}]", "[{\"id\": \"x\", \"member\": \"m\"}]",
	"[{\"id\": \"x\", \"send\": {}}]", "[{\"id\": \"x\", \"queue\": \"\", \"forget\": true}]"}'::jsonb[]) w;
SELECT queen.write_results(format('[{"queue": "r.results", "id": "x", "state": "failed", "value": "%s"}]', repeat('x', 1 << 26))::json);
CALL queen.wait_results('r.results', '{a, b}', '{1}');
CALL queen.wait_results('r.results', '{NULL}');
CALL queen.wait_results('r.results', '{a}', timeout => '10 ms');
BEGIN;
CALL queen.wait_results('r.results', '{a}');
ROLLBACK;

-- a group counts each member once, also those that end before its size is known, and sends its job once
SELECT put('[{"id": "g", "send": {"message": {"task": "g"}}}, {"id": "g", "member": "late", "position": 1, "state": "failed", "value": 1}]');
SELECT put('[{"id": "g", "send": {"message": {"task": "again"}}}, {"id": "g", "size": 2}, {"id": "g", "size": 1}]');
SELECT put('[{"id": "g", "member": "late", "position": 1, "state": "completed", "value": 2}]'), show('g');
SELECT put('[{"id": "g", "member": "first", "position": 0, "state": "completed", "value": 3}, {"id": "g", "grow": 1}]');
SELECT sent('r.joins');
SELECT put('[{"id": "g", "member": "added", "state": "completed", "value": 4}]');
SELECT put('[{"id": "g", "member": "added", "state": "completed", "value": 4, "send_to": "r.joins"}]') FROM generate_series(1, 2);
SELECT sent('r.joins');
SELECT count(*) FROM queen.results WHERE queue = 'r.results' AND (member <> '' OR state = 'gathering');

-- each field is used or refused
SELECT put(w) FROM (VALUES ('[{"id": "x", "send": {"message": {}}, "ttl": 1}]'::jsonb), ('[{"id": "x", "size": 1, "value": 1}]'),
	('[{"id": "x", "state": "failed", "position": 1}]'), ('[{"id": "x", "state": "failed", "send_to": "q"}]'), ('[{"id": "x", "forget": true, "state": "failed"}]'),
	('[{"id": "x", "forget": true, "ttl": null, "value": null}]'), ('[{"id": "x", "send": {"message": {}, "sender": "postgres"}}]')) v (w);
SELECT put('[{"id": "e1", "send": {"message": {"task": "e1"}}, "size": 0, "send_to": "r.joins"}, {"id": "e2", "send": {"message": {"task": "e2"}}, "size": 0, "send_to": "r.jobs"}]');
SELECT sent('r.joins'), sent('r.jobs');
-- any expiry and any member's id will do, also twice, and an open group stays
SELECT put('[{"id": "ever", "state": "completed", "ttl": 1e30}, {"id": "ever too", "state": "completed", "ttl": "1000 years"}, {"id": "k", "send": {"message": {"task": "k"}}, "size": 3}]');
SELECT show('ever', 'ever too'), bool_and(expires_at = 'infinity') FROM queen.results WHERE queue = 'r.results';
SELECT put(jsonb_build_array(jsonb_build_object('id', 'k', 'member', member, 'position', n, 'state', 'completed', 'value', n, 'send_to', 'r.joins')))
FROM (VALUES ('twin', 0), ('twin', 1), ('twin', 1), ('twin', 0), ((SELECT string_agg(md5(i::text), '') FROM generate_series(1, 300) i), 2)) v (member, n);
SELECT sent('r.joins');

-- results commit with a report that counts, and the group's job follows the last member
SELECT count(queen.enqueue('r.jobs', '1')) FROM generate_series(1, 6);
SELECT put('[{"id": "h", "send": {"message": {"task": "h"}}}, {"id": "h", "size": 1}]');
SELECT report('extend', '[{"id": "b", "state": "pending", "value": 1}]'), show('b');
SELECT report('complete', '[{"id": "b", "state": "completed"}]', jsonb_build_object('lease', gen_random_uuid())), show('b');
SELECT report('complete', '[{"id": "b", "state": "completed"}]', '{"once": true, "send": "[{}]"}'), show('b');
-- bad writes cost a heartbeat nothing, and make a dead letter of a job that must not run again
SELECT report('extend', '[{"id": "b", "state": "unheard of"}]');
SELECT report('complete', '[{"id": "b", "state": "unheard of"}]', '{"once": true}');
SELECT report('complete', '[{"id": "b", "state": "completed", "value": 2}, {"id": "h", "member": "b", "state": "completed", "value": 2}]'), show('b');
SELECT sent('r.jobs');

-- a job that the server ends takes its pending results along, and counts in its group
SELECT put('[{"id": "i", "send": {"message": {"task": "i"}}}, {"id": "i", "size": 2},
	{"id": "i", "member": "other", "position": 0, "state": "completed", "value": 5}, {"id": "dies", "state": "pending"}, {"id": "said", "state": "failed", "value": 1}]');
SELECT job('[{"id": "returns"}]') IS NOT NULL;
SELECT queen.complete(message_id, receipt) FROM queen.dequeue('r.jobs');
SELECT job('[{"id": "dies"}, {"id": "next"}, {"id": "said"}, {"id": "i", "member": "dies", "position": 1}]') IS NOT NULL;
SELECT queen.fail(message_id, receipt, 'broken') FROM queen.dequeue('r.jobs');
SELECT queen.cancel_job('r.jobs', job('[{"id": "ready"}]')), queen.cancel_job('r.jobs', job('[{"id": "delayed"}]', '1 h'));
SELECT settle() IS NOT NULL;
SELECT sent('r.jobs');
SELECT put('[{"id": "j", "send": {"message": {}, "headers": {"queen_results": [{"queue": "r.results", "id": "body"}]}}}, {"id": "j", "size": 1}]');
SELECT job('[{"id": "purged"}, {"id": "j", "member": "purged"}]', '1 h') IS NOT NULL;
SELECT queen.purge_queue('r.jobs');
SELECT settle() IS NOT NULL FROM generate_series(1, 2);
SELECT show(id) FROM unnest('{dies, next, said, returns, ready, delayed, purged, body}'::text[]) id;

-- a purge cancels results as it commits, and the cleanup does not come back to them
SELECT job('[{"id": "again"}]') IS NOT NULL, queen.purge_queue('r.jobs'), show('again');
SELECT put('[{"id": "again", "forget": true}]');
CALL queen.maintain();
SELECT settle() IS NOT NULL, show('again');
-- behind 10,000 other jobs, it is the cleanup that does, and it spares what was written after the purge
SELECT cardinality(queen.enqueue_array('r.jobs', array_fill('1'::text, '{10000}')));
SELECT job('[{"id": "older"}, {"id": "newer"}]') IS NOT NULL, put('[{"id": "older", "state": "pending"}, {"id": "newer", "state": "pending"}]');
SELECT queen.purge_queue('r.jobs'), show('older');
UPDATE queen.results SET written_at = now() + interval '1 s' WHERE written_at = (get('{newer}')->0->>'version')::bigint * interval '1 us' + timestamptz '2000-01-01 UTC';
CALL queen.maintain();
SELECT settle() IS NOT NULL, show('older', 'newer');

-- a running job that was replaced by one with other results, and then fails, ends its own
SELECT queen.enqueue('r.jobs', '1', dedup_key => 'k', headers => jsonb_build_object('queen_results', writes('[{"id": "replaced"}]'))) IS NOT NULL;
SELECT queen.enqueue('r.jobs', '2', dedup_key => 'k', on_duplicate => 'replace') IS NOT NULL, queen.retry(message_id, receipt) FROM queen.dequeue('r.jobs');
SELECT settle() IS NOT NULL, show('replaced'), queen.purge_queue('r.jobs');

-- an expired result is hidden, can be written again, and is deleted
SELECT put('[{"id": "old", "state": "completed", "value": "old", "ttl": 3600}, {"id": "reused", "state": "completed", "value": "old", "ttl": 3600}]');
UPDATE queen.results SET expires_at = now() - interval '1 s' WHERE queue = 'r.results' AND value::text = '"old"';
SELECT put('[{"id": "reused", "state": "pending", "ttl": 3600}]'), show('old', 'reused');
CALL queen.maintain();
SELECT count(*) FROM queen.results WHERE queue = 'r.results' AND value::text = '"old"';

-- an erasure finds a result by its job or its value, also after the job has gone
SELECT count(queen.enqueue('r.jobs', to_jsonb(name))) FROM unnest('{ann, bob, eve}'::text[]) name;
SELECT report('extend', '[{"id": "ann", "state": "pending", "value": 1}]');
SELECT report('complete', '[{"id": "bob", "state": "completed", "value": {"mail": "bob@example.com"}}]');
SELECT report('complete', '[{"id": "eve", "state": "completed", "value": {"mail": "eve@example.com"}}]');
SELECT put('[{"id": "direct", "state": "completed", "value": {"mail": "bob@example.com"}}]');
CALL queen.erase('r.jobs', containing => '"ann"');
CALL queen.erase('r.jobs', containing => '{"mail": "bob@example.com"}');
SELECT show('ann', 'bob', 'eve', 'direct');
CALL queen.erase('r.results', matching => '$.mail starts with "bob"');
SELECT show('eve', 'direct');

-- tenants and names keep results apart
SET queen.tenant = 'aaaaaaaa-0000-0000-0000-000000000077';
SELECT put('[{"id": "eve", "forget": true}]'), show('eve');
RESET queen.tenant;
SELECT put('[{"id": "eve", "queue": "r.other", "forget": true}]'), show('eve');

CREATE ROLE regress_results;
SELECT queen.grant_producer('regress_results', 'r.other'), queen.grant_consumer('regress_results', 'r.jobs');
SELECT queen.enqueue('r.jobs', '1') IS NOT NULL;
SET ROLE regress_results;
SELECT show('eve');
SELECT put('[{"id": "eve", "forget": true}]'), put('[{"id": "own", "queue": "r.other", "state": "pending"}]');
SELECT put('[{"id": "g", "queue": "r.other", "send": {"message": {}}}, {"id": "g", "queue": "r.other", "size": 0, "send_to": "r.joins"}]');
SELECT (queen.get_job('r.other', queen.enqueue('r.other', '1', headers => jsonb_build_object('queen_results', writes(w))))).headers ? 'queen_results'
FROM (VALUES ('[{"id": "own", "queue": "r.other"}]'::jsonb), ('[{"id": "own", "queue": "r.other"}, {"id": "eve"}]')) v (w);
SELECT report('complete', '[{"id": "eve", "forget": true}]', '{"once": true}');
RESET ROLE;
SELECT show('eve');
-- nor can it put its own message into a group that the server then completes
SELECT job('[{"queue": "r.other", "id": "taken", "member": "m"}]') IS NOT NULL;
SET ROLE regress_results;
SELECT put('[{"queue": "r.other", "id": "taken", "send": {"message": {"task": "forged"}}, "size": 1}]'), queen.fail(message_id, receipt) FROM queen.dequeue('r.jobs');
RESET ROLE;
SELECT settle() IS NOT NULL;
SELECT (SELECT count(*) FROM sent('r.jobs')), count(*) FROM queen.results WHERE queue = 'r.other' AND state = 'gathering';

-- a group also ends after the role that opened it has been dropped
CREATE ROLE regress_results_gone IN ROLE regress_results;
SET ROLE regress_results_gone;
SELECT put('[{"queue": "r.other", "id": "left", "size": 1, "send": {"message": {}, "headers": {"queen_results": [{"queue": "r.other", "id": "body"}]}}}]');
RESET ROLE;
DROP ROLE regress_results_gone;
SELECT queen.cancel_job('r.jobs', job('[{"queue": "r.other", "id": "left", "member": "m"}]'));
SELECT settle() IS NOT NULL FROM generate_series(1, 2);
SELECT state, error FROM queen.results WHERE queue = 'r.other' AND state <> 'pending';

-- and its job gains no header by the rights of whoever completes the group
CREATE ROLE regress_results_gone IN ROLE regress_results;
SET ROLE regress_results_gone;
SELECT put('[{"queue": "r.other", "id": "heir", "size": 1, "send": {"message": {"heir": 1}, "headers": {"queen_results": [{"queue": "foreign", "id": "x"}]}}}]');
RESET ROLE;
DROP ROLE regress_results_gone;
SELECT put('[{"queue": "r.other", "id": "heir", "member": "m", "state": "completed", "send_to": "r.joins"}]');
SELECT coalesce(headers ? 'queen_results', false) FROM queen.list_jobs('r.joins', containing => '{"heir": 1}');

SELECT queen.drop_queue('r.jobs'), queen.drop_queue('r.joins'), queen.drop_queue('r.other');
CALL queen.maintain();
DELETE FROM queen.results WHERE queue LIKE 'r.%';
DROP SCHEMA results CASCADE;
DROP OWNED BY regress_results;
DROP ROLE regress_results;
