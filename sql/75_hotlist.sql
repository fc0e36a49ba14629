-- The hot-list: what it holds, and what it has done.

CREATE FUNCTION queen_internal.stat_hotlist(OUT database oid, OUT queue_id bigint, OUT group_id bigint, OUT is_ours boolean,
	OUT ready bigint, OUT parked bigint, OUT checked_out bigint, OUT oldest_ready_age double precision, OUT owes text,
	OUT marks bigint, OUT takes bigint, OUT took bigint, OUT empty bigint, OUT leased bigint, OUT deferred bigint,
	OUT locked bigint, OUT behind_push bigint, OUT unreached bigint, OUT clears bigint, OUT requeues bigint,
	OUT epoch_conflicts bigint, OUT dropped bigint, OUT reseeds bigint, OUT reseed_rows bigint, OUT reseed_repairs bigint,
	OUT last_reseed timestamptz, OUT last_reseed_time double precision, OUT last_served timestamptz,
	OUT waiting integer, OUT wakes bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_hotlist';
COMMENT ON FUNCTION queen_internal.stat_hotlist() IS 'Rows of pg_stat_queen_hotlist without names, of all databases, read from shared memory.';

CREATE FUNCTION queen_internal.stat_hotlist_pool(OUT bytes bigint, OUT candidates bigint, OUT candidates_used bigint, OUT rings bigint,
	OUT rings_used bigint, OUT evicted_rings bigint, OUT refused_rings bigint, OUT refused_candidates bigint,
	OUT by_tables_off bigint, OUT by_tables_uncommitted bigint, OUT by_tables_full bigint, OUT by_tables_cold bigint)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_hotlist_pool';
COMMENT ON FUNCTION queen_internal.stat_hotlist_pool() IS 'The row of pg_stat_queen_hotlist_pool; null when there is no hot-list.';

CREATE FUNCTION queen.reset_hotlist_stats()
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_reset_hotlist';
COMMENT ON FUNCTION queen.reset_hotlist_stats() IS
'Resets the counters of the hot-list''s two views.';

CREATE FUNCTION queen.hotlist_candidates(queue text, consumer_group text, k integer DEFAULT 100,
	OUT partition_id bigint, OUT partition text, OUT ready_age double precision)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_hotlist_candidates';
COMMENT ON FUNCTION queen.hotlist_candidates(text, text, integer) IS
'Returns up to "k" (at most 10000) partitions that the group''s next pop would try, and how many seconds each has been ready. Without a hot-list, it raises 55000.';

CREATE FUNCTION queen.hotlist_reseed(queue text, consumer_group text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_hotlist_reseed';
COMMENT ON FUNCTION queen.hotlist_reseed(text, text) IS
'Scans the queue for partitions with work for the group. Returns false if another session is doing so, or the hot-list has no room.';

CREATE VIEW queen.pg_stat_queen_hotlist AS
	SELECT d.datname AS database, s.database AS database_id, q.tenant, q.name AS queue, g.name AS consumer_group,
		s.queue_id, s.group_id, s.ready, s.parked, s.checked_out, s.oldest_ready_age, s.owes, s.marks, s.takes, s.took,
		s.empty, s.leased, s.deferred, s.locked, s.behind_push, s.unreached, s.clears, s.requeues, s.epoch_conflicts,
		s.dropped, s.reseeds, s.reseed_rows, s.reseed_repairs, s.last_reseed, s.last_reseed_time, s.last_served,
		s.waiting, s.wakes
	FROM queen_internal.stat_hotlist() s
	LEFT JOIN pg_catalog.pg_database d ON d.oid OPERATOR(pg_catalog.=) s.database
	LEFT JOIN queen.queues q ON s.is_ours AND q.queue_id OPERATOR(pg_catalog.=) s.queue_id
	LEFT JOIN queen.log_groups g ON s.is_ours AND g.group_id OPERATOR(pg_catalog.=) s.group_id;
COMMENT ON VIEW queen.pg_stat_queen_hotlist IS
'One row for each consumer group that has popped without naming a partition. Names are null for other databases.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.ready IS 'Partitions that the next pops will try.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.parked IS 'Partitions that are tried at a later time: leased, delayed, locked, or waiting for a running transaction.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.checked_out IS 'Partitions that a running transaction has taken.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.oldest_ready_age IS 'How many seconds the longest-waiting ready partition has waited; null if none is ready.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.owes IS 'Why the tables have to be read: nothing; floor (queen.hotlist_reseed_interval has passed); walk (the group is new, or something happened that only the tables show); incomplete (not all partitions fit); full (there is no room, so pops read the tables).';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.marks IS 'Partitions reported by commits with pushes.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.takes IS 'Partitions that pops have tried. The following seven columns say what they found.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.took IS 'Messages.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.empty IS 'No messages.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.leased IS 'A lease of another consumer.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.deferred IS 'A message that waits for a retry, or is delayed by an option of the queue.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.locked IS 'Another transaction that was using the partition.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.behind_push IS 'A message of a transaction that was still running.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.unreached IS 'Nothing: the pop had enough messages before, or was rolled back.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.clears IS 'Partitions that were empty and were forgotten.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.requeues IS 'Partitions that were still ready after a pop.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.epoch_conflicts IS 'Empty partitions that were kept because of a push at the same time.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.dropped IS 'Partitions for which there was no room.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.reseeds IS 'How often the tables were read.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.reseed_rows IS 'Partitions with work that were found there.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.reseed_repairs IS 'Partitions with work that had been lost. Must stay 0.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.last_reseed_time IS 'Duration of the last reading, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.last_served IS 'When a pop last used it.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.waiting IS 'Consumers that are waiting for any partition.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.wakes IS 'How often one of them was woken since the server started. May include the count of an earlier group that used the same slot in memory.';

CREATE VIEW queen.pg_stat_queen_hotlist_pool AS
	SELECT s.* FROM queen_internal.stat_hotlist_pool() s WHERE s.bytes IS NOT NULL;
COMMENT ON VIEW queen.pg_stat_queen_hotlist_pool IS
'The memory of the hot-list, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.candidates IS 'How many partitions with work fit, each counted once for a group.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.candidates_used IS 'How many places are taken.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.evicted_rings IS 'Groups that were given up for others.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.refused_rings IS 'Pops that found no room for their group.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.refused_candidates IS 'Partitions with work for which there was no room.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_off IS 'Pops that read the tables because queen.hotlist is off.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_uncommitted IS 'Pops that read the tables because their transaction had created the group.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_full IS 'Pops that read the tables because there was no room.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_cold IS 'Pops that read the tables because another session was still filling the hot-list.';

CREATE VIEW queen.pg_stat_queen_tenants AS
	SELECT coalesce(q.tenant, h.tenant) AS tenant, coalesce(q.queues, 0) AS queues, coalesce(g.consumer_groups, 0) AS consumer_groups, coalesce(q.ready, 0) AS ready,
		coalesce(q.in_flight, 0) AS in_flight, coalesce(q.dead, 0) AS dead, coalesce(q.timers, 0) AS timers, coalesce(q.bytes, 0) AS bytes,
		coalesce(h.hotlist_partitions, 0) AS hotlist_partitions, coalesce(h.waiting, 0) AS waiting
	FROM (SELECT s.tenant, pg_catalog.count(DISTINCT s.queue_id) AS queues, pg_catalog.sum(s.ready)::bigint AS ready, pg_catalog.sum(s.in_flight)::bigint AS in_flight,
			pg_catalog.sum(s.dead)::bigint AS dead, pg_catalog.sum(s.timers)::bigint AS timers, pg_catalog.sum(s.bytes)::bigint AS bytes
		FROM queen_internal.stat_queue_states() s GROUP BY s.tenant) q
	LEFT JOIN (SELECT s.tenant, pg_catalog.count(*) AS consumer_groups FROM queen.stat_group_states() s GROUP BY s.tenant) g USING (tenant)
	FULL JOIN (SELECT s.tenant, pg_catalog.sum(s.ready + s.parked + s.checked_out)::bigint AS hotlist_partitions, pg_catalog.sum(s.waiting)::bigint AS waiting
		FROM queen.pg_stat_queen_hotlist s WHERE s.tenant IS NOT NULL GROUP BY s.tenant) h USING (tenant);
COMMENT ON VIEW queen.pg_stat_queen_tenants IS
'Each tenant''s use of shared resources.';
COMMENT ON COLUMN queen.pg_stat_queen_tenants.bytes IS 'Disk space of the messages.';
COMMENT ON COLUMN queen.pg_stat_queen_tenants.hotlist_partitions IS 'Places in the hot-list: partitions with work, each counted once for a consumer group.';
COMMENT ON COLUMN queen.pg_stat_queen_tenants.waiting IS 'Consumers that wait for messages.';
