-- Flows, children, steps and signals, beside the options of queues and jobs.
\getenv inputdir PG_ABS_SRCDIR
\set topic flows
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/flows.inc
\ir :helpers

-- a diamond across queues; results need no keep_finished
SELECT flow('f.1', '{"d": {"needs": ["b", "c", "b"]}, "a": {}, "b": {"needs": ["a"]}, "c": {"needs": ["a"], "queue": "f.2"}}');
SELECT start('f.1'), start('f.2'), state('d'), await('a', 'needs');
SELECT state, count FROM queen.count_jobs('f.1') WHERE count > 0;
SELECT message, attempts, run_at, wait_until, expires_at FROM queen.list_jobs('f.1', 'waiting') ORDER BY 1;
SELECT count(*) FROM queen.list_jobs('f.1', 'scheduled');
SELECT complete('a', '1');
SELECT start('f.1'), start('f.2'), await('c', 'needs'), complete('b', '{"n": 2}');
SELECT start('f.1'), split_part((job('d')).wait_detail, '.', 1);
SELECT steps('d');
SELECT steps('c');
SELECT steps('d', '{"only": "unfinished"}');
SELECT complete('c');
SELECT start('f.1'), await('d', 'needs'), (job('d')).attempts, complete('d');

-- a flow commits with its transaction, and can run within it
BEGIN;
SELECT flow('f.1', '{"a": {}, "b": {"needs": ["a"]}}'), start('f.1'), complete('a'), queen.fire_timers() IS NULL;
SELECT message FROM queen.dequeue('f.1');
ROLLBACK;
SELECT start('f.1');

-- steps are written once, commit with the caller, and outlast attempts; waiting uses none
SELECT flow('f.1', '{"j": {"max_attempts": 2}}'), start('f.1');
BEGIN;
SELECT save('j', 'charge', '0');
ROLLBACK;
SELECT await('j', 'charge', NULL, '{"wait": false}'), save('j', 'charge', '1'), save('j', 'charge', '2'), await('j', 'charge');
SELECT queen.retry(id('j'), receipt('j'), '0'), save('j', 'late'), await('j', 'charge');
SELECT start('f.1'), await('j', 'charge'), await('j', 'approval', '3 days'), queen.complete_batch(ARRAY[id('j')], ARRAY[receipt('j')]), state('j'), start('f.1');
SELECT attempts, wait_detail, wait_until - now() BETWEEN '2 days' AND '3 days' FROM job('j');
SELECT signal('j', 'early', '"e"'), state('j'), signal('j', 'approval', 'true'), signal('j', 'approval', 'false'), state('j');
SELECT start('f.1'), await('j', 'approval'), await('j', 'early'), await('j', 'nap', '1 h', '{"sleep": true}'), state('j');
SELECT grow_old('j', '2 h'), start('f.1'), await('j', 'nap', NULL, '{"wait": false}'), await('j', 'reply', '1 h');
SELECT grow_old('j', '2 h'), signal('j', 'reply'), start('f.1'), await('j', 'reply'), await('j', 'now', '-1 s'), await('j', 'never');
SELECT steps('j');
-- run_job ends a wait; a dead job keeps its steps and gets signals, and a retry keeps its id
SELECT queen.run_job('f.1', id('j')), start('f.1'), await('j', 'never'), queen.retry(id('j'), receipt('j'), '0'), state('j');
SELECT signal('j', 'meanwhile'), queen.retry_dead('f.1', before => 'infinity'), state('j'), start('f.1'), await('j', 'charge'), await('j', 'meanwhile'), complete('j');
SELECT queen.signal_job('f.1', id('j'), 'gone', options => '{"missing_ok": true}');
-- a delayed job keeps an early signal through the cleanup and a retry
SELECT flow('f.1', '{"j": {"delay": "1 h"}}'), signal('j', 's', '5');
CALL queen.maintain();
SELECT queen.run_job('f.1', id('j')), start('f.1'), fail('j'), queen.retry_dead('f.1', before => 'infinity'), start('f.1'), await('j', 's');

-- children: none, a repetition, and a dead one that counts once
SELECT children('j', 'none', '{}'), await('j', 'none');
SELECT children('j', 'parts', '{"a": {}, "b": {"queue": "f.2"}, "c": {}}', '{"on_failure": "run"}'), children('j', 'parts', '{"x": {}}'), await('j', 'parts');
SELECT start('f.1'), start('f.2'), fail('a'), complete('b', '2');
SELECT state('j'), queen.retry_dead('f.1', before => 'infinity'), start('f.1'), complete('a');
SELECT steps('j', '{"step": "parts"}');
SELECT complete('c');
SELECT start('f.1'), await('j', 'parts');
-- a timeout, and a strict parent that loses a child while it runs
SELECT children('j', 'slow', '{"a": {"delay": "1 h"}}'), await('j', 'slow', '0');
SELECT children('j', 'strict', '{"b": {}}', '{"on_failure": "wait"}'), queen.cancel_job('f.1', id('b'));
SELECT state('j'), await('j', 'strict'), state('j');
SELECT queen.run_job('f.1', id('j')), start('f.1'), await('j', 'strict');
-- a cancelled job saves nothing more
SELECT queen.cancel_job('f.1', id('j')), save('j', 'more');
SELECT state('j'), state('a');

-- a dead need is a problem until it is retried
SELECT flow('f.1', '{"a": {}, "b": {"delay": "1 h"}, "c": {"delay": "1 h"}, "d": {"needs": ["a", "b", "c"]}}'), start('f.1'), fail('a');
SELECT state('d'), masked((job('d')).wait_detail), steps('d', '{"only": "dead"}');
SELECT message, masked(detail), masked(hint) FROM queen.list_problems('f.1') WHERE code = 'needs_dead_job';
SELECT queen.retry_dead('f.1', before => 'infinity');
SELECT state('d'), start('f.1'), complete('a');
SELECT count(*) FROM queen.list_problems('f.1') WHERE code = 'needs_dead_job';
-- only run_job accepts the loss of a need; the job then waits for the rest
SELECT queen.cancel_job('f.1', id('b'));
SELECT state('d'), queen.retry_dead('f.1', before => 'infinity'), queen.run_job('f.1', id('d')), queen.cancel_job('f.1', id('c'));
SELECT state('d'), queen.run_job('f.1', id('d'), '1 h'), state('d'), grow_old('d', '2 h'), start('f.1'), await('d', 'needs'), complete('d');

-- cancelling reaches children and their children, and the needs that nobody else has
SELECT flow('f.cancel', '{"a": {}, "shared": {}, "b": {"needs": ["a", "shared"]}, "c": {"needs": ["shared"]}}'), start('f.cancel', 1);
SELECT children('a', 's', '{"x": {}, "y": {"needs": ["x"]}}'), await('a', 's');
SELECT queen.cancel_job('f.cancel', id('b'));
SELECT name, state(name) FROM unnest('{a, x, y, shared, c}'::text[]) name;

-- dedup_key: a waiting job keeps it, a duplicate does not start it, and a replacement cancels it
SELECT flow('f.dedup', '{"a": {}, "b": {"needs": ["a"], "dedup_key": "k", "ttl": "1 day"}}');
SELECT queen.enqueue('f.dedup', '"twin"', 'high', dedup_key => 'k') = id('b'), state('b'), (job('b')).expires_at;
SELECT flow('f.dedup', '{"a2": {}, "b2": {"needs": ["a2"], "dedup_key": "k"}}'), id('b2') = id('b'), steps('b', '{"only": "jobs"}');
SELECT flow('f.dedup', '{"a3": {}, "b3": {"needs": ["a3"], "dedup_key": "k", "on_duplicate": "replace"}}');
SELECT state('a'), state('b'), state('b3');
SELECT flow('f.dedup', '{"t": {"delay": "1 h", "dedup_key": "t"}, "t1": {}, "t2": {"needs": ["t1"], "dedup_key": "t"}}'), state('t');

-- a delay and the needs must both be over; only a chosen time to live runs meanwhile
SELECT flow('f.time', '{"a": {}, "late": {"needs": ["a"], "delay": "1 h"}, "old": {"needs": ["a"], "delay": "1 h"}, "short": {"needs": ["a"], "ttl": "1 h"}}');
SELECT grow_old('old', '30 days'), grow_old('short', '2 h');
CALL queen.maintain();
SELECT state('old'), state('short'), start('f.time'), complete('a');
SELECT state('late'), state('old'), (job('old')).expires_at - now() > '1000 years';

-- a job that has expired while it waited goes back to waiting, and learns of a loss in between
SELECT queen.configure('f.time', '{"on_expiry": "dead"}')->>'on_expiry', flow('f.time', '{"a": {}, "b": {"needs": ["a"], "ttl": "1 h"}, "c": {"needs": ["a"], "ttl": "1 h"}}');
SELECT grow_old('b', '2 h'), grow_old('c', '2 h'), queen.run_job('f.time', id('b')), queen.cancel_job('f.time', id('a'));
CALL queen.maintain();
SELECT state('c'), queen.run_job('f.time', id('c')), state('c');

-- to a cron rule, a waiting job is unfinished
SELECT queen.create_queue('f.cron', 'work');
SELECT queen.declare_cron('f.cron', 'rule', '0 0 29 2 *', '"run"', options => '{"skip_while": "unfinished"}') IS NOT NULL;
SELECT queen.run_job('f.cron', message_id) FROM queen.list_jobs('f.cron');
SELECT start('f.cron'), await('run', 'go');
BEGIN;
UPDATE queen.log_timers SET deliver_at = now() - interval '1 s' WHERE queue = 'f.cron';
SELECT queen.fire_timers() IS NULL, start('f.cron');
SELECT skipped FROM queen.log_timer_rules WHERE queue = 'f.cron';
COMMIT;

-- the statistics count it as neither in flight nor scheduled
SELECT queen.collect() IS NULL;
SELECT messages, waiting, in_flight, scheduled - timers, running, oldest_in_flight_age FROM queen.pg_stat_queen_queues WHERE queue = 'f.cron' AND priority = 'medium';

-- more than a batch of news and a page of results
SELECT flow('f.many', '{"p": {}}'), start('f.many');
SELECT count(*) FROM queen.enqueue_children(id('p'), receipt('p'), 's', (SELECT jsonb_agg(jsonb_build_object('message', i)) FROM generate_series(1, 10001) i));
BEGIN;
SELECT await('p', 's');
SELECT queen.complete_batch(array_agg(message_id), array_agg(receipt), array_agg(message)) IS NULL FROM queen.dequeue('f.many', 10000, '1 h') LIMIT 1;
SELECT state('p'), queen.complete(message_id, receipt, message), start('f.many') FROM queen.dequeue('f.many');
COMMIT;
SELECT a.result->'completed', jsonb_array_length(a.result->'jobs'), a.result#>'{jobs,9999,result}', masked(b.result::text)
FROM queen.await_step(id('p'), receipt('p'), 's') a, queen.await_step(id('p'), receipt('p'), 's', options => jsonb_build_object('after', a.result->'resume_after')) b;
SELECT steps('p', jsonb_build_object('after', resume_after, 'max_rows', 1)) FROM queen.list_steps('f.many', id('p'), '{"max_rows": 3}');
BEGIN;
SELECT count(*) FROM queen.enqueue_children(id('p'), receipt('p'), 't', '[{"name": "a", "message": "a"}]'
	|| (SELECT jsonb_agg(jsonb_build_object('message', i, 'needs', ARRAY['a'])) FROM generate_series(1, 500) i));
SELECT await('p', 't'), start('f.many'), complete('a'), state('p');
SELECT count FROM queen.count_jobs('f.many', 'ready');
SELECT queen.cancel_job('f.many', id('p')), start('f.many');
COMMIT;

-- a handler's result reaches its dependents, and run_handlers runs the whole flow
BEGIN;
SET LOCAL client_min_messages = warning;
CREATE FUNCTION fibonacci(job queen.delivery) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	IF job.message::int < 2 THEN
		RETURN job.message::int;
	END IF;
	PERFORM queen.enqueue_children(job.message_id, job.receipt, 'parts', format('[{"message": %s}, {"message": %s}]', job.message::int - 1, job.message::int - 2)::jsonb);
	RETURN (SELECT sum((part->'result')::int) FROM queen.await_step(job.message_id, job.receipt, 'parts'), jsonb_array_elements(result->'jobs') part);
END $$;
SELECT queen.declare_handler('f.handler', 'fibonacci(queen.delivery)'), flow('f.1', '{"a": {"queue": "f.handler", "message": 7}, "b": {"needs": ["a"]}}');
CALL queen.run_handlers('f.handler');
SELECT start('f.1'), await('b', 'needs');
ROLLBACK;

-- a worker is told which jobs are needed; one that is discarded, or whose result is refused, has not succeeded
SELECT flow('f.1', '{"a": {}, "b": {}, "c": {"needs": ["a", "b"], "on_failure": "run"}}');
SELECT remember(message, 'f.1', id, lease), is_needed, has_steps
FROM json_to_recordset(queen.worker_take(NULL, '{f.1}', slots => 9, options => '{"inline": true}')->'deliveries') d (message text, id uuid, lease uuid, is_needed bool, has_steps bool);
SELECT queen.worker_report(NULL, json_build_array(json_build_object('id', id(name), 'lease', receipt(name), 'outcome', 'complete', field, '{')))#>>'{answers,0,status}'
FROM (VALUES ('a', 'error'), ('b', 'result')) v (name, field);
SELECT remember(message, 'f.1', id, lease), is_needed, has_steps, await('c', 'needs')
FROM json_to_recordset(queen.worker_take(NULL, '{f.1}', slots => 9, options => '{"inline": true}')->'deliveries') d (message text, id uuid, lease uuid, is_needed bool, has_steps bool);

-- waiting for a result
SELECT queen.create_queue('f.kept', 'work', '{"keep_finished": "1 day"}'), flow('f.kept', '{"k": {}}'), start('f.kept');
CALL queen.wait_job('f.kept', id('k'), '10 ms');
SELECT save('k', 's', '"secret"'), complete('k', '42');
CALL queen.wait_job('f.kept', id('k'), '1 h');
CALL queen.wait_job('f.1', id('b'), '1 h');
CALL queen.wait_job('f.1', id('a'), '1 h');

-- steps last as long as their job; an erasure takes them, and the results that the job has given or was given
CALL queen.maintain();
SELECT steps('k'), signal('k', 'late');
SELECT flow('f.kept', '{"x": {}, "y": {"queue": "f.2"}, "z": {"needs": ["x", "y"]}}'), start('f.kept'), start('f.2'), complete('x', '"secret"'), complete('y', '"secret"');
CALL queen.erase('f.kept', matching => '$ == "k" || $ == "x"');
SELECT steps('z');
CALL queen.erase('f.kept', containing => '"z"');
SELECT count(*) FROM queen.job_steps WHERE result = '"secret"';

-- bad input adds nothing
SELECT attempt(format('SELECT queen.enqueue_flow(%L)', jobs)) FROM unnest(ARRAY[NULL, '{}', '[1]', '[{"message": 1}]', '[]']) jobs;
SELECT attempt(format('SELECT flow(%L, %L)', 'f.bad', spec)) FROM unnest(ARRAY[
	'{"a": {"needs": ["a"]}}', '{"z": {"needs": ["a"]}, "a": {"needs": ["b"]}, "b": {"needs": ["a"]}}', '{"a": {"needs": ["b"]}}', '{"a": {}, "a": {}}',
	'{"a": {"needs": "b"}}', '{"a": {"needs": [1]}}', '{"a": {"on_failure": "run"}}', '{"a": {"needs": [], "on_failure": "go"}}', '{"a": {}, "b": {"tenant": 1}}',
	'{"a": {"dedup_key": "k"}, "b": {"needs": ["a"]}}', '{"a": {"delay": "20 years"}, "b": {"needs": ["a"]}}']) spec;
SELECT attempt($$SELECT queen.enqueue_flow(to_jsonb(array_fill(true, ARRAY[1000001])))$$);
SELECT count(*) FROM queen.queues WHERE name = 'f.bad';
SELECT save('c', 's');
SELECT attempts($$SELECT save('c', 'needs')$$, $$SELECT save('c', '')$$, $$SELECT signal('c', 's')$$, $$SELECT children('c', 's', '{}')$$,
	$$SELECT children('a', 's', '{}')$$, $$SELECT save('c', 'big', to_jsonb(repeat('x', 17000000)))$$, $$SELECT await('c', 't', '11 years')$$,
	$$SELECT await('c', 't', NULL, '{"sleep": true}')$$, $$SELECT steps('c', '{"only": "some"}')$$, $$CALL queen.wait_job('f.1', id('c'))$$,
	$$SELECT queen.save_step(id('c'), NULL, 's')$$);

-- headers make no link, and take over no steps
SELECT flow('f.forged', '{"a": {"delay": "1 h"}, "b": {"needs": ["a"]}}');
SELECT flow('f.forged', json_build_object('x', json_build_object('headers', json_build_object('queen_parent', id('b'),
	'queen_redriven', json_build_object('message_id', id('a'), 'first_message_id', id('a')))))), start('f.forged'), complete('x');
SELECT state('b');

-- rights are checked when a link is made; a consumer reads the results of another queue through its job, and tenants share nothing
CREATE ROLE regress_queen_flows;
GRANT USAGE ON SCHEMA test_flows TO regress_queen_flows;
GRANT ALL ON jobs TO regress_queen_flows;
SELECT queen.grant_consumer('regress_queen_flows', 'f.1'), queen.grant_producer('regress_queen_flows', 'f.kept');
SELECT flow('f.1', '{"x": {"queue": "f.2"}, "y": {"needs": ["x"]}}'), start('f.2'), complete('x', '7');
SELECT start('f.1');
SET ROLE regress_queen_flows;
SELECT await('y', 'needs'), save('y', 'mine'), children('y', 'allowed', '{"z": {"queue": "f.kept"}}');
SELECT attempts($$SELECT children('y', 's', '{"z": {}}')$$, $$SELECT flow('f.kept', '{"z": {}, "w": {"queue": "f.2"}}')$$, $$SELECT signal('y', 's')$$,
	$$SELECT queen.list_steps('f.1', id('y'))$$);
RESET ROLE;
DROP OWNED BY regress_queen_flows;
DROP ROLE regress_queen_flows;
BEGIN;
SET LOCAL queen.tenant = '00000000-0000-0000-0000-00000000f10f';
SELECT queen.create_queue('f.1', 'work'), queen.signal_job('f.1', id('y'), 's', options => '{"missing_ok": true}'), save('y', 's'), await('y', 'needs'), (SELECT count(*) FROM queen.list_steps('f.1', id('y')));
ROLLBACK;

-- verify finds the waits that nothing can end
CREATE VIEW faults AS SELECT masked(problem) FROM queen.verify() WHERE item = 'flow';
TABLE faults;
BEGIN;
DELETE FROM queen.messages WHERE message_id = id('a');
TABLE faults;
DELETE FROM queen.job_links WHERE job_id = id('b');
TABLE faults;
DELETE FROM queen.job_steps WHERE job_id = id('b');
TABLE faults;
SELECT queen.run_job('f.forged', id('b')), start('f.forged');
ROLLBACK;

SELECT bool_and(queen.drop_queue(name)) FROM queen.queues WHERE name LIKE 'f.%';
