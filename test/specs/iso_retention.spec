# Deletion by age and by completion against pushes, groups, seeks and readers. Whoever deletes decides under the partition's
# lock: it stops at a push that runs, and keeps what a group has not completed or is about to go back to.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('completed_retention', 0, 'lease_time', '1 h'));
	SELECT queen.subscribe('q', 'g');
}
setup { SELECT queen.push('q', '0', partition => 'a') IS NOT NULL AS pushed; }
setup { SELECT queen.push('q', '1', partition => 'a') IS NOT NULL AS pushed; }
setup { SELECT queen.push('q', '2', partition => 'a') IS NOT NULL AS pushed; }
teardown { CALL queen_test_reset(); }

session gate
step close		{ BEGIN; SELECT queen_test_close_gate(); }
step open		{ COMMIT; }
step settle		{ SELECT 'cancelled' AS s1; }
step cancel		{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/s1'; }
step locka		{ BEGIN; SELECT queen_test_lock_partition(partition_id) FROM queen.log_partitions WHERE name = 'a'; }
step lockseeks	{ BEGIN; SELECT queen_test_lock_seeks(partition_id) FROM queen.log_partitions WHERE name = 'a'; }
step unlock		{ COMMIT; }

session s1
step begin1		{ BEGIN; }
step push1		{ SELECT queen.push('q', '"s1"', partition => 'a') IS NOT NULL AS pushed; }
step hold1		{ NOTIFY gate; }
step commit1	{ COMMIT; }
teardown		{ RESET queen.flush_timeout; }

session s2
# the warning of an incomplete replay has a time in it
setup			{ SET client_min_messages = error; }
step push2		{ SELECT queen.push('q', '"s2"', partition => 'a') IS NOT NULL AS pushed; }
step begin2		{ BEGIN; }
step seek2		{ SELECT queen.seek('q', 'g', 0, allow_gap => true); }
step sub2		{ SELECT queen.subscribe('q', 'h'); }
step since2		{ SELECT queen.subscribe('q', 'h', (clock_timestamp() - interval '1 h')::text); }
step latest2	{ SELECT queen.subscribe('q', 'h', 'latest'); }
step commit2	{ COMMIT; }
step rollback2	{ ROLLBACK; }

session m
step short		{ SET queen.flush_timeout = '100 ms'; }
step done		{ SELECT 'done' AS m; }
step all		{ SELECT queen.configure('q', jsonb_build_object('retention', 0)) IS NULL AS failed; }
step idle		{ SELECT queen.configure('q', jsonb_build_object('group_expiry', 3600)) IS NULL AS failed; UPDATE queen.log_groups SET active_at = active_at - interval '2 h' WHERE name = 'h'; }
step later		{ SET queen.partition_expiry = 1; SELECT pg_sleep(1.1); }
step maintain	{ CALL queen.maintain(); }
step log		{ SELECT log_start, (SELECT string_agg(base_offset || '-' || end_offset, ' ' ORDER BY base_offset) FROM queen.log_segments) AS segments FROM (VALUES (1)) v LEFT JOIN queen.log_starts ON true; }
step parts		{ SELECT name, log_start FROM queen.log_partitions FULL JOIN queen.log_starts USING (partition_id) ORDER BY partition_id; }
step peek		{ SELECT msg_offset, message FROM queen.peek('q', 'a'); }
teardown		{ RESET queen.partition_expiry; RESET queen.flush_timeout; }

session c
step pop		{ SELECT msg_offset, message FROM queen.pop('q', 'g', 2, auto_ack => true); }
step pop1		{ SELECT msg_offset, message FROM queen.pop('q', 'g', 1, auto_ack => true); }
step poph1		{ SELECT msg_offset, message FROM queen.pop('q', 'h', 1, auto_ack => true); }
step poph		{ SELECT msg_offset, message FROM queen.pop('q', 'h', 10, auto_ack => true); }
step begin		{ BEGIN; }
step lease		{ CREATE TEMP TABLE taken ON COMMIT PRESERVE ROWS AS SELECT * FROM queen.pop('q', 'g', 2); }
step ack		{ SELECT queen.ack(lease, max(msg_offset)) FROM taken GROUP BY lease; }
step nack		{ SELECT queen.nack(lease, delay => '0') FROM taken GROUP BY lease; }
step end		{ COMMIT; }
teardown		{ SET client_min_messages = error; DROP TABLE IF EXISTS taken; RESET client_min_messages; }

# only what is completed goes
permutation maintain log pop maintain log
# a group that has no cursor needs everything since its start
permutation sub2 pop maintain log poph maintain log
permutation since2 pop maintain log poph maintain log
permutation latest2 pop maintain log
# a group that is being subscribed, too
permutation pop begin2 sub2 maintain log commit2 poph
permutation pop begin2 sub2 maintain log rollback2 maintain log
# an idle one does not
permutation sub2 pop idle pop1 maintain log
# a completion that may be rolled back
permutation begin pop maintain log end maintain log
permutation pop begin pop maintain log end maintain log
# a lease: its messages are not completed
permutation lease maintain log ack maintain log
# a seek back that has not committed
permutation pop begin2 seek2 maintain log commit2 pop
permutation pop begin2 seek2 maintain log rollback2 maintain log
# the groups are asked before the partition's lock is taken: one that comes, or wakes up, before it is had is asked then
permutation pop locka maintain sub2 unlock poph log
permutation sub2 pop idle locka maintain poph1 unlock poph log
# … none goes back: a seek waits until the deletion is decided, and begins where the log begins then
# (of one segment, because a slow deletion of more would let the seek in between)
permutation pop1 locka maintain seek2(maintain) unlock pop log
# … and it is decided by where a seek has put its group; pushes wait for neither
permutation pop lockseeks maintain push2 unlock log
permutation pop lockseeks seek2 push1 unlock pop
# a group that is behind keeps the partition unlocked
permutation sub2 pop locka maintain log unlock
# by age: consumed or not, also under a lease, whose holder may still acknowledge
permutation all maintain log push2 pop
permutation lease all maintain log push2 ack pop
permutation lease all maintain log push2 nack pop
# … as long as the deletion has not committed they are there
permutation lease all locka maintain nack unlock pop log
# up to a push that runs, and not behind it
permutation close begin1 push1 hold1 commit1 push2 all maintain log peek open(commit1) peek maintain log
permutation close begin1 push1 hold1 commit1 push2 all maintain cancel(commit1) settle maintain log open push2 peek
# an append that waits behind the deletion begins where the log begins then
permutation locka all maintain push2(maintain) unlock peek log
# a partition that was empty for long goes; a push that has found it meets that, and makes a new one
permutation all maintain later maintain parts push2 peek parts
permutation all maintain later locka maintain push2(maintain) unlock peek parts
permutation all maintain later begin1 push1 maintain commit1 peek parts
permutation all maintain close begin1 push1 hold1 commit1 later maintain parts open(commit1) peek
# a partition that stays locked is left for the next time
permutation locka all short maintain(*) done unlock log maintain log
