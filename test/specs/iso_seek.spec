# Seeks beside leases, births, acks and pushes that run: a seek waits for the row, drops the lease, and never passes what may
# still become visible.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('lease_time', '1 h'));
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(0, 2) n;
	SELECT queen.subscribe('q', 'g');
	CREATE TABLE leases (lease uuid);
	-- the answer, or its SQLSTATE: messages hold the lease
	CREATE FUNCTION ack() RETURNS text LANGUAGE plpgsql AS $$
	BEGIN
		RETURN queen.ack((SELECT lease FROM leases))::text;
	EXCEPTION WHEN OTHERS THEN RETURN sqlstate;
	END $$;
}
teardown { DROP FUNCTION ack; DROP TABLE leases; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step pop1	{ WITH m AS MATERIALIZED (SELECT * FROM queen.pop('q', 'g', 2)), l AS (INSERT INTO leases SELECT DISTINCT lease FROM m) SELECT msg_offset, attempt FROM m; }
step ack1	{ SELECT ack(); }
step turns1	{ SELECT count(queen.release(m.lease)) FROM generate_series(1, 40) n, queen.pop('q', 'g', 1 + 0 * n) m; }
step all1	{ SELECT queen.seek_to_end('q', 'g'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step rr2	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step begin2	{ BEGIN; }
step back2	{ SELECT queen.seek('q', 'g', 0); }
step lag2	{ SELECT partition, committed, end_offset, lag, state FROM queen.lag('q', 'g'); SELECT partitions, lag, leased FROM queen.list_groups('q'); }
step one2	{ SELECT queen.seek('q', 'g', 1, 'Default'); }
step commit2	{ COMMIT; }
step rollback2	{ ROLLBACK; }

# a push that has written its segment and not ended, or is prepared
session gate
step close	{ BEGIN; SELECT queen_test_close_gate(); }
step open	{ COMMIT; }
step cancel	{ SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name LIKE '%/lower'; }
step settle	{ SELECT 'cancelled' AS lower; }
session lower
step low	{ BEGIN; SELECT queen.push('q', '"low"') IS NOT NULL AS pushed; NOTIFY gate; }
step lowcommit	{ COMMIT; }
step prepare	{ BEGIN; SELECT queen.push('q', '"low"') IS NOT NULL AS pushed; PREPARE TRANSACTION 'queen iso_seek'; }
step finish	{ COMMIT PREPARED 'queen iso_seek'; }
step undo	{ ROLLBACK PREPARED 'queen iso_seek'; }
session higher
step high	{ SELECT queen.push('q', '"high"') IS NOT NULL AS pushed; }

session reader
step end	{ SELECT queen.seek_to_end('q', 'g'); }
step far	{ SELECT queen.seek('q', 'g', 1000, 'Default'); }
step behind	{ SELECT queen.seek('q', 'g', 4, 'Default'); }
step late	{ SELECT queen.seek_to_time('q', 'g', 'infinity'); }
step highest	{ SELECT queen.seek_to_time('q', 'g', (SELECT max(created_at) FROM queen.log_segments), allow_gap => true); }
# another group has passed all that there is
step other	{ DO $$ BEGIN PERFORM queen.subscribe('q', 'other'); END $$; SELECT count(*) FROM queen.pop('q', 'other', 10, auto_ack => true); }
step row	{ SELECT name, committed, lease IS NOT NULL AS leased FROM queen.log_cursors JOIN queen.log_groups USING (group_id) ORDER BY 1; }
step pop	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'g', 10, auto_ack => true); }

# a lease that is committed is dropped at once
permutation pop1 back2 ack1 pop
# the transaction that holds the row is waited for: its lease is dropped, or never was
permutation begin1 pop1 commit1 begin1 ack1 back2 commit1 row pop
permutation pop1 begin1 ack1 one2 rollback1 ack1 row
# … and the end is where it is then
permutation pop1 begin1 ack1 end high commit1 row
# … at the cursor's birth
permutation begin1 pop1 one2 commit1 ack1 row
permutation begin1 pop1 one2 rollback1 row pop
# … also with an old snapshot, and over the era's moves
permutation rr2 turns1 one2 commit2 row
permutation pop1 rr2 begin1 ack1 one2 commit1 commit2 row
# what is shown is as of now, too
permutation rr2 turns1 pop1 high lag2 commit2
# an ack waits for a seek: lost, unless that is rolled back
permutation pop1 begin2 back2 ack1 commit2 row
permutation pop1 begin2 back2 ack1 rollback2 row
# two seeks
permutation begin1 all1 back2 commit1 row
permutation begin1 all1 back2 rollback1 row
# past a push that runs: every kind of seek stands before it, and gets it when it commits
permutation close low lowcommit high end open(lowcommit) pop
permutation close low lowcommit high far open(lowcommit) pop
permutation close low lowcommit high behind open(lowcommit) pop
permutation close low lowcommit high late open(lowcommit) pop
permutation close low lowcommit high highest row open(lowcommit) pop
permutation close low lowcommit high end cancel(lowcommit) settle pop open
# where a cursor has been there is nothing to look for
permutation other close low lowcommit high end row open(lowcommit) pop
# past a prepared one
permutation prepare high end row finish pop
permutation prepare high far undo row pop
