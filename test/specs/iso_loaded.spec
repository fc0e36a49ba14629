# Segments that SQL writes, as a restore's COPY does, beside pushes: a push waits for them and goes behind them, and whoever
# writes them waits for the pushes that run.
# tier: quick
setup { CREATE EXTENSION IF NOT EXISTS queen; CREATE EXTENSION IF NOT EXISTS queen_test; }
setup { SELECT count(*) FROM queen.push_batch('q', '[1, 2]'); }
teardown { CALL queen_test_reset(); }

# The rows come once the gate is open, long after the statement began.
session gate
step close	{ SELECT pg_advisory_lock(1); }
step open	{ SELECT pg_advisory_unlock(1); }

session load
step load
{
	INSERT INTO queen.log_segments SELECT partition_id, 10, 11, created_at, blob
	FROM (SELECT pg_advisory_xact_lock(1)) l, (SELECT * FROM queen.log_segments WHERE base_offset = 0) s;
}

session push
step begin	{ BEGIN; }
step push	{ SELECT queen.push('q', '3') IS NOT NULL AS pushed; }
step commit	{ COMMIT; }
step log	{ SELECT base_offset, end_offset FROM queen.log_segments ORDER BY 1; }

permutation load push log
permutation close load push(load) open push log
permutation begin push load commit log push log
