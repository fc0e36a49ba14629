-- From 1.3 to 1.4.

ALTER TABLE queen.handlers ADD step_options jsonb;
ALTER TABLE queen.log_cursors ADD replay_from bigint, ADD replay_to bigint, ADD replay_letter bigint;
CREATE INDEX dead_letters_partition_id_msg_offset_idx ON queen.dead_letters (partition_id, msg_offset) WHERE partition_id IS NOT NULL;

CREATE TABLE queen.results (
	key uuid NOT NULL,
	tenant uuid NOT NULL,
	job_id uuid,
	job_queue_id bigint,
	written_at timestamptz NOT NULL,
	expires_at timestamptz NOT NULL,
	number integer,
	counted integer,
	member text NOT NULL COLLATE "C",
	queue text NOT NULL COLLATE "C",
	state text NOT NULL COLLATE "C",
	error text,
	value text,
	PRIMARY KEY (key, member)
) WITH (vacuum_truncate = off);
ALTER TABLE queen.results ALTER value SET STATISTICS 0, ALTER error SET STATISTICS 0;
CREATE INDEX results_expires_at_idx ON queen.results (expires_at);
DO $$
BEGIN
	IF (SELECT 'lz4' = ANY (enumvals) AND (source = 'default' OR setting = 'lz4') FROM pg_settings WHERE name = 'default_toast_compression') THEN
		ALTER TABLE queen.results ALTER value SET COMPRESSION lz4, ALTER error SET COMPRESSION lz4;
	END IF;
END
$$;

CREATE TABLE queen.cron_runs (
	tenant uuid NOT NULL,
	serial bigint NOT NULL,
	due_at timestamptz NOT NULL,
	started_at timestamptz,
	finished_at timestamptz,
	skipped bigint,
	message_id uuid,
	attempts integer,
	is_open boolean,
	queue text NOT NULL COLLATE "C",
	timer_key text NOT NULL COLLATE "C",
	outcome text NOT NULL COLLATE "C",
	PRIMARY KEY (tenant, queue, timer_key, serial)
) WITH (fillfactor = 90, vacuum_truncate = off);
CREATE INDEX cron_runs_open_idx ON queen.cron_runs (tenant, queue, timer_key) WHERE is_open IS NOT NULL;
ALTER TABLE queen.cron_runs ALTER timer_key SET STATISTICS 0;

CREATE TABLE queen.history (
	queue_id bigint NOT NULL,
	series bigint NOT NULL,
	start_at timestamptz NOT NULL,
	minutes bigint NOT NULL,
	added bigint,
	delivered bigint,
	completed bigint,
	failed bigint,
	dead bigint,
	waits bigint,
	wait_time bigint,
	runs bigint,
	run_time bigint,
	run_steps bigint,
	longest_run bigint,
	backlog bigint,
	age bigint,
	last_backlog bigint,
	last_oldest timestamptz,
	type text COLLATE "C",
	PRIMARY KEY (queue_id, series, start_at, minutes)
) WITH (vacuum_truncate = off);
CREATE INDEX history_minutes_start_at_idx ON queen.history (minutes, start_at);

CREATE TABLE queen.dismissals (
	queue_id bigint NOT NULL,
	problem bigint NOT NULL,
	seen_at timestamptz NOT NULL,
	weight bigint NOT NULL,
	code text NOT NULL COLLATE "C",
	role_name text NOT NULL COLLATE "C",
	PRIMARY KEY (queue_id, problem)
);

SELECT pg_extension_config_dump('queen.results', '');
SELECT pg_extension_config_dump('queen.cron_runs', '');
SELECT pg_extension_config_dump('queen.dismissals', '');

-- The rest is as in 88_all_tables.sql, which says why.
DO $$
DECLARE
	dumped text;
BEGIN
	FOR dumped IN
		SELECT format('queen.%I', c.relname) FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig) WHERE e.extname = 'queen' AND c.relkind = 'r'
	LOOP
		PERFORM pg_extension_config_dump(dumped::regclass, format(
			'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
			'true', format('table %s was rewritten during the dump, as by pg_repack: dump again', dumped), dumped));
	END LOOP;
END
$$;

DO $$
DECLARE
	change text;
BEGIN
	FOR change IN
		SELECT format('ALTER TABLE %s SET (%svacuum_truncate = off)', c.oid::regclass, CASE WHEN f.oid <> c.oid THEN 'toast.' END)
		FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig) JOIN pg_class f ON f.oid IN (c.oid, c.reltoastrelid)
		WHERE e.extname = 'queen' AND c.relkind = 'r' AND NOT EXISTS (SELECT FROM unnest(f.reloptions) o WHERE starts_with(o, 'vacuum_truncate='))
	LOOP
		EXECUTE change;
	END LOOP;
END
$$;
