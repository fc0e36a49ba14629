# A producer that waits for the job of a dedup_key holds nothing that the job's holder may want next.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	CREATE TABLE job AS SELECT queen.enqueue('q', '1', dedup_key => 'k', delay => '1 day') AS id;
	CREATE TABLE held (LIKE queen.delivery);
	CREATE FUNCTION put(message int) RETURNS bigint LANGUAGE sql AS $$ SELECT count(queen.enqueue('q', to_jsonb(message), dedup_key => 'k')) $$;
}
teardown { DROP FUNCTION put; DROP TABLE job, held; CALL queen_test_reset(); }

session admin
step a_begin	{ BEGIN; }
step run		{ SELECT queen.run_job('q', id) FROM job; }
step cancel		{ SELECT queen.cancel_job('q', id) FROM job; }
step force		{ SELECT queen.cancel_job('q', id, true) FROM job; }
step cancel_timer	{ SELECT queen.cancel('q', id::text) FROM job; }
step a_put		{ SELECT put(2); }
step a_commit	{ COMMIT; }
step a_rollback	{ ROLLBACK; }
step purge		{ SELECT queen.purge_queue('q'); }
step retry_dead	{ SELECT queen.retry_dead('q', before => 'infinity'); }
step try_dead	{ DO $$ BEGIN PERFORM queen.retry_dead('q', before => 'infinity'); EXCEPTION WHEN SQLSTATE 'QN002' THEN RAISE NOTICE 'QN002'; END $$; }
step force_dead	{ SELECT queen.retry_dead('q', before => 'infinity', out_of_order => true); }

session producer
step put		{ SELECT put(3); }
step jobs		{ SELECT message, state FROM queen.list_jobs('q') ORDER BY 1; }

session other
step o_begin	{ BEGIN; }
step o_put		{ SELECT put(4); }
step o_commit	{ COMMIT; }
step o_cancel	{ SELECT queen.cancel_job('q', id) FROM job; }
step complete	{ SELECT queen.complete(message_id, receipt) FROM held; }
step take		{ INSERT INTO held SELECT * FROM queen.dequeue('q', 1, '1 h'); }
step fail		{ SELECT queen.fail(message_id, receipt) FROM held; }

# The job is delayed, ready or running.
permutation a_begin cancel put a_put a_commit jobs
permutation a_begin cancel_timer put a_put a_rollback jobs
permutation a_begin run put a_put a_commit jobs
permutation run a_begin cancel put a_put a_commit jobs
permutation run take a_begin cancel put a_put a_commit jobs
# The producer was in line for the key before the cancellation; the key's holder uses it again.
permutation run o_begin o_put put a_begin cancel a_put o_put o_commit a_commit jobs
# The key's holder completes the job, or cancels it, too.
permutation run take o_begin o_put a_begin force a_put complete o_commit a_commit jobs
permutation run take o_begin o_put a_begin cancel a_put o_cancel o_put o_commit a_rollback fail jobs
# A revival does not wait for good for a producer, which may be waiting for another of its keys.
permutation run take fail o_begin o_put try_dead force_dead o_commit jobs
# A job that was buried while it was being cancelled stays cancelled through a purge.
permutation run take a_begin cancel fail a_commit purge retry_dead jobs
