# Subscriptions beside pushes that run, beside each other, and beside pops of their group.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(0, 2) n;
	CREATE TABLE times (at timestamptz);
}
teardown { DROP TABLE times; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step rr1	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step latest1	{ SELECT queen.subscribe('q', 'g', 'latest'); }
step new1	{ SELECT queen.subscribe('new', 'g', 'latest'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step early2	{ SELECT queen.subscribe('q', 'g'); }
step short2	{ SET queen.flush_timeout = '100 ms'; }
step done2	{ SELECT 'done' AS s2; }
step new2	{ SELECT queen.subscribe('new', 'g'); }
step time2	{ DO $$ BEGIN PERFORM queen.subscribe('q', 'g', (SELECT at::text FROM times)); END $$; }
teardown	{ RESET queen.flush_timeout; }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
step cancel	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/lower'; }
step settle	{ SELECT 'cancelled' AS lower; }
session lower
step low	{ BEGIN; SELECT queen.push('q', '"low"') IS NOT NULL AS pushed; NOTIFY gate; }
step lowcommit	{ COMMIT; }
step prepare	{ BEGIN; SELECT queen.push('q', '"low"') IS NOT NULL AS pushed; PREPARE TRANSACTION 'queen iso_subscribe'; }
step finish	{ COMMIT PREPARED 'queen iso_subscribe'; }
# nobody tells of a second phase: who waits behind a prepared push looks again within a quarter of a second
step again	{ SELECT pg_sleep(0.3); }
session higher
step high	{ SELECT queen.push('q', '"high"') IS NOT NULL AS pushed; }
step born	{ SELECT queen.push('q', '"born"', 'born') IS NOT NULL AS pushed; }
step time	{ INSERT INTO times VALUES (clock_timestamp()); }

session reader
step pop	{ SELECT partition, msg_offset, message FROM queen.pop('q', 'g', 10, max_partitions => 10, auto_ack => true); }
step rows
{
	SELECT q.name AS queue, g.name, start_at IS NULL AS no_start, (SELECT string_agg(committed::text, ' ') FROM queen.log_cursors c WHERE c.group_id = g.group_id) AS committed
	FROM queen.log_groups g JOIN queen.queues q USING (queue_id);
}

# latest: what its snapshot cannot see is delivered, be it running, prepared, or committed before the subscription is
permutation close low lowcommit high latest1 rows open(lowcommit) pop
permutation close low lowcommit latest1 rows open(lowcommit) high pop
permutation close low lowcommit high latest1 cancel(lowcommit) settle pop open
permutation prepare high latest1 rows finish again pop
permutation begin1 latest1 high born pop commit1 pop
permutation rr1 high latest1 commit1 pop high pop
# a time: first contact while an older push runs passes it not; when it has ended it lies before the start
permutation close low lowcommit time high time2 pop rows open(lowcommit) pop
permutation prepare time high time2 pop rows finish again pop
permutation time high time2 pop
# two subscriptions of one group: the second waits, and changes nothing, or makes it
permutation begin1 latest1 early2 commit1 rows
permutation begin1 latest1 early2 rollback1 rows
# … of a queue that is born with it
permutation begin1 new1 new2 commit1 rows
permutation begin1 new1 new2 rollback1 rows
# … the wait has a bound
permutation begin1 latest1 short2 early2(*) done2 commit1 rows
# a pop does not wait for one that runs
permutation begin1 latest1 pop commit1 high pop
permutation begin1 latest1 pop rollback1 pop
