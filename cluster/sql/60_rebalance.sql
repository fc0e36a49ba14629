-- Moving buckets: the proxy's part. It keeps no state, so any proxy can end a move that another has begun.

-- The target decides whether a move has happened, and the source follows.
CREATE FUNCTION queen_proxy.settle_move(move uuid, source integer, target integer)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT FROM queen_proxy.withdraw_departure(source, move);
	SELECT queen_proxy.check_known(target);
	-- a copy that is out of date must not give the verdict, and must be recognized before the source deletes anything
	SELECT queen_proxy.share_epochs(ARRAY[source, target]);
	SELECT FROM queen_proxy.settle_arrival(target, move) a, queen_proxy.end_departure(source, move, a.result)
$$;

-- The forwarder calls this every few seconds.
CREATE FUNCTION queen_proxy.settle_abandoned_moves()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n integer;
BEGIN
	PERFORM queen_proxy.follow_failovers();
	FOREACH n IN ARRAY queen_proxy.node_numbers(false) LOOP
		CONTINUE WHEN queen_proxy.is_away(n);
		BEGIN
			PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM queen_proxy.read_departure(n) d WHERE d.abandoned;
		EXCEPTION
			-- list_nodes shows these
			WHEN connection_exception OR object_not_in_prerequisite_state THEN NULL;
			WHEN OTHERS THEN RAISE WARNING 'could not end abandoned moves of node %: %', n, SQLERRM USING ERRCODE = SQLSTATE;
		END;
	END LOOP;
END
$$;

CREATE FUNCTION queen_proxy.copy_segments(move uuid, source integer, target integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parcel text[];
BEGIN
	LOOP
		parcel := (SELECT result FROM queen_proxy.send_segments(source, move));
		EXIT WHEN parcel IS NULL;
		PERFORM queen_proxy.receive_segments(target, move, parcel);
	END LOOP;
END
$$;

-- Copies what has been pushed so far. Transactions that are open on the source get so much time.
CREATE FUNCTION queen_proxy.catch_up(move uuid, source integer, target integer, patience interval)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	deadline timestamptz := clock_timestamp() + patience;
BEGIN
	LOOP
		BEGIN
			PERFORM queen_proxy.settle_segments(source, move);
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF clock_timestamp() > deadline THEN
				RAISE EXCEPTION 'an open transaction on node % keeps buckets from moving', source USING ERRCODE = 'lock_not_available',
					HINT = 'Look for it in pg_stat_activity and pg_prepared_xacts there, and try again.';
			END IF;
			PERFORM queen_proxy.touch_departure(source, move);
		END;
	END LOOP;
	PERFORM queen_proxy.copy_segments(move, source, target);
END
$$;

CREATE FUNCTION queen_proxy.move_buckets(source integer, target integer, buckets integer[], patience interval)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	move uuid := gen_random_uuid();
	deadline timestamptz;
	may_have_arrived boolean := false;
BEGIN
	PERFORM queen_proxy.begin_departure(source, move, target, buckets);
	-- so that the move can be ended even if the source is lost
	PERFORM queen_proxy.touch_arrival(target, move, '{}');
	PERFORM queen_proxy.catch_up(move, source, target, patience);

	-- deliveries stop
	PERFORM queen_proxy.set_state(source, move, 'draining');
	PERFORM queen_proxy.catch_up(move, source, target, patience);
	deadline := clock_timestamp() + patience;
	WHILE clock_timestamp() < deadline AND (SELECT result > 0 FROM queen_proxy.count_leases(source, move)) LOOP
		PERFORM pg_sleep(0.05);
	END LOOP;

	-- pushes wait, but not for a long transaction
	deadline := clock_timestamp() + patience;
	LOOP
		PERFORM queen_proxy.catch_up(move, source, target, patience);
		PERFORM queen_proxy.set_state(source, move, 'frozen');
		BEGIN
			PERFORM queen_proxy.seal(source, move);
			EXIT;
		EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
			IF clock_timestamp() > deadline THEN
				RAISE;
			END IF;
			PERFORM queen_proxy.set_state(source, move, 'draining');
		END;
	END LOOP;
	PERFORM queen_proxy.copy_segments(move, source, target);
	PERFORM queen_proxy.share_epochs(ARRAY[source, target]);
	may_have_arrived := true;
	PERFORM FROM queen_proxy.send_state(source, move) s, queen_proxy.receive_state(target, move, buckets, s.result);
	PERFORM queen_proxy.settle_move(move, source, target);
	PERFORM queen_proxy.share_epochs(queen_proxy.node_numbers());
EXCEPTION WHEN OTHERS OR query_canceled THEN
	BEGIN
		-- the source need not wait for a target that is away
		IF NOT may_have_arrived THEN
			PERFORM queen_proxy.end_departure(source, move, false);
		END IF;
		PERFORM queen_proxy.settle_move(move, source, target);
	EXCEPTION WHEN connection_exception THEN
		RAISE WARNING 'could not clean up the move from node % to node %: %', source, target, SQLERRM
			USING ERRCODE = SQLSTATE, HINT = 'Run CALL queen_cluster.rebalance() when both are back.';
	END;
	RAISE;
END
$$;

-- One move from the fullest node, or the one that is leaving, to the emptiest. Returns false if nothing is left to do.
CREATE FUNCTION queen_proxy.rebalance_step(leaving integer, step integer, patience interval)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
	staying integer := cardinality(array_remove(nodes, leaving));
	undecided queen_proxy.undecided_arrivals_row[];
	plan record;
BEGIN
	IF (step BETWEEN 1 AND 1024) IS NOT TRUE THEN
		RAISE EXCEPTION 'step % is out of range', step USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 1 and 1024 buckets.';
	ELSIF (patience BETWEEN '0' AND '1 day') IS NOT TRUE THEN
		RAISE EXCEPTION 'patience % is out of range', patience USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 0 and 1 day.';
	ELSIF staying = 0 THEN
		RAISE EXCEPTION 'cannot remove the last node' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'It becomes a single server again with DROP EXTENSION queen_cluster.';
	END IF;
	undecided := ARRAY(SELECT a FROM unnest(nodes) n, queen_proxy.undecided_arrivals(n) a);
	-- another session's move either ends, or turns out to be abandoned
	IF EXISTS (SELECT FROM unnest(nodes) n, queen_proxy.read_departure(n)) THEN
		PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM unnest(nodes) n, queen_proxy.read_departure(n) d WHERE d.abandoned;
		PERFORM pg_sleep(0.2);
		RETURN true;
	END IF;
	PERFORM queen_proxy.raise_failure(f) FROM queen_proxy.refresh_map(false) f WHERE f IS NOT NULL;
	-- their sources gave up while the target was away
	PERFORM FROM unnest(undecided) a, queen_proxy.settle_arrival(a.node, a.result);

	WITH shares AS (
		SELECT n, m.buckets, cardinality(m.buckets) - CASE WHEN n = leaving THEN 0
			ELSE (1024 + staying - row_number() OVER (ORDER BY n IS NOT DISTINCT FROM leaving, cardinality(m.buckets) DESC, n)) / staying END AS surplus
		FROM unnest(nodes) n, queen_proxy.read_map(n) m)
	SELECT s.n AS source, t.n AS target, s.buckets[:least(step, s.surplus, -t.surplus)] AS buckets, t.buckets = '{}' AS is_first INTO plan
	FROM shares s, shares t WHERE s.surplus > 0 AND t.surplus < 0 AND s.n = coalesce(leaving, s.n) ORDER BY s.surplus DESC, t.surplus, s.n, t.n LIMIT 1;
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	PERFORM FROM unnest(nodes) n, queen_proxy.change_peers(n, nodes, '{}');
	PERFORM queen_proxy.move_buckets(plan.source, plan.target, plan.buckets, patience);
	RAISE NOTICE 'moved % buckets from node % to node %', cardinality(plan.buckets), plan.source, plan.target;
	PERFORM queen_proxy.warn_of_handlers(plan.target) WHERE plan.is_first;
	RETURN true;
END
$$;

-- A procedure that commits cannot have a SET clause, so these use no name without its schema, and no operator.
CREATE PROCEDURE queen_cluster.rebalance(step integer DEFAULT 64, patience interval DEFAULT '1 min')
LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		COMMIT;
		EXIT WHEN NOT queen_proxy.rebalance_step(NULL, step, patience);
	END LOOP;
END
$$;
COMMENT ON PROCEDURE queen_cluster.rebalance(integer, interval) IS
'Moves buckets, step at a time, until all nodes have the same number. Each move waits up to patience for leases, and then revokes them. It may be interrupted and called again.';

CREATE PROCEDURE queen_cluster.remove_node(number integer, step integer DEFAULT 64, patience interval DEFAULT '1 min', force boolean DEFAULT false)
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen_proxy.check_known(number);
	WHILE force IS NOT TRUE LOOP
		COMMIT;
		EXIT WHEN NOT queen_proxy.rebalance_step(number, step, patience);
	END LOOP;
	PERFORM queen_proxy.forget_node(number, force);
END
$$;
COMMENT ON PROCEDURE queen_cluster.remove_node(integer, integer, interval, boolean) IS
'Moves the buckets of a node to the others, and removes it from this proxy. With force, nothing is moved and the node is not asked.';

