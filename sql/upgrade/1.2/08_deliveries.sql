-- How a worker ends a delivery, and the history of jobs.

-- A postponed job is hidden without a delivery.
ALTER TABLE queen.messages DROP CONSTRAINT messages_state_check, ADD CONSTRAINT messages_state_check CHECK (
	CASE state
		WHEN 'READY' THEN num_nonnulls(visible_at, delivered_at, receipt) = 0 AND (key_hash IS NOT NULL OR delivery_attempts = 0 AND last_error IS NULL)
		WHEN 'IN_FLIGHT' THEN visible_at IS NOT NULL AND isfinite(visible_at)
			AND CASE WHEN delivered_at IS NULL THEN receipt IS NULL AND delivery_attempts >= 0 ELSE delivery_attempts > 0 AND visible_at >= delivered_at END
		ELSE false
	END);

-- as installed: complete
-- as installed: complete_batch
-- as installed: retry
-- as installed: postpone
-- as installed: fail

-- The history of queues that have keep_finished: src/workqueue/README.md. Rows are inserted and deleted, never updated. They belong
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
