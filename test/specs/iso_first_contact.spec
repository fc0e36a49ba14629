# First contact of consumers with a partition: one gets it, the others nothing, none waits;
# when the first rolls back the next one does it.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	-- a preloaded queen counts a delivery that was rolled back
	CREATE FUNCTION counted() RETURNS int RETURN (current_setting('shared_preload_libraries') ~ 'queen')::int;
	DO $$ BEGIN PERFORM queen.create_queue('q', options => jsonb_build_object('retry_delay', 0, 'lease_time', '1 h')); END $$;
	SELECT count(queen.push('q', to_jsonb(n), partition => 'p')) FROM generate_series(1, 2) n;
	SELECT count(queen.push('q', '"x"', partition => 'x'));
}
# the group "known" has met partition x only
setup { SELECT count(*) FROM queen.pop('q', 'known', partition => 'x', auto_ack => true); }
teardown { DROP FUNCTION counted; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step pop1	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'known', partition => 'p'); }
step new1	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'new', partition => 'p'); }
step auto1	{ SELECT count(m) FROM generate_series(1, 2) n, queen.pop('q', 'known', 1 + n * 0, partition => 'p', auto_ack => true) m; }
# over an era's move, so that era 0 is free for another row
step beats1	{ SELECT count(queen.extend(m.lease)) FROM queen.pop('q', 'known', partition => 'p') m, generate_series(1, 40); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step pop2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'known', partition => 'p'); }
step auto2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'known', partition => 'p', auto_ack => true); }
step new2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'new', partition => 'p'); }
step repop2	{ SELECT msg_offset, message, attempt - counted() AS attempt FROM queen.pop('q', 'known', partition => 'p'); }
step reauto2	{ SELECT msg_offset, message, attempt - counted() AS attempt FROM queen.pop('q', 'known', partition => 'p', auto_ack => true); }
step renew2	{ SELECT msg_offset, message, attempt - counted() AS attempt FROM queen.pop('q', 'new', partition => 'p'); }
step newx2	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'new', partition => 'x'); }

session s3
step begin3	{ BEGIN; }
step pop3	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'known', partition => 'p'); }
step new3	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'new', partition => 'p'); }
step repop3	{ SELECT msg_offset, message, attempt - counted() AS attempt FROM queen.pop('q', 'known', partition => 'p'); }
step alone3	{ SELECT queen.unsubscribe('q', 'known'); }
step commit3	{ COMMIT; }
step rows
{
	SELECT g.name, count(DISTINCT g.group_id) AS groups, count(DISTINCT (i.partition_id, i.group_id)) AS identities, count(DISTINCT c.ctid) AS states
	FROM queen.log_groups g LEFT JOIN queen.log_consumers i USING (group_id) LEFT JOIN queen.log_cursors c USING (group_id, partition_id) GROUP BY 1 ORDER BY 1;
}

permutation begin1 pop1 pop2 pop3 commit1 pop2 rows
permutation begin1 pop1 pop2 pop3 rollback1 repop2 pop3 rows
permutation begin1 beats1 pop2 commit1 pop2 rows
permutation begin1 auto1 auto2 commit1 auto2 rows
permutation begin1 auto1 auto2 rollback1 reauto2 reauto2 rows
# the second loses to the first, and is itself the first for the third after a rollback
permutation begin1 begin3 pop1 pop3 rollback1 repop3 pop2 commit3 pop2 rows
# a log's first group: others of it get what the first has not taken, and the group stays when that rolls back
permutation alone3 begin1 new1 new2 newx2 new3 commit1 new2 newx2 rows
permutation alone3 begin1 new1 new2 newx2 rollback1 renew2 newx2 rows
