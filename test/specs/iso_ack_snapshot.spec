# Acknowledging under REPEATABLE READ and SERIALIZABLE: the row is the latest, however old the transaction's snapshot.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('lease_time', '1 h'));
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(1, 3) n;
	CREATE TABLE work (what text);
}
setup { CREATE TABLE lease AS SELECT DISTINCT lease FROM queen.pop('q', 'g', 2); }
teardown { DROP TABLE lease, work; CALL queen_test_reset(); }

session s1
step rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM work; }
step ser	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM work; }
step ack	{ SELECT queen.ack(lease) FROM lease; }
step part	{ SELECT queen.ack(lease, 0) FROM lease; }
step nack	{ SELECT queen.nack(lease, delay => '0') FROM lease; }
step nackx	{ SELECT queen.nack(lease, dead => true, error => 'x') FROM lease; }
step extend	{ SELECT queen.extend(lease) > now() AS extended FROM lease; }
step extends	{ SELECT count(queen.extend(lease)) FROM lease, generate_series(1, 40); }
step release	{ SELECT queen.release(lease) FROM lease; }
step pop	{ SELECT msg_offset FROM queen.pop('q', 'g', 10); }
step work	{ INSERT INTO work VALUES ('done'); }
step blocked	{ SELECT consumer_group, msg_offset, reason FROM queen.pg_stat_queen_blocked; }
step later	{ SELECT queen.nack(lease, delay => '1 h') FROM lease; }
step commit	{ COMMIT; }
step rollback	{ ROLLBACK; }

session s2
step beats	{ SELECT count(queen.extend(lease)) FROM lease, generate_series(1, 40); }
step later2	{ SELECT queen.nack(lease, delay => '1 h') FROM lease; }
step begin2	{ BEGIN; }
step commit2	{ COMMIT; }
step other	{ SELECT msg_offset, message, attempt FROM queen.pop('q', 'g', 10, auto_ack => true); }
step row	{ SELECT c.n, c.committed, c.leased, d.n AS dead, w.n AS work FROM (SELECT count(*) n, min(committed) committed, count(lease) leased FROM queen.log_cursors) c, (SELECT count(*) n FROM queen.dead_letters) d, (SELECT count(*) n FROM work) w; }

permutation rr beats work ack ack commit row
permutation ser beats work ack ack commit row
permutation rr beats work ack rollback row ack row
permutation rr beats part ack commit row
permutation rr beats nack commit other other row
permutation rr beats nackx commit other row
permutation rr beats extend extends ack commit row
permutation rr beats release commit other row
# waiting for a heartbeat over an era's move
permutation rr begin2 beats ack commit2 commit row
permutation ser begin2 beats ack commit2 commit row
# what blocks is read with the latest snapshot, once
permutation rr beats extends later blocked commit row blocked
permutation rr later2 blocked commit
# taking is refused
permutation rr pop rollback row
