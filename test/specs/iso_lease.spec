# Acknowledgements that race the end of the lease, and a heartbeat.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q', options => jsonb_build_object('lease_time', '1 h'));
	SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(1, 3) n;
	CREATE TABLE leases (name text PRIMARY KEY, lease uuid);
	CREATE FUNCTION take(who text, lease_time interval DEFAULT '1 h') RETURNS TABLE (off bigint, message jsonb, attempt int)
	LANGUAGE plpgsql AS $$
	DECLARE m queen.message;
	BEGIN
		FOR m IN SELECT * FROM queen.pop('q', 'g', 2, lease_time => lease_time) LOOP
			INSERT INTO leases VALUES (who, m.lease) ON CONFLICT (name) DO UPDATE SET lease = EXCLUDED.lease;
			off := m.msg_offset; message := m.message; attempt := m.attempt; RETURN NEXT;
		END LOOP;
	END $$;
	-- the answer, or its SQLSTATE: messages hold the lease
	CREATE FUNCTION try(call text, who text) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE answer text;
	BEGIN
		EXECUTE format('SELECT queen.%s', call) INTO answer USING (SELECT lease FROM leases WHERE name = who);
		RETURN answer;
	EXCEPTION WHEN OTHERS THEN RETURN sqlstate;
	END $$;
}
teardown { DROP FUNCTION take, try; DROP TABLE leases; CALL queen_test_reset(); }

session s1
step begin1	{ BEGIN; }
step take1	{ SELECT * FROM take('s1'); }
step short1	{ SELECT * FROM take('s1', '1 s'); }
step ack1	{ SELECT try('ack($1)', 's1') AS ack; }
step part1	{ SELECT try('ack($1, 0)', 's1') AS ack; }
step nack1	{ SELECT try('nack($1, delay => ''0'')', 's1') AS nack; }
step extend1	{ SELECT try('extend($1) > now()', 's1') AS extend; }
step release1	{ SELECT try('release($1)', 's1') AS release; }
# not launched before the step before it has ended
step done1	{ }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step begin2	{ BEGIN; }
step take2	{ SELECT * FROM take('s2'); }
step ack2	{ SELECT try('ack($1)', 's2') AS ack; }
step commit2	{ COMMIT; }
step rollback2	{ ROLLBACK; }

# the heartbeat: extends the lease of s1
session beat
step beginh	{ BEGIN; }
step beat	{ SELECT try('extend($1, ''1 h'') > now()', 's1') AS extend; }
step beats	{ SELECT DISTINCT try('extend($1, ''1 h'') > now()', 's1') AS extend FROM generate_series(1, 40); }
step commith	{ COMMIT; }
step rollbackh	{ ROLLBACK; }

session admin
step drop	{ SELECT queen.drop_queue('q'); }
step expire	{ UPDATE queen.log_cursors SET lease_until = clock_timestamp() - interval '1 s'; }
step row	{ SELECT count(*), min(era) > 0 AS moved, min(committed) AS committed, count(lease) AS leases FROM queen.log_cursors; }

# ended and taken over: the old lease is lost, for every verb
permutation take1 expire take2 ack1 nack1 extend1 release1 ack2 take2
# ended and not taken over: still the owner's
permutation take1 expire ack1 take2
permutation take1 expire extend1 take2 ack1
# ended, and the one who takes it over has not committed: lost without waiting, but not when that rolls back
permutation take1 expire begin2 take2 ack1 commit2 ack1 ack2
permutation take1 expire begin2 take2 ack1 rollback2 ack1
# a heartbeat that has not ended: the ack waits and succeeds, whether the heartbeat commits or not
permutation take1 beginh beat ack1 commith row
permutation take1 beginh beat ack1 rollbackh row
permutation take1 beginh beats ack1 commith row
permutation take1 beginh beats begin1 part1 commith ack1 commit1 row
# it waits no longer than its own lease
permutation short1 beginh beat ack1(*) done1 commith ack1 row
# who only looks at a leased partition holds nothing: the owner does not wait
permutation take1 begin2 take2 ack1 commit2
# the other way round: a heartbeat meets an ack
permutation take1 begin1 ack1 beat commit1 row
permutation take1 begin1 ack1 beat rollback1 row
# acks that roll back; repeated acks
permutation take1 begin1 ack1 take2 rollback1 ack1 ack1 take2 ack2 ack1
permutation take1 begin1 nack1 take2 commit1 take2 ack1
permutation take1 begin1 release1 take2 commit1 take2 ack1
# its queue is dropped while a nack waits for the row
permutation take1 beginh beat nack1 drop commith
