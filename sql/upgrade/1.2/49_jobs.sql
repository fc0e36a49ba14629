-- Looking at jobs.

DROP INDEX IF EXISTS queen.messages_in_flight_idx;
CREATE INDEX messages_leased_idx ON queen.messages (log_id, priority, visible_at) WHERE receipt IS NOT NULL;
CREATE INDEX messages_retrying_idx ON queen.messages (log_id, priority, visible_at) WHERE receipt IS NULL AND delivered_at IS NOT NULL;
CREATE INDEX messages_postponed_idx ON queen.messages (log_id, priority, visible_at) WHERE delivered_at IS NULL AND visible_at IS NOT NULL;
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

-- as installed: get_job
-- as installed: list_jobs
-- as installed: count_jobs
