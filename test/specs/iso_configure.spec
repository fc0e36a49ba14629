# Options that two sessions change: the second waits and merges into what the first left. Nobody else waits.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(1, 3) n;
}
teardown { CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step conf1	{ SELECT o ->> 'lease_time' AS lease_time, o ->> 'max_deliveries' AS max_deliveries, o ->> 'compression' AS compression FROM queen.configure('q', jsonb_build_object('max_deliveries', 3)) o; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step rr2	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step conf2	{ SELECT o ->> 'lease_time' AS lease_time, o ->> 'max_deliveries' AS max_deliveries, o ->> 'compression' AS compression FROM queen.configure('q', jsonb_build_object('lease_time', '10 s')) o; }
step create2	{ SELECT queen.create_queue('q', options => jsonb_build_object('compression', 'none')); }
step commit2	{ COMMIT; }

session s3
step push3	{ SELECT queen.push('q', '4') IS NOT NULL AS pushed; }
step pop3	{ SELECT msg_offset FROM queen.pop('q', auto_ack => true); }
step list	{ SELECT queue, (SELECT count(*) FROM queen.list_partitions(l.queue)) AS partitions, o ->> 'lease_time' AS lease_time, o ->> 'max_deliveries' AS max_deliveries, o ->> 'compression' AS compression FROM queen.describe_queues() l(queue, kind, paused, o); }

permutation begin1 conf1 conf2 commit1 list
permutation begin1 conf1 conf2 rollback1 list
permutation begin1 conf1 create2 commit1 list
permutation begin1 conf1 push3 pop3 list commit1 list
permutation rr2 conf1 conf2 commit2 list
permutation rr2 begin1 conf1 conf2 commit1 commit2 list
