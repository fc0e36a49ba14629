
-- Jobs with options of their own, and bytes for jobs and timers.

-- as installed: enqueue_bytes
-- as installed: enqueue_many
-- as installed: schedule_bytes
