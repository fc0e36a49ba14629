-- queen.worker_declare, and who has chosen each option.
\getenv inputdir PG_ABS_SRCDIR
\set topic worker_declare
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/worker_helpers.inc
\ir :helpers

CREATE FUNCTION declare(declaration jsonb, options jsonb DEFAULT NULL) RETURNS jsonb RETURN queen.worker_declare(worker(), declaration, options)::jsonb - '{protocol, removed}'::text[];
CREATE FUNCTION chosen(queue text, consumer_group text DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(format('%s=%s (%s)', name, value #>> '{}', source), ', ' ORDER BY name), '-')
	FROM queen.list_options(queue, consumer_group) WHERE source <> 'server'
$$;

-- Each layer prevails over those below it, option by option, even with the server's own value.
SELECT count(queen.create_queue('wd layers', 'work', '{"retry_delay_max": 60, "retry_delay": "exponential"}'));
SELECT declare('{"sources": [{"queue": "wd layers", "options": {"max_delivery_attempts": 7}}], "defaults": {"work": {"max_delivery_attempts": 10, "retry_delay_base": 3, "retry_delay_max": 600, "retry_jitter": 10}}}');
SELECT chosen('wd layers');
SELECT count(queen.configure('wd layers', '{"max_delivery_attempts": 5}'));
SELECT * FROM queen.list_options('wd layers') WHERE name = 'max_delivery_attempts';
SELECT count(queen.configure('wd layers', '{"max_delivery_attempts": null, "retry_delay_max": null}'));
SELECT chosen('wd layers');

-- Writing back what was read changes nothing but what was edited.
SELECT count(queen.configure('wd layers', queen.configure('wd layers', '{}') || '{"visibility_timeout": 45}'));
SELECT chosen('wd layers');

-- The repeat of an older worker does not undo a newer one's options.
SELECT declare('{"sources": [{"queue": "wd layers", "options": {"max_delivery_attempts": 3, "time_limit": 10}}]}', '{"repeat": true}');
SELECT chosen('wd layers');

-- The server computes a retry's delay from the layers.
SELECT count(queen.create_queue('wd delay', 'work', '{"retry_delay_max": "1 h", "retry_jitter": 0, "visibility_timeout": "1 h"}')), count(queen.enqueue('wd delay', '1'));
SELECT declare('{"sources": [{"queue": "wd delay"}], "defaults": {"work": {"retry_delay_base": "3 h", "retry_delay_max": "1 day"}}}');
SELECT work('wd delay');
SELECT report('{"on": 1, "outcome": "retry"}');

-- A library's jitter does not shorten a fixed delay.
SELECT declare('{"sources": [{"queue": "wd fixed", "options": {"retry_delay": 30}}], "defaults": {"work": {"retry_jitter": 20}}}'), chosen('wd fixed');

-- One end of the range of delays moves the other, also one that an earlier release has declared.
SELECT declare('{"sources": [{"queue": "wd range", "options": {"retry_delay_base": "2 days"}}]}'), chosen('wd range');
SELECT value, source FROM queen.list_options('wd range') WHERE name = 'retry_delay_max';
SELECT declare('{"sources": [{"queue": "wd range", "options": {"retry_delay_max": 0.5}}]}'), chosen('wd range');

-- In a log, a library's defaults hold for its own group only.
SELECT declare('{"sources": [{"queue": "wd log", "group": "strict", "options": {"lease_time": "1 h"}}], "defaults": {"log": {"max_deliveries": 1}}}');
SELECT declare('{"sources": [{"queue": "wd log", "group": "plain"}]}'), count(queen.push('wd log', '1', 'p'));
SELECT declare('{"sources": [{"queue": "wd log", "group": "late", "start": "latest"}]}');
SELECT g, chosen('wd log', g), work('wd log', g) FROM unnest('{strict, plain, late}'::text[]) g;

-- A group that only a repeat can create starts when the worker did.
SELECT queen.worker_declare(NULL, format('{"sources": [{"queue": "wd log", "group": "%s", "start": "latest"}]}', uptime)::jsonb,
	jsonb_build_object('repeat', true, 'uptime', uptime)) -> 'done'
FROM unnest('{0, 3600}'::int[]) uptime;
SELECT work('wd log', '0'), work('wd log', '3600');

-- An export keeps the layers.
SELECT count(*) FROM unnest('{wd layers, wd delay, wd log}'::text[]) q, queen.import_queue(q || ' copy', array_to_string(ARRAY(SELECT queen.export_queue(q)), E'\n'));
SELECT chosen('wd layers copy') = chosen('wd layers'), chosen('wd delay copy') = chosen('wd delay'), chosen('wd log copy', 'strict');

-- An owner's cron rules are a set. Rules without its mark stay.
SELECT count(queen.declare_cron('wd layers', 'by hand', '@yearly', '1'));
SELECT declare('{"sources": [{"queue": "wd layers"}], "cron": {"prefix": "app:", "rules": [
	{"queue": "wd layers", "name": "app:old", "cron": "@yearly"}, {"queue": "wd layers", "name": "app:kept", "cron": "@yearly"},
	{"queue": "wd layers", "name": "unmarked", "cron": "@yearly"}]}}');
SELECT queen.worker_declare(worker(), '{"sources": [{"queue": "wd layers"}], "cron": {"prefix": "app:", "rules": [
	{"queue": "wd layers", "name": "app:kept", "cron": "0 0 2 1 *"}]}}');
SELECT timer_key, cron FROM queen.list_cron_rules('wd layers');

-- A role does what its rights allow, and learns what they do not.
CREATE ROLE regress_wd;
SELECT count(queen.create_queue('wd own', 'work'));
SELECT count(queen.grant_consumer('regress_wd', q)) FROM unnest('{wd own, wd future, wd log}'::text[]) q;
SET ROLE regress_wd;
SELECT jsonb_array_elements(declare('{"defaults": {"work": {"max_delivery_attempts": 10}}, "sources": [
	{"queue": "wd layers"}, {"queue": "wd log"}, {"queue": "wd future", "options": {"time_limit": 1}}, {"queue": "wd own", "options": {"time_limit": 1}}]}') -> 'problems') - 'hint';
RESET ROLE;
SELECT chosen('wd own');
SELECT queen.revoke_consumer('regress_wd');
DROP OWNED BY regress_wd;
DROP ROLE regress_wd;

SELECT attempts($$SELECT declare('{"source": []}')$$, $$SELECT declare('{"sources": [{"queue": "wd bad", "options": {"time_limit": -1}}]}')$$,
	$$SELECT declare('{"defaults": {"work": {"message_ttl": 60}}}')$$, $$SELECT declare('{"cron": {"rules": []}}')$$,
	$$SELECT declare('{"cron": {"prefix": "a"}}')$$, $$SELECT declare('{"cron": {"prefix": "a", "rules": [{"queue": "wd bad", "name": "a", "cron": "x"}]}}')$$);
SELECT string_agg(queue, ', ' ORDER BY queue), count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue LIKE 'wd %';
