-- ---- runs of cron rules, history, and dismissals ----

CREATE TABLE queen.cron_runs (
	tenant          uuid        NOT NULL,
	serial          bigint      NOT NULL,
	due_at          timestamptz NOT NULL,
	started_at      timestamptz,
	finished_at     timestamptz,
	skipped         bigint,
	message_id      uuid,
	attempts        integer,
	is_open         boolean,
	queue           text        NOT NULL COLLATE "C",
	timer_key       text        NOT NULL COLLATE "C",
	outcome         text        NOT NULL COLLATE "C",
	PRIMARY KEY (tenant, queue, timer_key, serial)
) WITH (fillfactor = 90, vacuum_truncate = off);
CREATE INDEX cron_runs_open_idx ON queen.cron_runs (tenant, queue, timer_key) WHERE is_open IS NOT NULL;
ALTER TABLE queen.cron_runs ALTER timer_key SET STATISTICS 0;
SELECT pg_catalog.pg_extension_config_dump('queen.cron_runs', format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.cron_runs was rewritten during the dump, as by pg_repack: dump again', 'queen.cron_runs'));

CREATE TABLE queen.history (
	queue_id        bigint      NOT NULL,
	series          bigint      NOT NULL,
	start_at        timestamptz NOT NULL,
	minutes         bigint      NOT NULL,
	added           bigint,
	delivered       bigint,
	completed       bigint,
	failed          bigint,
	dead            bigint,
	waits           bigint,
	wait_time       bigint,
	runs            bigint,
	run_time        bigint,
	run_steps       bigint,
	longest_run     bigint,
	backlog         bigint,
	age             bigint,
	last_backlog    bigint,
	last_oldest     timestamptz,
	type            text        COLLATE "C",
	PRIMARY KEY (queue_id, series, start_at, minutes)
) WITH (vacuum_truncate = off);
CREATE INDEX history_minutes_start_at_idx ON queen.history (minutes, start_at);

CREATE TABLE queen.dismissals (
	queue_id        bigint      NOT NULL,
	problem         bigint      NOT NULL,
	seen_at         timestamptz NOT NULL,
	weight          bigint      NOT NULL,
	code            text        NOT NULL COLLATE "C",
	role_name       text        NOT NULL COLLATE "C",
	PRIMARY KEY (queue_id, problem)
);
SELECT pg_catalog.pg_extension_config_dump('queen.dismissals', format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.dismissals was rewritten during the dump, as by pg_repack: dump again', 'queen.dismissals'));

-- as installed: list_cron_runs
-- as installed: pause_cron
-- as installed: resume_cron
-- as installed: stat_history
-- as installed: stat_problems
-- as installed: demand
-- as installed: stat_demand
-- as installed: dismiss_problem

