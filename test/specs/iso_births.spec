# Two sessions bring the same queue or partition to life: the second waits at its commit for the first's end, and then uses
# what it made, or makes it itself.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT count(queen.push('known', '0', partition => 'p'));
}
teardown { CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
# settle is not launched before the cancelled one has ended
step settle	{ SELECT 'cancelled' AS s1; }
step cancel	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/s1'; }

session s1
step begin1	{ BEGIN; }
step queue1	{ SELECT queen.push('new', '"s1"') IS NOT NULL AS pushed; }
step part1	{ SELECT queen.push('known', '"s1"', partition => 'new') IS NOT NULL AS pushed; }
step hold1	{ NOTIFY gate; }
step create1	{ SELECT queen.create_queue('new', options => jsonb_build_object('max_deliveries', 7)); }
step createm1	{ SELECT queen.create_queue('m'); }
step pushn1	{ SELECT count(queen.push('n' || n, '"s1"')) FROM generate_series(1, 20) n; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step short2	{ SET queen.flush_timeout = '100 ms'; }
step begin2	{ BEGIN; }
step queue2	{ SELECT queen.push('new', '"s2"') IS NOT NULL AS pushed; }
step part2	{ SELECT queen.push('known', '"s2"', partition => 'new') IS NOT NULL AS pushed; }
step pushnm2	{ SELECT count(queen.push(name, '"s2"')) FROM (SELECT 'n' || n FROM generate_series(20, 1, -1) n UNION ALL VALUES ('m')) names(name); }
step create2	{ SELECT queen.create_queue('new'); }
step commit2	{ COMMIT; }
# what the client learns of a timeout at its commit
step state2
{
	DO $$
	BEGIN
		PERFORM queen.create_queue('new');
	EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', sqlstate;
	END $$;
}
# not launched before the step before it has ended
step done2	{ SELECT 'done' AS s2; }
teardown	{ RESET queen.flush_timeout; }

session s3
step pop3	{ SELECT partition, msg_offset, message FROM queen.pop('new', auto_ack => true); }
step push3	{ SELECT queen.push('known', '"s3"', partition => 'p') IS NOT NULL AS pushed; }
step lookn	{ SELECT left(queues.name, 1) AS names, count(*) AS queues, sum(end_offset - base_offset + 1) AS messages FROM queen.queues JOIN queen.log_partitions USING (log_id) JOIN queen.log_segments USING (partition_id) WHERE queues.name ~ '^[mn]' GROUP BY 1 ORDER BY 1; }
step look
{
	SELECT q.name, count(DISTINCT q.queue_id) AS queues, count(DISTINCT p.partition_id) AS partitions, sum(s.end_offset - s.base_offset + 1) AS messages, max(q.max_deliveries) AS max_deliveries
	FROM queen.queues q LEFT JOIN queen.log_partitions p USING (log_id) LEFT JOIN queen.log_segments s USING (partition_id)
	GROUP BY 1 ORDER BY 1;
}

permutation close begin1 queue1 hold1 commit1 pop3 queue2 push3 open(commit1) look
permutation close begin1 queue1 hold1 commit1 queue2(commit1) cancel(commit1) settle look open
permutation close begin1 part1 hold1 commit1 part2 push3 open(commit1) look
permutation close begin1 part1 hold1 commit1 part2(commit1) cancel(commit1) settle look open
# made by create_queue in a transaction that stays open
permutation begin1 create1 queue2 commit1 look
permutation begin1 create1 queue2 rollback1 look
permutation begin1 create1 create2 commit1 look
permutation begin1 create1 short2 queue2(*) state2(*) done2 look commit1 queue2 look
permutation close begin1 part1 hold1 commit1 short2 part2(*) done2 open(commit1) part2 look
# births go by name, whatever the order of the pushes: no deadlock with a transaction that has made "m" and pushes to "n…"
permutation begin1 createm1 pushn1 begin2 pushnm2 commit2 commit1 lookn
