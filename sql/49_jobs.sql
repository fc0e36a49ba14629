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
- last_error is the last one that a worker reported. After a delivery has timed out it begins with "timed out", until the job is delivered, run again or buried.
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
'Returns a job in whichever state it is, with the reason why it waits. Returns no row if the queue has no such job: it may have finished without keep_finished, or its transaction may not have committed yet. The job is found by index, is not locked, and loses no attempt. Works on a standby.

An unknown queue is an error (42704), unless jobs are scheduled for it. So is a log queue (42809).';

CREATE FUNCTION queen.list_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	message_ids uuid[] DEFAULT NULL, dedup_key text DEFAULT NULL, order_by text DEFAULT 'newest', after text DEFAULT NULL,
	max_rows integer DEFAULT 100, max_examined integer DEFAULT 2000000)
RETURNS SETOF queen.job LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_jobs';
COMMENT ON FUNCTION queen.list_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, uuid[], text, text, text, integer, integer) IS
'Lists the jobs of a work queue that meet all given criteria, as queen.get_job shows them. Ready jobs come first, about in the order of delivery: higher priorities first, and within one the oldest first, so a job that was just enqueued is among the last. Then come running and retrying jobs, and scheduled ones, the earliest first. order_by changes none of this. It applies only to the jobs that have ended, which follow state by state.

Arguments:
  queue: as for queen.get_job
  state: a state, or several separated by commas; null means all
  key: selects the jobs with this key
  containing: selects JSON messages that contain this value, like the operator @>
  headers: selects jobs whose headers contain this object
  matching: selects JSON messages for which this predicate is true, like the operator @@
  vars: an object with the values of the variables in the predicate
  error: selects jobs whose last_error contains this text
  priority: selects the jobs of this priority
  message_ids: selects these jobs, by index; they are returned in the order of their ids
  dedup_key: selects the last job that was enqueued with this dedup_key, for as long as the queue remembers the key
  order_by: "newest" or "oldest": which of the jobs that have ended come first
  after: the resume_after of the last row of the previous call, which must have had the same queue, criteria and order (22023)
  max_rows: the maximum number of jobs that are returned
  max_examined: after examining so many, the call ends with a NOTICE and a row that has only resume_after

Three members of "headers" are computed, here and in all other functions with this criterion. If one is null, it selects nothing.

- queen_type selects the jobs for which queen.job_type returns this string, or with false, those without a type.
- queen_cause selects the jobs or dead letters of this cause, exactly as queen.list_job_causes shows it, or with true, those of any cause. It does not apply to queen.erase or to the messages of a log.
- queen_id_suffix selects those whose message_id ends in these 8 to 12 hexadecimal digits.

Likewise, "matching" can use the variables $queen_type and $queen_id, unless "vars" has them. Such a predicate is also applied to bytes, with null as the message.

Each call reads the latest snapshot, so a job that changes its state between two calls can be on both pages or on neither. Criteria on the content read the jobs one by one. A job that has ended but awaits its cleanup is listed at its old place in the queue.';

CREATE FUNCTION queen.count_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	OUT state text, OUT count bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 9 AS 'MODULE_PATHNAME', 'queen_count_jobs';
COMMENT ON FUNCTION queen.count_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text) IS
'Counts the jobs that meet the criteria of queen.list_jobs, exactly and in one snapshot. Returns a row for each state that is asked for, even if it has no jobs; for "waiting", only if it has some or is named. Without keep_finished, "count" is null instead of 0 for completed, cancelled, expired and replaced jobs, which the queue does not keep. It reads all those jobs; pg_stat_queen_queues has totals as of the last collection, at no cost.';

CREATE FUNCTION queen.list_job_causes(queue text, state text DEFAULT 'retrying', type text DEFAULT NULL, max_rows integer DEFAULT 100,
	options jsonb DEFAULT NULL,
	OUT type text, OUT cause text, OUT count bigint, OUT first_failed_at timestamptz, OUT last_failed_at timestamptz, OUT next_run_at timestamptz,
	OUT example_message_id uuid, OUT example_error text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_job_causes';
COMMENT ON FUNCTION queen.list_job_causes(text, text, text, integer, jsonb) IS
'Groups the failed jobs of a work queue by their type and the cause of their last error, the most frequent first. Causes are those of queen.list_dead_causes. To select the jobs of a row, pass its type and cause in the "headers" of queen.list_jobs.

Arguments:
  queue: as for queen.get_job
  state: a state, or several separated by commas. In states other than retrying and dead, only jobs with a last_error count. A job whose retry is due is ready
  type: selects the jobs of this type
  max_rows: further groups share one more row, whose type and cause are null. So do those that are met after the first 10000
  options: after max_examined jobs (2000000 by default), the call ends with a NOTICE and a row that has only resume_after. Pass that as "after" to count the rest

first_failed_at and last_failed_at are the earliest and the latest time at which one of the jobs died, or else began its last attempt. The example is the latest of them. next_run_at is the earliest run_at.';

CREATE FUNCTION queen.job_type(message jsonb, headers jsonb, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_job_type';
COMMENT ON FUNCTION queen.job_type(jsonb, jsonb, jsonb) IS
'Returns the type of a job: the first 200 bytes of the string in its header queen_type. Without that header, returns the class or task that a message of Active Job, Celery or Django names, or else null. For a job that those have stored as bytes, pass at least the first 300 of them as the option "payload".';

CREATE FUNCTION queen.job_arguments(message jsonb, options jsonb DEFAULT NULL)
RETURNS jsonb LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_job_arguments';
COMMENT ON FUNCTION queen.job_arguments(jsonb, jsonb) IS
'Returns the arguments of a job of Active Job, Celery or Django as an array, with any keyword arguments as its last element. A record of Active Job becomes its global id, and pickled arguments become the text that shows them. Any other message, also an encrypted one, is returned as it is. The result is for people to read; later versions may show more.';

CREATE FUNCTION queen.error_cause(error text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_error_cause';
COMMENT ON FUNCTION queen.error_cause(text, jsonb) IS
'Returns the cause under which queen.list_dead_causes and queen.list_job_causes count an error, or null for null.';
