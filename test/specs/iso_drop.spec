# drop_queue and purge_queue against pushes, pops and each other. A push that is in the log when the queue goes is waited
# for and goes along; one that comes later goes to the queue that has the name then.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.subscribe('q', 'g');
	SELECT count(queen.push('q', to_jsonb(p || '0'), partition => p)) FROM unnest(ARRAY['a', 'b']) p;
}
teardown { CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
step locka	{ BEGIN; SELECT queen_test_lock_partition(partition_id) FROM queen.log_partitions WHERE name = 'a'; }
step unlock	{ COMMIT; }

session s1
step short1	{ SET queen.flush_timeout = '100 ms'; }
step off1	{ SET queen.auto_create = off; }
step begin1	{ BEGIN; }
step push1	{ SELECT count(queen.push('q', '"s1"', partition => p)) FROM unnest(ARRAY['a', 'b']) p; }
step bear1	{ SELECT queen.push('q', '"s1"', partition => 'new') IS NOT NULL AS pushed; }
step key1	{ SELECT queen.push('q', '"s1"', partition => 'a', dedup_key => 'k') IS NOT NULL AS pushed; }
step hold1	{ NOTIFY gate; }
step commit1	{ COMMIT; }
step prepare1	{ BEGIN; SELECT count(queen.push('q', '"s1"', partition => p)) FROM unnest(ARRAY['a', 'b']) p; PREPARE TRANSACTION 'queen iso_drop'; }
step finish1	{ COMMIT PREPARED 'queen iso_drop'; }
step undo1		{ ROLLBACK PREPARED 'queen iso_drop'; }
step done1	{ SELECT 'done' AS s1; }
teardown	{ RESET queen.flush_timeout; RESET queen.auto_create; }

session s2
step begin2	{ BEGIN; }
step drop2	{ SELECT queen.drop_queue('q'); }
step purge2	{ SELECT queen.purge_queue('q'); }
step conf2	{ SELECT queen.configure('q', jsonb_build_object('max_deliveries', 7))->>'max_deliveries' AS max_deliveries; }
step brief2		{ SET lock_timeout = '300 ms'; }
step commit2	{ COMMIT; }
step rollback2	{ ROLLBACK; }
teardown		{ RESET lock_timeout; }

session s3
step hold3	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step first3	{ BEGIN; SELECT message FROM queen.pop('q', 'other', partition => 'a'); }
step other3	{ SELECT queen.subscribe('q', 'other'); }
step end3	{ COMMIT; }
step push3	{ SELECT count(queen.push('q', '"s3"', partition => p)) FROM unnest(ARRAY['a', 'b']) p; }
step drop3	{ SELECT queen.drop_queue('q'); }
step sub3	{ SELECT queen.subscribe('q', 'new'); }
step maintain3	{ CALL queen.maintain(); }
step groups3	{ SELECT consumer_group FROM queen.list_groups('q') ORDER BY 1; }
step configure3	{ SELECT queen.configure('q', jsonb_build_object('max_deliveries', 8))->>'max_deliveries' AS max_deliveries; }

session consumer
step begin		{ BEGIN; CREATE TEMP TABLE taken ON COMMIT DROP AS SELECT * FROM queen.pop('q', 'g', partition => 'a'); SELECT partition, message FROM taken; }
step pop		{ SELECT partition, msg_offset, message FROM queen.pop('q', 'g', 10, max_partitions => 10, auto_ack => true); }
# the token is another one each time
step ack
{
	DO $$
	BEGIN
		PERFORM queen.ack(lease) FROM taken;
	EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', sqlstate;
	END $$;
}
step end		{ COMMIT; }
step unsub		{ SELECT queen.unsubscribe('q', 'g'); }
step look		{ SELECT q.name, max_deliveries, count(DISTINCT p.partition_id) AS partitions, sum(end_offset - base_offset + 1) AS messages FROM queen.queues q LEFT JOIN queen.log_partitions p USING (log_id) LEFT JOIN queen.log_segments USING (partition_id) GROUP BY 1, 2; }
step maintain	{ CALL queen.maintain(); }
step left		{ SELECT (SELECT count(*) FROM queen.log_dropped) AS dropped, (SELECT count(*) FROM queen.log_partitions) AS partitions, (SELECT count(*) FROM queen.log_segments) AS segments, (SELECT count(*) FROM queen.log_cursors) AS cursors, (SELECT count(*) FROM queen.log_consumers) AS consumers, (SELECT count(*) FROM queen.log_groups) AS groups; }

# a push that is in the log: the drop waits for it, and takes it along
permutation close begin1 push1 hold1 commit1 drop2 open(commit1) look maintain left
permutation close begin1 push1 hold1 commit1 purge2 open(commit1) look pop maintain left
# … also where one that came later has been committed before it
permutation close begin1 push1 hold1 commit1 push3 drop2 open(commit1) look maintain left
permutation close begin1 push1 hold1 commit1 push3 purge2 open(commit1) look maintain left
# … also in a partition that its own transaction brings to life
permutation close begin1 bear1 hold1 commit1 drop2 open(commit1) look maintain left
permutation close begin1 bear1 hold1 commit1 purge2 open(commit1) look maintain left
# … or is prepared: nobody but lock_timeout ends the wait
permutation prepare1 push3 brief2 drop2 finish1 drop2 look maintain left
permutation prepare1 brief2 purge2 undo1 purge2 look pop
# a push whose commit begins when the drop has been there: it waits, and makes a new queue
permutation begin2 drop2 push1 commit2 look pop
permutation begin2 purge2 push1 commit2 look pop
permutation begin2 conf2 drop2 push1 commit2 look pop
# … or goes where it wanted
permutation begin2 drop2 push1 rollback2 look pop
permutation begin2 purge2 push1 rollback2 look pop
permutation begin2 drop2 off1 push1 commit2 look
permutation begin2 drop2 short1 push1(*) done1 commit2 look
# a mere configuration holds up nobody
permutation begin2 conf2 push1 rollback2 look
# it has written to one partition when the drop comes, and to the next one after it: the drop waits, not the push
permutation locka drop2 push1 unlock look pop
permutation begin1 push1 drop2 commit1 look pop
# with a key in what is gone it has to be tried again
permutation begin2 drop2 key1 commit2 look key1 pop
# the calls come before, the commit after
permutation begin1 push1 begin2 drop2 commit2 commit1 look pop
# two of them, and others that change the row
permutation begin2 drop2 drop3 commit2 look
permutation begin2 drop2 drop3 rollback2 look
permutation begin2 drop2 configure3 commit2
permutation begin2 purge2 configure3 commit2 look
permutation begin2 drop2 sub3 commit2 groups3 left
permutation begin2 drop2 sub3 rollback2 groups3
# a consumer that found the queue before the drop's commit, and ends after the clean-up: that leaves what it needs of rows
permutation begin2 drop2 begin commit2 maintain3 end left maintain left
permutation begin2 purge2 begin commit2 maintain3 end left maintain left
# a statement that may have found the partitions before: nothing is deleted under it
permutation hold3 drop2 maintain left end3 maintain left
permutation hold3 purge2 maintain left end3 maintain left
# a consumer in the middle: what it has is lost with the queue
permutation begin drop2 ack end look maintain left
permutation begin purge2 ack end maintain left pop
# … or its first contact, and cleaners come before it has ended: what it has written goes with it
permutation other3 begin2 drop2 first3 commit2 maintain end3 maintain left
permutation other3 begin2 purge2 first3 commit2 maintain end3 maintain left
# … while a group that was unsubscribed before has cursors there: two cleaners are at them, and the first is not through
permutation pop unsub begin2 drop2 first3 commit2 maintain end3 maintain left
permutation pop unsub begin2 purge2 first3 commit2 maintain end3 maintain left
