-- An import into a queue that exists delivers what the original would, or warns. It keeps what workers have recorded.
\getenv inputdir PG_ABS_SRCDIR
\set topic import_existing
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/worker_helpers.inc
\ir :helpers

CREATE FUNCTION copy_queue(source text, target text) RETURNS text LANGUAGE sql SET client_min_messages = warning
RETURN (SELECT max(queen.import_queue(target, line, append => true, new_ids => true)::text) FROM queen.export_queue(source) line);
CREATE FUNCTION backlog(queue text, consumer_group text) RETURNS text
RETURN (SELECT string_agg(message::text, ' ' ORDER BY message) FROM queen.pop(queue, consumer_group, 100, max_partitions => 100));

-- A group gets the backlog of the exported one, wherever it has subscribed itself.
SELECT queen.subscribe('ie log', 'all');
SELECT count(queen.push('ie log', to_jsonb(n), 'p' || n)) FROM generate_series(1, 3) n;
SELECT count(*) FROM queen.pop('ie log', 'all', partition => 'p1', auto_ack => true);
SELECT queen.subscribe('ie log', 'later', now()::text);
SELECT count(queen.push('ie log', '4', 'p2')), count(queen.push('ie filled', '0', 'own'));
SELECT queen.subscribe(q, 'all', now()::text), queen.subscribe(q, 'later') FROM unnest('{ie empty, ie filled}'::text[]) q;
SELECT copy_queue('ie log', q) FROM unnest('{ie empty, ie filled}'::text[]) q;
SELECT q, backlog(q, 'all'), backlog(q, 'later') FROM unnest('{ie log, ie empty, ie filled}'::text[]) q;

-- Each difference is named.
SELECT count(queen.configure('ie log', '{"max_deliveries": 7}')), count(queen.create_queue('ie other', 'log', '{"max_deliveries": 3, "retention": "1 h"}'));
SELECT queen.subscribe('ie other', 'stranger', now()::text), queen.subscribe('ie other', 'all', expires => '1 day');
SELECT copy_queue('ie log', 'ie other');
SELECT count(queen.enqueue(q, '1', dedup_key => 'k')) FROM unnest('{ie work, ie busy}'::text[]) q;
SELECT queen.pause('ie work'), count(queen.configure('ie work', '{"max_delivery_attempts": 1}'));
SELECT copy_queue('ie work', 'ie busy');

-- Timers that would create a work queue arrive in one.
SELECT count(*) FROM queen.schedule('ie timers', 'k', '1', delay => '1 day', priority => 'high');
SELECT copy_queue('ie timers', 'ie timers copy');
SELECT kind FROM queen.queues WHERE name = 'ie timers copy';

-- A running job that must not run twice becomes a dead letter.
SELECT new_queue('ie once', 2);
SELECT work('ie once');
SELECT report('{"on": 1, "outcome": "extend", "once": true}');
SELECT copy_queue('ie once', 'ie once copy');
SELECT work('ie once copy');
SELECT jobs('ie once copy');

-- A message that has crashed two workers runs alone in the copy, too.
SELECT new_queue('ie crash', 1), queen.subscribe('ie log crash', 'g'), count(queen.push('ie log crash', '1'));
SELECT work('ie crash'), grow_old('ie crash'), work('ie log crash', 'g'), time_passes('ie log crash');
SELECT work('ie crash'), grow_old('ie crash'), work('ie log crash', 'g'), time_passes('ie log crash');
SELECT copy_queue(q, q || ' copy') FROM unnest('{ie crash, ie log crash}'::text[]) q;
SELECT jobs('ie crash copy');
SELECT work('ie crash' || suffix), work('ie log crash' || suffix, 'g') FROM unnest('{"", " copy"}'::text[]) suffix;

SELECT * FROM queen.verify() WHERE item NOT IN ('segment', 'start');
SELECT count(queen.drop_queue(name)) FROM (SELECT name FROM queen.queues WHERE name LIKE 'ie %' UNION SELECT 'ie timers') q;
