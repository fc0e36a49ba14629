-- The state of queues: what is counted when messages of work queues change. src/workqueue/counts/README.md.

CREATE FUNCTION queen.rollup_rebuild(queue text DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_rollup_rebuild';
COMMENT ON FUNCTION queen.rollup_rebuild(text) IS
'Recounts the messages of a work queue, or of all, without blocking its users, and returns how many counts it has corrected.';

CREATE FUNCTION queen_internal.rollup_drift(OUT log_id bigint, OUT priority smallint, OUT shard smallint, OUT ready bigint, OUT in_flight bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_rollup_drift';
COMMENT ON FUNCTION queen_internal.rollup_drift() IS
'Tells queen.verify() which counts of work queues are too low (positive values) or too high (negative values). Reads all messages with a new snapshot, whatever the isolation level.';

CREATE FUNCTION queen_internal.rollup_mend(log_id bigint)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_rollup_mend';
COMMENT ON FUNCTION queen_internal.rollup_mend(bigint) IS 'Part of queen.verify(): one repair.';

CREATE FUNCTION queen_internal.rollup_mend_row(log_id bigint, priority bigint, shard bigint)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_rollup_mend_row';
COMMENT ON FUNCTION queen_internal.rollup_mend_row(bigint, bigint, bigint) IS 'Part of queen.verify(): one repair.';

CREATE FUNCTION queen_internal.stat_rollup(OUT failures bigint, OUT rebuilds bigint, OUT mended bigint, OUT last_failure timestamptz, OUT last_rebuild timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_rollup';
COMMENT ON FUNCTION queen_internal.stat_rollup() IS 'The row of pg_stat_queen_rollup; null when queen is not preloaded.';

CREATE VIEW queen.pg_stat_queen_rollup AS
	SELECT s.* FROM queen_internal.stat_rollup() s WHERE s.failures IS NOT NULL;
COMMENT ON VIEW queen.pg_stat_queen_rollup IS
'How often message counts were wrong since the server started, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_rollup.failures IS 'Transactions that failed because a count would have fallen below zero (QN003).';
COMMENT ON COLUMN queen.pg_stat_queen_rollup.rebuilds IS 'Queues whose messages were counted again because of that.';
COMMENT ON COLUMN queen.pg_stat_queen_rollup.mended IS 'Number of corrections. One correction covers one priority of one queue.';

CREATE FUNCTION queen.collect()
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_collect';
COMMENT ON FUNCTION queen.collect() IS
'Collects this database''s statistics now. Without preloading, only this session sees the result.';

CREATE FUNCTION queen_internal.stat_queue_states(OUT tenant uuid, OUT queue text, OUT queue_id bigint, OUT kind text, OUT paused boolean, OUT priority text, OUT ready bigint,
	OUT in_flight bigint, OUT blocked bigint, OUT exhausted bigint, OUT expired bigint, OUT oldest_ready_age double precision,
	OUT oldest_in_flight_age double precision, OUT messages bigint, OUT dead bigint, OUT timers bigint, OUT bytes bigint, OUT collected_at timestamptz,
	OUT added bigint, OUT added_bytes bigint, OUT delivered bigint, OUT redelivered bigint, OUT completed bigint, OUT rejected bigint,
	OUT dead_lettered bigint, OUT expirations bigint, OUT stats_reset timestamptz, OUT lapsed bigint, OUT scheduled bigint, OUT running bigint,
	OUT retrying bigint, OUT cancelled bigint, OUT cancelled_early bigint, OUT replaced bigint, OUT discarded bigint, OUT consumers bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_queues';
COMMENT ON FUNCTION queen_internal.stat_queue_states() IS 'The rows of pg_stat_queen_queues, read from shared memory.';

CREATE FUNCTION queen.stat_group_states(queue text DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT queue_id bigint, OUT group_id bigint, OUT paused boolean, OUT ready bigint,
	OUT in_flight bigint, OUT blocked bigint, OUT oldest_ready_age double precision, OUT oldest_in_flight_age double precision, OUT collected_at timestamptz,
	OUT delivered bigint, OUT redelivered bigint, OUT completed bigint, OUT rejected bigint, OUT dead_lettered bigint, OUT stats_reset timestamptz, OUT unused boolean,
	OUT consumers bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_groups';
COMMENT ON FUNCTION queen.stat_group_states(text) IS 'Returns pg_stat_queen_groups. With a queue, "paused" is current.';

CREATE FUNCTION queen_internal.stat_collector(OUT attempts bigint, OUT failures bigint, OUT last_attempt timestamptz, OUT collected_at timestamptz,
	OUT snapshot_age double precision, OUT last_time double precision, OUT longest_time double precision, OUT total_time double precision,
	OUT queues bigint, OUT left_out_queues bigint, OUT left_out_groups bigint, OUT last_failure timestamptz, OUT last_sqlstate text, OUT last_error text,
	OUT stats_reset timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_collector';
COMMENT ON FUNCTION queen_internal.stat_collector() IS 'The row of pg_stat_queen_collector.';

CREATE FUNCTION queen.reset_collector_stats()
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_reset_collector';
COMMENT ON FUNCTION queen.reset_collector_stats() IS
'Resets pg_stat_queen_collector.';

CREATE VIEW queen.pg_stat_queen_queues AS
SELECT s.*, CASE WHEN s.priority IS NOT NULL THEN s.messages - s.ready - s.in_flight - s.exhausted - s.expired END AS waiting FROM queen_internal.stat_queue_states() s;
COMMENT ON VIEW queen.pg_stat_queen_queues IS
'One row for each log queue, and for each priority of a work queue, as of the last collection.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.paused IS 'Whether deliveries are stopped (queen.pause).';
COMMENT ON COLUMN queen.pg_stat_queen_queues.priority IS 'high, medium or low; null for a log queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.ready IS 'Messages that wait for a consumer, even if the queue is paused or one of its options delays them. Exact for a work queue. For a log queue an estimate for the consumer group that has most to do; without a group, all retained messages.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.in_flight IS 'Messages that consumers have taken, and rejected or postponed ones that wait for their time. Exact, except that messages whose visibility has just expired may count for some time while an old snapshot is held.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.blocked IS 'Messages of a log queue that wait for a failed one before them; an estimate, for all groups together.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.exhausted IS 'Messages of a work queue that have no delivery left; the next dequeue or cleanup that meets them makes them dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.expired IS 'Messages of a work queue whose time to live is over and that are not deleted yet.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.oldest_ready_age IS 'How many seconds the oldest ready or blocked message has been in the queue; 0 if there is none. An estimate for work queues.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.oldest_in_flight_age IS 'How many seconds the oldest message in flight has been in the queue; 0 if there is none. While an old snapshot is held, messages of long transactions may be missing.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.messages IS 'Stored messages: exact for a work queue, an estimate for a log queue, which keeps consumed messages for a time.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.dead IS 'Dead letters. Exact up to about 20,000 of all queues together; beyond that, the count is spread over several collections.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.timers IS 'Messages that wait for their time, counted as dead letters are.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.bytes IS 'What the messages of a log queue take on disk, compressed; an estimate. Null for a work queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.collected_at IS 'When this state was collected.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.added IS 'Messages that were pushed or enqueued since stats_reset. This counter and the following ones are up to date, not as of collected_at. Pushes of prepared transactions are not counted. Null if queen is not preloaded.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.added_bytes IS 'The size of these messages with their headers, uncompressed.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.delivered IS 'Messages that were taken, by all consumer groups.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.redelivered IS 'Those of them that had been delivered before.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.completed IS 'Messages that were acknowledged, including jobs that their framework discarded after an error; those of a log queue count for each group.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.rejected IS 'Failures that were reported by queen.nack or queen.retry.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.dead_lettered IS 'Messages that became dead letters; those of a log queue count for each group.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.expirations IS 'Messages of a work queue whose time to live ended. They were deleted, or became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.stats_reset IS 'When these counters began: with the first event, or queen.reset_state_stats().';
COMMENT ON COLUMN queen.pg_stat_queen_queues.lapsed IS 'Ready messages that were delivered before: a lease or visibility timeout has expired, or a retry delay is over, and no consumer has taken them since. Many of them mean that consumers die, are too slow, or too few.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.scheduled IS 'Jobs that are delayed or postponed, and the next run of each cron rule: timers, plus the postponed part of in_flight. This column and the next two are as of collected_at, and null for a log queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.running IS 'Jobs that consumers have taken and committed. They are part of in_flight.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.retrying IS 'Jobs that have failed and wait for their next attempt. They are part of in_flight.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.waiting IS 'Jobs that wait for other jobs, a signal or the end of a sleep. They are not part of in_flight. Null for a log queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.cancelled IS 'Jobs that were cancelled since stats_reset. In a work queue that was empty then, and has not been purged since, added = messages + completed + dead_lettered + discarded + replaced + cancelled - cancelled_early.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.cancelled_early IS 'Those of them that were still delayed. A delayed job counts as added only when it is due.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.replaced IS 'Jobs that were added, and then gave way to a newer one with the same dedup_key.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.discarded IS 'Those of the expirations that left no dead letter.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.consumers IS 'Sessions that wait for messages, work on some, or have asked in the last five minutes: up to date, and the same in the row of each priority. The sessions of one worker that calls queen.worker_take count as one. At least 1 with a handler, even while that has no process. For a log queue, the sum of its groups. Null if that is unknown: if queen is not preloaded, on a standby, or if queen.state_consumers is too small.';

CREATE VIEW queen.pg_stat_queen_groups AS SELECT s.* FROM queen.stat_group_states() s;
COMMENT ON VIEW queen.pg_stat_queen_groups IS
'Like pg_stat_queen_queues, for each consumer group.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.paused IS 'Whether deliveries to the group, or from its queue, are stopped (queen.pause).';
COMMENT ON COLUMN queen.pg_stat_queen_groups.ready IS 'Messages that the group has not completed and that are neither in_flight nor blocked; an estimate.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.in_flight IS 'Messages under a lease of the group.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.blocked IS 'Messages that wait for a failed one before them; an estimate.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.oldest_ready_age IS 'How many seconds the oldest ready or blocked message has been in the queue; 0 if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.oldest_in_flight_age IS 'How many seconds the oldest message in flight has been in the queue; 0 if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.collected_at IS 'When this state was collected.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.delivered IS 'Messages that the group has taken since stats_reset. This counter and the following ones are up to date, not as of collected_at.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.redelivered IS 'Those of them that had been delivered before.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.completed IS 'Messages that the group has acknowledged.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.rejected IS 'Failures that were reported by queen.nack.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.dead_lettered IS 'Messages that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.stats_reset IS 'When these counters began.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.unused IS 'Whether the group has never completed a message of the partitions that exist. If it has ready messages for long, its name is a typing error or nobody needs it. It keeps messages from being deleted until queen.unsubscribe().';
COMMENT ON COLUMN queen.pg_stat_queen_groups.consumers IS 'Sessions that consume as this group, as in pg_stat_queen_queues.';

CREATE VIEW queen.pg_stat_queen_collector AS SELECT s.* FROM queen_internal.stat_collector() s;
COMMENT ON VIEW queen.pg_stat_queen_collector IS
'The status of this database''s statistics collector.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.attempts IS 'Collections since the server started, failed ones included.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.failures IS 'Failed collections of the background worker. The views keep the last state.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.collected_at IS 'The time of the state that the views show; null if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.snapshot_age IS 'Its age in seconds. Worth an alert.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.last_time IS 'Duration of the last collection, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.longest_time IS 'Duration of the longest collection, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.total_time IS 'Duration of all collections, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.queues IS 'Queues that the views show.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.left_out_queues IS 'Queues that are not shown because queen.state_queues leaves no room: the newest ones.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.left_out_groups IS 'Consumer groups that are not shown because queen.state_groups leaves no room, or because their queue is not.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.last_error IS 'Message of the last failure, cut at 158 bytes; the server''s log has all of it.';
