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
'A job, in one of the states scheduled, ready, running, retrying, waiting, dead, completed, cancelled, expired and replaced. Without keep_finished, the last four are seen only until cleanup, which makes an expired job dead unless on_expiry deletes it. A job whose last attempt timed out or rolled back is dead at once, but becomes a dead letter at the next dequeue, cleanup, queen.retry_dead or queen.delete_dead.

- attempts includes running and rolled-back deliveries.
- created_at is when the job was first sent, to the millisecond, even after queen.retry_dead. enqueued_at is when it was scheduled, entered the queue or last stopped waiting. run_at is when it becomes deliverable.
- started_at and "duration" describe the running or last attempt. visible_until ends the lease, and is null until the dequeue commits.
- last_error is the last one reported. After a timeout it begins with "timed out", until the job is delivered, run again or made a dead letter.
- "result", attempt_history and an ended attempt''s "duration" need keep_finished. The history is an array of ended attempts, with attempt, outcome (completed, failed, timed_out, rolled_back or cancelled), error, started_at, ended_at, pid, application_name and role_name.
- pid and application_name name the session that runs or holds the job. They are null on a standby, as is the name if you cannot read pg_stat_activity.
- "producer" is the header queen_producer, which only record_producer protects from forgery. timer_key names the timer or cron rule, until the job enters the queue.

wait_reason says why a job waits, wait_detail explains it, and wait_until is when that ends, if known. Later versions may add reasons and reword details.

- Scheduled: "scheduled" or "postponed"; then "due", no_timer_worker, timer_failed or open_transaction.
- Retrying: retry_delay.
- Waiting: needs_jobs, needs_dead_job, "signal" or "sleep"; then "due" or open_transaction.
- Ready, whichever applies first: open_transaction, "paused", rolled_back, the option whose limit is reached, no_consumer, handler_blocked, handlers_off, handler_waiting, "next", higher_priority or in_line.
- Running: "cancelling" or "replacing" if it will not be delivered again, session_ended if its session is gone, or else none. A cancelled job that cleans up is "cancelling", also while it waits.';

CREATE FUNCTION queen.get_job(queue text, message_id uuid)
RETURNS SETOF queen.job LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_get_job';
COMMENT ON FUNCTION queen.get_job(text, uuid) IS
'Returns a job in any state, found by index. There is no row if the job is uncommitted, or has finished without keep_finished. A log queue raises 42809, and an unknown queue raises 42704 unless jobs are scheduled for it.';

CREATE FUNCTION queen.list_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	message_ids uuid[] DEFAULT NULL, dedup_key text DEFAULT NULL, order_by text DEFAULT 'newest', after text DEFAULT NULL,
	max_rows integer DEFAULT NULL, max_examined integer DEFAULT NULL)
RETURNS SETOF queen.job LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_jobs';
COMMENT ON FUNCTION queen.list_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, uuid[], text, text, text, integer, integer) IS
'Lists the jobs that match all given filters. Ready jobs come first, roughly in delivery order: by priority, then oldest first. Running, retrying and scheduled jobs follow, earliest first, and then ended jobs, state by state. An ended job keeps its old position until cleanup.

Arguments:
  queue: as in queen.get_job
  state: one state, or several separated by commas
  key: the job''s key
  containing: a value that the JSON message contains, as with @>
  headers: an object that the headers contain
  matching: a predicate on the JSON message, as with @@
  vars: the predicate''s variables
  error: a substring of last_error
  priority: high, medium or low
  message_ids: these jobs, found by index and returned in id order
  dedup_key: the last job with this key, while the queue remembers it
  order_by: "newest" or "oldest" first, for ended jobs only
  after: the resume_after of the previous page
  max_rows: the page size; without it, the list is complete
  max_examined: the most jobs to examine; by default 2,000,000 for a page';

CREATE FUNCTION queen.count_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	OUT state text, OUT count bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 9 AS 'MODULE_PATHNAME', 'queen_count_jobs';
COMMENT ON FUNCTION queen.count_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text) IS
'Counts the jobs that match the filters of queen.list_jobs, by reading them all in one snapshot. pg_stat_queen_queues has recent totals at no cost. Every requested state gets a row, but "waiting" only if it has jobs or is named. Without keep_finished, the finished states show null instead of 0.';

CREATE FUNCTION queen.list_job_causes(queue text, state text DEFAULT 'retrying', type text DEFAULT NULL, max_rows integer DEFAULT NULL,
	options jsonb DEFAULT NULL,
	OUT type text, OUT cause text, OUT count bigint, OUT first_failed_at timestamptz, OUT last_failed_at timestamptz, OUT next_run_at timestamptz,
	OUT example_message_id uuid, OUT example_error text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_job_causes';
COMMENT ON FUNCTION queen.list_job_causes(text, text, text, integer, jsonb) IS
'Groups failed jobs by type and by the cause of their last error, most frequent first. To include retries that are due, add "ready" and "running" to "state". In states other than retrying and dead, only jobs with a last_error count.

The failure times are when the jobs died, or else began their last attempt, and the example is the latest job. next_run_at is the earliest run_at. Groups beyond max_rows, or beyond the first 10000 found, share a row with a null type and cause. The options max_examined and "after" work as in queen.list_jobs. The option "untyped" selects the jobs without a type.';

CREATE FUNCTION queen.job_type(message jsonb, headers jsonb, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_job_type';
COMMENT ON FUNCTION queen.job_type(jsonb, jsonb, jsonb) IS
'Returns the first 200 bytes of the header queen_type, or else the class or task of an Active Job, Celery or Django message, or null. For a job stored as bytes, pass at least the first 300 as the option "payload".';

CREATE FUNCTION queen.job_arguments(message jsonb, options jsonb DEFAULT NULL)
RETURNS jsonb LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_job_arguments';
COMMENT ON FUNCTION queen.job_arguments(jsonb, jsonb) IS
'Returns the arguments of an Active Job, Celery or Django job as an array, with keyword arguments last. Records become their global ids, and pickled arguments text. Other messages, including encrypted ones, are returned unchanged. The format is for display, and may change.';

CREATE FUNCTION queen.error_cause(error text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_error_cause';
COMMENT ON FUNCTION queen.error_cause(text, jsonb) IS
'Returns the cause under which an error is grouped.';
