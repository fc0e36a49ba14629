-- What a job has seen stays true, also when it is cancelled; and no signal vanishes.
\getenv inputdir PG_ABS_SRCDIR
\set topic step_replays
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/flows.inc
\ir :helpers
\set may '''{"cancellable": true}'''
CREATE FUNCTION begin(text, text, jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS 'SELECT queen.begin_step(id($1), receipt($1), $2, $3)';
CREATE FUNCTION save_with(text, text, jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT queen.save_step(id($1), receipt($1), $2, NULL, $3)';
CREATE FUNCTION passed(text, text, jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT queen.had_passed(id($1), receipt($1), $2, $3)';
CREATE FUNCTION load(text) RETURNS json LANGUAGE sql AS 'SELECT queen.load_steps(id($1), receipt($1))';
CREATE FUNCTION ways(text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', s ->> 'step', 'then', (SELECT string_agg(concat_ws('#', t ->> 'step', t ->> 'round'), ' ') FROM json_array_elements(s -> 'then') t))
	FROM json_array_elements(load($1) -> 'steps') s WHERE s ->> 'kind' = 'failure'
$$;
CREATE FUNCTION cancel(text, boolean DEFAULT false) RETURNS text LANGUAGE sql AS 'SELECT queen.cancel_job(queue, id, $2) FROM jobs WHERE name = $1';
CREATE FUNCTION run(text) RETURNS text LANGUAGE sql AS 'SELECT queen.run_job(queue, id) FROM jobs WHERE name = $1';
CREATE FUNCTION retry(text) RETURNS text LANGUAGE sql AS $$SELECT queen.retry(id($1), receipt($1), '1 h'); SELECT state($1)$$;
CREATE FUNCTION again(text) RETURNS text LANGUAGE sql AS 'SELECT run($1); SELECT start(queue) FROM jobs WHERE name = $1';
SELECT count(queen.declare_queue('r.' || name, 'work', '{"keep_finished": "1 day", "max_delivery_attempts": 2}')) FROM unnest('{orders, checks, copy}'::text[]) name;

-- after a timeout, children keep the states that the job has read; list_steps has their own
SELECT flow('r.orders', '{"p": {}}'), start('r.orders');
SELECT children('p', 's', '{"done": {"queue": "r.checks"}, "late": {"queue": "r.checks"}, "dies": {"queue": "r.checks"}, "revived": {"queue": "r.checks"}}');
SELECT await('p', 's', '1 h'), start('r.checks'), complete('done', '1'), fail('revived'), settle() IS NULL, again('p'), await('p', 's');
SELECT complete('late', '2'), fail('dies'), again('revived'), complete('revived', '3'), settle() IS NULL;
SELECT await('p', 's'), result -> 'ended', result -> 'completed' FROM queen.await_step(id('p'), receipt('p'), 's');
SELECT steps('p');
SELECT complete('p'), cancel('dies');

-- a waiting job that has asked runs again, meets the cancellation at the same wait in each replay, and ends as cancelled
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), begin('j', 'charge', :may), save('j', 'charge'), await('j', 'approval', NULL, :may);
SELECT cancel('j'), state('j'), cancel('j'), start('r.orders'), (job('j')).wait_reason, begin('j', 'charge', :may), await('j', 'approval', NULL, :may);
SELECT signal('j', 'approval'), begin('j', 'refund'), retry('j'), again('j'), await('j', 'approval'), save('j', 'refund'), await('j', 'calm', '1 h');
SELECT state('j'), cancel('j'), state('j'), again('j'), complete('j'), state('j');
-- others end at once, and so does any with force
SELECT flow('r.orders', '{"plain": {}, "forced": {}, "running": {}}'), start('r.orders');
SELECT await('plain', 'a'), await('forced', 'a', NULL, :may), begin('running', 'a', :may);
SELECT cancel('plain'), cancel('forced', true), cancel('running'), cancel('running', true), state('running'), start('r.orders');
-- a running step is saved; the next one meets the cancellation, as its failure
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), begin('j', 'charge', :may), cancel('j'), queen.change_visibility(id('j'), receipt('j'), '1 h') IS NOT NULL;
SELECT save('j', 'charge'), begin('j', 'log'), begin('j', 'ship', :may), begin('j', 'ship'), begin('j', 'ship', '{"failure": 2}');
SELECT steps('j');
SELECT complete('j'), state('j');
-- one that comes to no such step has done its work
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), begin('j', 'ship', :may), cancel('j'), save('j', 'ship'), complete('j'), state('j');
-- neither a backoff, nor the last attempt, nor fail, nor a lease's end, nor a time to live comes in between
SELECT flow('r.orders', '{"backoff": {}, "last": {"max_attempts": 1}, "fails": {}, "lapses": {"max_attempts": 1}, "expires": {"ttl": "1 day"}}'), start('r.orders');
SELECT count(begin(name, 'charge', :may)), retry('backoff'), await('expires', 'a') FROM unnest('{backoff, last, fails, lapses, expires}'::text[]) name;
SELECT count(cancel(name)), retry('last'), fail('fails') FROM unnest('{backoff, last, fails, lapses, expires}'::text[]) name;
SELECT grow_old('lapses', '2 h'), (job('expires')).expires_at;
SELECT count(start('r.orders')) FROM generate_series(1, 6);
SELECT name, begin(name, 'charge', :may), complete(name), state(name) FROM unnest('{backoff, last, fails, lapses, expires}'::text[]) name;
-- a dead letter is revived, also one that has died while it cleaned up
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), begin('j', 'charge', :may), fail('j'), cancel('j'), start('r.orders');
SELECT begin('j', 'charge', :may), fail('j'), state('j'), again('j'), fail('j'), cancel('j'), start('r.orders'), fail('j'), cancel('j', true), state('j');
-- its key is free at once, and a duplicate that replaces it cancels it in the same way
SELECT flow('r.orders', '{"first": {"dedup_key": "k"}}'), start('r.orders'), await('first', 'a', NULL, :may), cancel('first');
SELECT flow('r.orders', '{"second": {"dedup_key": "k"}}'), start('r.orders'), await('second', 'a', NULL, :may), await('first', 'a', NULL, :may), complete('first');
SELECT queen.enqueue('r.orders', '"third"', dedup_key => 'k', on_duplicate => 'replace') <> id('second'), start('r.orders');
SELECT await('second', 'a', NULL, :may), complete('second'), state('second'), complete('third');
-- the children of a cancelled wait are cancelled and may clean up, but not those that the cleanup adds
SELECT flow('r.orders', '{"p": {}}'), start('r.orders'), children('p', 's', '{"plain": {"queue": "r.checks"}, "asks": {"queue": "r.checks"}}', :may);
SELECT await('p', 's', NULL, :may), start('r.checks'), await('plain', 'a'), await('asks', 'a', NULL, :may), cancel('p'), start('r.orders');
BEGIN;
SELECT await('p', 's', NULL, :may), children('p', 'more', '{"never": {}}', :may), await('p', 'more'), children('p', 'undo', '{"undo": {"queue": "r.checks"}}');
COMMIT;
SELECT state('plain'), start('r.checks'), await('asks', 'a', NULL, :may), complete('asks'), complete('undo'), settle() IS NULL;
SELECT await('p', 's'), await('p', 'undo'), complete('p'), state('p');
-- a late child is cancelled too, and the cleanup need not wait for its own
SELECT flow('r.orders', '{"p": {}}'), start('r.orders'), children('p', 's', '{"late": {"queue": "r.checks"}}'), await('p', 's', '0'), start('r.checks');
SELECT fail('late'), settle() IS NULL, run('late'), begin('p', 'a', :may), cancel('p'), begin('p', 'a', :may);
SELECT children('p', 'undo', '{"undo": {"queue": "r.checks"}}'), complete('p'), state('late'), start('r.checks'), complete('undo');
-- a parent that has died of a lost child does not go on without it, also if the same news end its other child
SELECT flow('r.orders', '{"p": {}}'), start('r.orders'), children('p', 's', '{"lost": {}, "other": {}}'), await('p', 's', NULL, :may), cancel('lost');
SELECT state('p');
SELECT queen.cancel_jobs('r.orders', 'ready, dead'), cancel('p'), start('r.orders'), await('p', 's', NULL, :may), complete('p'), state('p');
-- a wait asks although its signal came early
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), save('j', 'charge'), signal('j', 'a'), await('j', 'a', NULL, :may), cancel('j'), save('j', 'ship'), complete('j');
-- a cancellable wait beside another
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), await('j', 'a', NULL, '{"also": [{"step": "b", "cancellable": true}]}'), cancel('j'), start('r.orders');
SELECT await('j', 'a', NULL, '{"also": [{"step": "b", "cancellable": true}]}'), start('r.orders'), await('j', 'b'), complete('j'), state('j');

-- a step's attempts replace the job's two, upwards and downwards, and what follows has its own again
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), retry('j'), again('j');
SELECT begin('j', 'call', '{"max_attempts": 3}'), retry('j'), again('j') FROM generate_series(1, 2);
SELECT begin('j', 'call', '{"max_attempts": 3}'), save_with('j', 'call', '{"failure": 1}'), retry('j'), again('j'), retry('j');
SELECT again('j'), begin('j', 'once', '{"max_attempts": 1}'), save_with('j', 'inner', '{"aside": true}'), grow_old('j', '2 h'), start('r.orders'), (job('j')).state, (job('j')).headers, cancel('j');

-- a failure lists what followed it, up to the next one, without waits and the steps beside the way
SELECT flow('r.orders', '{"j": {}}'), start('r.orders'), save('j', 'before'), save_with('j', 'reserve', '{"failure": 1, "next": {"step": "ask", "round": 2}}');
SELECT save_with('j', 'inner', '{"failure": 1}'), save_with('j', 'inner', '{"aside": true}'), await('j', 'nap', '0', '{"sleep": true}'), save('j', 'refund');
SELECT save_with('j', 'mail', '{"failure": 1, "next": {"step": "sms"}}'), signal('j', 'early'), load('j') -> 'last';
SELECT ways('j');
-- an answer of had_passed stays, and is neither a step nor the furthest point
SELECT passed('j', 'sms', '{"replaying": true}'), passed('j', 'sms', NULL), passed('j', 'new', NULL), passed('j', 'new', '{"replaying": true}');
SELECT load('j') -> 'passed', load('j') -> 'last', save('j', 'sms'), await('j', 'early'), load('j') -> 'last';

-- all of that is exported
SELECT begin('j', 'x', :may), cancel('j'), begin('j', 'x', :may), signal('j', 'unread'), retry('j');
CREATE TABLE exported AS SELECT string_agg(line, E'\n') AS lines FROM queen.export_queue('r.orders') line;
SELECT queen.drop_queue('r.orders') IS NULL;
SELECT queen.import_queue('r.copy', lines) IS NULL FROM exported;
UPDATE jobs SET queue = 'r.copy' WHERE queue = 'r.orders';
SELECT again('j'), load('j') -> 'passed', begin('j', 'x'), await('j', 'unread');
SELECT ways('j');
-- a forgotten failure frees the job from its way
SELECT fail('j'), queen.forget_failure('r.copy', id('j'), 'mail'), again('j');
SELECT ways('j');
SELECT complete('j'), state('j');

-- signals that a job has read leave nothing; the others leave a problem until it is dismissed
CREATE FUNCTION problem() RETURNS text LANGUAGE sql AS $$
	SELECT settle();
	SELECT coalesce(max(message || ': ' || masked(substring(detail FROM 'recently: (.*)'))), 'none') FROM queen.list_problems('r.signals') WHERE code = 'unread_signals'
$$;
SELECT flow('r.signals', '{"j": {}}'), signal('j', 'early'), start('r.signals'), await('j', 'early'), await('j', 'due'), signal('j', 'due');
SELECT start('r.signals'), complete('j'), problem();
SELECT flow('r.signals', '{"j": {}}'), start('r.signals'), await('j', 'item', '0'), signal('j', 'itme');
SELECT count(queen.signal_job('r.signals', id('j'), 'item', '1', '{"keep": true}')) FROM generate_series(1, 2);
SELECT fail('j'), problem(), again('j'), complete('j'), problem();
SELECT queen.dismiss_problem('r.signals', 'unread_signals'), problem();
-- nobody misses those of a job that was cancelled, at once or with a cleanup
SELECT flow('r.signals', '{"j": {}}'), signal('j', 'approval'), cancel('j'), problem();
SELECT flow('r.signals', '{"j": {}}'), start('r.signals'), begin('j', 'a', '{"cancellable": true}'), signal('j', 'approval'), cancel('j');
SELECT begin('j', 'b', '{"cancellable": true}'), complete('j'), problem();

SELECT flow('r.signals', '{"j": {}}'), start('r.signals');
SELECT attempts($$SELECT begin('j', 'needs')$$, $$SELECT begin('j', 'a', '{"max_attempts": 0}')$$, $$SELECT begin('j', 'a', '{"time_limit": "1 s"}')$$,
	$$SELECT save_with('j', 'a', '{"failure": 1, "next": {}}')$$, $$SELECT queen.had_passed(id('j'), id('j'), 'a')$$);
SELECT queen.begin_step(id('j'), id('j'), 'a');
