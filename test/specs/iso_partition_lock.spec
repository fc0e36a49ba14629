# The lock of a partition orders its pushers, is given back before the commit, and is nobody else's business.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT count(queen.push('q', '0', partition => p)) FROM unnest(ARRAY['a', 'b']) p;
}
teardown { CALL queen_test_reset(); }

session locker
step locka	{ BEGIN; SELECT queen_test_lock_partition(partition_id) FROM queen.log_partitions WHERE name = 'a'; }
step lockb	{ BEGIN; SELECT queen_test_lock_partition(partition_id) FROM queen.log_partitions WHERE name = 'b'; }
step unlock	{ COMMIT; }

session s1
step push1	{ SELECT count(queen.push('q', '"s1"', partition => p)) FROM unnest(ARRAY['b', 'a']) p; }
step short1	{ SET queen.flush_timeout = '100 ms'; }
# the client's own limits do not count at a commit
step limits1	{ SET lock_timeout = '100 ms'; }
step done1	{ SELECT 'done' AS s1; }
teardown	{ RESET queen.flush_timeout; RESET lock_timeout; }

session s2
step pusha2	{ SELECT queen.push('q', '"s2"', partition => 'a') IS NOT NULL AS pushed; }

session s3
step pushb3	{ SELECT queen.push('q', '"s3"', partition => 'b') IS NOT NULL AS pushed; }

session reader
step pop	{ SELECT partition, msg_offset, message FROM queen.pop('q', max_messages => 10, max_partitions => 2, auto_ack => true); }
step sleep	{ SELECT pg_sleep(0.3); }

# whoever appends waits for the lock, whoever reads does not; another partition is not concerned
permutation locka pusha2 pushb3 pop unlock pop
# waiting for b a transaction has written a, and given its lock back; its message is not passed
permutation lockb push1 pusha2 pop unlock pop
# the wait is bounded by flush_timeout alone
permutation locka short1 push1(*) done1 unlock push1 pop
permutation locka limits1 push1 sleep unlock pop
