-- How a worker ends a delivery, and the history of jobs.

CREATE FUNCTION queen.complete(message_id uuid, receipt uuid, result jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_complete';
COMMENT ON FUNCTION queen.complete(uuid, uuid, jsonb) IS
'Like queen.acknowledge, and records the job''s result, which queen.get_job returns for as long as the queue''s keep_finished says. If that option is off, the job is completed all the same and the result is discarded, with one WARNING for each session and queue. Jobs that need this one get its result in any case; it may then have 16 MB (54000).';

CREATE FUNCTION queen.complete_batch(message_ids uuid[], receipts uuid[], results jsonb[] DEFAULT NULL)
RETURNS SETOF boolean LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_complete_batch';
COMMENT ON FUNCTION queen.complete_batch(uuid[], uuid[], jsonb[]) IS
'Calls queen.complete for several jobs, and returns for each, in their order, whether it was completed. Raises 22023 if the arrays have different lengths.';

CREATE FUNCTION queen.dequeue_many(queue text, max_messages integer DEFAULT 100, visibility interval DEFAULT NULL,
	wait interval DEFAULT '0', message_ids uuid[] DEFAULT NULL, receipts uuid[] DEFAULT NULL, results jsonb[] DEFAULT NULL,
	OUT message_id uuid, OUT receipt uuid, OUT message json, OUT payload bytea, OUT headers jsonb, OUT priority text,
	OUT attempt integer, OUT enqueued_at timestamptz, OUT expires_at timestamptz, OUT visible_until timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue_many';
COMMENT ON FUNCTION queen.dequeue_many(text, integer, interval, interval, uuid[], uuid[], jsonb[]) IS
'The fastest way to work through a work queue: completes the previous jobs and takes the next ones, in one call and one commit. It takes the same messages as queen.dequeue, and fails in the same ways. The columns are those of queen.delivery without "queue", but "message" has the type json, so a message that is stored as text is returned without being parsed.

Arguments:
  queue: the work queue; an unknown queue delivers nothing
  max_messages: the maximum number of messages, 1 to 10000
  visibility: how long you have to acknowledge a message before it is redelivered, 1 s to 6 h; null means the queue''s visibility_timeout
  wait: how long to sleep if there is no message, up to 1 day; the call keeps its snapshot meanwhile
  message_ids: jobs to complete first, of any queue, as queen.complete_batch does. If there are any, the argument "wait" is ignored
  receipts: their receipts
  results: their results, if any

For each job that could not be completed, because its receipt was no longer valid, the result begins with a row that has only message_id. Such rows have no receipt, and do not count towards max_messages.';

CREATE FUNCTION queen.retry(message_id uuid, receipt uuid, delay interval DEFAULT NULL, error text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry';
COMMENT ON FUNCTION queen.retry(uuid, uuid, interval, text) IS
'Reports that an attempt failed, and says when to make the next. Meanwhile the job does not count towards the queue''s limits. After its last attempt it becomes a dead letter instead. Returns false, and does nothing, where queen.acknowledge would.

Arguments:
  message_id: the job
  receipt: from its delivery
  delay: 0 to 1 year; null means the queue''s retry_delay
  error: why it failed

The default time to live starts again at the end of the delay. A ttl or message_ttl that you have set is kept: if it ends during the delay, the job expires then, and on_expiry applies.';

CREATE FUNCTION queen.postpone(message_id uuid, receipt uuid, delay interval)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_postpone';
COMMENT ON FUNCTION queen.postpone(uuid, uuid, interval) IS
'Gives a delivered job back without counting the attempt, and schedules it for after the delay (0 to 1 year). A job can be postponed any number of times. Its time to live, the queue''s limits and the return value are as for queen.retry.';

CREATE FUNCTION queen.fail(message_id uuid, receipt uuid, error text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_fail';
COMMENT ON FUNCTION queen.fail(uuid, uuid, text) IS
'Makes a delivered job a dead letter with this error, however many attempts it has left. A job that was cancelled or replaced while it ran ends as such, without a dead letter. Returns false, and does nothing, where queen.acknowledge would.';

-- The history of queues that have keep_finished: src/workqueue/end/README.md. Rows are inserted and deleted, never updated. They belong
-- to the queue and not to its log, so a purge keeps them.
CREATE TABLE queen.finished_jobs (
	message_id      uuid        NOT NULL,
	queue_id        bigint      NOT NULL,
	finished_at     timestamptz NOT NULL,
	enqueued_at     timestamptz NOT NULL,
	started_at      timestamptz,            -- of the last attempt
	pid             integer,                -- of the session that completed it, as are application_name and role_name
	priority        smallint    NOT NULL,
	attempts        smallint    NOT NULL,
	state           text        NOT NULL COLLATE "C",
	application_name text       COLLATE "C",
	role_name       text        COLLATE "C",
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	result          jsonb,
	last_error      text        COLLATE "C",
	PRIMARY KEY (queue_id, state, finished_at, message_id)
) WITH (vacuum_truncate = off, toast.vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_cost_delay = 0);
CREATE INDEX finished_jobs_message_id_idx ON queen.finished_jobs (message_id);
ALTER TABLE queen.finished_jobs ALTER result SET STATISTICS 0;
SELECT pg_catalog.pg_extension_config_dump('queen.finished_jobs', '');

-- The attempts that did not complete their job. They stay for as long as the job is in any table.
CREATE TABLE queen.job_attempts (
	queue_id        bigint      NOT NULL,
	message_id      uuid        NOT NULL,
	serial          bigint      NOT NULL,   -- goes on when a dead job runs again and attempt starts over
	started_at      timestamptz,            -- unknown after a rollback
	ended_at        timestamptz NOT NULL,   -- after a rollback, when that was noticed
	attempt         integer     NOT NULL,
	pid             integer,
	outcome         text        NOT NULL COLLATE "C",   -- failed, timed_out, rolled_back or cancelled
	application_name text       COLLATE "C",
	role_name       text        COLLATE "C",
	error           text        COLLATE "C",
	PRIMARY KEY (queue_id, message_id, serial)
) WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
SELECT pg_catalog.pg_extension_config_dump('queen.job_attempts', '');
