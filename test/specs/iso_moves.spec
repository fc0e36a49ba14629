# queen.dequeue_many deletes a job's row and inserts it again. Nobody takes the job for gone, at any point of that.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', 'work', jsonb_build_object('retry_delay', 0, 'dedup_until', 'done', 'visibility_timeout', '1 h'));
	SELECT queen.enqueue('q', '1');
	CREATE TABLE job AS SELECT queen.enqueue('q', '2', dedup_key => 'k') AS id;
	CREATE TABLE held (message_id uuid, receipt uuid, message json);
	CREATE FUNCTION take() RETURNS text LANGUAGE sql AS $$
		DELETE FROM held;
		INSERT INTO held SELECT message_id, receipt, message FROM queen.dequeue_many('q');
		SELECT string_agg(message::text, ' ') FROM held
	$$;
	-- An index can stop the call when the second job has no entries yet. A trigger would make it update the rows.
	CREATE FUNCTION stop(receipt uuid) RETURNS uuid IMMUTABLE LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM pg_advisory_xact_lock_shared(1);
		RETURN receipt;
	END $$;
	CREATE INDEX stopping ON queen.messages (stop(receipt)) WHERE receipt IS NOT NULL;
}
teardown { DROP INDEX queen.stopping; CALL queen_test_reset(); DROP FUNCTION take, stop; DROP TABLE job, held; }

session worker
step w_begin	{ BEGIN; }
step take		{ SELECT take(); }
step moved		{ SELECT count(*) AS moved FROM queen.messages WHERE receipt IS NOT NULL AND xmax = '0'; }
step reject		{ SELECT bool_and(queen.retry(message_id, receipt)) FROM held; }
step w_commit	{ COMMIT; }
step w_rollback	{ ROLLBACK; }

session user
step repeatable	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM queen.messages; }
step serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM queen.messages; }
step duplicate	{ SELECT queen.enqueue('q', '3', dedup_key => 'k') = id AS dropped FROM job; }
step replace	{ SELECT queen.enqueue('q', '3', dedup_key => 'k', on_duplicate => 'replace') <> id AS added FROM job; }
step cancel		{ SELECT queen.cancel_job('q', id) FROM job; }
step run		{ SELECT queen.run_job('q', id, message => '4') FROM job; }
step get		{ SELECT j.state, j.message FROM job, queen.get_job('q', id) j; }
step list		{ SELECT string_agg(message::text, ' ' ORDER BY message) FROM queen.list_jobs('q'); }
step maintain	{ CALL queen.maintain(); }
step verify		{ SELECT count(*) AS problems FROM queen.verify(); }
step erase		{ CALL queen.erase('q', containing => '2'); }
step copy
{
	DO $$ BEGIN
		INSERT INTO queen.messages SELECT m.* FROM queen.messages m JOIN job ON id = message_id;
	EXCEPTION WHEN unique_violation THEN
		RAISE 'the id is in use';
	END $$;
}
step commit		{ COMMIT; }

session gate
step close		{ SELECT FROM pg_advisory_lock(1); }
step open		{ SELECT FROM pg_advisory_unlock(1); }

# within the call
permutation close take get list maintain verify duplicate run open moved get
permutation close take cancel open reject take
permutation close take replace open reject take
permutation close take erase(take) open list
permutation close take copy(take) open list
# after the call, before its transaction ends
permutation w_begin take get list maintain duplicate run cancel w_commit reject take
permutation w_begin take cancel w_rollback get
permutation w_begin take erase w_commit list
permutation w_begin take copy w_commit list
# with a snapshot that still sees the deleted row
permutation repeatable take get duplicate run cancel commit reject take
permutation serializable take get duplicate run replace commit reject take
