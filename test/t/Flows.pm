# Flows.pm: SQL with which tests play the workers of flows. Each job has a queue of its own name, so a test takes the one it means.
package Flows;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT = qw(flow_helpers);

sub flow_helpers
{
	return q{
		CREATE TABLE jobs (name text PRIMARY KEY, id uuid, receipt uuid);
		CREATE FUNCTION id(text) RETURNS uuid LANGUAGE sql AS 'SELECT id FROM jobs WHERE name = $1';
		CREATE FUNCTION receipt(text) RETURNS uuid LANGUAGE sql AS 'SELECT receipt FROM jobs WHERE name = $1';
		CREATE FUNCTION state(text) RETURNS text LANGUAGE sql AS 'SELECT state FROM queen.get_job($1, id($1))';

		-- the job NAME, which needs NAME1, NAME2 and so on
		CREATE PROCEDURE flow(parent text, needs integer DEFAULT 0) LANGUAGE sql AS $$
			INSERT INTO jobs SELECT name, message_id FROM queen.enqueue_flow((
				SELECT coalesce(jsonb_agg(jsonb_build_object('queue', parent || n, 'name', parent || n, 'message', n)), '[]')
					|| jsonb_build_object('queue', parent, 'name', parent, 'message', 0, 'needs', jsonb_agg(parent || n))
				FROM generate_series(1, needs) n)) $$;
		CREATE PROCEDURE take(text) LANGUAGE plpgsql AS $$
		BEGIN
			UPDATE jobs SET receipt = d.receipt FROM queen.dequeue($1, visibility => '1 h') d WHERE id = d.message_id;
			ASSERT FOUND, $1 || ' is not ready';
		END $$;
		CREATE PROCEDURE finish(text) LANGUAGE plpgsql AS $$
		BEGIN
			CALL take($1);
			ASSERT queen.complete(id($1), receipt($1), to_jsonb($1));
		END $$;
		CREATE FUNCTION await(text, timeout interval DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
			SELECT concat_ws(' ', outcome, result) FROM queen.await_step(id($1), receipt($1), 'approval', timeout) $$;
		CREATE FUNCTION signal(text, jsonb DEFAULT '1') RETURNS text LANGUAGE sql AS $$ SELECT queen.signal_job($1, id($1), 'approval', $2) $$;
		CREATE FUNCTION results(text) RETURNS jsonb LANGUAGE sql AS $$
			SELECT jsonb_path_query_array(result, '$.jobs.result') FROM queen.await_step(id($1), receipt($1), 'needs') $$;};
}

1;
