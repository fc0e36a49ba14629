-- From 1.4 to 2.0.

-- as installed: sql/12_updated_at.sql

ALTER TABLE queen.dismissals SET (vacuum_truncate = off);

INSERT INTO queen_update.successors VALUES
	('acknowledge', 'queen.complete', 'same right'),
	('acknowledge_batch', 'queen.complete_batch', 'same right'),
	('reject', 'queen.retry', 'same right'),
	('schedule_cron', 'queen.declare_cron', 'same right'),
	('redrive', 'queen.retry_dead', 'same right'),
	('purge_dead', 'queen.delete_dead', 'same right'),
	('count_messages', 'queen.count_jobs', 'same right'),
	('list_crons', 'queen.list_cron_rules', 'other right'),
	('list_dead', 'queen.search_dead', 'other right'),
	('list_queues', 'queen.describe_queues', 'other right'),
	('stat_queues', 'queen_internal.stat_queue_states', 'heir'),
	('stat_groups', 'queen.stat_group_states', 'heir');

-- 1.4 found jobs with a time to live of 7 days by their ids
DROP INDEX IF EXISTS queen.messages_expires_at_idx;
CREATE INDEX messages_expires_at_idx ON queen.messages (expires_at) WHERE expires_by_id IS NOT FALSE;

-- 1.4 subtracted a job in the shard of the process that had taken it
ALTER TABLE queen.queue_priority_state_shard DROP CONSTRAINT IF EXISTS queue_priority_state_shard_count_check;

-- 1.4 gave up an open group of results, and with it its job, after a year
UPDATE queen.results SET expires_at = 'infinity' WHERE key IN (SELECT key FROM queen.results WHERE state = 'gathering');
