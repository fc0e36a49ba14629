# Work queues: who gets a message, and what a receipt is good for.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', 'work', jsonb_build_object('max_delivery_attempts', 2, 'retry_delay', 0));
	CREATE TABLE held (who text PRIMARY KEY, message_id uuid, receipt uuid);
	CREATE FUNCTION take(who text, visibility interval DEFAULT '1 h', n int DEFAULT 1) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE d queen.delivery; out text := '';
	BEGIN
		FOR d IN SELECT * FROM queen.dequeue('q', n, visibility) LOOP
			INSERT INTO held VALUES (who, d.message_id, d.receipt) ON CONFLICT ON CONSTRAINT held_pkey DO UPDATE SET message_id = EXCLUDED.message_id, receipt = EXCLUDED.receipt;
			out := concat_ws(' ', nullif(out, ''), d.message #>> ARRAY[]::text[]);
		END LOOP;
		RETURN out;
	END $$;
	CREATE FUNCTION put(message text, priority text DEFAULT 'medium', ttl interval DEFAULT NULL) RETURNS bigint LANGUAGE sql AS
		$$ SELECT count(queen.enqueue('q', to_jsonb(message), priority, ttl)) $$;
	-- False stands for QN001, whose message has the job's id.
	CREATE FUNCTION ack(whose text, retries boolean DEFAULT false) RETURNS boolean LANGUAGE plpgsql AS $$
	BEGIN
		RETURN (SELECT CASE WHEN retries THEN queen.retry(message_id, receipt) ELSE queen.complete(message_id, receipt) END OR NULL FROM held WHERE who = whose);
	EXCEPTION WHEN SQLSTATE 'QN001' THEN
		RETURN false;
	END $$;
	-- Take a message that is about to expire, with more time if it has expired first. Then wait for advisory lock 1.
	CREATE PROCEDURE take_expiring(commits boolean) LANGUAGE plpgsql AS $$
	DECLARE ttl interval := '1 s';
	BEGIN
		LOOP
			PERFORM put('short', ttl => ttl);
			COMMIT;
			EXIT WHEN take('s1') = 'short';
			DELETE FROM queen.messages;
			ttl := ttl * 2;
		END LOOP;
		PERFORM pg_advisory_xact_lock(1);
		IF NOT commits THEN
			ROLLBACK;
		END IF;
	END $$;
}
teardown { DROP PROCEDURE take_expiring; DROP FUNCTION take, put, ack; DROP TABLE held; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step put1	{ SELECT put('early'); }
step take1	{ SELECT take('s1'); }
step take1s	{ SELECT take('s1', '1 s'); }
step ack1	{ SELECT ack('s1'); }
step reject1	{ SELECT ack('s1', retries => true) AS retry; }
step keep1	{ CALL take_expiring(true); }
step undo1	{ CALL take_expiring(false); }
step tell1	{ DO $$ BEGIN RAISE NOTICE 'both have begun'; END $$; }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step begin2	{ BEGIN; }
step rollback2	{ ROLLBACK; }
step week2	{ SELECT put('later', ttl => '7 d'); }
step put2	{ SELECT put('later'); }
step puth	{ SELECT put('high', 'high'), put('low', 'low'), put('high too', 'high'); }
step take2	{ SELECT take('s2'); }
step take2all	{ SELECT take('s2', n => 10); }
step twice2	{ SELECT queen.complete_batch(ARRAY[message_id, message_id], ARRAY[receipt, receipt]) FROM held WHERE who = 's1'; }
step ack2	{ SELECT ack('s2'); }
step over2	{ SELECT queen.change_visibility(message_id, receipt, '0') IS NOT NULL AS over FROM held WHERE who = 's2'; }
step lapse2	{ SELECT pg_sleep_until(visible_at + interval '1 ms') FROM queen.messages; }
step expire2	{ SELECT pg_sleep_until(expires_at + interval '1 ms') FROM queen.messages; }
step month2	{ UPDATE queen.messages SET enqueued_at = enqueued_at - interval '30 d', expires_at = expires_at - interval '30 d', delivered_at = delivered_at - interval '30 d', visible_at = visible_at - interval '30 d'; }

# a heartbeat of what s1 holds
session beat
step beginh	{ BEGIN; }
step longer	{ SELECT queen.change_visibility(message_id, receipt, '1 h') IS NOT NULL AS longer FROM held WHERE who = 's1'; }
step over	{ SELECT queen.change_visibility(message_id, receipt, '0') IS NOT NULL AS over FROM held WHERE who = 's1'; }
step lockrow	{ SELECT count(*) FROM (SELECT FROM queen.messages FOR UPDATE) m; }
step commith	{ COMMIT; }
step close	{ SELECT pg_advisory_lock(1); }
step open	{ SELECT pg_advisory_unlock(1); }
step rollbackh	{ ROLLBACK; }

session admin
step begina	{ BEGIN; }
step commita	{ COMMIT; }
step rollbacka	{ ROLLBACK; }
step clean	{ CALL queen.maintain(); }
step drop	{ SELECT queen.drop_queue('q'); }
step purge	{ SELECT queen.purge_queue('q'); }
step rows	{ SELECT count(*) FROM queen.messages; }
step dead	{ SELECT message, attempts FROM queen.search_dead('q'); }
step short	{ SET queen.flush_timeout = '500 ms'; }
step reset	{ RESET queen.flush_timeout; }
step verify	{ SELECT item, problem FROM queen.verify(); }

# two consumers, one message; it is there again when the first rolls back
permutation put2 begin1 take1 take2 rollback1 take2 ack2 rows
permutation put2 begin1 take1 take2 commit1 take2 ack1 rows
# two messages: the second passes the first by
permutation put1 put2 begin1 take1 take2 rollback1 take1

# a late receipt counts until the next delivery, and does not wait for that
permutation put2 take1s lapse2 begin2 take2 ack1 rollback2 ack1 take2 rows
permutation put2 take1s lapse2 take2 ack1 reject1 ack2 ack2 rows

# ack against the end of its visibility: whoever holds the row is waited for
permutation put2 take1 beginh over ack1 commith take2 ack1 ack2
permutation put2 take1 beginh over ack1 rollbackh take2 rows
permutation put2 take1 beginh longer ack1 commith rows
permutation put2 take1 beginh longer twice2 commith rows
permutation put2 take1 begin1 ack1 twice2 rollback1 rows
permutation put2 take1 beginh lockrow ack1 commith rows
# one acks, the other acks the same
permutation put2 take1 begin1 ack1 longer rollback1 ack1
permutation put2 take1 begin1 ack1 longer commit1 rows

# expiry against the cleaner: what is being taken is left, and what is in flight stays until its visibility ends
permutation close keep1 expire2 clean open clean rows ack1 rows
permutation close undo1 expire2 clean open rows clean rows
permutation week2 take1 month2 clean rows ack1

# an exhausted message hides nobody, whoever is just burying it
permutation put1 take2 over2 take2 over2 put2 begin1 take1 take2all rollback1 dead take1 dead
permutation put1 take2 over2 take2 over2 put2 begin1 take1 commit1 dead take2all

# the highest priority first, past what others hold
permutation put2 puth begin1 take1 take2 take2 rollback1 take2 take2 take2

# a commit below where scans begin
permutation begin1 put1 put2 take2 ack2 take2 commit1 take2 ack2 rows
permutation begin1 put1 put2 take2 ack2 take2 rollback1 take2 put2 take2

# a drop waits for who has put something there, and who comes behind waits for the drop
permutation begin1 put1 drop commit1 take2 rows clean rows
permutation begin1 put1 purge commit1 take2all put2 take2all verify
permutation begin1 put1 drop rollback1 rows
# … but not for long: who wants to enqueue stands behind it
permutation begin1 put1 purge put2(purge) commit1 take2all
# (the notice keeps the output the same if the timeout fires before the enqueue has begun)
permutation begin1 put1 short purge(*, tell1 notices 1) put2(*, purge) tell1 reset commit1 take2all
permutation begin1 put1 short drop(*, tell1 notices 1) put2(*, drop) tell1 reset commit1 take2all
permutation put2 take2 purge ack2 clean rows verify
permutation put1 begina drop put2 commita take2all rows
permutation put1 begina drop put2 rollbacka take2all rows
permutation put1 begina purge put2 commita take2all
