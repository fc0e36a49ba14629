-- A queue that has got an encrypted message refuses plain ones.
\getenv inputdir PG_ABS_SRCDIR
\set topic encrypted
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set VERBOSITY sqlstate
\set secret '{"queen_codec": "aes", "json": "AAAA"}'
\pset tuples_only on
\pset format unaligned

-- work queues
SELECT queen.enqueue('secret_jobs', '1') IS NOT NULL;
BEGIN;
SELECT queen.enqueue('secret_jobs', :'secret') IS NOT NULL;
ROLLBACK;
SELECT queen.enqueue('secret_jobs', '{"json": 1, "queen_other": 2}') IS NOT NULL;
SELECT cardinality(queen.enqueue_array('secret_jobs', ARRAY[:'secret', :'secret']));
SELECT queen.enqueue('secret_jobs', :'secret') IS NOT NULL;
SELECT cardinality(queen.enqueue_array('secret_jobs', ARRAY[:'secret'::jsonb::text]));
SELECT queen.enqueue('secret_jobs', '1');
SELECT queen.enqueue('secret_jobs', '1', delay => '1 hour');
SELECT queen.enqueue_bytes('secret_jobs', 'x');
SELECT queen.enqueue_array('secret_jobs', '{1}');
SELECT queen.enqueue_many('secret_jobs', '[{"message": 1}]');
SELECT queen.enqueue_flow('[{"name": "a", "queue": "secret_jobs", "message": 1}]');
SELECT queen.schedule('secret_jobs', 'a', '1', delay => '1 hour');

-- logs, also by the message that creates one
SELECT queen.push('secret_log', :'secret') IS NOT NULL;
SELECT queen.push('secret_log', '1');
SELECT queen.push('secret_log', '1', delay => '1 hour');
SELECT queen.push_batch('secret_log', '[1]');
SELECT queen.push_many('secret_log', '{1}');
SELECT queen.push('secret_late', '1') IS NOT NULL;
SELECT cardinality(queen.push_many('secret_late', ARRAY[:'secret']));
SELECT queen.push('secret_late', '1');

-- the application or an admin can allow both
SELECT queen.declare_queue('secret_jobs', 'work', '{"encrypted": false}'), queen.configure('secret_log', '{"encrypted": false}') -> 'encrypted';
SELECT queen.enqueue('secret_jobs', :'secret') IS NOT NULL, queen.push('secret_log', :'secret') IS NOT NULL;
SELECT queen.enqueue('secret_jobs', '1') IS NOT NULL, queen.push('secret_log', '1') IS NOT NULL;

SELECT queen.drop_queue(queue) FROM unnest('{secret_jobs,secret_log,secret_late}'::text[]) queue;
