-- Pages of lists that all nodes contribute to.
--
-- A position means something only on the node that gave it. So resume_after is a JSON object that has, for each node, its epoch and its
-- last position: {"0": [7, "d:41"], "2": [9, "d:12"]}. Each node gets all of it, and picks its own.

-- Null if the node has none. is_stale: it has gained or lost buckets since.
CREATE FUNCTION queen_node.read_position(after text, node integer, OUT own text, OUT is_stale boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF after !~ '^\{("\d+": \[\d+, ".*"\])?\}$' THEN
		RAISE invalid_text_representation;
	END IF;
	own := after::jsonb -> node::text ->> 1;
	is_stale := after::jsonb -> node::text ->> 0 <> (queen_node.read_map()).epoch::text;
EXCEPTION WHEN invalid_text_representation THEN
	RAISE EXCEPTION 'invalid value for after: %', to_json(left(after, 100)) USING ERRCODE = 'invalid_parameter_value',
		HINT = 'Pass the column resume_after of a row that a proxy returned for the same other arguments.';
END
$$;

CREATE FUNCTION queen_node.own_position(after text, node integer)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	place record := queen_node.read_position(after, node);
BEGIN
	IF place.is_stale THEN
		RAISE WARNING 'buckets have moved since the previous page' USING DETAIL = 'Their rows may be repeated or left out.';
	END IF;
	RETURN place.own;
END
$$;

-- A node's entry in resume_after, right after a call to all nodes.
CREATE FUNCTION queen_proxy.position_of(node integer, own text) RETURNS jsonb
RETURN jsonb_build_array(queen_proxy.recall('epoch', node), own);

-- The LIMIT of a merged list. With 0 or less, the nodes would not be asked, and they check the argument.
CREATE FUNCTION queen_proxy.row_limit(max_rows integer) RETURNS integer IMMUTABLE STRICT RETURN greatest(max_rows, 1);

-- The arrays describe the merged rows of all nodes; stops are those with which a node has stopped early. Returns the rows that make the page.
-- It ends at the first stop, since that node may have rows that belong before all later ones.
CREATE FUNCTION queen_proxy.cut_page(after text, max_rows integer, nodes integer[], positions text[], stops boolean[],
	OUT n bigint, OUT resume_after text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reached jsonb := coalesce(after, '{}');
	behind integer[] := '{}';
	stop bigint;
	r record;
BEGIN
	FOR r IN SELECT * FROM unnest(nodes, positions, stops) WITH ORDINALITY u (node, own, is_stop, n) LOOP
		EXIT WHEN stop IS NULL AND r.n > max_rows;
		IF r.is_stop THEN
			stop := coalesce(stop, r.n);
		ELSIF stop IS NOT NULL AND r.node <> ALL (behind) THEN
			behind := behind || r.node;
		END IF;
		-- other nodes that have stopped keep their progress, unless the page leaves out rows of theirs
		CONTINUE WHEN r.node = ANY (behind);
		reached := reached || jsonb_build_object(r.node, queen_proxy.position_of(r.node, r.own));
		IF stop IS NULL THEN
			n := r.n;
			resume_after := reached;
			RETURN NEXT;
		END IF;
	END LOOP;
	RETURN QUERY SELECT stop, reached::text WHERE stop IS NOT NULL;
END
$$;

-- Where a follower goes on. It begins again on a node that has gained buckets, whose old messages would all look new.
CREATE FUNCTION queen_node.follower_position(after text, node integer) RETURNS text
RETURN coalesce((SELECT own FROM queen_node.read_position(nullif(after, 'now'), node) WHERE NOT is_stale), 'now');

-- Without the argument after, a session keeps its position for each set of criteria in a setting of this name.
CREATE FUNCTION queen_proxy.follower_name(criteria record)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN 'queen_proxy.follower_' || to_hex(hashtextextended(queen_proxy.tenant(true)::text || criteria::text, 0));
END
$$;

-- Returns a follower's last row, if it is to have one. reached is its new position.
CREATE FUNCTION queen_proxy.end_following(queue text, name text, after text, reached jsonb, INOUT missed boolean, OUT resume_after text)
RETURNS SETOF record LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous jsonb := nullif(coalesce(after, nullif(current_setting(name, true), '')), 'now');
BEGIN
	IF previous IS NULL AND after IS NULL THEN
		RAISE NOTICE 'following queue "%" from now on', queue USING HINT = 'Repeat the statement in this session, for example with psql''s \watch.';
	ELSIF previous IS NOT NULL AND EXISTS (SELECT FROM jsonb_each(reached) WHERE value -> 0 IS DISTINCT FROM previous -> key -> 0) THEN
		RAISE WARNING 'the follower of queue "%" may have missed messages', queue USING DETAIL = 'Buckets have moved, or the queue is new on a node.';
		missed := true;
	END IF;
	resume_after := reached;
	IF after IS NULL THEN
		PERFORM set_config(name, resume_after, false);
	ELSE
		RETURN NEXT;
	END IF;
END
$$;
