-- From 1.2 to 1.3. 40_message_text.sql changes the type of that column.

ALTER TABLE queen.log_segments ADD pushed_at timestamptz;
ALTER TABLE queen.log_groups ADD library_defaults jsonb;
ALTER TABLE queen.log_cursors ADD delivery_tag uuid, ADD completions bytea;
ALTER TABLE queen.log_starts SET (fillfactor = 50, vacuum_truncate = off);
ALTER INDEX queen.log_starts_pkey SET (deduplicate_items = off);

-- Existing jobs get no dedup_hash. Their keys stay in queen.job_keys for as long as they are in any of these tables.
ALTER TABLE queen.messages ADD delivery_tag uuid, ADD dedup_hash uuid, ADD flow smallint, ADD awaited_step text COLLATE "C", ALTER message_text SET STATISTICS 0;
ALTER TABLE queen.log_timers ADD dedup_hash uuid, ADD message_text text COLLATE "C", ALTER message_text SET STATISTICS 0;
ALTER TABLE queen.dead_letters ADD dedup_hash uuid, ADD flow smallint;

CREATE TABLE queen.handlers (
	tenant uuid NOT NULL,
	queue text NOT NULL COLLATE "C",
	consumer_group text NOT NULL COLLATE "C",
	handler_id bigint NOT NULL,
	function_schema text NOT NULL COLLATE "C",
	function_name text NOT NULL COLLATE "C",
	argument_type text NOT NULL COLLATE "C",
	function_owner text NOT NULL COLLATE "C",
	role_name text NOT NULL COLLATE "C",
	search_path text NOT NULL COLLATE "C",
	workers integer NOT NULL,
	max_messages integer NOT NULL,
	timeout bigint NOT NULL,
	declared_at timestamptz NOT NULL,
	PRIMARY KEY (tenant, queue, consumer_group)
);

CREATE TABLE queen.job_steps (
	queue_id bigint NOT NULL,
	job_id uuid NOT NULL,
	step text NOT NULL COLLATE "C",
	kind text NOT NULL COLLATE "C",
	created_at timestamptz NOT NULL,
	deadline timestamptz,
	written_at timestamptz,
	total integer NOT NULL,
	ended integer NOT NULL,
	completed integer NOT NULL,
	outcome text COLLATE "C",
	failure text COLLATE "C",
	result jsonb,
	PRIMARY KEY (queue_id, job_id, step)
) WITH (fillfactor = 90, vacuum_truncate = off);
ALTER TABLE queen.job_steps ALTER result SET STATISTICS 0;

CREATE TABLE queen.job_links (
	queue_id bigint NOT NULL,
	job_id uuid NOT NULL,
	step text NOT NULL COLLATE "C",
	need_id uuid NOT NULL,
	need_queue_id bigint NOT NULL,
	dead_since timestamptz,
	is_strict boolean NOT NULL,
	need_name text COLLATE "C",
	need_end text COLLATE "C",
	PRIMARY KEY (queue_id, job_id, step, need_id)
) WITH (fillfactor = 70, vacuum_truncate = off);
ALTER TABLE queen.job_links ALTER need_name SET STATISTICS 0;
CREATE INDEX job_links_need_idx ON queen.job_links (need_queue_id, need_id, job_id);
CREATE INDEX job_links_dead_idx ON queen.job_links (queue_id, job_id) WHERE dead_since IS NOT NULL;

CREATE TABLE queen.job_news (
	due_at timestamptz NOT NULL,
	serial bigint NOT NULL,
	queue_id bigint NOT NULL,
	job_id uuid NOT NULL,
	topic smallint NOT NULL,
	tries smallint NOT NULL,
	from_id uuid,
	from_step text COLLATE "C",
	PRIMARY KEY (due_at, serial)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0);

SELECT pg_extension_config_dump('queen.handlers', '');
SELECT pg_extension_config_dump('queen.job_steps', '');
SELECT pg_extension_config_dump('queen.job_links', '');
SELECT pg_extension_config_dump('queen.job_news', '');

-- pglz would be half of the cost of a large job. A method that was chosen for a column, or as the default, stays.
DO $$
DECLARE
	change text;
BEGIN
	IF (SELECT 'lz4' <> ALL (enumvals) OR (source <> 'default' AND setting <> 'lz4') FROM pg_settings WHERE name = 'default_toast_compression') THEN
		RETURN;
	END IF;
	FOR change IN
		SELECT format('ALTER TABLE %s %s', attrelid::regclass, string_agg(format('ALTER %I SET COMPRESSION lz4', attname), ', '))
		FROM pg_attribute
		WHERE attrelid = ANY ('{queen.messages, queen.log_timers, queen.log_timer_rules, queen.dead_letters, queen.finished_jobs, queen.job_attempts, queen.job_steps}'::regclass[]::oid[])
			AND attname = ANY ('{error, headers, last_error, message, message_text, payload, result}') AND attstorage <> 'p' AND attcompression = ''
		GROUP BY attrelid
	LOOP
		EXECUTE change;
	END LOOP;
END
$$;

-- Before 1.3, visibility_timeout and lease_time also said how long a silent worker keeps its messages, and these queues keep that meaning.
-- The trigger would call a library that refuses these tables. It is created again later.
DROP TRIGGER IF EXISTS loaded ON queen.queues;
UPDATE queen.queues SET more_options = coalesce(more_options, '{}') || '{"worker_timeout": 0}'
WHERE coalesce(visibility_timeout, lease_time) < 300000000 AND more_options -> 'worker_timeout' IS NULL;
