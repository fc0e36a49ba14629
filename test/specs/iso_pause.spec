# A pause counts from its commit on; it waits for whoever changes the row, and no pop waits for it.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('lease_time', '1 h'));
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(0, 5) n;
	CREATE TABLE leases (lease uuid);
}
setup { SELECT queen.subscribe('q', 'g'); }
teardown { DROP TABLE leases; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step group1	{ SELECT queen.pause('q', 'g'); }
step queue1	{ SELECT queen.pause('q'); }
step pop1	{ SELECT msg_offset FROM queen.pop('q', 'g', auto_ack => true); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step begin2	{ BEGIN; }
step pop2	{ SELECT msg_offset FROM queen.pop('q', 'g', auto_ack => true); }
step lease2	{ INSERT INTO leases SELECT lease FROM queen.pop('q', 'g'); }
step ack2	{ SELECT queen.ack(lease) FROM leases; }
step commit2	{ COMMIT; }

session s3
step group3	{ SELECT queen.pause('q', 'g'); }
step queue3	{ SELECT queen.pause('q'); }
step resume3	{ SELECT queen.resume('q', 'g'); }
step options3	{ SELECT queen.configure('q', jsonb_build_object('max_deliveries', 7)) -> 'max_deliveries' AS max_deliveries; }
# a minute has passed since the last pop that was noted
step idle	{ UPDATE queen.log_groups SET active_at = active_at - interval '1 hour'; }
step seen	{ SELECT active_at > created_at - interval '1 minute' AS active, paused FROM queen.list_groups('q'); }
step row	{ SELECT paused, max_deliveries FROM queen.queues; }

# a group, a queue: until the commit they give, then no more; what is leased is acknowledged
permutation begin1 group1 pop2 lease2 commit1 pop2 ack2 pop2 resume3 pop2
permutation begin1 queue1 pop2 lease2 commit1 pop2 ack2 pop2
permutation begin1 group1 pop2 rollback1 pop2
# a transaction that pops sees a pause that commits meanwhile
permutation begin2 pop2 group1 pop2 commit2
# two pauses, a pause and options: none is lost
permutation begin1 group1 group3 commit1 seen
permutation begin1 group1 group3 rollback1 seen
permutation begin1 queue1 queue3 commit1 row
permutation begin1 queue1 options3 commit1 row
# the time of the last pop: noted by one of two, none waits; nor for a pause that runs
permutation idle seen pop2 seen
permutation idle begin1 pop1 pop2 seen commit1 seen
permutation idle begin1 group1 pop2 seen commit1 seen
# a pause waits for the pop that notes it
permutation idle begin1 pop1 group3 commit1 seen
