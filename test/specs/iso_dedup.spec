# Two sessions and the same dedup_keys: one of them pushes, the other waits for it at its commit and then drops, raises, or
# pushes where the first was rolled back.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('dedup_window', '1 h'));
	SELECT queen.create_queue('e', options => jsonb_build_object('dedup', 'error', 'dedup_window', '1 h'));
	SELECT count(queen.push(name, '0', dedup_key => 'old')) FROM (VALUES ('q'), ('e')) names(name);
}
teardown { CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
step settle	{ SELECT 'cancelled' AS s1; }
step cancel	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/s1'; }
step expire	{ UPDATE queen.log_txns SET pushed_at = pushed_at - interval '2 h'; }

session s1
step begin1	{ BEGIN; }
step rr1	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step new1	{ SELECT queen.push('q', '"s1"', dedup_key => 'new') IS NOT NULL AS pushed; }
step old1	{ SELECT queen.push('q', '"s1"', dedup_key => 'old') IS NOT NULL AS pushed; }
step e1		{ SELECT queen.push('e', '"s1"', dedup_key => 'new') IS NOT NULL AS pushed; }
step eold1	{ SELECT queen.push('e', '"s1"', dedup_key => 'old') IS NOT NULL AS pushed; }
# many keys in one order …
step many1	{ SELECT count(queen.push('q', to_jsonb(n), partition => 'p' || n % 7, dedup_key => 'k' || n)) FROM generate_series(1, 200) n; }
step hold1	{ NOTIFY gate; }
step commit1	{ COMMIT; }
step own1	{ SELECT cardinality(queen.push_many('q', ARRAY['1'], dedup_keys => ARRAY['new'], dedup_window => '1 day')); }

session s2
step short2	{ SET queen.flush_timeout = '100 ms'; }
step begin2	{ BEGIN; }
step rr2	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 2 AS snapshot; }
step new2	{ SELECT queen.push('q', '"s2"', dedup_key => 'new') IS NOT NULL AS pushed; }
step old2	{ SELECT queen.push('q', '"s2"', dedup_key => 'old') IS NOT NULL AS pushed; }
step e2		{ SELECT queen.push('e', '"s2"', dedup_key => 'new') IS NOT NULL AS pushed; }
step eold2	{ SELECT queen.push('e', '"s2"', dedup_key => 'old') IS NOT NULL AS pushed; }
# … and in the other
step many2	{ SELECT count(queen.push('q', to_jsonb(n), partition => 'p' || n % 7, dedup_key => 'k' || n)) FROM generate_series(300, 101, -1) n; }
step free2	{ SELECT queen.push('q', '"free"') IS NOT NULL AS pushed; }
step commit2	{ COMMIT; }
step done2	{ SELECT 'done' AS s2; }
teardown	{ RESET queen.flush_timeout; }

session s3
step log3	{ SELECT queue, msg_offset, message FROM (VALUES ('q'), ('e')) names(name), queen.peek(name) WHERE queue = name ORDER BY queue DESC, msg_offset; }
# a preloaded queen does not reuse the offset of an aborted push
step hole3	{ SELECT msg_offset - (msg_offset > 0 AND current_setting('shared_preload_libraries') ~ 'queen')::int AS msg_offset, message FROM queen.peek('q'); }
# a row with a blob is a run of keys
step keys3	{ SELECT sum(coalesce(length(blob) / (16 + get_byte(blob, 0)), 1)) AS keys FROM queen.log_txns; }
step many3	{ SELECT count(*), count(DISTINCT message) FROM generate_series(0, 6) p, queen.peek('q', 'p' || p, max_messages => 1000); }
step free3	{ SELECT queen.push('q', '"another key"', dedup_key => 'another') IS NOT NULL AS pushed; }

# a new key: whoever inserts it first has it when it commits …
permutation close begin1 new1 hold1 commit1 new2 free3 open(commit1) log3 keys3
# … and when it does not, the other one
permutation close begin1 new1 hold1 commit1 new2(commit1) cancel(commit1) settle hole3 keys3 open
# a bound for the wait
permutation close begin1 new1 hold1 commit1 short2 new2(*) done2 open(commit1) log3
# an expired key is taken over by one of two
permutation expire close begin1 old1 hold1 commit1 old2 open(commit1) log3 keys3
permutation expire close begin1 old1 hold1 commit1 old2(commit1) cancel(commit1) settle hole3 keys3 open
permutation expire close begin1 old1 hold1 commit1 short2 old2(*) done2 open(commit1) log3
# the calls of both came before either commit
permutation expire begin1 begin2 old1 old2 commit1 commit2 log3 keys3
permutation begin1 begin2 new1 new2 commit2 commit1 log3 keys3
# error instead of dropping
permutation begin1 begin2 e1 e2 commit1 commit2 log3 keys3
permutation expire begin1 begin2 eold1 eold2 commit1 commit2 log3 keys3
permutation close begin1 e1 hold1 commit1 e2 open(commit1) log3
# under REPEATABLE READ with snapshots older than the other's commit: no serialization failure, no duplicate
permutation rr1 rr2 new1 commit1 new2 commit2 log3 keys3
permutation expire rr1 rr2 old1 old2 commit1 commit2 log3 keys3
permutation rr1 rr2 expire old1 commit1 old2 commit2 log3 keys3
# the same keys in other orders: no deadlock, each once
permutation close begin1 many1 hold1 commit1 many2 open(commit1) many3 keys3
permutation begin1 begin2 many1 many2 commit1 commit2 many3 keys3
# a push without a key meets nobody
permutation close begin1 new1 hold1 commit1 free2 open(commit1) log3
# a key with a window of its own meets the others
permutation close begin1 own1 hold1 commit1 new2 open(commit1) log3 keys3
