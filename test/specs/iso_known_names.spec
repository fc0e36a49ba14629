# A session remembers which partition a name stands for, and the options that its pushes need. What another session, or itself,
# changes meanwhile counts from its commit on, also for a transaction that has already pushed. (What deletes a partition is done
# by hand here, so nobody sends an invalidation of its row.)
# tier: quick
setup { CREATE EXTENSION IF NOT EXISTS queen; CREATE EXTENSION IF NOT EXISTS queen_test; }
teardown { CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step rr1	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step push1	{ SELECT queen.push('q', to_jsonb(repeat('x', 3000))) IS NOT NULL AS pushed; }
step none1	{ SELECT queen.configure('q', jsonb_build_object('compression', 'none')) ->> 'compression' AS compression; }
step drop1	{ DROP EXTENSION queen; CREATE EXTENSION queen; }
step savepoint1	{ SAVEPOINT s; }
step back1	{ ROLLBACK TO s; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step begin2	{ BEGIN; }
step none2	{ SELECT queen.configure('q', jsonb_build_object('compression', 'none')) ->> 'compression' AS compression; }
step drop2	{ DROP EXTENSION queen; CREATE EXTENSION queen; }
step delete2
{
	WITH gone AS (DELETE FROM queen.log_partitions RETURNING partition_id), too AS (DELETE FROM queen.log_segments)
	INSERT INTO queen.log_starts SELECT partition_id, 9223372036854775807, now() FROM gone;
}
step commit2	{ COMMIT; }
step look2	{ SELECT msg_offset, length(message::text) FROM queen.peek('q'); }
step blobs2	{ SELECT base_offset, length(blob) > 3000 AS uncompressed FROM queen.log_segments ORDER BY base_offset; }
step ids2	{ SELECT count(*) AS partitions, count(*) FILTER (WHERE EXISTS (SELECT FROM queen.log_segments s WHERE s.partition_id = p.partition_id)) AS written FROM queen.log_partitions p; }

# the first push makes the names, the second remembers them, the third knows them
permutation push1 push1 push1 none2 push1 blobs2
permutation push1 push1 push1 begin1 push1 none2 push1 commit1 blobs2
permutation push1 push1 push1 rr1 push1 none2 push1 commit1 blobs2
permutation push1 push1 push1 begin2 none2 push1 commit2 push1 blobs2
# by itself: in the same transaction, and rolled back
permutation push1 push1 push1 begin1 none1 push1 commit1 push1 blobs2
permutation push1 push1 push1 begin1 none1 push1 rollback1 push1 blobs2
permutation push1 push1 push1 begin1 push1 savepoint1 none1 push1 back1 push1 commit1 push1 blobs2
# the partition is gone: the name is born again, and remembered anew
permutation push1 push1 push1 delete2 push1 push1 push1 look2 ids2
permutation push1 push1 push1 begin1 push1 delete2 push1 commit1 push1 look2 ids2
permutation push1 push1 push1 rr1 push1 delete2 push1 commit1 push1 look2 ids2
# all of it is gone, and made again
permutation push1 push1 push1 drop2 push1 push1 push1 look2 ids2
permutation push1 push1 push1 drop1 push1 push1 push1 look2 ids2
permutation push1 push1 push1 begin1 push1 drop1 push1 commit1 push1 look2 ids2
permutation push1 push1 push1 begin1 push1 drop1 push1 rollback1 push1 look2 ids2
permutation push1 push1 push1 begin1 savepoint1 push1 back1 drop2 push1 commit1 push1 look2 ids2
permutation push1 push1 push1 begin1 savepoint1 push1 back1 push1 drop2 commit1 push1 look2 ids2
