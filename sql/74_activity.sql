-- Consumers, throughput by the minute, problems, and pages of statistics. src/monitor/README.md.

CREATE FUNCTION queen.stat_consumers(queue text DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT pid integer, OUT role text,
	OUT application_name text, OUT state text, OUT state_since timestamptz, OUT held bigint, OUT taken bigint, OUT last_take timestamptz,
	OUT last_call timestamptz, OUT first_call timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_consumers';
COMMENT ON FUNCTION queen.stat_consumers(text) IS
'Returns pg_stat_queen_consumers. If the given queue''s partitions times groups exceed 1,000, "held" is null, and a session counts as working if its last call took messages.';

CREATE VIEW queen.pg_stat_queen_consumers AS SELECT s.* FROM queen.stat_consumers() s;
COMMENT ON VIEW queen.pg_stat_queen_consumers IS
'One row for each session and each work queue or group that it has asked for messages, even a missing one. Messages whose session is gone have a row without a pid. Reads the current leases from the tables. Only pg_read_all_stats and the queue''s admins see the state and times of other roles'' sessions.';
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
'Returns the traffic of a queue or group in each step of a period, oldest first. Both intervals are whole minutes, up to a day. The period ends with the current minute or at "until", rounded up. Without a queue, it sums all that the caller may see, including dropped ones unless the caller is limited to some queues.

"failed" counts failures that consumers reported, and like a job type also the attempts of jobs that timed out or were rolled back. A job that its framework discards after an error has failed, and is not "completed". A group''s "added" is its queue''s. "backlog" (ready and blocked messages) and oldest_age (seconds) are the peaks of samples taken each minute. "minutes" counts the minutes with data. Null means unknown: the server was down or not recording, or the minutes are more than a day old. It shows the same history as queen.stat_history.

Members of pg_monitor may name any tenant; by default their sum covers all. Errors: 42704 for an unknown queue or group, 42809 for a group of a work queue.';

CREATE FUNCTION queen.list_problems(queue text DEFAULT NULL, max_rows integer DEFAULT NULL, tenant uuid DEFAULT NULL,
	OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT since timestamptz,
	OUT message text, OUT detail text, OUT hint text, OUT total bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_problems';
COMMENT ON FUNCTION queen.list_problems(text, integer, uuid) IS
'Returns what needs attention as of the last collection, worst first. "queue" (42704 if unknown) selects its problems and those of the database. "total" counts the rows regardless of max_rows, and "tenant" is as in queen.throughput.

"severity" is critical, warning or notice. "message" says what is wrong, "detail" why, and "hint" what to do. "since" is null if unknown. Programs should rely on "code": later versions may add codes, and change texts and thresholds. Problems of the database have a null queue. A role that is limited to some queues sees only those database problems that make its list incomplete.';

CREATE FUNCTION queen.list_queue_stats(queue text DEFAULT NULL, search text DEFAULT NULL, order_by text DEFAULT 'name',
	unattended boolean DEFAULT false, after text DEFAULT NULL, max_rows integer DEFAULT NULL,
	OUT queue text, OUT kind text, OUT paused boolean, OUT consumers bigint,
	OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision,
	OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz,
	OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_queue_stats';
COMMENT ON FUNCTION queen.list_queue_stats(text, text, text, boolean, text, integer) IS
'Returns a page of the tenant''s queues, without reading messages. "search" selects names that contain it, ignoring ASCII case, and "unattended" queues with ready messages and no consumer. order_by is "name" or, descending, "backlog" (ready and blocked), "age", "rate" (added or completed) or "dead". Only "name" includes queues not yet collected. For the next page, pass the last resume_after as "after".

The counts are those of pg_stat_queen_queues, summed over priorities; "scheduled" includes a log queue''s timers. Rates count like queen.throughput, per second over about the last minute, and are null on a standby or without preloading. A new or purged queue has nulls until the next collection, but "paused" and "consumers" are always current.';

CREATE FUNCTION queen.sum_queue_stats(OUT queues bigint, OUT paused bigint, OUT unattended bigint, OUT consumers bigint,
	OUT ready bigint, OUT blocked bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT messages bigint, OUT partitions bigint, OUT consumer_groups bigint, OUT oldest_ready_age double precision,
	OUT added_rate double precision, OUT completed_rate double precision, OUT failed_rate double precision, OUT collected_at timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_sum_queue_stats';
COMMENT ON FUNCTION queen.sum_queue_stats() IS
'Returns the totals of queen.list_queue_stats, or nulls before the first collection. "queues", "paused" and "unattended" count queues, "consumers" counts each session or worker once, and oldest_ready_age is the maximum.';

CREATE FUNCTION queen.list_blocked(queue text, max_rows integer DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT reason text,
	OUT attempts integer, OUT blocked_until timestamptz, OUT error text, OUT blocking_xid xid)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_blocked';
COMMENT ON FUNCTION queen.list_blocked(text, integer) IS
'Returns the rows of pg_stat_queen_blocked for one log queue; a work queue has none. A consumer sees the groups that its grants cover. It omits a group''s uncommitted first pop from a partition. If partitions times groups exceed 1,000, it checks only the ten partitions of each group that had the most messages behind a retry at the last collection.';

CREATE FUNCTION queen.list_limit_stats(queue text, max_rows integer DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT key text, OUT at_limit text, OUT in_flight bigint,
	OUT delivered bigint, OUT waiting_since timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_limit_stats';
COMMENT ON FUNCTION queen.list_limit_stats(text, integer) IS
'Returns the rows of pg_stat_queen_limits for one queue: first the queue or its groups, then its keys.';

CREATE FUNCTION queen.demand(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_demand';
COMMENT ON FUNCTION queen.demand(text, text, jsonb) IS
'Returns how many deliveries run or could run within the limits, as of the last collection: jobs, or for a log the partitions of a group, or of all groups. It is at least 1 after a delivery in the last minute, and whenever the collection may have missed work. A queue that your tenant lacks has 0. Under limits per key, it counts up to 10,000 ready jobs, and estimates if there are many keys. Error: 55000 on a standby.';

CREATE FUNCTION queen.stat_demand(options jsonb DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT demand bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_demand';
COMMENT ON FUNCTION queen.stat_demand(jsonb) IS
'Returns queen.demand for each collected queue or group. A standby has no rows.';
