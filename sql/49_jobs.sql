-- Looking at jobs.

-- Finds a job by its id while it is a timer. Ids ascend, so an entry costs about 1 us; a predicate that left out the timers whose key is
-- their id would cost 3 us, since each call prepares it.
CREATE INDEX log_timers_message_id_idx ON queen.log_timers (message_id);

CREATE TYPE queen.job AS (
	queue           text,
	message_id      uuid,
	state           text,
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	priority        text,
	key             text,
	attempts        integer,
	max_attempts    integer,
	wait_reason     text,
	wait_detail     text,
	wait_until      timestamptz,
	created_at      timestamptz,
	enqueued_at     timestamptz,
	run_at          timestamptz,
	started_at      timestamptz,
	visible_until   timestamptz,
	finished_at     timestamptz,
	expires_at      timestamptz,
	duration        interval,
	last_error      text,
	attempt_history jsonb,
	result          jsonb,
	pid             integer,
	application_name text,
	producer        text,
	timer_key       text,
	resume_after    text
);
COMMENT ON TYPE queen.job IS
'A job, in one of the states scheduled, ready, running, retrying, waiting, dead, completed, cancelled, expired and replaced. Without keep_finished, the last four are seen only until cleanup. A job whose last attempt timed out or rolled back is dead at once, but becomes a dead letter at the next dequeue or cleanup.

- created_at is when the job was first sent, enqueued_at when it was scheduled, entered the queue or last stopped waiting, and run_at when it becomes deliverable.
- "attempts" includes running and rolled-back deliveries. After a timeout, last_error begins with "timed out".
- started_at and "duration" describe the running or last attempt, and "pid" and application_name the session (or pooler) that holds the job.
- "result", attempt_history and an ended attempt''s "duration" need keep_finished. The history has each attempt''s "attempt", "outcome" (completed, failed, timed_out, rolled_back or cancelled), "error", started_at, ended_at, "pid", application_name and role_name.
- "producer" is the header queen_producer, which only record_producer protects from forgery.

wait_reason says why a job waits, wait_detail explains it, and wait_until is when that ends, if known. Later versions may add reasons.

- Scheduled: "scheduled" or "postponed"; then "due", no_timer_worker, timer_failed or open_transaction.
- Retrying: retry_delay.
- Waiting: needs_jobs, needs_dead_job, "signal" or "sleep"; then "due" or open_transaction.
- Ready: open_transaction, "paused", rolled_back, the option whose limit is reached, no_consumer, handler_blocked, handlers_off, handler_waiting, "next", higher_priority or in_line.
- Running: "cancelling", "replacing", session_ended, or none.';

CREATE FUNCTION queen.get_job(queue text, message_id uuid)
RETURNS SETOF queen.job LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_get_job';
COMMENT ON FUNCTION queen.get_job(text, uuid) IS
'Returns a job in any state. There is no row if it is uncommitted, or has finished without keep_finished.';

CREATE FUNCTION queen.list_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	message_ids uuid[] DEFAULT NULL, dedup_key text DEFAULT NULL, order_by text DEFAULT 'newest', after text DEFAULT NULL,
	max_rows integer DEFAULT NULL, max_examined integer DEFAULT NULL)
RETURNS SETOF queen.job LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_jobs';
COMMENT ON FUNCTION queen.list_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, uuid[], text, text, text, integer, integer) IS
'Lists the jobs that match all given filters. "state" may name several, separated by commas. "error" is a substring of last_error, and dedup_key selects the last job with this key, while the queue remembers it.

Ready jobs come first, by priority and age. Running, retrying and scheduled jobs follow, and then ended ones, "newest" or "oldest" first. A page of one state costs about the same in any size of queue. Only a complete list misses nothing: a job that changes state between pages, or is expired or locked, may be left out or repeated.';

CREATE FUNCTION queen.count_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	OUT state text, OUT count bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 9 AS 'MODULE_PATHNAME', 'queen_count_jobs';
COMMENT ON FUNCTION queen.count_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text) IS
'Counts the jobs that match the filters, by reading them all in one snapshot. Every requested state gets a row, but "waiting" only if it has jobs or is named. Without keep_finished, the finished states show null.';

CREATE FUNCTION queen.list_job_causes(queue text, state text DEFAULT 'retrying', type text DEFAULT NULL, max_rows integer DEFAULT NULL,
	options jsonb DEFAULT NULL,
	OUT type text, OUT cause text, OUT count bigint, OUT first_failed_at timestamptz, OUT last_failed_at timestamptz, OUT next_run_at timestamptz,
	OUT example_message_id uuid, OUT example_error text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_job_causes';
COMMENT ON FUNCTION queen.list_job_causes(text, text, text, integer, jsonb) IS
'Groups failed jobs by type and by the cause of their last error, most frequent first. To include retries that are due, add "ready" and "running" to "state". Groups beyond max_rows or 10000 share a row with a null type and cause. The options are max_examined, "after", and "untyped", which selects jobs without a type.';

CREATE FUNCTION queen.job_type(message jsonb, headers jsonb, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_job_type';
COMMENT ON FUNCTION queen.job_type(jsonb, jsonb, jsonb) IS
'Returns the header queen_type, or else the class or task of an Active Job, Celery or Django message, or null. For bytes, pass at least the first 300 as the option "payload".';

CREATE FUNCTION queen.job_arguments(message jsonb, options jsonb DEFAULT NULL)
RETURNS jsonb LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_job_arguments';
COMMENT ON FUNCTION queen.job_arguments(jsonb, jsonb) IS
'Returns the arguments of an Active Job, Celery or Django job as an array, and other messages unchanged. The format is for display, and may change.';

CREATE FUNCTION queen.error_cause(error text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_error_cause';
COMMENT ON FUNCTION queen.error_cause(text, jsonb) IS
'Returns the cause under which an error is grouped.';
