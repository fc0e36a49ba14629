-- The last runs of each cron rule, and pausing a rule. src/timers/README.md has the design.

CREATE TABLE queen.cron_runs (
	tenant          uuid        NOT NULL,
	serial          bigint      NOT NULL,
	due_at          timestamptz NOT NULL,
	started_at      timestamptz,                        -- its last attempt
	finished_at     timestamptz,
	skipped         bigint,                             -- runs in a row, which share this row
	message_id      uuid,
	attempts        integer,
	is_open         boolean,                            -- true or null: it may be a problem, and no later run has made up for it
	queue           text        NOT NULL COLLATE "C",
	timer_key       text        NOT NULL COLLATE "C",
	outcome         text        NOT NULL COLLATE "C",
	PRIMARY KEY (tenant, queue, timer_key, serial)
) WITH (fillfactor = 90, vacuum_truncate = off);
CREATE INDEX cron_runs_open_idx ON queen.cron_runs (tenant, queue, timer_key) WHERE is_open IS NOT NULL;
SELECT pg_catalog.pg_extension_config_dump('queen.cron_runs', '');

CREATE FUNCTION queen.list_cron_runs(queue text, timer_key text, max_rows integer DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT due_at timestamptz, OUT outcome text, OUT message_id uuid, OUT started_at timestamptz, OUT finished_at timestamptz,
	OUT duration interval, OUT attempts integer, OUT skipped bigint, OUT error text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 50 AS 'MODULE_PATHNAME', 'queen_list_cron_runs';
COMMENT ON FUNCTION queen.list_cron_runs(text, text, integer, jsonb) IS
'Returns a cron rule''s last 50 runs, newest first. The times are those of the job''s last attempt. The outcome is the job''s state, or one of these:

- "waiting": the job is due to run.
- "discarded": its framework gave it up.
- "sent": the message went to a log, or its job was purged.
- "skipped": an option prevented runs, which the column "skipped" counts.
- "missed": timers fired too late for them. Up to 1,000 are counted.
- "paused": the rule was paused then.';

CREATE FUNCTION queen.pause_cron(queue text, timer_key text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_pause_cron';
COMMENT ON FUNCTION queen.pause_cron(text, text, jsonb) IS
'Stops a cron rule, even if it is declared again. Returns "paused", "kept" if it was paused already, or "absent".';

CREATE FUNCTION queen.resume_cron(queue text, timer_key text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_resume_cron';
COMMENT ON FUNCTION queen.resume_cron(text, text, jsonb) IS
'Resumes a cron rule, without making up missed runs. Returns "resumed", "kept" if it was not paused, or "absent".';
