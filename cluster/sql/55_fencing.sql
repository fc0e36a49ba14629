-- No two servers act as one node. Each node keeps the epochs of all, so a copy from before a move or a failover has a lower epoch than
-- the others know of it.

-- Of those that answer.
CREATE FUNCTION queen_proxy.standings(nodes integer[])
RETURNS SETOF queen_proxy.read_standing_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n integer;
BEGIN
	FOREACH n IN ARRAY nodes LOOP
		BEGIN
			RETURN QUERY SELECT * FROM queen_proxy.read_standing(n);
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR invalid_schema_name THEN
			RAISE DEBUG 'node % does not answer: %', n, SQLERRM;
		END;
	END LOOP;
END
$$;

-- Tells each of these nodes the greatest epochs that any of them has or knows. Returns their standings with those epochs.
CREATE FUNCTION queen_proxy.share_epochs(nodes integer[])
RETURNS queen_proxy.read_standing_row[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	standings queen_proxy.read_standing_row[] := ARRAY(SELECT s FROM queen_proxy.standings(nodes) s WHERE s.epochs IS NOT NULL);
	-- by cluster, since a connection may lead into another one
	greatest_epochs jsonb := (
		SELECT jsonb_object_agg(cluster, epochs) FROM (
			SELECT cluster, jsonb_object_agg(key, epoch) AS epochs FROM (
				SELECT s.cluster, e.key, max(e.epoch) AS epoch
				FROM unnest(standings) s, LATERAL (SELECT key, value::bigint FROM jsonb_each(s.epochs) UNION ALL SELECT s.node::text, s.epoch) e (key, epoch)
				GROUP BY 1, 2) n
			GROUP BY 1) c);
	standing queen_proxy.read_standing_row;
BEGIN
	FOR i IN 1 .. cardinality(standings) LOOP
		standing := standings[i];
		CONTINUE WHEN standing.epochs = greatest_epochs -> standing.cluster::text;
		standing.epochs := greatest_epochs -> standing.cluster::text;
		standings[i] := standing;
		BEGIN
			PERFORM queen_proxy.note_epochs(standing.node, standing.cluster, standing.epochs);
		EXCEPTION WHEN connection_exception OR read_only_sql_transaction OR insufficient_resources THEN
			RAISE DEBUG 'node % will be told later: %', standing.node, SQLERRM;
		END;
	END LOOP;
	RETURN standings;
END
$$;

CREATE FUNCTION queen_proxy.is_current(standing queen_proxy.read_standing_row) RETURNS boolean IMMUTABLE
RETURN (standing).epoch >= ((standing).epochs -> (standing).node::text)::bigint;

-- Only another node can tell whether this one has missed a move, unless that one is a promoted copy too. Advancing the epoch would hide it.
CREATE FUNCTION queen_proxy.has_witness(number integer, standings queen_proxy.read_standing_row[]) RETURNS boolean
RETURN cardinality(standings) = cardinality(queen_proxy.node_numbers()) AND (SELECT count(DISTINCT b) FROM unnest(standings) s, unnest(s.buckets) b) = 1024
	OR EXISTS (SELECT FROM unnest(standings) s WHERE s.node <> number AND NOT s.is_promoted AND queen_proxy.is_current(s));

-- A node's epoch has advanced. Its previous server may still run, with clients that no other node could warn.
CREATE FUNCTION queen_proxy.fence_other_copies(number integer, previous text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	current_connection text := queen_proxy.connection_of(number);
	standing queen_proxy.read_standing_row := (SELECT s FROM unnest(queen_proxy.share_epochs(queen_proxy.node_numbers())) s WHERE s.node = number);
BEGIN
	IF previous <> current_connection THEN
		PERFORM queen_proxy.set_connection(number, previous);
		PERFORM queen_proxy.note_epochs(number, standing.cluster, standing.epochs);
		PERFORM queen_proxy.set_connection(number, current_connection);
	END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE NOTICE 'could not tell the previous server of node % that it has been replaced', number USING DETAIL = SQLERRM,
		HINT = 'Make sure that it does not run as a primary again.';
END
$$;

-- A standby that is promoted behind the same connection puts its old primary out of date, too.
CREATE FUNCTION queen_proxy.follow_failovers()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers(false);
	standings queen_proxy.read_standing_row[];
BEGIN
	standings := queen_proxy.share_epochs(nodes);
	PERFORM queen_proxy.advance_epoch(s.node) FROM unnest(standings) s
	WHERE s.is_promoted AND queen_proxy.is_current(s) AND queen_proxy.has_witness(s.node, standings);
	IF FOUND THEN
		PERFORM queen_proxy.share_epochs(nodes);
	END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE WARNING 'could not compare the epochs of the nodes: %', SQLERRM USING ERRCODE = SQLSTATE;
END
$$;

CREATE FUNCTION queen_cluster.repair_node(number integer, connection text DEFAULT NULL, force boolean DEFAULT false,
	OUT ceded_buckets integer, OUT lost_buckets integer)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[];
	previous text;
	standings queen_proxy.read_standing_row[];
	own queen_proxy.read_standing_row;
	current_nodes integer[];
	ceded record;
BEGIN
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	PERFORM queen_proxy.check_known(number);
	nodes := queen_proxy.node_numbers();
	previous := queen_proxy.connection_of(number);
	PERFORM queen_proxy.connect_node(number, connection) WHERE connection IS NOT NULL;
	-- raises for a node that is away, which may own any bucket
	PERFORM queen_proxy.read_standing(n) FROM unnest(nodes) n;
	standings := queen_proxy.share_epochs(nodes);
	own := (SELECT s FROM unnest(standings) s WHERE s.node = number);
	IF (SELECT count(*) FROM unnest(standings) s WHERE s.cluster = own.cluster) < cardinality(nodes) THEN
		RAISE EXCEPTION 'cannot repair node % unless all nodes are in this cluster', number
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Check their connections.';
	END IF;
	current_nodes := ARRAY(SELECT s.node FROM unnest(standings) s WHERE s.node <> number AND queen_proxy.is_current(s));
	PERFORM queen_proxy.check_peers(current_nodes, nodes);

	-- Of two old copies, the one that got a bucket later keeps it. A move to this node is left to settle_move.
	SELECT coalesce(array_agg(bucket), '{}') AS buckets, coalesce(array_agg(at), '{}') AS times INTO ceded FROM (
		SELECT bucket, min(theirs.arrived_at) AS at
		FROM unnest(standings) s CROSS JOIN queen_proxy.read_arrivals(s.node) theirs JOIN queen_proxy.read_arrivals(number) ours USING (bucket)
		WHERE s.node <> number AND (s.node = ANY (current_nodes) OR theirs.arrived_at > ours.arrived_at)
			AND NOT (s.target IS NOT DISTINCT FROM number AND bucket = ANY (s.leaving) AND ours.arrived_at > theirs.arrived_at)
		GROUP BY 1) b;
	-- a backup that version 1.1 has stored has no epochs to tell it by, but only buckets with two owners or none
	IF queen_proxy.is_current(own) AND (cardinality(current_nodes) + 1 < cardinality(nodes) OR queen_proxy.refresh_map(false) IS NULL) THEN
		RAISE EXCEPTION 'node % is not out of date', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'queen_cluster.list_nodes() shows the state of all nodes, and add_node() changes a connection.';
	ELSIF queen_proxy.is_current(own) AND force IS NOT TRUE THEN
		RAISE EXCEPTION 'cannot tell whether node % is the one that is out of date', number USING ERRCODE = 'object_in_use',
			DETAIL = format('It shares %s buckets with other nodes, and would delete its copies of them.', cardinality(ceded.buckets)),
			HINT = 'Pass force => true only if you know that this node was restored.';
	END IF;
	PERFORM queen_proxy.note_epochs(number, own.cluster, jsonb_build_object(number, own.epoch + 1));
	PERFORM queen_proxy.repair(number, queen_proxy.least_epoch(number), ceded.buckets, ceded.times, force);
	PERFORM queen_proxy.fence_other_copies(number, previous);
	-- the copy may remember nodes that have left since
	PERFORM queen_proxy.change_peers(number, '{}', ARRAY(SELECT generate_series(0, 255) EXCEPT SELECT unnest(nodes))) WHERE current_nodes <> '{}';
	ceded_buckets := cardinality(ceded.buckets);
	lost_buckets := CASE WHEN cardinality(current_nodes) + 1 = cardinality(nodes) THEN queen_proxy.adopt_orphans(nodes) END;
	PERFORM queen_proxy.refresh_map(false);
END
$$;
COMMENT ON FUNCTION queen_cluster.repair_node(integer, text, boolean) IS
'Takes a node that is out of date into use again, optionally at a new connection. It keeps all but the buckets that other nodes own by now (ceded_buckets). Those that it had received after its backup begin again, empty (lost_buckets; null while another node awaits its repair). ROLLBACK does not undo it.';

