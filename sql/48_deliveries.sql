-- How a worker ends a delivery, and the history of jobs.

CREATE FUNCTION queen.complete(message_id uuid, receipt uuid, result jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_complete';
COMMENT ON FUNCTION queen.complete(uuid, uuid, jsonb) IS
'Completes a job when the transaction commits, and returns true, or raises QN001. The result is discarded with a WARNING, unless the queue has keep_finished, or other jobs need this one. They can get up to 16 MB (54000).';

CREATE FUNCTION queen.complete_batch(message_ids uuid[], receipts uuid[], results jsonb[] DEFAULT NULL)
RETURNS SETOF boolean LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_complete_batch';
COMMENT ON FUNCTION queen.complete_batch(uuid[], uuid[], jsonb[]) IS
'Calls queen.complete for each job, and returns the outcomes in order: false stands for QN001.';

CREATE FUNCTION queen.dequeue_many(queue text, max_messages integer DEFAULT 100, visibility interval DEFAULT NULL,
	wait interval DEFAULT '0', message_ids uuid[] DEFAULT NULL, receipts uuid[] DEFAULT NULL, results jsonb[] DEFAULT NULL,
	OUT message_id uuid, OUT receipt uuid, OUT message json, OUT payload bytea, OUT headers jsonb, OUT priority text,
	OUT attempt integer, OUT enqueued_at timestamptz, OUT expires_at timestamptz, OUT visible_until timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue_many';
COMMENT ON FUNCTION queen.dequeue_many(text, integer, interval, interval, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, but faster, and returns "message" as json. To save a commit, it first completes any jobs in message_ids, in which case it does not sleep. For each invalid receipt, the result begins with a row that has only message_id.';

CREATE FUNCTION queen.retry(message_id uuid, receipt uuid, delay interval DEFAULT NULL, error text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry';
COMMENT ON FUNCTION queen.retry(uuid, uuid, interval, text) IS
'Reports a failed attempt. The job runs again after "delay" (up to a year; by default retry_delay), or becomes a dead letter if it has no attempts left.';

CREATE FUNCTION queen.postpone(message_id uuid, receipt uuid, delay interval)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_postpone';
COMMENT ON FUNCTION queen.postpone(uuid, uuid, interval) IS
'Schedules a running job for after "delay" (up to a year), without counting the attempt.';

CREATE FUNCTION queen.fail(message_id uuid, receipt uuid, error text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_fail';
COMMENT ON FUNCTION queen.fail(uuid, uuid, text) IS
'Makes a running job a dead letter at once, unless it was cancelled or replaced.';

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
