# A push that got a lower offset commits after one that got a higher: a reader delivers nothing behind the one that runs,
# then both in order. When the lower one aborts, the reader steps over its hole.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.subscribe('q', 'late'), queen.subscribe('q', 'fresh');
	SELECT count(queen.push('q', '0'));
}
setup { SELECT count(*) FROM queen.pop('q', 'late', auto_ack => true); }
teardown { CALL queen_test_reset(); }

session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
step cancel	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/lower'; }
# not launched before the cancelled one has ended
step settle	{ SELECT 'cancelled' AS lower; }

session lower
step low	{ BEGIN; SELECT queen.push('q', '"low"') IS NOT NULL AS pushed; NOTIFY gate; }
step lowcommit	{ COMMIT; }

session higher
step high	{ SELECT queen.push('q', '"high"') IS NOT NULL AS pushed; }

session reader
# a group that has consumed all up to the gap, and one that has consumed nothing
step late	{ SELECT msg_offset, message FROM queen.pop('q', 'late', 10, auto_ack => true); }
step fresh	{ SELECT msg_offset, message FROM queen.pop('q', 'fresh', 10, auto_ack => true); }
step rr	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step commit	{ COMMIT; }
step reused
{
	SELECT reader, msg_offset - (msg_offset > 0 AND current_setting('shared_preload_libraries') ~ 'queen')::int AS msg_offset, message
	FROM (SELECT 'late', * FROM queen.pop('q', 'late', 10, auto_ack => true)
		UNION ALL SELECT 'fresh', * FROM queen.pop('q', 'fresh', 10, auto_ack => true)
		UNION ALL SELECT 'peek', * FROM queen.peek('q')) m (reader);
}
step peek	{ SELECT msg_offset, message FROM queen.peek('q'); }

permutation close low lowcommit high late fresh peek open(lowcommit) late fresh peek late fresh
# at the tail: an answer "empty" would be wrong as well, but only the one after it counts
permutation close low lowcommit late open(lowcommit) late
permutation close low lowcommit high late cancel(lowcommit) settle late fresh peek open
# the abort leaves a tail, which the next push uses again unless queen is preloaded
permutation close low lowcommit late cancel(lowcommit) settle late high reused open
# a reader whose transaction has an old snapshot looks with a new one
permutation rr high peek commit
permutation close low lowcommit rr high peek open(lowcommit) peek commit
