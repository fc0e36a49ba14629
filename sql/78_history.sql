-- The history of queues, groups and job types. src/monitor/README.md has the design.

-- Like PostgreSQL's own statistics, it is not dumped.
CREATE TABLE queen.history (
	queue_id        bigint      NOT NULL,               -- negative: a sum of queues; 0: a gap, of length "age", ends at start_at
	series          bigint      NOT NULL,               -- 0: the queue; a hash of a group's name; negative: of a type's
	start_at        timestamptz NOT NULL,
	minutes         bigint      NOT NULL,
	added           bigint,                             -- in these, null is 0, and times are microseconds
	delivered       bigint,
	completed       bigint,
	failed          bigint,
	dead            bigint,
	waits           bigint,
	wait_time       bigint,
	runs            bigint,
	run_time        bigint,
	run_steps       bigint,                             -- the sum of the logarithms: src/core/durations.h
	longest_run     bigint,
	backlog         bigint,
	age             bigint,
	last_backlog    bigint,                             -- these two hold until the next row
	last_oldest     timestamptz,
	type            text        COLLATE "C",
	PRIMARY KEY (queue_id, series, start_at, minutes)
) WITH (vacuum_truncate = off);
CREATE INDEX history_minutes_start_at_idx ON queen.history (minutes, start_at);

CREATE FUNCTION queen.stat_history(queue text DEFAULT NULL, consumer_group text DEFAULT NULL, type text DEFAULT NULL,
	period interval DEFAULT '1 day', until timestamptz DEFAULT NULL, tenant uuid DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT start_at timestamptz, OUT added bigint, OUT delivered bigint, OUT completed bigint, OUT failed bigint, OUT dead bigint,
	OUT backlog bigint, OUT oldest_age double precision, OUT minutes integer,
	OUT wait_mean double precision, OUT run_mean double precision, OUT run_max double precision)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_history';
COMMENT ON FUNCTION queen.stat_history(text, text, text, interval, timestamptz, uuid, jsonb) IS
'Like queen.throughput, but goes back queen.history_days, and also has job types; an empty "type" means untyped jobs. A row covers a minute within the last hour, 15 within a day, 60 within a week, and beyond that a day (in UTC). wait_mean, run_mean and run_max are the seconds that jobs have waited and run. Only the minute under way is lost in a crash, and missing on a standby.';
