-- queen.cancel_job, cancel_jobs and run_job.
\getenv inputdir PG_ABS_SRCDIR
\set topic steer_jobs
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE TABLE ids (name text PRIMARY KEY, id uuid);
CREATE TABLE held (LIKE queen.delivery);
CREATE FUNCTION id(text) RETURNS uuid LANGUAGE sql AS $$ SELECT id FROM ids WHERE name = $1 $$;
CREATE FUNCTION put(queue text, name text, delay interval DEFAULT NULL, dedup_key text DEFAULT NULL, key text DEFAULT NULL)
RETURNS void LANGUAGE sql AS $$
	INSERT INTO ids SELECT name, queen.enqueue(queue, to_jsonb(name), delay => delay, dedup_key => dedup_key, key => key)
	ON CONFLICT (name) DO UPDATE SET id = excluded.id
$$;
CREATE FUNCTION grab(queue text) RETURNS text LANGUAGE sql AS $$
	DELETE FROM held;
	INSERT INTO held SELECT * FROM queen.dequeue(queue, 100, '1 h');
	SELECT coalesce(string_agg(format('%s#%s', coalesce(message #>> '{}', payload::text), attempt), ' '), 'nothing') FROM held
$$;
CREATE FUNCTION leases_end(queue text) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages m SET visible_at = m.visible_at - interval '2 h', delivered_at = m.delivered_at - interval '2 h'
	FROM queen.queues q WHERE q.name = queue AND q.log_id = m.log_id
$$;
-- What is left of a queue: its rows in each table, and what the counts say.
CREATE FUNCTION rest(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT format('%s timers, %s messages, %s counted, %s dead',
		(SELECT count(*) FROM queen.log_timers t WHERE t.queue = q.name),
		(SELECT count(*) FROM queen.messages m WHERE m.log_id = q.log_id),
		(SELECT coalesce(sum(ready_count + in_flight_count), 0) FROM queen.queue_priority_state_shard s WHERE s.log_id = q.log_id),
		(SELECT count(*) FROM queen.dead_letters d WHERE d.queue_id = q.queue_id))
	FROM queen.queues q WHERE q.name = rest.queue
$$;
CREATE FUNCTION history(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(format('%s %s', message #>> '{}', state), ', ' ORDER BY message #>> '{}' COLLATE "C")
	FROM queen.finished_jobs JOIN queen.queues q USING (queue_id) WHERE q.name = queue
$$;
-- A queue with one job in each state, named after it. The running one is in "held".
CREATE FUNCTION fill(queue text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen.create_queue(queue, 'work', '{"keep_finished": "1 day", "dedup_until": "done"}');
	PERFORM put(queue, name, dedup_key => name, key => 'k') FROM unnest('{dead,retrying,postponed,running}'::text[]) name;
	PERFORM grab(queue);
	PERFORM queen.fail(message_id, receipt, 'no') FROM held WHERE message = '"dead"';
	PERFORM queen.retry(message_id, receipt, '1 h') FROM held WHERE message = '"retrying"';
	PERFORM queen.postpone(message_id, receipt, '1 h') FROM held WHERE message = '"postponed"';
	DELETE FROM held WHERE message <> '"running"';
	PERFORM put(queue, 'ready', dedup_key => 'ready', key => 'k'), put(queue, 'delayed', '1 h', 'delayed', 'k');
	INSERT INTO ids SELECT 'timer', message_id FROM queen.schedule(queue, 'own key', '"timer"', delay => '1 h')
	ON CONFLICT (name) DO UPDATE SET id = excluded.id;
END
$$;
CREATE VIEW states AS SELECT unnest('{timer,delayed,postponed,ready,running,retrying,dead}'::text[]) AS state;

-- A job can be cancelled in every state, and a rollback undoes that.
SELECT fill('sj all');
BEGIN;
SELECT state, queen.cancel_job('sj all', id(state), force => true) FROM states;
SELECT left(a, 5) FROM attempt('SELECT queen.complete(message_id, receipt) FROM held') a LIMIT 1;
ROLLBACK;
SELECT rest('sj all');
SELECT state, queen.cancel_job('sj all', id(state)) FROM states;
SELECT rest('sj all'), history('sj all');
-- Their dedup keys are free, even that of the job that is still running.
SELECT state, queen.enqueue('sj all', '"new"', dedup_key => state) <> id(state) FROM states;
-- Its worker learns of it at the next heartbeat, which ends the job.
SELECT queen.change_visibility(message_id, receipt, '1 h') IS NULL FROM held;
SELECT left(a, 5) FROM attempt('SELECT queen.complete(message_id, receipt) FROM held') a LIMIT 1;
SELECT rest('sj all'), history('sj all');
SELECT queen.cancel_job('sj all', id('running')), queen.run_job('sj all', id('ready'));

-- However its delivery ends, a cancelled job is not delivered again.
SELECT count(queen.create_queue('sj running', 'work', '{"keep_finished": "1 day", "retry_delay": 0}'));
CREATE FUNCTION cancel_running(name text, ending text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	verdict text;
	answer text;
BEGIN
	PERFORM put('sj running', name);
	ASSERT grab('sj running') = name || '#1';
	verdict := queen.cancel_job('sj running', id(name));
	EXECUTE format('SELECT %s FROM held', ending) INTO answer;
	RETURN format('%s, %s, then %s', verdict, answer, grab('sj running'));
END
$$;
SELECT cancel_running('complete', 'queen.complete(message_id, receipt)');
SELECT cancel_running('retry at once', 'queen.retry(message_id, receipt)');
SELECT cancel_running('requeue', 'queen.requeue(message_id, receipt)');
SELECT cancel_running('retry', $$queen.retry(message_id, receipt, '1 h')$$);
SELECT cancel_running('postpone', $$queen.postpone(message_id, receipt, '1 h')$$);
SELECT cancel_running('fail', $$queen.fail(message_id, receipt, 'no')$$);
SELECT rest('sj running'), history('sj running');

-- After its lease, a dequeue ends it; if none comes, the cleanup. The notes of neighbouring ids do not mix.
SELECT count(*) FROM queen.enqueue_batch('sj lease', '["a", "b", "c", "d", "e"]');
SELECT grab('sj lease');
SELECT queen.cancel_job('sj lease', message_id) FROM held WHERE message IN ('"b"', '"e"');
CALL queen.maintain();
SELECT leases_end('sj lease');
VACUUM FREEZE queen.messages;
SELECT queen.run_job('sj lease', message_id) FROM held WHERE message = '"b"';
SELECT string_agg(job, ' ' ORDER BY job) FROM string_to_table(grab('sj lease'), ' ') job;
SELECT queen.cancel_job('sj lease', message_id) FROM held;
SELECT leases_end('sj lease');
CALL queen.maintain();
SELECT rest('sj lease'), count(*) AS notes FROM queen.job_keys JOIN queen.queues USING (log_id)
WHERE name = 'sj lease' AND key_hash <> message_id;

-- A delivery that is cut short is no failed attempt. A duplicate that was dropped for the job is cancelled with it.
SELECT count(queen.create_queue('sj force', 'work', '{"keep_finished": "1 day", "dedup_until": "done"}'));
SELECT put('sj force', 'twice', dedup_key => 'k'), grab('sj force');
BEGIN;
SELECT queen.enqueue('sj force', '"duplicate"', dedup_key => 'k') = id('twice');
SAVEPOINT s;
SELECT queen.cancel_job('sj force', id('twice'), force => true), grab('sj force');
SELECT state, attempts, attempt_history -> 0 ->> 'outcome' FROM queen.get_job('sj force', id('twice'));
ROLLBACK TO s;
SELECT queen.complete(message_id, receipt) FROM held;
SELECT grab('sj force');
COMMIT;

-- A dead letter that a trigger keeps is neither doubled nor reported as cancelled.
SELECT put('sj kept', 'evidence'), grab('sj kept');
SELECT queen.fail(message_id, receipt, 'no') FROM held;
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TRIGGER keep BEFORE DELETE ON queen.dead_letters FOR EACH ROW EXECUTE FUNCTION keep();
SELECT regexp_replace(line, 'letter \d+', 'letter N')
FROM attempts($$SELECT queen.run_job('sj kept', id('evidence'))$$, $$SELECT queen.cancel_job('sj kept', id('evidence'))$$) line;
SELECT queen.retry_dead('sj kept', 'no'), rest('sj kept');
DROP TRIGGER keep ON queen.dead_letters;

-- A cancelled job whose history a constraint refuses does not hold up the cleanup of others.
SELECT count(queen.create_queue('sj refused', 'work', '{"keep_finished": "1 day"}'));
SELECT put('sj refused', 'refused'), put('sj refused', 'allowed'), grab('sj refused');
SELECT queen.cancel_job('sj refused', message_id) FROM held;
ALTER TABLE queen.finished_jobs ADD CONSTRAINT refuses CHECK (message <> '"refused"');
SELECT leases_end('sj refused');
\set VERBOSITY sqlstate
CALL queen.maintain();
\set VERBOSITY default
SELECT rest('sj refused'), history('sj refused');
ALTER TABLE queen.finished_jobs DROP CONSTRAINT refuses;

-- run_job makes a job of every state ready, with its id and key. Only a dead one gets fresh attempts.
SELECT fill('sj run');
SELECT state, queen.run_job('sj run', id(state)), queen.run_job('sj run', id(state)) FROM states;
SELECT rest('sj run'), grab('sj run') <> '';
SELECT message, attempt, message_id = id(message #>> '{}'), headers FROM held ORDER BY message;
SELECT grab('sj run'), history('sj run');

-- With a delay, it becomes ready later. A timer keeps its key, and the default time to live begins after the delay.
SELECT fill('sj later');
SELECT state, queen.run_job('sj later', id(state), '30 days', priority => 'low') FROM states;
SELECT message, state, priority, attempts, timer_key, round(extract(epoch FROM run_at - now()) / 86400), expires_at - run_at
FROM queen.list_jobs('sj later', 'scheduled') ORDER BY message;
SELECT grab('sj later'), rest('sj later'), queen.enqueue('sj later', '2', dedup_key => 'dead') = id('dead');
SELECT count(queen.run_job('sj later', id(state), '1 microsecond')) FROM states;
SELECT grab('sj later') <> '';
SELECT message, attempt, message_id = id(message #>> '{}') FROM held WHERE message NOT IN ('"timer"', '"delayed"') ORDER BY message;
INSERT INTO ids SELECT 'brief', queen.enqueue('sj later', '"brief"', ttl => '1 h');
\set VERBOSITY terse
SELECT queen.run_job('sj later', id('brief'), '2 h');
\set VERBOSITY default
SELECT queen.run_job('sj later', id('brief'), '600');

-- A correction applies in every state but running. It cannot change the key.
SELECT fill('sj correct');
SELECT state, queen.run_job('sj correct', id(state), message => to_jsonb('new ' || state), headers => '{"queen_key": "other", "a": 1}', priority => 'high')
FROM states;
SELECT queen.run_job('sj correct', id('ready'), payload => '\x01'), queen.run_job('sj correct', id('dead'), headers => '{}');
SELECT grab('sj correct') <> '';
SELECT message, payload, priority, headers FROM held ORDER BY message;

-- A dead job that runs again has its dedup_key again, also after it is completed.
SELECT count(queen.create_queue('sj window', 'work', '{"dedup_until": "window", "dedup_window": "1 h"}'));
SELECT put('sj window', 'first', dedup_key => 'k'), grab('sj window');
SELECT queen.fail(message_id, receipt, 'no'), queen.run_job('sj window', message_id) FROM held;
SELECT grab('sj window');
SELECT queen.complete(message_id, receipt), queen.enqueue('sj window', '2', dedup_key => 'k') = message_id FROM held;

-- So it is with a job that has ended, but still awaits its burial.
SELECT count(queen.create_queue('sj ended', 'work', '{"max_delivery_attempts": 1, "message_ttl": "7 days", "on_expiry": "dead"}'));
SELECT put('sj ended', 'exhausted'), grab('sj ended'), put('sj ended', 'expired'), leases_end('sj ended');
BEGIN;
UPDATE queen.messages SET enqueued_at = now() - interval '2 h', expires_at = now() - interval '1 h' WHERE message_id = id('expired');
SELECT queen.run_job('sj ended', id('exhausted')), queen.run_job('sj ended', id('expired'));
COMMIT;
SELECT grab('sj ended'), rest('sj ended');

-- One that has had to run without its key takes it back when it is run early, if the key is free by then.
SELECT count(queen.create_queue('sj keyless', 'work', '{"dedup_until": "done"}'));
SELECT put('sj keyless', 'keyless', dedup_key => 'k'), grab('sj keyless');
SELECT queen.fail(message_id, receipt, 'no'), put('sj keyless', 'holder', '1 h', 'k'), queen.run_job('sj keyless', message_id, '1 min') FROM held;
SELECT queen.cancel_job('sj keyless', id('holder')), queen.run_job('sj keyless', id('keyless'));
SELECT queen.enqueue('sj keyless', '2', dedup_key => 'k') = id('keyless');

-- A delivery that rolled back delays the next, unless the job is run.
SELECT count(queen.create_queue('sj rollback', 'work', '{"retry_delay": "1 h"}')), put('sj rollback', 'undone');
BEGIN;
SELECT grab('sj rollback');
ROLLBACK;
SELECT queen.run_job('sj rollback', id('undone'));
SELECT grab('sj rollback') = CASE WHEN :'preloaded' THEN 'undone#2' ELSE 'undone#1' END, rest('sj rollback');

-- A delayed job needs no queue, and keeps its time to live.
INSERT INTO ids SELECT 'early', queen.enqueue('sj missing', '"early"', ttl => '2 h', delay => '1 day');
SELECT queen.run_job('sj missing', id('ready')), queen.run_job('sj missing', id('early'));
SELECT grab('sj missing');
SELECT expires_at - enqueued_at FROM held;

-- The next occurrence of a cron rule is cancelled or run like any job, and the rule goes on with the one after it.
SELECT count(queen.create_queue('sj cron', 'work', '{"keep_finished": "1 day"}'));
CREATE VIEW declared AS SELECT next_at FROM queen.declare_cron('sj cron', 'rule', '@every 100h', '"cron"', options => '{"priority": "high", "ttl": "1 h"}');
SELECT next_at AS first FROM declared \gset
CREATE VIEW occurrence AS SELECT message_id, extract(epoch FROM run_at - :'first')::integer / 3600 AS hours FROM queen.list_jobs('sj cron', 'scheduled');
SELECT queen.cancel_job('sj cron', message_id), queen.cancel_job('sj cron', message_id) FROM occurrence;
SELECT hours, history('sj cron') FROM occurrence;
INSERT INTO ids SELECT 'cron', message_id FROM occurrence;
SELECT queen.run_job('sj cron', id('cron')), queen.run_job('sj cron', id('cron')), grab('sj cron');
SELECT message_id = id('cron'), priority, expires_at - enqueued_at, headers ? 'queen_cron' FROM held;
SELECT last_message_id = id('cron') FROM queen.list_cron_rules('sj cron');
-- Neither declaring the rule again nor the session's first fire, which checks the clock, brings them back.
SELECT next_at - :'first' FROM declared;
SELECT count(queen.fire_timers());
SELECT hours FROM occurrence;
SELECT queen.cancel_jobs('sj cron', 'scheduled');
SELECT hours FROM occurrence;
-- A changed rule starts anew.
SELECT next_at < :'first' FROM queen.declare_cron('sj cron', 'rule', '@every 50h', '"cron"');

-- A purge takes delayed jobs and their dedup keys along, but neither timers with keys nor rules, nor anything of a log.
SELECT fill('sj purge'), count(queen.declare_cron('sj purge', 'rule', '@every 100h', '1'));
SELECT count(queen.create_queue('sj purge log')), count(queen.push('sj purge log', '1', delay => '1 h'));
SELECT queen.purge_queue('sj purge'), queen.purge_queue('sj purge log'), rest('sj purge log');
SELECT state, timer_key FROM queen.list_jobs('sj purge');
SELECT queen.enqueue('sj purge', '2', delay => '1 h', dedup_key => 'delayed') <> id('delayed');

-- A delivery that timed out shows as an error, and states that a queue does not keep have no count.
SELECT count(queen.create_queue('sj timeout', 'work', '{"retry_delay": 0}')), put('sj timeout', 'slow'), grab('sj timeout');
SELECT leases_end('sj timeout');
SELECT state, last_error FROM queen.get_job('sj timeout', id('slow'));
SELECT grab('sj timeout');
SELECT queen.retry(message_id, receipt, error => 'no') FROM held;
SELECT grab('sj timeout'), leases_end('sj timeout');
SELECT last_error FROM queen.list_jobs('sj timeout', error => 'timed out');
SELECT q, state, count FROM unnest('{sj timeout,sj cron}'::text[]) q, queen.count_jobs(q, 'dead, completed');

-- cancel_jobs selects by state and by filter.
SELECT fill('sj many');
SELECT queen.cancel_jobs('sj many', 'ready', key => 'other'), queen.cancel_jobs('sj many', containing => '"retrying"');
SELECT queen.cancel_jobs('sj many', 'scheduled'), history('sj many');
SELECT queen.cancel_jobs('sj many', 'ready, dead', error => 'no'), queen.cancel_jobs('sj many', priority => 'low');
SELECT queen.cancel_jobs('sj many', key => 'k');
SELECT rest('sj many');
SELECT queen.cancel_jobs('sj many', 'running', force => true);
SELECT rest('sj many');

-- Jobs of other queues and tenants, and those of before a purge, are absent.
SELECT fill('sj other');
SELECT DISTINCT queen.cancel_job('sj all', id(state)), queen.run_job('sj all', id(state)) FROM states;
SET queen.tenant = '00000000-0000-0000-0000-000000000152';
SELECT count(queen.create_queue('sj other', 'work'));
SELECT DISTINCT queen.cancel_job('sj other', id(state)), queen.run_job('sj other', id(state)) FROM states;
SELECT queen.drop_queue('sj other');
RESET queen.tenant;
SELECT queen.purge_queue('sj other');
SELECT state, queen.run_job('sj other', id(state)) FROM states;

SELECT count(queen.create_queue('sj log'));
SELECT attempts(
	$$SELECT queen.cancel_job('sj unknown', id('ready'))$$,
	$$SELECT queen.run_job('sj unknown', id('ready'))$$,
	$$SELECT queen.cancel_jobs('sj unknown', 'ready')$$,
	$$SELECT queen.cancel_job('sj log', id('ready'))$$,
	$$SELECT queen.cancel_job('sj all', NULL)$$,
	$$SELECT queen.cancel_job('sj all', id('ready'), NULL)$$,
	$$SELECT queen.run_job('sj all', id('ready'), message => '1', payload => '\x01')$$,
	$$SELECT queen.run_job('sj all', id('ready'), '2 years')$$,
	$$SELECT queen.run_job('sj all', id('ready'), headers => '1')$$,
	$$SELECT queen.run_job('sj all', id('ready'), priority => 'urgent')$$,
	$$SELECT queen.cancel_jobs('sj all')$$,
	$$SELECT queen.cancel_jobs('sj all', 'completed')$$,
	$$SELECT queen.cancel_jobs('sj all', error => '')$$,
	$$SELECT queen.cancel_jobs('sj all', containing => '{}')$$,
	$$SELECT queen.cancel_jobs('sj all', 'ready', key => (SELECT name FROM ids WHERE false))$$);

SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
SELECT bool_and(queen.drop_queue(name)) FROM queen.queues WHERE name LIKE 'sj %';
