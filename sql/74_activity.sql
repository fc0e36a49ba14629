-- Consumers, throughput by the minute, problems, and pages of statistics. src/monitor/README.md.

CREATE FUNCTION queen.stat_consumers(queue text DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT pid integer, OUT role text,
	OUT application_name text, OUT state text, OUT state_since timestamptz, OUT held bigint, OUT taken bigint, OUT last_take timestamptz,
	OUT last_call timestamptz, OUT first_call timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_consumers';
COMMENT ON FUNCTION queen.stat_consumers(text) IS
'The rows of pg_stat_queen_consumers. With a queue, it reads only that queue of the session''s tenant (42704 if it is unknown). If its partitions times its groups are more than 1,000, their leases are not read: "held" is null, and a session is working if its last call took messages.';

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
'Returns what happened to a queue or one of its groups in each step of a period, oldest first. Without a queue, it adds up the queues that the caller may see; those that were dropped count too, unless the caller is an admin of only some queues. period and step are whole minutes, up to a day. The last step ends with the current minute, or with the minute that ends at or after until.

added, delivered, completed, failed (attempts that a consumer reported as failed) and dead count as in pg_stat_queen_queues; a group shows what was added to its queue. backlog is the number of ready and blocked messages at the end of a minute, and oldest_age is how many seconds the oldest ready one had been in the queue; a longer step shows their peaks. minutes is the number of minutes of the step whose counts are known. Null means that nothing is known: the server was down or has crashed since, is a standby, does not preload queen or collect statistics, or queen.throughput_size was too small.

Members of pg_monitor may call it for any tenant; by default a queue is looked up in the session''s tenant, and the sum is of all tenants. Admins see the queues that they manage. Errors: 42704 for an unknown queue or group, 42809 for a group of a work queue.';

CREATE FUNCTION queen.list_problems(queue text DEFAULT NULL, max_rows integer DEFAULT 100, tenant uuid DEFAULT NULL,
	OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT since timestamptz,
	OUT message text, OUT detail text, OUT hint text, OUT total bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_problems';
COMMENT ON FUNCTION queen.list_problems(text, integer, uuid) IS
'Returns what needs attention, the worst first; no rows if all is well. It reads no messages, and judges by the last collection (queen.collect_interval).

Arguments:
  queue: selects the problems of this queue, and those of the whole database. An unknown queue is an error (42704)
  max_rows: the maximum number of problems; "total" says how many there are
  tenant: as in queen.throughput

severity is critical, warning or notice. "message" says what is wrong, "detail" why, and "hint" what to do. Programs should go by "code": later versions may add codes, and change texts and thresholds. queue is null for a problem of the database, and "since" is null if it is unknown.

Members of pg_monitor see all tenants. Admins see the queues that they manage. An admin of only some queues is told of the database only what makes the list incomplete.';

CREATE FUNCTION queen.list_queue_stats(queue text DEFAULT NULL, search text DEFAULT NULL, order_by text DEFAULT 'name',
	unattended boolean DEFAULT false, after text DEFAULT NULL, max_rows integer DEFAULT 100,
	OUT queue text, OUT kind text, OUT paused boolean, OUT consumers bigint,
	OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision,
	OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz,
	OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_queue_stats';
COMMENT ON FUNCTION queen.list_queue_stats(text, text, text, boolean, text, integer) IS
'Returns a page of the queues of the session''s tenant, one row for each. It reads no messages. Members of pg_monitor may call it; admins see the queues that they manage.

Arguments:
  queue: selects this queue; one that does not exist has no row
  search: selects the queues whose names contain this text, in any case of its ASCII letters
  order_by: name; or, the greatest first, backlog (ready and blocked messages), age (oldest_ready_age), rate (added_rate or completed_rate) or dead. Only the order of names includes queues that no collection has seen
  unattended: selects the queues that have ready messages and no consumer
  after: the resume_after of the last row of the previous page
  max_rows: the maximum number of queues

The counts are those of pg_stat_queen_queues, summed over the priorities, except that "scheduled" also counts the timers of a log queue. The rates are per second, over about the minute before collected_at; they are null on a standby, and if queen is not preloaded. All these are null until the first collection after the queue was created or purged. "paused" and "consumers" are up to date.';

CREATE FUNCTION queen.sum_queue_stats(OUT queues bigint, OUT paused bigint, OUT unattended bigint, OUT consumers bigint,
	OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision,
	OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_sum_queue_stats';
COMMENT ON FUNCTION queen.sum_queue_stats() IS
'Returns the totals of queen.list_queue_stats as of the last collection; all null if there is none. "queues", "paused" and "unattended" are numbers of queues. "consumers" counts each session or worker once, and oldest_ready_age is the greatest.';

CREATE FUNCTION queen.list_blocked(queue text, max_rows integer DEFAULT 100,
	OUT tenant uuid, OUT queue text, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT reason text,
	OUT attempts integer, OUT blocked_until timestamptz, OUT error text, OUT blocking_xid xid)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_blocked';
COMMENT ON FUNCTION queen.list_blocked(text, integer) IS
'Returns blocked partitions of one log queue, with the columns of pg_stat_queen_blocked; a work queue has none. Its cost does not grow with the queue: if the partitions times the groups are more than 1,000, it looks only at the ten of each group that had the most messages behind a retry at the last collection. It also leaves out a group''s first pop from a partition while that is uncommitted.

Members of pg_monitor and the queue''s admins may call it. An unknown queue is an error (42704).';

CREATE FUNCTION queen.list_limit_stats(queue text, max_rows integer DEFAULT 100,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT key text, OUT at_limit text, OUT in_flight bigint,
	OUT delivered bigint, OUT waiting_since timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_limit_stats';
COMMENT ON FUNCTION queen.list_limit_stats(text, integer) IS
'Returns the rows of pg_stat_queen_limits for one queue, without reading the others: first the queue or its groups, then the keys that a limit holds back. A queue without limits has no rows.

Members of pg_monitor and the queue''s admins may call it. An unknown queue is an error (42704).';
