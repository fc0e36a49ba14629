# Two consumers of a group at one partition, a pop that races a push, and several calls in one transaction.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	-- a preloaded queen counts a delivery that was rolled back
	CREATE FUNCTION counted() RETURNS int RETURN (current_setting('shared_preload_libraries') ~ 'queen')::int;
	DO $$ BEGIN PERFORM queen.create_queue('q', options => jsonb_build_object('retry_delay', 0, 'lease_time', '1 h')); END $$;
	DO $$ BEGIN PERFORM queen.subscribe('q', 'g'), queen.subscribe('q', 'other'); END $$;
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(1, 4) n;
}
# the group and its cursor are there
setup { SELECT count(*) FROM queen.pop('q', 'g', auto_ack => true); }
teardown { DROP FUNCTION counted; CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }

session s1
step begin1	{ BEGIN; }
step pop1	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'g', 2); }
step auto1	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'g', 1, auto_ack => true); }
step push1	{ SELECT queen.push('q', '"new"') IS NOT NULL AS pushed; }
step hold1	{ NOTIFY gate; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }
step sp1	{ SAVEPOINT a; }
step to1	{ ROLLBACK TO a; }
# several in one statement
step every1	{ SELECT n, m.msg_offset FROM generate_series(1, 5) n LEFT JOIN LATERAL queen.pop('q', 'g', 1 + n * 0, auto_ack => true) m ON true ORDER BY n; }

session s2
step pop2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'g', 10); }
step auto2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'g', 10, auto_ack => true); }
# after a rollback all three come again, or the first alone if it was counted
step repop2	{ SELECT min(msg_offset), max(attempt) - counted() AS attempt, count(*) = 3 - 2 * counted() AS all_or_alone FROM queen.pop('q', 'g', 10); }
step reauto2	{ SELECT min(msg_offset), max(attempt) - counted() AS attempt, count(*) = 3 - 2 * counted() AS all_or_alone FROM queen.pop('q', 'g', 10, auto_ack => true); }
step other2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'other', 10, auto_ack => true); }

# one gets it, the other nothing; none waits
permutation begin1 pop1 pop2 commit1 pop2
permutation begin1 pop1 pop2 rollback1 repop2
permutation begin1 auto1 auto2 commit1 auto2
permutation begin1 auto1 auto2 rollback1 reauto2
# groups do not know of each other
permutation begin1 pop1 other2 commit1
# a savepoint gives the lease back
permutation begin1 sp1 pop1 pop2 to1 repop2 commit1
# twice in one transaction: own leases are skipped, own progress counts
permutation begin1 pop1 pop1 commit1
permutation begin1 auto1 auto1 pop1 commit1 pop2
permutation every1 auto2
# pop races push: before the flush, behind it, after the commit
permutation auto2 begin1 push1 auto2 commit1 auto2
permutation auto2 close begin1 push1 hold1 commit1 auto2 open(commit1) auto2
# pop and push in one transaction: the own push is not consumed before it is committed
permutation begin1 push1 auto1 auto1 auto1 auto1 commit1 auto2
