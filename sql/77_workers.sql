-- The background workers: which there are, and what they have done.

CREATE FUNCTION queen_internal.stat_workers(OUT database oid, OUT worker text, OUT pid integer, OUT state text, OUT state_since timestamptz,
	OUT failures bigint, OUT next_start timestamptz, OUT task text, OUT runs bigint, OUT errors bigint, OUT last_run timestamptz,
	OUT last_time double precision, OUT longest_time double precision, OUT total_time double precision, OUT next_run timestamptz,
	OUT last_error_at timestamptz, OUT last_sqlstate text, OUT last_error text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_stat_workers';
COMMENT ON FUNCTION queen_internal.stat_workers() IS
'Rows of pg_stat_queen_workers without names of databases, read from shared memory; none when queen is not preloaded.';

CREATE VIEW queen.pg_stat_queen_workers AS
	SELECT d.datname AS database, s.database AS database_id, s.worker, s.pid, s.state, s.state_since, s.failures, s.next_start,
		s.task, s.runs, s.errors, s.last_run, s.last_time, s.longest_time, s.total_time, s.next_run, s.last_error_at,
		s.last_sqlstate, s.last_error
	FROM queen_internal.stat_workers() s LEFT JOIN pg_catalog.pg_database d ON d.oid OPERATOR(pg_catalog.=) s.database;
COMMENT ON VIEW queen.pg_stat_queen_workers IS
'One row for each task of each background worker, in all databases, excluding handlers.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.database IS 'Null for the launcher, which serves all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.worker IS 'launcher (starts the others), keeper (clean-up and statistics), pulse (timers and waiting consumers), or compactor (returns disk space, and is shown only meanwhile).';
COMMENT ON COLUMN queen.pg_stat_queen_workers.pid IS 'Null while the database sleeps or waits for its turn, and for a pulse whose work the keeper does.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.state IS 'running (it has a process, or gets one when it needs it); starting, leaving or absent; resting (it has failed and is started again at next_start); no slot (max_worker_processes or queen.max_workers is too small); evicted (the database is being dropped, copied, renamed or moved).';
COMMENT ON COLUMN queen.pg_stat_queen_workers.failures IS 'Failures in a row. Reset when a worker has run for a minute.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.next_start IS 'When a worker without a process gets one, unless a commit needs it sooner.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.runs IS 'Steps of the task, failed ones included.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.errors IS 'Failed steps.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.last_time IS 'Duration of the last step, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.longest_time IS 'Duration of the longest step, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.total_time IS 'Duration of all steps, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.next_run IS 'When the task runs next by itself; infinity: only when something happens.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.last_error IS 'Message of the last error, cut at 158 bytes; the server''s log has all of it.';
