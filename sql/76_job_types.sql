-- Statistics by job type. src/workqueue/stats/README.md.

CREATE FUNCTION queen.stat_job_types(queue text DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT type text, OUT state text, OUT state_since timestamptz,
	OUT completed bigint, OUT failed bigint, OUT dead bigint, OUT postponed bigint,
	OUT wait_p50 double precision, OUT wait_p95 double precision, OUT wait_p99 double precision,
	OUT run_p50 double precision, OUT run_p95 double precision, OUT run_p99 double precision,
	OUT last_completed_at timestamptz, OUT last_error_at timestamptz, OUT last_error text, OUT last_cause text,
	OUT completed_by_minute bigint[], OUT failed_by_minute bigint[],
	OUT bucket_bounds double precision[], OUT wait_buckets bigint[], OUT run_buckets bigint[],
	OUT wait_total double precision, OUT run_total double precision, OUT stats_reset timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_job_types';
COMMENT ON FUNCTION queen.stat_job_types(text, jsonb) IS
'Returns pg_stat_queen_job_types. The option "troubled" omits types that are "ok", and "public" shows errors as pg_monitor sees them.';

CREATE VIEW queen.pg_stat_queen_job_types AS SELECT * FROM queen.stat_job_types();
COMMENT ON VIEW queen.pg_stat_queen_job_types IS
'One row for each type of job that a work queue has delivered, current as of the last commit.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.type IS 'As queen.job_type returns it; null for jobs without a type. Of a job of more than about 2 kB, only the header queen_type is read. "other" is the sum of the types that queen.state_job_types has no room for.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.state IS '"failing" while most attempts fail or more than a tenth of the first attempts do, "postponed" while jobs are only ever postponed, and otherwise "ok".';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.state_since IS 'The first of those failures or postponements; null if the state is "ok".';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.completed IS 'Jobs that were completed.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.failed IS 'Attempts that failed, timed out or rolled back. A timeout is counted when the job is delivered again, or ends.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.dead IS 'Jobs that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.postponed IS 'Deliveries that a worker put off without using up an attempt.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_p50 IS 'The median of the seconds from when a job was due to its delivery. Percentiles are those of about the last 2,000 deliveries, and exact to an eighth.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_p95 IS 'Its 95th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_p99 IS 'Its 99th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_p50 IS 'The median of the seconds that an attempt took, without its wait in a worker''s prefetch buffer.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_p95 IS 'Its 95th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_p99 IS 'Its 99th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_completed_at IS 'When a job was last completed.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_error_at IS 'When an attempt last failed with an error. While none fails, the reason for a postponement counts as one.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_error IS 'That error without its stack trace, cut at 255 bytes. queen.erase clears it. A role that may not read the queue gets only its class.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_cause IS 'Its cause, as queen.list_job_causes shows it.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.completed_by_minute IS 'Completions in each of the last 60 minutes. The last element is the current minute.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.failed_by_minute IS 'The same for failed attempts.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.bucket_bounds IS 'The upper bounds of the histograms, in seconds. The last is Infinity.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_buckets IS 'For each bound, the number of waits that took no longer.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_buckets IS 'The same for running times.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_total IS 'The sum of all waits, in seconds.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_total IS 'The sum of all running times, in seconds.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.stats_reset IS 'When this row began. A crash, a failover and queen.reset_state_stats remove the rows.';
