-- A queue exists on all nodes, with one kind.

-- Creates a queue on the nodes that lack it: with the kind that it has elsewhere, or else with this one, if any. routine is the
-- function of queen whose right allows that. Sessions that race go through the nodes in the same order, so the first node decides.
CREATE FUNCTION queen_proxy.spread_kind(queue text, kind text, routine text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	lacking integer[] := queen_proxy.node_numbers();
	settled text;
	answer text;
	n integer;
BEGIN
	FOR pass IN 1 .. 2 LOOP
		FOREACH n IN ARRAY lacking LOOP
			BEGIN
				CONTINUE WHEN queen_proxy.is_away(n);
				answer := (SELECT result FROM queen_proxy.settle_kind(n, queue, CASE pass WHEN 2 THEN coalesce(settled, kind) END, routine));
				settled := coalesce(settled, answer);
				CONTINUE WHEN answer IS NULL;
			EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state OR insufficient_privilege OR configuration_limit_exceeded OR lock_not_available THEN
				-- it gets the queue with its first message, or refuses that message
				NULL;
			END;
			lacking := array_remove(lacking, n);
		END LOOP;
		EXIT WHEN settled IS NULL AND kind IS NULL;
	END LOOP;
END
$$;

-- The same for an admin, before a change that must hold on all nodes, whatever queen.auto_create says.
CREATE FUNCTION queen_proxy.spread_queue(name text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known record;
BEGIN
	SELECT min(q.kind) AS kind, array_agg(q.node) AS nodes INTO known FROM queen_proxy.all_describe_queues(name) q WHERE q.queue = name;
	PERFORM queen_proxy.create_queue(n, name, known.kind, '{}') FROM unnest(queen_proxy.reachable_nodes()) n WHERE n <> ALL (known.nodes);
END
$$;

