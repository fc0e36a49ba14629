
-- Jobs and cron rules with options of their own, and bytes for jobs, timers and rules.

ALTER TABLE queen.log_timer_rules ALTER message DROP NOT NULL, ADD COLUMN payload bytea, ADD COLUMN options jsonb,
	ADD COLUMN last_message_id uuid, ADD COLUMN ahead integer, ADD COLUMN skipped bigint, ADD COLUMN last_skipped_at timestamptz;

-- as installed: enqueue_bytes
-- as installed: enqueue_many
-- as installed: enqueue_array
-- as installed: schedule_bytes
-- as installed: declare_cron
-- as installed: list_cron_rules
