# A partition whose segments are deleted goes on behind what was deleted, also for a transaction whose snapshot is older
# than the deletion. (What retention will do is done by hand here.)
# tier: quick
setup { CREATE EXTENSION IF NOT EXISTS queen; CREATE EXTENSION IF NOT EXISTS queen_test; }
setup { SELECT count(*) FROM queen.push_batch('q', '[1, 2, 3]'); }
teardown { CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step rr1	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM queen.log_segments; }
step ser1	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM queen.log_segments; }
step push1	{ SELECT queen.push('q', '"s1"') IS NOT NULL AS pushed; }
step commit1	{ COMMIT; }

session s2
step delete2
{
	WITH gone AS (DELETE FROM queen.log_segments RETURNING *)
	INSERT INTO queen.log_starts SELECT partition_id, max(end_offset) + 1, max(created_at) + interval '1 h' FROM gone GROUP BY 1;
}
step look2	{ SELECT msg_offset, message, (SELECT min(created_at) FROM queen.log_segments) > now() + interval '50 min' AS not_before FROM queen.peek('q'); }
step pop2	{ SELECT msg_offset, message FROM queen.pop('q', max_messages => 10, auto_ack => true); }
step push2	{ SELECT queen.push('q', '"s2"') IS NOT NULL AS pushed; }

permutation begin1 push1 delete2 commit1 look2 pop2 push2 look2 pop2
permutation rr1 push1 delete2 commit1 look2 pop2 push2 look2 pop2
permutation ser1 delete2 push1 commit1 look2 pop2 push2 look2 pop2
