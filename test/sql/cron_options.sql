-- Cron rules with options and bytes.
\getenv inputdir PG_ABS_SRCDIR
\set topic cron_options
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE VIEW jobs AS SELECT q.name AS queue, m.* FROM queen.messages m JOIN queen.queues q USING (log_id);
-- Let the rules of these queues be due once. They are yearly, so nothing else fires them.
CREATE PROCEDURE occur(queues text) LANGUAGE plpgsql AS $$
BEGIN
	UPDATE queen.log_timer_rules SET next_at = now() WHERE queue LIKE queues;
	UPDATE queen.log_timers SET deliver_at = now() WHERE queue LIKE queues;
	WHILE EXISTS (SELECT FROM queen.log_timers WHERE queue LIKE queues AND visible_at <= clock_timestamp()) LOOP
		COMMIT;
		PERFORM queen.fire_timers();
		COMMIT;
	END LOOP;
END
$$;
CREATE FUNCTION rule(queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', message, payload, options, 'skipped', skipped) FROM queen.list_cron_rules(queue)
$$;
CREATE FUNCTION job(queue text) RETURNS SETOF text LANGUAGE sql AS $$
	SELECT concat_ws(' ', message, payload, priority, nullif(expires_at, '9999-01-01 UTC') - enqueued_at, headers - 'queen_cron')
	FROM queen.dequeue(queue, 10, '1 h') WHERE queen.complete(message_id, receipt)
$$;
\set yearly '''@every 8760h'''

-- Options create a work queue, and reach each job.
SELECT verdict, next_at FROM queen.declare_cron('rule jobs', 'r', :yearly, payload => '\x00ff', key => 'k',
	options => '{"priority": "high", "ttl": "90 min 0.5 s", "max_attempts": 2, "skip_while": null}') \gset
SELECT :'verdict', rule('rule jobs'), kind FROM queen.describe_queues() WHERE queue = 'rule jobs';
SELECT message IS NULL FROM queen.list_cron_rules('rule jobs');
-- what is read back declares the same rule
SELECT d.verdict, d.next_at = :'next_at', rule('rule jobs') FROM queen.list_cron_rules('rule jobs') r,
	queen.declare_cron('rule jobs', r.timer_key, r.cron, r.message, headers => r.headers, options => r.options, payload => r.payload) d;
CALL occur('rule jobs');
SELECT last_message_id = j.message_id FROM queen.list_cron_rules('rule jobs'), jobs j WHERE queue = 'rule jobs';
SELECT job('rule jobs');
-- the options that a declaration leaves out are removed
SELECT verdict, rule('rule jobs') FROM queen.declare_cron('rule jobs', 'r', :yearly, '1', options => '{"priority": "low"}');
CALL occur('rule jobs');
SELECT job('rule jobs');
SELECT verdict, rule('rule jobs') FROM queen.declare_cron('rule jobs', 'r', :yearly, '2', options => '{}');
CALL occur('rule jobs');
SELECT job('rule jobs');

-- Bytes for a log, and in the dead letter of a message that cannot be delivered.
SELECT verdict FROM queen.declare_cron('rule log', 'r', :yearly, payload => '\x0001', partition => 'p');
CALL occur('rule log');
SELECT partition, message, payload FROM queen.pop('rule log', auto_ack => true);
SELECT verdict FROM queen.declare_cron('rule dead', 'r', :yearly, payload => '\x0002', options => '{"priority": "low"}');
ALTER TABLE queen.messages ADD CONSTRAINT refuses CHECK (payload <> '\x0002');
UPDATE queen.log_timers SET attempts = 4 WHERE queue = 'rule dead';
SET client_min_messages = error;
CALL occur('rule dead');
RESET client_min_messages;
ALTER TABLE queen.messages DROP CONSTRAINT refuses;
SELECT message, payload FROM queen.search_dead('rule dead');
SELECT queen.retry_dead('rule dead', before => 'infinity');
SELECT payload, priority FROM queen.dequeue('rule dead');

-- Each fate of the last job against each skip_while: is the next occurrence skipped?
CREATE TABLE cases AS
SELECT format('rule skip %s %s', fate, skip_while) AS queue, f.*, s.*, NULL::uuid AS id, NULL::uuid AS receipt
FROM unnest('{ready, running, retrying, timed out, cancelled, completed, dead, exhausted, expired, purged}'::text[]) WITH ORDINALITY f (fate, f),
	unnest('{NULL, waiting, unfinished}'::text[]) WITH ORDINALITY s (skip_while, s);
SELECT count(queen.create_queue(queue, 'work', jsonb_build_object('retry_delay', '1 h'))) FROM cases;
CREATE VIEW declared AS SELECT d.* FROM cases, queen.declare_cron(queue, 'r', :yearly, '1',
	options => jsonb_build_object('skip_while', skip_while, 'ttl', CASE fate WHEN 'expired' THEN '1 h' END)) d;
SELECT count(queen.configure(queue, '{"max_delivery_attempts": 1}')) FROM cases WHERE fate ~ 'dead|exhausted';
SELECT verdict, count(*) FROM declared GROUP BY 1;
CALL occur('rule skip %');
UPDATE cases SET (id, receipt) = (SELECT d.message_id, d.receipt FROM queen.dequeue(queue, 1, '1 h') d) WHERE fate !~ 'ready|expired|purged';
SELECT count(CASE
	WHEN fate ~ 'retrying|dead' THEN queen.retry(id, receipt)::text
	WHEN fate = 'cancelled' THEN queen.cancel_job(queue, id)
	WHEN fate = 'completed' THEN queen.complete(id, receipt)::text
	WHEN fate = 'purged' THEN queen.purge_queue(queue)::text END) FROM cases;
UPDATE queen.messages m SET enqueued_at = m.enqueued_at - interval '2 h', expires_at = m.expires_at - interval '2 h',
	visible_at = m.visible_at - interval '2 h', delivered_at = m.delivered_at - interval '2 h'
FROM jobs j WHERE j.queue ~ '^rule skip (timed out|cancelled|exhausted|expired)' AND j.message_id = m.message_id;
-- an application that starts meanwhile changes nothing
SELECT verdict, count(*) FROM declared GROUP BY 1;
CALL occur('rule skip %');
SELECT fate, string_agg(skip_while, ', ' ORDER BY s) FILTER (WHERE r.skipped = 1), sum(r.skipped)
FROM cases, queen.list_cron_rules(queue) r GROUP BY f, fate ORDER BY f;

-- Jobs do not pile up, and the rule goes on when the last one is taken. A skip is not a dropped timer.
\set q '''rule skip ready waiting'''
CALL occur(:q);
SELECT count(*) FROM declared;
SELECT skipped, last_skipped_at > last_at, (SELECT count(*) FROM jobs WHERE queue = :q) FROM queen.list_cron_rules(:q);
SELECT coalesce(dropped, 0) FROM queen.pg_stat_queen_timers WHERE queue = :q;
SELECT job(:q);
CALL occur(:q);
SELECT skipped, last_skipped_at < last_at, (SELECT count(*) FROM jobs WHERE queue = :q) FROM queen.list_cron_rules(:q);

SELECT attempt(format($$SELECT queen.declare_cron('rule bad', 'r', '@daily', '1', options => %L)$$, options)) FROM unnest(ARRAY[
	'[]', '{"overlap": false}', '{"priority": "urgent"}', '{"ttl": 0}', '{"max_attempts": 0}', '{"skip_while": "running"}',
	'{"skip_while": true}']) options;
SELECT attempts($$SELECT queen.declare_cron('rule bad', 'r', '@daily')$$,
	$$SELECT queen.declare_cron('rule bad', 'r', '@daily', '1', payload => '')$$,
	$$SELECT queen.declare_cron('rule bad', 'r', '@daily', '1', partition => 'p', options => '{"ttl": 60}')$$,
	$$SELECT queen.declare_cron('rule log', 'r', '@daily', '1', options => '{"skip_while": "waiting"}')$$);
SET queen.auto_create = off;
SELECT attempt($$SELECT queen.declare_cron('rule bad', 'r', '@daily', '1', options => '{"ttl": 60}')$$);
RESET queen.auto_create;

-- A rule that SQL has damaged is reported, and goes on.
SELECT count(*) FROM queen.verify() WHERE object LIKE '%queue "rule %';
UPDATE queen.log_timer_rules SET message = NULL, options = '{"priority": 7, "ttl": 1e999, "max_attempts": -1}' WHERE queue = 'rule jobs';
UPDATE queen.log_timer_rules SET options = '[]' WHERE queue = 'rule dead';
SELECT problem FROM queen.verify() WHERE object LIKE '%queue "rule %' ORDER BY 1;
CALL occur('rule jobs');
SELECT job('rule jobs');

SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'rule %';
CALL queen.maintain();
