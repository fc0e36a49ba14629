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
'A job of a work queue, in any state: scheduled, ready, running, retrying, waiting, dead, completed, cancelled, expired or replaced. Jobs in the last four states are kept only if the queue has keep_finished. Without it, they are seen only until their cleanup, which makes an expired job dead unless on_expiry allows deleting it. A job whose last attempt has timed out or rolled back is dead at once, but becomes a dead letter only at the next dequeue, cleanup, queen.retry_dead or queen.delete_dead. Columns that do not apply are null.

- attempts counts the deliveries, a running one and those that rolled back included.
- created_at is when the job was first enqueued or scheduled, to the millisecond; it is the same in all states and after a redrive. enqueued_at is when the job was scheduled, and once it has entered the queue, when it did so or last stopped waiting. run_at is from when the job can be delivered.
- started_at is when its last attempt began, and visible_until when the lease of a running one ends. A job that an open transaction has dequeued is running, without visible_until. "duration" is that of the running attempt so far, or with keep_finished, of the last one.
- last_error is the last one that a worker reported. After a delivery has timed out it begins with "timed out", until the job is delivered, run again or made a dead letter.
- attempt_history and "result" need keep_finished. The first is an array with an object for each attempt that has ended: attempt, outcome, error, started_at, ended_at, pid, application_name and role_name. The outcome is completed, failed, timed_out, rolled_back or cancelled.
- pid and application_name name the session that runs the job, or whose open transaction holds it. They are null on a standby, and the name is null for a role that cannot read pg_stat_activity.
- "producer" is the header queen_producer, which senders cannot forge while the queue has record_producer. timer_key is that of the timer or cron rule, until the job enters the queue.

wait_reason says why a job waits, wait_detail says so in a sentence whose wording may change, and wait_until when that ends, if it is known. Later versions may add reasons.

- A scheduled job: "scheduled" or "postponed" before its time; then "due", no_timer_worker, timer_failed or open_transaction.
- A retrying job: retry_delay.
- A waiting job: needs_jobs, needs_dead_job, "signal" or "sleep"; then "due" or open_transaction.
- A ready job, whichever applies first: open_transaction, "paused", rolled_back, the name of the option whose limit is reached, no_consumer, handler_blocked, handlers_off, handler_waiting, "next", higher_priority, or in_line.
- A running job has none, except for "cancelling" and "replacing" if it will not be delivered again, and session_ended if the session that took it is gone.';

CREATE FUNCTION queen.get_job(queue text, message_id uuid)
RETURNS SETOF queen.job LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_get_job';
COMMENT ON FUNCTION queen.get_job(text, uuid) IS
'Returns a job in any state, found by index. There is no row if the job is uncommitted, or has finished without keep_finished. A log queue raises 42809, and an unknown queue raises 42704 unless jobs are scheduled for it.';

CREATE FUNCTION queen.list_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	message_ids uuid[] DEFAULT NULL, dedup_key text DEFAULT NULL, order_by text DEFAULT 'newest', after text DEFAULT NULL,
	max_rows integer DEFAULT 100, max_examined integer DEFAULT 2000000)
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
  max_rows: the page size
  max_examined: the most jobs to examine';

CREATE FUNCTION queen.count_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	OUT state text, OUT count bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 9 AS 'MODULE_PATHNAME', 'queen_count_jobs';
COMMENT ON FUNCTION queen.count_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text) IS
'Counts the jobs that match the filters of queen.list_jobs, exactly, by reading them all in one snapshot. pg_stat_queen_queues has recent totals at no cost. Every requested state gets a row, but "waiting" only if it has jobs or is named. Without keep_finished, the finished states show null instead of 0.';

CREATE FUNCTION queen.list_job_causes(queue text, state text DEFAULT 'retrying', type text DEFAULT NULL, max_rows integer DEFAULT 100,
	options jsonb DEFAULT NULL,
	OUT type text, OUT cause text, OUT count bigint, OUT first_failed_at timestamptz, OUT last_failed_at timestamptz, OUT next_run_at timestamptz,
	OUT example_message_id uuid, OUT example_error text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_job_causes';
COMMENT ON FUNCTION queen.list_job_causes(text, text, text, integer, jsonb) IS
'Groups failed jobs by type and by the cause of their last error, most frequent first. A job whose retry is due is ready, so add "ready" and "running" to "state" to include it. In states other than retrying and dead, only jobs with a last_error count.

The failure times are when the jobs died, or else began their last attempt, and the example is the latest job. next_run_at is the earliest run_at. Groups beyond max_rows, or beyond the first 10000 found, share a row with a null type and cause. The options max_examined and "after" work as in queen.list_jobs.';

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
