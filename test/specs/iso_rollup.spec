# Counts of work queues: who is held up by whom. A commit waits behind the gate with its counts written, as one waits for its fsync.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', 'work'), queen.create_queue('r', 'work');
	CREATE FUNCTION put(n int, priority text DEFAULT 'medium') RETURNS bigint LANGUAGE sql AS
		$$ SELECT count(*) FROM queen.enqueue_batch('q', to_jsonb(array_fill(1, ARRAY[n])), priority) $$;
	CREATE FUNCTION take(n int) RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM queen.dequeue('q', n, '1 h') $$;
	CREATE VIEW counted AS
		SELECT priority, sum(ready_count) AS ready, sum(in_flight_count) AS in_flight, (SELECT count(*) FROM queen_internal.rollup_drift()) AS wrong
		FROM queen.queue_priority_state_shard GROUP BY priority ORDER BY priority;
}
teardown { DROP VIEW counted; DROP FUNCTION put, take; CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
step counted	{ SELECT * FROM counted; }
step kill	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/s1'; }

session s1
step begin1	{ BEGIN; }
step put1	{ SELECT put(2); }
step high1	{ SELECT put(1, 'high'); }
step low1	{ SELECT put(1, 'low'); }
step take1	{ SELECT take(1); }
step truncate1	{ TRUNCATE queen.messages; }
step rebuild1	{ SELECT queen.rollup_rebuild('q'); }
step all1	{ SELECT queen.rollup_rebuild(); }
step hold1	{ NOTIFY gate; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step short2	{ SET queen.flush_timeout = '100 ms'; }
step begin2	{ BEGIN; }
step rr2	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step put2	{ SELECT put(3); }
step high2	{ SELECT put(1, 'high'); }
step low2	{ SELECT put(1, 'low'); }
step take2	{ SELECT take(2); }
step rebuild2	{ SELECT queen.rollup_rebuild('q'); }
step other2	{ SELECT queen.rollup_rebuild('r'); }
step all2	{ SELECT queen.rollup_rebuild(); }
step truncate2	{ TRUNCATE queen.messages; }
step collect2	{ SELECT queen.collect() IS NOT NULL AS collected; }
step drift2	{ SELECT count(*) AS wrong FROM queen_internal.rollup_drift(); }
# not launched before the step before it has ended
step done2	{ }
step commit2	{ COMMIT; }
teardown	{ RESET queen.flush_timeout; }

session s3
step all3	{ SELECT put(1, 'high'), put(1), put(1, 'low'); }
step begin3	{ BEGIN; }
step put3	{ SELECT put(1); }
step hold3	{ NOTIFY gate; }
step commit3	{ COMMIT; }

session owner
step drift	{ UPDATE queen.queue_priority_state_shard SET ready_count = ready_count + 5; }

# an open transaction holds up nobody, with whatever it has done
permutation begin1 put1 high1 take1 put2 high2 take2 counted commit1 counted
permutation put1 begin1 take1 take2 counted rollback1 counted
permutation begin1 put1 put2 rollback1 counted
# one that commits is waited for by who changes the same shard …
permutation put2 close begin1 put1 hold1 commit1 put2 open counted
permutation put2 close begin1 put1 hold1 commit1 rr2 put2 commit2 open counted
# … also while the row is being born …
permutation close begin1 put1 hold1 commit1 put2 open counted
permutation close begin1 put1 hold1 commit1 put2(commit1) kill(commit1) open counted
# … and nobody else
permutation put2 close begin1 put1 hold1 commit1 high2 open counted
# for so long, and no longer
permutation put2 short2 close begin1 put1 hold1 commit1 put2(*) done2 open counted
# whatever the order of the calls, shards are locked in one order: s1 waits for s3 with what s2 wants, which has nothing yet that s1 will want
permutation all3 close begin3 put3 hold3 commit3 begin1 high1 put1 low1 begin2 low2 high2 commit1 commit2 open counted
# two that mend, one after the other, and beside who goes on
permutation put2 drift begin1 rebuild1 put2 rebuild2 commit1 counted
permutation put2 begin1 put1 drift rebuild2 commit1 counted
# … of two queues at the same time; but who mends all waits for who mends one, and the other way
permutation put2 drift begin1 rebuild1 other2 all2 commit1 counted
permutation put2 drift begin1 all1 other2 commit1 counted
# … and not beside a TRUNCATE
permutation put2 drift begin1 rebuild1 truncate2 commit1 counted
# who compares counts with messages waits for one, and sees both as it has left them
permutation put2 begin1 truncate1 collect2 commit1 counted
permutation put2 begin1 truncate1 drift2 commit1
permutation put2 begin1 truncate1 rr2 drift2 commit1 commit2
