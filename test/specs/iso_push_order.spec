# Pushers of the same two partitions, in opposite order, each in one transaction: nobody waits for anybody's end, nothing
# is lost, and offsets follow the order of the commits' flushes, in every isolation level.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT count(queen.push('q', '"first"', partition => p)) FROM unnest(ARRAY['a', 'b']) p;
}
teardown { CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }

session s1
step begin1	{ BEGIN; }
step rr1	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step ser1	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS snapshot; }
step push1	{ SELECT queen.push('q', '"s1"', partition => p) IS NOT NULL AS pushed FROM unnest(ARRAY['a', 'b']) WITH ORDINALITY u(p, n) ORDER BY n; }
step hold1	{ NOTIFY gate; }
step commit1	{ COMMIT; }

session s2
step begin2	{ BEGIN; }
step rr2	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step push2	{ SELECT queen.push('q', '"s2"', partition => p) IS NOT NULL AS pushed FROM unnest(ARRAY['b', 'a']) WITH ORDINALITY u(p, n) ORDER BY n; }
step hold2	{ NOTIFY gate; }
step commit2	{ COMMIT; }
step alone2	{ SELECT queen.push('q', '"s2 alone"', partition => 'a') IS NOT NULL AS pushed; }

session reader
step look	{ SELECT partition, msg_offset, message FROM queen.peek('q', 'a') UNION ALL SELECT partition, msg_offset, message FROM queen.peek('q', 'b'); }

# both transactions open at once
permutation begin1 begin2 push1 push2 commit2 commit1 look
# the first has written everything and is not committed: the second passes
permutation close begin1 begin2 push1 push2 hold1 commit1 commit2 look open(commit1) look
# both are held behind their flush
permutation close begin1 begin2 push1 push2 hold1 hold2 commit2 commit1 open(commit1,commit2) look
# snapshots older than what others have pushed since, committed or running
permutation rr1 push2 push1 commit1 look
permutation ser1 push2 push1 commit1 look
permutation close rr2 begin1 push1 hold1 commit1 alone2 push2 commit2 open(commit1) look
# a session that has pushed and committed before is no different: nothing is written before the commit
permutation push1 begin1 push1 push2 look commit1 look
