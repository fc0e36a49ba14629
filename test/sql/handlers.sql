-- Declaring handlers, and running them in a transaction, where no background process sees them.
\getenv inputdir PG_ABS_SRCDIR
\set topic handlers
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set VERBOSITY default
\set SHOW_CONTEXT never
\set ON_ERROR_ROLLBACK on
BEGIN;
SET LOCAL client_min_messages = warning;
CREATE SCHEMA handled;
SET LOCAL search_path = handled;
CREATE TABLE booked (n integer);
CREATE FUNCTION book(jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO booked VALUES (6 / $1::integer)';
CREATE FUNCTION pass_on(queen.delivery[]) RETURNS void LANGUAGE sql AS $$ SELECT queen.enqueue('handled', message) FROM unnest($1) $$;
CREATE FUNCTION of_log(queen.message) RETURNS void LANGUAGE sql AS '';
CREATE FUNCTION of_text(text) RETURNS void LANGUAGE sql AS '';
CREATE FUNCTION many(jsonb) RETURNS SETOF integer LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION pg_temp.fleeting() RETURNS void LANGUAGE sql AS '';
CREATE PROCEDURE committing(jsonb) LANGUAGE sql AS '';

SELECT queen.declare_handler('handled', 'book(jsonb)') AS new, queen.declare_handler('handled', 'book(jsonb)') AS again,
	queen.declare_handler('handled', 'book(jsonb)', options => '{"workers": 2, "timeout": "10 min"}') AS changed;
SELECT queen.declare_handler('handled first', 'pass_on(queen.delivery[])'), queen.declare_handler('handled log', 'of_log(queen.message)');
SELECT queue, consumer_group, handler, workers, max_messages, extract(epoch FROM timeout)::integer AS timeout, search_path FROM queen.pg_stat_queen_handlers;

-- what cannot work is refused
SELECT queen.declare_handler('handled', 'of_text(text)');
\set VERBOSITY terse
SELECT queen.declare_handler('handled', 'of_log(queen.message)');
SELECT queen.declare_handler('handled log', 'pass_on(queen.delivery[])');
SELECT queen.declare_handler('handled', 'many(jsonb)');
SELECT queen.declare_handler('handled', 'fired()');
SELECT queen.declare_handler('handled', 'pg_temp.fleeting()');
SELECT queen.declare_handler('handled', 'committing(jsonb)');
SELECT queen.declare_handler('handled', 0);
SELECT queen.declare_handler('handled', NULL);
SELECT queen.declare_handler('handled', 'book(jsonb)', 'group');
SELECT queen.declare_handler('handled', 'book(jsonb)', options => '{"worker": 2}');
SELECT queen.declare_handler('handled', 'book(jsonb)', options => '{"workers": 0}');
SELECT queen.declare_handler('handled', 'book(jsonb)', options => '{"max_messages": 2}');
SELECT queen.declare_handler('handled', 'book(jsonb)', options => '{"timeout": "2 h"}');
SELECT queen.declare_handler('handled', 'book(jsonb)', options => '{"start": "latest"}');
SELECT queen.declare_handler('handled', 'book(jsonb)', options => '{"role": "nobody at all"}');
CALL queen.run_handlers('handled by nobody');

-- one handler feeds another, with the search_path of its declaration; a failure undoes only its own effect
SET LOCAL search_path = pg_catalog;
SELECT FROM queen.configure('handled', '{"retry_delay": "1 h"}');
SELECT count(queen.enqueue('handled first', to_jsonb(n))) FROM unnest('{1, 0, 3}'::integer[]) n;
CALL queen.run_handlers();
TABLE handled.booked;
SELECT message, state, split_part(last_error, E'\n', 1) AS error FROM queen.list_jobs('handled');

-- a call's objects end with it, and the session keeps its own; the function's own rejection is a failure
CREATE FUNCTION handled.untidy(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE 'CREATE TEMP TABLE scratch (n integer GENERATED ALWAYS AS IDENTITY); DECLARE its CURSOR FOR TABLE scratch; PREPARE its AS SELECT';
	INSERT INTO fixture VALUES (job.message);
	PERFORM queen.fail(job.message_id, job.receipt, 'mine') WHERE job.message = '3';
END $$;
CREATE TEMP TABLE fixture (n jsonb);
SELECT FROM queen.declare_handler('handled first', 'handled.untidy(queen.delivery)') d, queen.enqueue_batch('handled first', '[1, 2, 3]') e LIMIT 1;
CALL queen.run_handlers('handled first');
SELECT count(*), to_regclass('scratch') FROM fixture;

-- calls that probably do not do what was meant
SET LOCAL client_min_messages = notice;
SELECT FROM queen.push('handled log', '1');
CALL queen.run_handlers('handled log');
CALL queen.run_handlers('handled log', 'other');
SELECT queen.drop_handler('handled log', 'other');
SET LOCAL client_min_messages = warning;
SELECT queen.declare_handler('handled log', 'handled.of_log(queen.message)', 'other');
SELECT queen.declare_handler('handled later', 'handled.book(jsonb)', '{"workers": 2}');

SELECT queen.drop_handler('handled'), queen.drop_handler('handled') AS again, queen.drop_handler('handled log') AS of_log;
ROLLBACK;
