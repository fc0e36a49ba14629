-- Consumers, and throughput by the minute. src/monitor/README.md.

CREATE FUNCTION queen.stat_consumers(OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT pid integer, OUT role text,
	OUT application_name text, OUT state text, OUT state_since timestamptz, OUT held bigint, OUT taken bigint, OUT last_take timestamptz,
	OUT last_call timestamptz, OUT first_call timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_consumers';
COMMENT ON FUNCTION queen.stat_consumers() IS 'The rows of pg_stat_queen_consumers.';

CREATE VIEW queen.pg_stat_queen_consumers AS SELECT s.* FROM queen.stat_consumers() s;
COMMENT ON VIEW queen.pg_stat_queen_consumers IS
'One row for each session and each work queue or consumer group that it has asked for messages, until the session ends. Messages whose session is gone have a row without a pid. Reads the current leases from the tables. No rows on a standby, or if queen is not preloaded. As in pg_stat_activity, the state and the times of other roles'' sessions are null, except for members of pg_read_all_stats and for the queue''s admins.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.queue IS 'It need not exist. Of the missing queues that a session has asked for, the last one is shown.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.consumer_group IS 'Null for a work queue, and while the queue or group does not exist.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.role IS 'The role of the last call, after SET ROLE.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.application_name IS 'The setting at the last call. Behind a connection pooler, a session serves one client after another.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.state IS 'waiting (in a call that sleeps until there are messages), working (it holds messages) or idle. Without a pid: disconnected (the session that took them has ended; its client may have died, or may complete them on another connection), or unknown (the session is not remembered).';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.state_since IS 'When the wait began, or when the oldest held job was taken; in a log queue or an open transaction, the last take. Null if idle.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.held IS 'Messages that the session has taken and whose lease still runs, plus all that its open transaction has taken. It does not matter which connection completes them.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.taken IS 'Messages that it has taken since first_call, including those of transactions that rolled back.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.last_take IS 'When it last got messages; null: never.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.last_call IS 'When it last asked for messages, or stopped waiting.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.first_call IS 'When it first asked.';

CREATE FUNCTION queen.throughput(queue text DEFAULT NULL, consumer_group text DEFAULT NULL, period interval DEFAULT '1 hour',
	step interval DEFAULT '1 minute', until timestamptz DEFAULT NULL, tenant uuid DEFAULT NULL,
	OUT start_at timestamptz, OUT added bigint, OUT delivered bigint, OUT completed bigint, OUT failed bigint, OUT dead bigint,
	OUT backlog bigint, OUT oldest_age double precision, OUT minutes integer)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 60 AS 'MODULE_PATHNAME', 'queen_throughput';
COMMENT ON FUNCTION queen.throughput(text, text, interval, interval, timestamptz, uuid) IS
'Returns what happened to a queue or one of its groups in each step of a period, oldest first. Without a queue, it adds up all existing queues that the caller may see. period and step are whole minutes, up to a day. The last step ends with the current minute, or with the minute that ends at or after until.

added, delivered, completed, failed (attempts that a consumer reported as failed) and dead count as in pg_stat_queen_queues; a group shows what was added to its queue. backlog is the number of ready and blocked messages at the end of a minute, and oldest_age is how many seconds the oldest ready one had been in the queue; a longer step shows their peaks. minutes is the number of minutes of the step whose counts are known. Null means that nothing is known: the server was down or has crashed since, is a standby, does not preload queen or collect statistics, or queen.throughput_size was too small.

Members of pg_monitor may call it for any tenant; by default a queue is looked up in the session''s tenant, and the sum is of all tenants. Admins see the queues that they manage. Errors: 42704 for an unknown queue or group, 42809 for a group of a work queue.';
