-- Giving up nodes that are lost for good. Nobody knows which buckets they had: those that all the others lack.

CREATE FUNCTION queen_proxy.answers_as_member(node integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT cluster IS NOT NULL FROM queen_proxy.read_map(node));
EXCEPTION WHEN connection_exception OR invalid_schema_name THEN
	RETURN false;
END
$$;

-- Returns the nodes that may own buckets. Raises if there is one besides these.
CREATE FUNCTION queen_proxy.check_peers(asked integer[], others integer[])
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	peers integer[] := ARRAY(SELECT unnest(p.result) FROM unnest(asked) n, queen_proxy.change_peers(n, '{}', '{}') p);
	culprit integer := (SELECT min(n) FROM unnest(peers) n WHERE n <> ALL (asked || others));
BEGIN
	IF culprit IS NOT NULL THEN
		RAISE EXCEPTION 'node % may own buckets, but does not exist on this proxy', culprit USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Add it with queen_cluster.add_node(), or give it up with queen_cluster.give_up_nodes().';
	END IF;
	RETURN peers;
END
$$;

-- Ends all moves, and gives the buckets that none of these nodes owns to one of them, empty. Returns their number.
CREATE FUNCTION queen_proxy.adopt_orphans(survivors integer[])
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	maps queen_proxy.read_map_row[];
	orphans integer[];
	culprit integer;
BEGIN
	PERFORM queen_proxy.settle_move(d.move, n, d.target) FROM unnest(survivors) n, queen_proxy.read_departure(n) d;
	PERFORM FROM unnest(survivors) n, queen_proxy.undecided_arrivals(n) a, queen_proxy.settle_arrival(n, a.result);

	maps := ARRAY(SELECT m FROM unnest(survivors) n, queen_proxy.read_map(n) m);
	SELECT node INTO culprit FROM unnest(maps) WHERE cluster IS NULL;
	IF FOUND THEN
		RAISE EXCEPTION 'the database of node % is not part of the cluster', culprit USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Restore it, or give it up too.';
	END IF;
	orphans := ARRAY(SELECT generate_series(0, 1023) EXCEPT SELECT unnest(m.buckets) FROM unnest(maps) m);
	IF orphans <> '{}' THEN
		-- fails if a hand-over between two answers has hidden buckets
		PERFORM FROM unnest(maps) m, queen_proxy.read_map(m.node, m.epoch);
		-- all proxies choose the same heir; one with buckets has the options and groups of all queues
		PERFORM FROM (SELECT * FROM unnest(maps) ORDER BY buckets = '{}', node LIMIT 1) m, queen_proxy.inherit_buckets(m.node, orphans, m.epoch);
	END IF;
	PERFORM queen_proxy.share_epochs(survivors);
	RETURN cardinality(orphans);
END
$$;

CREATE FUNCTION queen_cluster.give_up_nodes(VARIADIC numbers integer[])
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.node_numbers();
	survivors integer[] := ARRAY(SELECT unnest(nodes) EXCEPT SELECT unnest(numbers));
	outdated integer[];
	inherited integer;
	culprit integer;
BEGIN
	IF numbers IS NULL OR num_nulls(VARIADIC numbers) > 0 THEN
		RAISE EXCEPTION 'numbers must not be null' USING ERRCODE = 'null_value_not_allowed';
	ELSIF numbers = '{}' THEN
		RETURN 0;
	ELSIF survivors = '{}' THEN
		RAISE EXCEPTION 'cannot give up all nodes' USING ERRCODE = 'object_not_in_prerequisite_state';
	END IF;
	FOREACH culprit IN ARRAY numbers LOOP
		CONTINUE WHEN culprit <> ALL (nodes);
		IF queen_proxy.answers_as_member(culprit) THEN
			RAISE EXCEPTION 'node % is still running', culprit USING ERRCODE = 'object_in_use',
				HINT = 'Use queen_cluster.remove_node(), which keeps its messages.';
		END IF;
	END LOOP;
	-- a restored node refuses all calls until repair_node, which in turn cannot do without the lost ones
	outdated := ARRAY(SELECT s.node FROM unnest(queen_proxy.share_epochs(survivors)) s WHERE NOT queen_proxy.is_current(s));
	survivors := ARRAY(SELECT unnest(survivors) EXCEPT SELECT unnest(outdated));
	PERFORM queen_proxy.check_known(n) FROM queen_proxy.check_peers(survivors, numbers || outdated) peers, unnest(numbers) n WHERE n <> ALL (peers);
	-- should one come back, it is out of date
	PERFORM FROM (SELECT s.* FROM unnest(survivors) n, queen_proxy.read_standing(n) s WHERE s.epochs IS NOT NULL OFFSET 0) s,
		queen_proxy.note_epochs(s.node, s.cluster, (SELECT jsonb_object_agg(n, queen_node.far_beyond((s.epochs -> n::text)::bigint)) FROM unnest(numbers) n));

	-- what was on its way to a lost node stays where it is, and nothing arrives from one any more
	PERFORM queen_proxy.end_departure(n, d.move, false) FROM unnest(survivors) n, queen_proxy.read_departure(n) d WHERE d.target = ANY (numbers);
	IF outdated = '{}' THEN
		inherited := queen_proxy.adopt_orphans(survivors);
	ELSE
		RAISE NOTICE 'the buckets get a new owner when node % is repaired', outdated[1] USING HINT = 'Call queen_cluster.repair_node().';
	END IF;
	PERFORM FROM unnest(survivors) n, queen_proxy.change_peers(n, '{}', numbers);
	PERFORM queen_proxy.forget_node(n, true) FROM unnest(numbers) n;
	RAISE LOG 'queen: role % gave up nodes % with all their messages in database %', to_json(queen_proxy.caller()), numbers, to_json(current_database());
	RETURN inherited;
END
$$;
COMMENT ON FUNCTION queen_cluster.give_up_nodes(integer[]) IS
'Removes nodes that are lost for good from this proxy, and gives their buckets to another node, empty. Returns the number of those buckets, or null if a node that is out of date must be repaired first. ROLLBACK does not undo it.';

