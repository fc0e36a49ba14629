# queen.cancel_job and run_job meet consumers, the firing of timers, producers, and each other.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', 'work', jsonb_build_object('retry_delay', 0, 'dedup_until', 'done'));
	CREATE TABLE job AS SELECT queen.enqueue('q', '1') AS id;
	CREATE TABLE held (LIKE queen.delivery);
	CREATE FUNCTION take() RETURNS bigint LANGUAGE sql AS $$
		DELETE FROM held;
		INSERT INTO held SELECT * FROM queen.dequeue('q', 10, '1 h');
		SELECT count(*) FROM held
	$$;
	CREATE FUNCTION rest() RETURNS text LANGUAGE sql AS $$
		SELECT format('%s timers, %s messages, %s dead', (SELECT count(*) FROM queen.log_timers),
			(SELECT count(*) FROM queen.messages), (SELECT count(*) FROM queen.dead_letters))
	$$;
	CREATE FUNCTION start_over(delay interval, dedup_key text) RETURNS void LANGUAGE sql AS $$
		SELECT queen.purge_queue('q');
		DELETE FROM queen.messages;
		UPDATE job SET id = queen.enqueue('q', '1', delay => delay, dedup_key => dedup_key)
	$$;
}
teardown { DROP FUNCTION take, rest, start_over; DROP TABLE job, held; CALL queen_test_reset(); }

session worker
step w_begin	{ BEGIN; }
step take		{ SELECT take(); }
step heartbeat	{ SELECT queen.change_visibility(message_id, receipt, '1 h') IS NOT NULL AS goes_on FROM held; }
step reject		{ SELECT queen.retry(message_id, receipt) FROM held; }
step retry_later	{ SELECT queen.retry(message_id, receipt, '30 days') FROM held; }
step fail		{ SELECT queen.fail(message_id, receipt, 'no') FROM held; }
step ack		{ SELECT queen.complete(message_id, receipt) FROM held; }
step next_run	{ SELECT count(queen.enqueue('q', '2', dedup_key => 'k')); }
step fire		{ UPDATE queen.log_timers SET deliver_at = now(); SELECT queen.fire_timers(); }
step w_commit	{ COMMIT; }
step w_rollback	{ ROLLBACK; }

session user
step begin		{ BEGIN; }
step cancel		{ SELECT queen.cancel_job('q', id) FROM job; }
step run		{ SELECT queen.run_job('q', id) FROM job; }
step impatient
{
	SET LOCAL queen.flush_timeout = 1;
	DO $$ BEGIN PERFORM queen.cancel_job('q', id) FROM job; EXCEPTION WHEN SQLSTATE 'QN002' THEN RAISE 'timed out'; END $$;
}
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }

session other
step delayed	{ SELECT start_over('1 h', NULL); }
step keyed		{ SELECT start_over(NULL, 'k'); }
step o_cancel	{ SELECT queen.cancel_job('q', id) FROM job; }
step o_run		{ SELECT queen.run_job('q', id) FROM job; }
step duplicate	{ SELECT queen.enqueue('q', '2', dedup_key => 'k') = id AS dropped FROM job; }
step retry_dead	{ SELECT queen.retry_dead('q', 'no'); }
step purge		{ SELECT queen.purge_queue('q'); }
step maintain	{ CALL queen.maintain(); }
step rest		{ SELECT rest(); }

# Nobody waits for a consumer's open transaction. Its job is not delivered again after a rollback, even while the
# cancellation is open, and even if the consumer has enqueued the job's next run.
permutation w_begin take run begin cancel w_rollback take commit take rest
permutation keyed w_begin take next_run cancel w_rollback take rest
# The worker learns of it after the commit, and may finish before.
permutation w_begin take begin cancel heartbeat commit heartbeat w_commit rest
# A cancellation that is rolled back has no effect, unless another one has waited for it.
permutation take begin cancel reject take rollback take
permutation take begin cancel o_cancel rollback reject rest
# It follows a job into the dead letters, and gives up after queen.flush_timeout.
permutation take w_begin fail begin impatient(*) rollback cancel w_commit rest
# A job that is failed or put off before the commit is ended by the cleanup, and not retried.
permutation take begin cancel fail commit maintain rest
permutation take begin cancel fail commit run retry_dead rest
permutation take begin cancel fail retry_dead commit rest
permutation take begin cancel retry_later commit maintain rest
# They wait for that commit without the dead letter, which the cancellation may yet want.
permutation take begin cancel fail o_run cancel commit rest
permutation take begin cancel fail retry_dead cancel commit rest
# Both follow a timer that fires.
permutation delayed w_begin fire cancel w_commit rest
permutation delayed w_begin fire run w_commit rest
# A duplicate is not dropped for a job that is being cancelled.
permutation keyed begin cancel duplicate rollback begin cancel duplicate commit rest
# A dead job that two sessions run at once runs once, and a cancellation follows it.
permutation take fail begin run o_run commit rest take fail begin run retry_dead commit take fail begin run o_cancel commit rest
# A purge waits for a fire or a cancellation that has a delayed job, and removes the job however that ends.
permutation delayed w_begin fire purge w_commit take delayed w_begin fire purge w_rollback rest delayed begin cancel purge rollback rest
