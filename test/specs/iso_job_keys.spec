# A producer of a dedup_key meets the consumer of the earlier job, and other producers.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', 'work', jsonb_build_object('retry_delay', 0));
	CREATE TABLE held (LIKE queen.delivery);
	CREATE FUNCTION take() RETURNS text LANGUAGE sql AS $$
		DELETE FROM held;
		INSERT INTO held SELECT * FROM queen.dequeue('q', 10, '1 h');
		SELECT string_agg(message::text, ' ') FROM held
	$$;
	CREATE FUNCTION put(message int, action text DEFAULT 'drop', dedup_key text DEFAULT 'k') RETURNS bigint LANGUAGE sql AS
		$$ SELECT count(queen.enqueue('q', to_jsonb(message), dedup_key => dedup_key, on_duplicate => action)) $$;
	CREATE FUNCTION put_all(VARIADIC keys text[]) RETURNS bigint LANGUAGE sql AS
		$$ SELECT count(*) FROM queen.enqueue_batch('q', to_jsonb(keys), dedup_keys => to_jsonb(keys)) $$;
	SELECT put(1);
}
teardown { DROP FUNCTION take, put, put_all; DROP TABLE held; CALL queen_test_reset(); }

session worker
step w_begin	{ BEGIN; }
step take		{ SELECT take(); }
step requeue	{ SELECT queen.requeue(message_id, receipt) FROM held; }
step reject		{ SELECT queen.retry(message_id, receipt) FROM held; }
step ack		{ SELECT queen.complete(message_id, receipt) FROM held; }
step w_rollback	{ ROLLBACK; }
step w_batch	{ SELECT put_all('a', 'm', 'z'); }

session producer
step p_begin	{ BEGIN; }
step duplicate	{ SELECT put(2); }
step replace	{ SELECT put(2, 'replace'); }
step p_middle	{ SELECT put(3, dedup_key => 'm'); }
step p_commit	{ COMMIT; }
step p_rollback	{ ROLLBACK; }

session other
step o_batch	{ SELECT put_all('z', 'm', 'a'); }
step freeze	{ VACUUM FREEZE queen.messages; }
step rewrite	{ CREATE TEMP TABLE copied AS TABLE queen.messages; TRUNCATE queen.messages; INSERT INTO queen.messages TABLE copied; DROP TABLE copied; }
step one_attempt	{ SELECT count(queen.configure('q', jsonb_build_object('max_delivery_attempts', 1))); }
step dead		{ SELECT count(*) FROM queen.search_dead('q'); }
step left		{ SELECT count(*) FROM queen.messages; }

# A running job does not start again while a producer of its duplicate is open, neither for the first one nor for the next.
permutation take p_begin duplicate requeue take p_commit take p_begin duplicate reject take p_rollback take
# That producer does not hold up its completion.
permutation take p_begin duplicate ack p_commit left
# A replaced job is not delivered again, even if its delivery is undone, or ends before the replacement commits.
permutation w_begin take replace w_rollback freeze take left
permutation w_begin take replace w_rollback rewrite take left
permutation one_attempt take p_begin replace reject p_commit take dead
permutation take p_begin replace requeue take p_commit take left
permutation take p_begin replace reject p_rollback take left
# Batches with the same keys in opposite orders, both stopped in the middle, do not deadlock.
permutation p_begin p_middle w_batch o_batch(w_batch) p_commit left
