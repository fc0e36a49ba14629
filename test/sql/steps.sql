-- What a replay needs: all steps in one call, saved failures, repeated and parallel waits; and whole flows as duplicates.
\getenv inputdir PG_ABS_SRCDIR
\set topic steps
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/flows.inc
\ir :helpers
CREATE FUNCTION save_with(text, text, jsonb, jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT queen.save_step(id($1), receipt($1), $2, $3, $4)';
CREATE FUNCTION load(text) RETURNS json LANGUAGE sql AS 'SELECT queen.load_steps(id($1), receipt($1))';
CREATE FUNCTION woken_by(text) RETURNS text LANGUAGE sql AS $$SELECT coalesce(load($1) ->> 'woken_by', 'nothing')$$;
CREATE FUNCTION keep(text, text, jsonb) RETURNS text LANGUAGE sql AS $$
	SELECT queen.signal_job(queue, id, $2, $3, '{"keep": true}') FROM jobs WHERE name = $1
$$;
CREATE FUNCTION retry(text) RETURNS text LANGUAGE sql AS $$
	SELECT queen.retry(id($1), receipt($1));
	SELECT concat_ws(' ', state, round(extract(epoch FROM run_at - now()) / 3600) || ' h') FROM job($1)
$$;
CREATE FUNCTION again(text) RETURNS text LANGUAGE sql AS $$
	SELECT queen.run_job(queue, id) FROM jobs WHERE name = $1;
	SELECT start(queue) FROM jobs WHERE name = $1
$$;

-- one call reads all steps in the order in which they ended, and times out what is due
SELECT flow('s.1', '{"j": {}}'), start('s.1'), load('j'), signal('j', 'early', '0'), woken_by('j');
SELECT save('j', 'z', '{"n": 1}'), save('j', 'a'), children('j', 'none', '{}'), await('j', 'nap', '1 h', '{"sleep": true}'), load('j');
UPDATE queen.job_steps SET created_at = created_at - interval '2 h', written_at = written_at - interval '2 h' WHERE job_id = id('j');
SELECT grow_old('j', '2 h'), start('s.1'), signal('j', 'after the nap');
SELECT json_array_elements(load('j') -> 'steps');
SELECT complete('j');

-- woken_by names the last wait until the job goes on; a signal that nobody has awaited is none
SELECT flow('s.1', '{"j": {}}'), start('s.1'), save('j', 'charge'), await('j', 'approval'), signal('j', 'approval'), start('s.1');
SELECT woken_by('j'), signal('j', 'other'), woken_by('j'), save('j', 'ship'), woken_by('j');
-- beyond 16 MB, results are left to await_step
SELECT save('j', 'big' || n, to_jsonb(repeat('x', 9000000))) FROM generate_series(1, 2) n;
SELECT s ->> 'step', s ->> 'large', length(s ->> 'result') FROM json_array_elements(load('j') -> 'steps') s WHERE s ->> 'step' ~ 'big';
SELECT complete('j');

-- a new step restarts attempts and backoff, but only with the option, and not when it is saved already
SELECT queen.declare_queue('s.attempts', 'work', '{"max_delivery_attempts": 3, "retry_delay_base": "1 h", "retry_delay_max": "1 day", "retry_jitter": 0}') IS NULL;
SELECT flow('s.attempts', '{"j": {}}'), start('s.attempts'), retry('j'), again('j'), save_with('j', 'plain', NULL, '{"reset_attempts": false}'), retry('j');
SELECT again('j'), save('j', 'page'), (job('j')).attempts, retry('j');
SELECT again('j'), save_with('j', 'page', NULL, '{"reset_attempts": true}'), retry('j'), again('j'), retry('j');
SELECT again('j'), retry('j'), again('j'), complete('j');
SELECT flow('s.attempts', '{"once": {"max_attempts": 1}}'), start('s.attempts'), save_with('once', 'page', NULL, '{"reset_attempts": true}'), retry('once');

-- a saved failure is no progress, so the backoff goes on
SELECT flow('s.attempts', '{"k": {}}'), start('s.attempts'), retry('k'), again('k'), save_with('k', 'ship', NULL, '{"failure": 1}'), retry('k');

-- failures stand beside their step, and only a dead job forgets them
SELECT flow('s.1', '{"j": {}}'), start('s.1'), save_with('j', 'ship', '"out"', '{"failure": 1}'), save_with('j', 'ship', '"twice"', '{"failure": 1}');
SELECT save_with('j', 'ship', '"still"', '{"failure": 2}'), save_with('j', 'mail', '"down"', '{"failure": 1}'), save('j', 'ship#2');
SELECT await('j', 'ship', NULL, '{"wait": false}'), await('j', 'ship', NULL, '{"failure": 2}'), await('j', 'ship', NULL, '{"failure": 3}');
SELECT json_array_elements(load('j') -> 'steps');
SELECT steps('j', '{"step": "ship"}');
SELECT queen.forget_failure('s.1', id('j'), 'ship'), fail('j'), queen.forget_failure('s.1', id('j'), 'ship'), queen.forget_failure('s.1', id('j'), 'ship');
SELECT again('j'), save('j', 'ship');
SELECT steps('j');
SELECT complete('j'), queen.forget_failure('s.1', id('j'), 'mail');

-- a job waits again for a name; a user's own step of the name that lists show stays apart
SELECT flow('s.1', '{"j": {}}'), start('s.1'), await('j', 'ok', '0'), await('j', 'ok#2', '1 h'), signal('j', 'ok'), signal('j', 'ok#2', '"own"');
SELECT start('s.1'), await('j', 'ok', '1 h', '{"round": 2}'), (job('j')).wait_detail, signal('j', 'ok', '2'), signal('j', 'ok', '"duplicate"');
SELECT start('s.1'), await('j', 'ok'), await('j', 'ok#2'), await('j', 'ok', NULL, '{"round": 2}'), woken_by('j');
-- keep stores a signal for the next wait, also when it has just missed one
SELECT keep('j', 'ok', '3'), await('j', 'ok', NULL, '{"round": 3}'), await('j', 'ok', '1 h', '{"round": 4}');
SELECT grow_old('j', '2 h'), keep('j', 'ok', '5'), keep('j', 'first', '1'), start('s.1'), await('j', 'ok', NULL, '{"round": 4}'), await('j', 'ok', NULL, '{"round": 5}');
SELECT complete('j');

-- several waits begin together, and each wakes the job
\set others '{"also": [{"step": "nap", "timeout": "1 h", "sleep": true}, {"step": "reply"}, {"step": "kids"}]}'
SELECT flow('s.1', '{"j": {}}'), start('s.1'), children('j', 'kids', '{"kid": {"queue": "s.kids"}}'), await('j', 'approval', '1 day', :'others');
SELECT wait_detail, wait_until - now() < '61 min' FROM job('j');
SELECT signal('j', 'reply'), start('s.1'), woken_by('j');
-- one that has ended meanwhile makes it ready at once
SELECT await('j', 'approval', '1 day', :'others'), state('j'), start('s.1');
SELECT await('j', 'approval', '1 day', '{"also": [{"step": "nap", "timeout": "1 h"}, {"step": "kids"}]}'), start('s.kids'), state('j'), complete('kid'), state('j');
SELECT start('s.1'), await('j', 'approval', '1 day', '{"also": [{"step": "nap", "timeout": "1 h"}]}'), grow_old('j', '2 h'), start('s.1');
SELECT await('j', 'nap', NULL, '{"also": [{"step": "late", "timeout": "1 h"}]}'), await('j', 'late', NULL, '{"wait": false}');
-- any signal wakes a job, unless its wait asks for its own name
SELECT await('j', 'approval', NULL, '{"wake_on": "step"}'), signal('j', 'unknown'), state('j'), queen.run_job('s.1', id('j')), start('s.1');
SELECT await('j', 'old name'), signal('j', 'new name'), state('j'), start('s.1');

-- the loss of a child buries only a job that waits for it
SELECT flow('s.lost', '{"p": {}}'), start('s.lost'), children('p', 'kids', '{"kid": {"queue": "s.kids"}}', '{"on_failure": "wait"}');
SELECT await('p', 'approval', NULL, '{"wake_on": "any"}'), queen.cancel_job('s.kids', id('kid')), start('s.lost');
SELECT await('p', 'approval', '1 h', '{"also": [{"step": "kids"}]}'), (job('p')).state;

-- an export keeps all of this
SELECT save_with('j', 'ship', '"out"', '{"failure": 1}'), await('j', 'approval', NULL, '{"round": 2, "also": [{"step": "late"}]}');
CREATE TABLE exported AS SELECT string_agg(line, E'\n' ORDER BY n) AS lines FROM queen.export_queue('s.1') WITH ORDINALITY e (line, n);
SELECT queen.drop_queue('s.1'), queen.drop_queue('s.kids');
CALL queen.maintain();
SELECT count(*) FROM exported, queen.import_queue('s.1', lines);
SELECT start('s.1'), await('j', 'ship', NULL, '{"failure": 1}'), await('j', 'approval', NULL, '{"round": 2}'), signal('j', 'approval');
SELECT start('s.1'), complete('j');

-- by key, also after the key's window, and while the job is dead
SELECT queen.declare_queue('s.keys', 'work', '{"dedup_until": "window", "dedup_window": "1 min"}') IS NULL;
SELECT flow('s.keys', '{"j": {"dedup_key": "order-17"}}'), start('s.keys'), await('j', 'approval');
UPDATE queen.job_keys SET enqueued_at = enqueued_at - interval '1 day' WHERE message_id = id('j');
CALL queen.maintain();
SELECT queen.signal_by_key('s.keys', key, 'approval', '1', '{"missing_ok": true}') FROM unnest('{order-18, order-17, order-17}'::text[]) key;
SELECT start('s.keys'), await('j', 'approval'), fail('j');
CALL queen.maintain();
SELECT queen.signal_by_key('s.keys', 'order-17', 'meanwhile');
SELECT again('j'), complete('j'), queen.signal_job('s.keys', id('j'), 'gone', options => '{"missing_ok": true}');
SELECT attempts($$SELECT queen.signal_by_key('s.keys', 'order-17', 'gone')$$, $$SELECT queen.signal_job('s.keys', id('j'), 'gone')$$);
SELECT attempt($$SELECT queen.signal_by_key('s.none', 'k', 's')$$);

-- each step has its own key
SELECT step, queen.step_key('0190a5c8-0000-7000-8000-000000000001', step) FROM unnest('{charge, refund}'::text[]) step;

-- a duplicate drops all jobs that needs connect it with, and no others
CREATE FUNCTION whole(spec json) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(name || CASE WHEN message_id IS NULL THEN ' left out' WHEN duplicate THEN ' duplicate' ELSE '' END, ', ')
	FROM queen.enqueue_flow(array_of('s.flow', $1), '{"duplicates": "flow"}')
$$;
\set order '{"charge": {}, "ship": {"needs": ["charge"]}, "mail": {"needs": ["charge"], "dedup_key": "17", "queue": "s.mail"}}'
SELECT whole(:'order');
SELECT whole(:'order');
SELECT whole('{"a": {}, "b": {"needs": ["a"], "dedup_key": "17", "queue": "s.mail"}, "new": {"needs": ["a"], "dedup_key": "new"},
	"c": {}, "d": {"needs": ["c"], "dedup_key": "new"}, "e": {}, "f": {"needs": ["e"], "dedup_key": "new"}, "alone": {}}');
-- a flow is no duplicate of itself
SELECT whole('{"g": {}, "h": {"needs": ["g"], "dedup_key": "twice"}, "i": {"needs": ["g"], "dedup_key": "twice"}}');
SELECT start('s.flow'), complete('charge'), start('s.mail'), whole(:'order'), start('s.flow');
-- with a delay, it is the running job's next run
SELECT whole('{"next": {"delay": "1 day"}, "last": {"needs": ["next"], "dedup_key": "17", "queue": "s.mail"}}');
SELECT attempt($$SELECT whole('{"a": {}, "b": {"needs": ["a"], "dedup_key": "new", "on_duplicate": "error"}}')$$) ~ '^23505';

-- bad options
SELECT attempt(format('SELECT await(''mail'', ''s'', NULL, %L)', options)) FROM unnest(ARRAY['{"round": 0}', '{"wake_on": "all"}', '{"also": {}}',
	'{"also": [{}]}', '{"also": [{"step": "nap", "sleep": true}]}', '{"also": [{"step": "s", "wait": false}]}']) options;
SELECT attempt($$SELECT queen.enqueue_flow('[]', '{"duplicates": "all"}')$$), attempt($$SELECT save('mail', 'ship' || chr(30) || 1)$$);
SELECT count(*) FROM queen.verify() WHERE item = 'flow';
SELECT bool_and(queen.drop_queue(name)) FROM queen.queues WHERE name LIKE 's.%';
