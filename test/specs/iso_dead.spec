# Dead letters: whoever retries or deletes one waits for another who does, and finds it gone or takes it. A retry holds
# its queue against a drop; what it rolls back is there again.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q');
}
setup { SELECT count(queen.push('q', to_jsonb(i))) FROM generate_series(1, 3) i; }
setup
{
	DO $$
	BEGIN
		FOR i IN 1 .. 3 LOOP
			PERFORM queen.nack(lease, dead => true) FROM queen.pop('q');
		END LOOP;
	END $$;
}
teardown { CALL queen_test_reset(); }

session s1
step begin1		{ BEGIN; }
step redrive1	{ SELECT queen.retry_dead('q', before => 'infinity', out_of_order => true); }
step one1		{ SELECT queen.retry_dead('q', before => 'infinity', max_rows => 1, out_of_order => true); }
step some1		{ SELECT queen.retry_dead('q', matching => '$ == 3 || $ == 1', out_of_order => true); }
step purge1		{ SELECT queen.delete_dead('q', before => 'infinity'); }
step save1		{ SAVEPOINT s; }
step back1		{ ROLLBACK TO s; }
step snap1		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM queen.queues; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step begin2		{ BEGIN; }
step redrive2	{ SELECT queen.retry_dead('q', before => 'infinity', out_of_order => true); }
step some2		{ SELECT queen.retry_dead('q', matching => '$ == 1 || $ == 3', out_of_order => true); }
step purge2		{ SELECT queen.delete_dead('q', before => 'infinity'); }
step die2		{ SELECT queen.nack(lease, dead => true) FROM queen.pop('q'); }
step drop2		{ SELECT queen.drop_queue('q'); }
step empty2		{ SELECT queen.purge_queue('q'); }
step commit2	{ COMMIT; }
step rollback2	{ ROLLBACK; }

session s3
step begin3		{ BEGIN; }
step purge3		{ SELECT queen.delete_dead('q', containing => '3'); }
step expire3	{ SELECT queen.configure('q', jsonb_build_object('dead_retention', 0)) IS NULL AS failed; }
step maintain3	{ CALL queen.maintain(); }
step rollback3	{ ROLLBACK; }
step look		{ SELECT (SELECT string_agg(dead_id::text, ' ' ORDER BY dead_id) FROM queen.search_dead('q')) AS dead, (SELECT string_agg(msg_offset || '=' || message, ' ' ORDER BY msg_offset) FROM queen.peek('q')) AS log; }
step left		{ SELECT (SELECT count(*) FROM queen.describe_queues()) AS queues, (SELECT count(*) FROM queen.dead_letters) AS dead; }

# two retries: each letter goes back once
permutation begin1 redrive1 redrive2 commit1 look
permutation begin1 redrive1 redrive2 rollback1 look
permutation begin1 one1 redrive2 commit1 look
permutation begin1 begin2 one1 redrive2 commit1 rollback2 look
# back at the savepoint it keeps nobody
permutation begin1 save1 redrive1 back1 redrive2 commit1 look
permutation begin1 one1 save1 redrive1 back1 redrive2 commit1 look
# by the latest snapshot, whatever the transaction's own has seen
permutation snap1 redrive2 redrive1 commit1 look
permutation snap1 redrive2 die2 redrive1 commit1 look
permutation snap1 begin2 one1 redrive2 commit1 commit2 look
# in one order, whatever the filter names first
permutation begin3 purge3 begin1 some1 some2 rollback3 commit1 look
# against a purge
permutation begin1 redrive1 purge2 commit1 look
permutation begin1 redrive1 purge2 rollback1 look
permutation begin1 purge1 redrive2 commit1 look
permutation begin1 purge1 redrive2 rollback1 look
# retention waits for nobody
permutation expire3 begin1 redrive1 maintain3 rollback1 look maintain3 look
# a drop waits, and takes along what went back; behind a drop there is no queue, and none is made
permutation begin1 redrive1 drop2 commit1 left
permutation begin1 redrive1 drop2 rollback1 left
permutation begin2 drop2 redrive1 commit2 left
permutation begin2 drop2 redrive1 rollback2 look
permutation begin1 redrive1 empty2 commit1 look
permutation begin2 empty2 redrive1 commit2 look
