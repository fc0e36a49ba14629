-- Consumers, throughput by the minute, problems, and pages of statistics. src/monitor/README.md.

CREATE FUNCTION queen.stat_consumers(queue text DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT pid integer, OUT role text,
	OUT application_name text, OUT state text, OUT state_since timestamptz, OUT held bigint, OUT taken bigint, OUT last_take timestamptz,
	OUT last_call timestamptz, OUT first_call timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_consumers';
COMMENT ON FUNCTION queen.stat_consumers(text) IS
'Returns pg_stat_queen_consumers. If the queue''s partitions times groups exceed 1,000, "held" is null.';

CREATE VIEW queen.pg_stat_queen_consumers AS SELECT s.* FROM queen.stat_consumers() s;
COMMENT ON VIEW queen.pg_stat_queen_consumers IS
'One row for each session and each queue or group that it has asked for messages. Messages whose session is gone have a row without a pid. Only pg_read_all_stats and the queue''s admins see the state of other roles'' sessions.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.queue IS 'It need not exist. Of the missing queues that a session has asked for, the last one is shown.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.consumer_group IS 'Null for a work queue, and while the queue or group does not exist.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.role IS 'The role of the last call, after SET ROLE.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.application_name IS 'The setting at the last call. Behind a connection pooler, a session serves one client after another.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.state IS 'waiting (in a call that sleeps until there are messages), working (it holds messages) or idle. Without a pid: disconnected (the session that took them has ended; its client may have died, or may complete them on another connection), or unknown (the session is not remembered).';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.state_since IS 'When the wait began, or when the oldest held job was taken; in a log queue or an open transaction, the last take. Null if idle.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.held IS 'Messages that the session has taken and whose lease still runs, plus all that its open transaction has taken. It does not matter which connection completes them.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.taken IS 'Messages that it has taken since first_call, including those of transactions that rolled back.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.last_take IS 'When it last got messages; null: never.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.last_call IS 'When it last asked for messages, stopped waiting, or sent a worker''s heartbeat.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.first_call IS 'When it first asked.';

CREATE FUNCTION queen.throughput(queue text DEFAULT NULL, consumer_group text DEFAULT NULL, period interval DEFAULT '1 hour',
	step interval DEFAULT '1 minute', until timestamptz DEFAULT NULL, tenant uuid DEFAULT NULL,
	OUT start_at timestamptz, OUT added bigint, OUT delivered bigint, OUT completed bigint, OUT failed bigint, OUT dead bigint,
	OUT backlog bigint, OUT oldest_age double precision, OUT minutes integer)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 60 AS 'MODULE_PATHNAME', 'queen_throughput';
COMMENT ON FUNCTION queen.throughput(text, text, interval, interval, timestamptz, uuid) IS
'Returns the traffic of a queue or group, or of all, in each step of a period, oldest first. The period ends now or at "until". Both intervals are whole minutes, and only the last day is known.

"failed" includes jobs that timed out, rolled back, or were discarded after an error. "backlog" (ready and blocked messages) and oldest_age (seconds) are peaks. "minutes" counts the minutes with data, and null means unknown.';

CREATE FUNCTION queen.list_problems(queue text DEFAULT NULL, max_rows integer DEFAULT NULL, tenant uuid DEFAULT NULL,
	OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT since timestamptz,
	OUT message text, OUT detail text, OUT hint text, OUT total bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_problems';
COMMENT ON FUNCTION queen.list_problems(text, integer, uuid) IS
'Returns what needs attention as of the last collection, worst first. "queue" selects its problems and those of the database. "severity" is critical, warning or notice, and "total" counts the rows regardless of max_rows. Programs should rely on "code": later versions may add codes, and change texts and thresholds.';

CREATE FUNCTION queen.list_queue_stats(queue text DEFAULT NULL, search text DEFAULT NULL, order_by text DEFAULT 'name',
	unattended boolean DEFAULT false, after text DEFAULT NULL, max_rows integer DEFAULT NULL,
	OUT queue text, OUT kind text, OUT paused boolean, OUT consumers bigint,
	OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision,
	OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz,
	OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_queue_stats';
COMMENT ON FUNCTION queen.list_queue_stats(text, text, text, boolean, text, integer) IS
'Returns the counts of pg_stat_queen_queues for each queue, and rates per second over the last minute (null on a standby or without preloading). "search" selects names that contain it, and "unattended" queues with ready messages and no consumer. order_by is "name", "backlog", "age", "rate" or "dead"; only "name" includes queues not yet collected.';

CREATE FUNCTION queen.sum_queue_stats(OUT queues bigint, OUT paused bigint, OUT unattended bigint, OUT consumers bigint,
	OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision,
	OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_sum_queue_stats';
COMMENT ON FUNCTION queen.sum_queue_stats() IS
'Returns the totals of queen.list_queue_stats, or nulls before the first collection.';

CREATE FUNCTION queen.list_blocked(queue text, max_rows integer DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT reason text,
	OUT attempts integer, OUT blocked_until timestamptz, OUT error text, OUT blocking_xid xid)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_blocked';
COMMENT ON FUNCTION queen.list_blocked(text, integer) IS
'Returns pg_stat_queen_blocked for a log queue, without a group''s uncommitted first pop from a partition. If partitions times groups exceed 1,000, it checks only each group''s ten most blocked partitions.';

CREATE FUNCTION queen.list_limit_stats(queue text, max_rows integer DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT key text, OUT at_limit text, OUT in_flight bigint,
	OUT delivered bigint, OUT waiting_since timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_limit_stats';
COMMENT ON FUNCTION queen.list_limit_stats(text, integer) IS
'Returns pg_stat_queen_limits.';

CREATE FUNCTION queen.demand(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_demand';
COMMENT ON FUNCTION queen.demand(text, text, jsonb) IS
'Returns how many deliveries run or could run within the limits, as of the last collection: jobs, or a log''s partitions. It is at least 1 after a delivery in the last minute, and whenever the collection may have missed work. Under limits per key, it counts up to 10,000 ready jobs. An unknown queue has 0, and a standby raises 55000.';

CREATE FUNCTION queen.stat_demand(options jsonb DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT demand bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_demand';
COMMENT ON FUNCTION queen.stat_demand(jsonb) IS
'Returns queen.demand for each collected queue or group. A standby has no rows.';
