# Who has taken messages in a transaction that does not end is seen, with his pid: at the first contact of a group with a partition, and later.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT count(queen.push('q', to_jsonb(n), partition => 'p')) FROM generate_series(1, 3) n;
	SELECT count(queen.enqueue('jobs', to_jsonb(n))) FROM generate_series(1, 5) n;
}
teardown { CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step pop1	{ SELECT msg_offset FROM queen.pop('q', 'g', auto_ack => true); }
step lease1	{ SELECT msg_offset FROM queen.pop('q', 'g', lease_time => '1 h'); }
step dequeue1	{ SAVEPOINT a; SELECT count(*) FROM queen.dequeue('jobs', 2, '1 h'); }
step work1	{ SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs', 1, '1 h'); }
step commit1	{ COMMIT; }

session s2
step blocked
{
	SELECT b.partition, b.consumer_group, b.msg_offset, b.reason, a.application_name LIKE '%s1' AS by_s1, b.blocking_since = a.xact_start AS since
	FROM queen.pg_stat_queen_blocked b LEFT JOIN pg_stat_activity a ON a.pid = b.blocking_pid;
}

permutation begin1 pop1 blocked commit1 blocked begin1 pop1 blocked commit1 blocked
permutation begin1 lease1 blocked commit1 blocked
# a work queue has one row for the transaction
permutation begin1 work1 blocked dequeue1 blocked commit1 blocked
