-- What a DBA watches. Never payloads.

CREATE FUNCTION queen_internal.stat_blocked(OUT tenant uuid, OUT queue text, OUT partition text, OUT consumer_group text,
	OUT msg_offset bigint, OUT reason text, OUT attempts integer, OUT blocked_until timestamptz, OUT error text,
	OUT blocking_xid xid)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_stat_blocked';
COMMENT ON FUNCTION queen_internal.stat_blocked() IS 'Rows of pg_stat_queen_blocked, of all tenants, read from the tables with the latest snapshot.';

CREATE FUNCTION queen_internal.stat_aborted(OUT places bigint, OUT used bigint, OUT evicted bigint, OUT lost bigint)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_aborted';
COMMENT ON FUNCTION queen_internal.stat_aborted() IS 'The row of pg_stat_queen_aborted; null when queen is not preloaded.';

CREATE VIEW queen.pg_stat_queen_aborted AS
	SELECT s.* FROM queen_internal.stat_aborted() s WHERE s.places IS NOT NULL;
COMMENT ON VIEW queen.pg_stat_queen_aborted IS
'The memory that tracks rolled-back deliveries, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.places IS 'How many partitions of groups, and messages of work queues, can be counted at a time.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.used IS 'How many of these places are in use.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.evicted IS 'Counts that were given up for others: these messages are delivered more often than max_deliveries.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.lost IS 'Deliveries that were rolled back and not counted, because there was no room or one transaction had taken more than 1,000 messages of work queues.';

CREATE VIEW queen.pg_stat_queen_blocked AS
	SELECT b.*, l.pid AS blocking_pid, p.gid AS blocking_gid, coalesce(a.xact_start, p.prepared) AS blocking_since
	FROM queen_internal.stat_blocked() b
	LEFT JOIN pg_catalog.pg_locks l ON l.locktype OPERATOR(pg_catalog.=) 'transactionid'
		AND l.transactionid OPERATOR(pg_catalog.=) b.blocking_xid AND l.granted AND l.mode OPERATOR(pg_catalog.=) 'ExclusiveLock'
	LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid OPERATOR(pg_catalog.=) l.pid
	LEFT JOIN pg_catalog.pg_prepared_xacts p ON p.transaction OPERATOR(pg_catalog.=) b.blocking_xid;
COMMENT ON VIEW queen.pg_stat_queen_blocked IS
'Partitions that cannot deliver to a group, with the blocking transaction, for these reasons:

- "retry delay": the message at msg_offset has failed.
- "open transaction": a consumer has taken or completed messages, and has not committed. Work queues have such rows too.
- "behind a push": the next message is not committed yet.
- "append lock": a commit, drop or cleanup has waited over 100 ms for a writer of the partition.';

CREATE FUNCTION queen_internal.stat_limits(OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT key text, OUT at_limit text,
	OUT in_flight bigint, OUT delivered bigint, OUT waiting_since timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_stat_limits';
COMMENT ON FUNCTION queen_internal.stat_limits() IS 'Rows of pg_stat_queen_limits, of all tenants.';

CREATE FUNCTION queen.stat_dedup(OUT bytes bigint, OUT bytes_used bigint, OUT partitions bigint, OUT overflowing boolean)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_dedup';
COMMENT ON FUNCTION queen.stat_dedup() IS
'Returns the usage of queen.dedup_size by all databases, and whether it overflowed in the last five minutes.';

CREATE FUNCTION queen_internal.stat_limit_overflows()
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_limit_overflows';
COMMENT ON FUNCTION queen_internal.stat_limit_overflows() IS 'The number of queues and groups whose keys or limits did not fit into queen.limits_size in the last five minutes.';

-- The last columns come from the tables, so that they need no further right.
CREATE VIEW queen.pg_stat_queen_limits AS
SELECT s.*, nullif(l.max_in_flight, -1) AS max_in_flight, nullif(l.rate_limit, -1) AS rate_limit,
	CASE WHEN l.rate_limit > 0 THEN coalesce(l.rate_interval, 1000000) * interval '1 microsecond' END AS rate_interval, k.key IS NOT NULL AS overridden
FROM queen_internal.stat_limits() s
	LEFT JOIN queen.queues q ON q.tenant = s.tenant AND q.name = s.queue
	LEFT JOIN queen.key_limits k ON k.queue_id = q.queue_id AND k.key = s.key,
	LATERAL (SELECT CASE WHEN s.key IS NULL THEN '' ELSE '_per_key' END) o (suffix),
	LATERAL (SELECT coalesce(k.max_in_flight, (q.more_options ->> ('max_in_flight' || o.suffix))::integer) AS max_in_flight,
		coalesce(k.rate_limit, (q.more_options ->> ('rate_limit' || o.suffix))::integer) AS rate_limit,
		coalesce(k.rate_interval, (q.more_options ->> ('rate_interval' || o.suffix))::bigint) AS rate_interval) l;
COMMENT ON VIEW queen.pg_stat_queen_limits IS
'One row for each work queue or consumer group with limits, and for each key that a per-key limit holds back. The counts are null while the queue has no consumers.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.key IS 'Null in the row of the whole queue or group.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.at_limit IS 'The option or setting that prevents the next delivery, or null.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.in_flight IS 'Messages or partitions that consumers have, including those in open transactions. Null without a limit on them.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.delivered IS 'Messages delivered within the interval of the rate limit. Null without one.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.waiting_since IS 'When the oldest waiting message of the key was enqueued.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.max_in_flight IS 'The limit on in_flight that applies to this key, or to the whole queue or group. Null without one; 0 if the key is held.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.rate_limit IS 'The same for delivered.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.rate_interval IS 'The interval of rate_limit.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.overridden IS 'Whether the key has limits of its own, from queen.configure_key.';
