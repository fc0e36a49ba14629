# queen.skip beside an open consumer, and which transactions queen.erase does not wait for.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.subscribe('q', 'default') FROM queen.create_queue('q', options => jsonb_build_object('retry_delay', 0));
	SELECT count(*) FROM queen.push_batch('q', '["x", "a", "b"]', 'a');
}
setup { SELECT count(*) FROM queen.push_batch('q', '["y", "z"]', 'b'); }
teardown { CALL queen_test_reset(); }

session s1
step begin1		{ BEGIN; }
step take1		{ SELECT message FROM queen.pop('q', partition => 'a', auto_ack => true); }
step bury1		{ SELECT message, queen.nack(lease, dead => true) FROM queen.pop('q', partition => 'a'); }
step retry1		{ SELECT message, queen.nack(lease, delay => '1 day', error => 'about x') FROM queen.pop('q', partition => 'a'); }
step peek1		{ SELECT message FROM queen.peek('q', 'b'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step skip2		{ SELECT queen.skip('q', 'default', 'a'); }
step dead2		{ SELECT message FROM queen.search_dead('q'); }
step x2			{ CALL queen.erase('q', containing => '"x"'); }
step y2			{ CALL queen.erase('q', containing => '"y"'); }
step both2		{ CALL queen.erase('q', matching => '$ == "a" || $ == "z"'); }
step errors2	{ SELECT count(last_error) FROM queen.log_cursors; }

session s3
step cancel3	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND cardinality(pg_blocking_pids(pid)) > 0; }

# skip spares the next message if the consumer completes its own, with a new cursor and an old one; after a rollback it buries that one
permutation begin1 take1 skip2 commit1 begin1 take1 skip2 commit1 begin1 take1 skip2 rollback1 dead2
# erase does not wait in a partition in which only an earlier call erased, nor for a dead letter that it does not select.
# Where it waits, the other partitions are done.
permutation x2 begin1 bury1 y2 rollback1 begin1 take1 both2 peek1 commit1
# it does wait for the error that a cancelled call has left behind
permutation begin1 retry1 x2(cancel3) cancel3 y2 commit1 errors2
