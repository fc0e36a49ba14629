# The extension is dropped while another session has buffered pushes: the drop waits for that session's end. A session that
# meets a drop waits for it in turn. Made again, names find the new one.
# tier: quick
setup
{
	DROP EXTENSION IF EXISTS queen;
	CREATE EXTENSION queen;
	SELECT count(queen.push('q', '0'));
	CREATE TABLE work (what text);
}
teardown { DROP TABLE work; DROP EXTENSION IF EXISTS queen; }

session s1
step begin1	{ BEGIN; }
step push1	{ INSERT INTO work VALUES ('s1'); SELECT queen.push('q', '"s1"') IS NOT NULL AS pushed; }
step later1	{ SELECT queen.push('q', '"later"', delay => '1 day') IS NOT NULL AS pushed; }
step pop1	{ SELECT msg_offset FROM queen.pop('q'); }
step take1	{ CREATE TEMP TABLE lease AS SELECT lease FROM queen.pop('q'); }
step ack1	{ SELECT queen.ack(lease) FROM lease; }
step forget1	{ DROP TABLE lease; }
step drop1	{ DROP EXTENSION queen; }
step make1	{ CREATE EXTENSION queen; }
step sp1	{ SAVEPOINT a; }
step to1	{ ROLLBACK TO a; }
step commit1	{ COMMIT; }
step work1	{ SELECT * FROM work; }
step push	{ SELECT queen.push('q', '"after"') IS NOT NULL AS pushed; }
step look1	{ SELECT msg_offset, message FROM queen.peek('q'); }

session s2
step begin2	{ BEGIN; }
step drop2	{ DROP EXTENSION queen; }
step make2	{ CREATE EXTENSION queen; }
step commit2	{ COMMIT; }
step rollback2	{ ROLLBACK; }
step look2	{ SELECT msg_offset, message FROM queen.peek('q'); }

permutation begin1 push1 drop2 commit1 work1
permutation begin1 push1 begin2 drop2 commit1 rollback2 look2 work1
# a consumer holds the tables too
permutation begin1 pop1 drop2 commit1
permutation begin1 later1 drop2 pop1 commit1
permutation take1 begin1 ack1 drop2 push1 commit1 work1 forget1
# a push that comes later waits for the drop, and there is nothing to push to, or there is again
permutation begin1 begin2 drop2 push1 commit2 commit1 work1
permutation begin1 begin2 drop2 push1 rollback2 commit1 look2 work1
# a savepoint's push is gone, and what it held with it
permutation begin1 sp1 push1 to1 drop2 commit1 work1
# dropped by the transaction itself: nothing is left to write
permutation begin1 push1 drop1 commit1 work1
permutation begin1 push1 drop1 make1 commit1 look1 work1
# a session that had used it uses the new one
permutation push drop2 make2 push look1
