# A group is deleted while it is used: nothing is resurrected, nobody waits for nothing, and no cursor is left behind.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('lease_time', '1 h'));
	SELECT count(queen.push('q', to_jsonb(n), 'a')) FROM generate_series(0, 2) n;
	SELECT count(queen.push('q', to_jsonb(n), 'b')) FROM generate_series(0, 2) n;
	SELECT queen.subscribe('q', 'g');
	-- statements of autovacuum may delay it
	CREATE PROCEDURE clean() LANGUAGE plpgsql AS $$
	BEGIN
		FOR i IN 1..100 LOOP
			COMMIT;
			EXIT WHEN queen_test_retired_groups_step();
			PERFORM pg_sleep(0.1);
		END LOOP;
	END $$;
	CREATE TABLE leases (lease uuid);
	CREATE FUNCTION ack() RETURNS text LANGUAGE plpgsql AS $$
	BEGIN
		RETURN queen.ack((SELECT lease FROM leases))::text;
	EXCEPTION WHEN OTHERS THEN RETURN sqlstate;
	END $$;
}
teardown { DROP FUNCTION ack; DROP PROCEDURE clean; DROP TABLE leases; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step pop1	{ WITH m AS MATERIALIZED (SELECT * FROM queen.pop('q', 'g', 2, 'a')), l AS (INSERT INTO leases SELECT DISTINCT lease FROM m) SELECT msg_offset, attempt FROM m; }
step ack1	{ SELECT ack(); }
step seek1	{ SELECT queen.seek_to_end('q', 'g'); }
step pause1	{ SELECT queen.pause('q', 'g'); }
step purge1	{ SELECT queen.purge_queue('q'); }
step push1	{ SELECT queen.push('q', '"new"', 'a') IS NOT NULL AS pushed; }
step gone1	{ SELECT queen.unsubscribe('q', 'g'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step begin2	{ BEGIN; }
step gone2	{ SELECT queen.unsubscribe('q', 'g'); }
step again2	{ SELECT queen.subscribe('q', 'g', 'latest'); }
step commit2	{ COMMIT; }
step pop2	{ SELECT partition, msg_offset, attempt FROM queen.pop('q', 'g', 10, max_partitions => 2); }

# whoever opens the cursors waits, with its group found
session admin
step lock	{ BEGIN; LOCK TABLE queen.log_consumers; }
step unlock	{ COMMIT; }

session cleaner
step clean	{ CALL clean(); }
step early	{ SELECT queen_test_retired_groups_step() AS something; }
step rows
{
	SELECT (SELECT count(*) FROM queen.log_groups) AS groups, (SELECT count(*) FROM queen.log_retired_groups) AS retired,
		count(*) FILTER (WHERE name IS NULL) AS orphans, count(*) FILTER (WHERE name = 'g') AS cursors, count(*) FILTER (WHERE c.era IS NULL) AS stateless
	FROM queen.log_consumers i LEFT JOIN queen.log_cursors c USING (partition_id, group_id) LEFT JOIN queen.log_groups g USING (group_id);
}

# in the middle of a pop's statement: what it took is lost, and cleaned when it has ended, not before
permutation lock pop1 gone2 early unlock ack1 rows clean rows early
permutation lock pop1 gone2 again2 early unlock ack1 rows pop2 clean rows
# … whose transaction goes on: younger than the deletion, so only the birth that runs says so
permutation lock begin1 pop1 gone2 unlock early rows commit1 clean rows
permutation lock begin1 pop1 gone2 unlock early rollback1 clean rows
# in the middle of a seek
permutation lock seek1 gone2 early unlock rows clean rows
# while a transaction has popped: an ack of it is lost, the group is another one for the next pop
permutation begin1 pop1 gone2 ack1 commit1 clean rows
permutation begin1 pop1 gone2 pop2 early rollback1 clean rows
# while it is paused or deleted by another transaction
permutation begin1 pause1 gone2 commit1 rows
permutation begin1 gone1 gone2 commit1 rows
permutation begin1 gone1 gone2 rollback1 clean rows
# a pop goes on while the deletion runs
permutation begin1 gone1 pop2 commit1 pop2 clean rows
# it waits for a purge, and what is made before its commit is in another log than it has found first
permutation begin1 purge1 begin2 gone2 commit1 push1 pop1 commit2 clean rows
