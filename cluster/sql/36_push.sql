-- push_many, the only push whose messages can belong to several nodes.

SELECT queen_proxy.install_function('queen.push_many', true, true);

CREATE FUNCTION queen_proxy.check_push_many(queue text, messages text[], partitions text[], headers text[], dedup_keys text[], payloads bytea[], partition text,
	dedup_window interval)
RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_check_push_many';

CREATE FUNCTION queen_cluster.push_many(queue text, messages text[] DEFAULT NULL, partitions text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, partition text DEFAULT 'Default', dedup_window interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	began timestamptz := clock_timestamp();
	is_split boolean := coalesce(cardinality(partitions) > 0, false);
	places bigint[] := '{}'; -- of the messages that have been pushed
	ids uuid[] := '{}';
	part record;
	was_refused boolean := false;
BEGIN
	-- No node may commit its part of an invalid batch, and an error must name the element by its place in the whole.
	IF is_split THEN
		PERFORM queen_proxy.check_push_many(queue, messages, partitions, headers, dedup_keys, payloads, partition, dedup_window);
	END IF;
	LOOP
		BEGIN
			IF NOT is_split THEN
				RETURN (SELECT r.result FROM queen_proxy.push_many(queen_cluster.node_of(queue, partition),
					queue, messages, partitions, headers, dedup_keys, payloads, partition, dedup_window) r);
			END IF;
			FOR part IN
				WITH m AS (
					SELECT * FROM unnest(messages, partitions, headers, dedup_keys, payloads) WITH ORDINALITY u (message, name, header, key, payload, place)
					WHERE NOT EXISTS (SELECT FROM unnest(places) done WHERE done = u.place)),
				owners AS MATERIALIZED (
					SELECT name, queen_cluster.node_of(queue, name) AS node FROM (SELECT DISTINCT coalesce(m.name, partition) COLLATE "C" FROM m) n (name))
				SELECT o.node, array_agg(m.place ORDER BY m.place) AS places, array_agg(m.message ORDER BY m.place) AS messages,
					array_agg(m.name ORDER BY m.place) AS partitions, array_agg(m.header ORDER BY m.place) AS headers,
					array_agg(m.key ORDER BY m.place) AS dedup_keys, array_agg(m.payload ORDER BY m.place) AS payloads
				FROM m JOIN owners o ON o.name = coalesce(m.name, partition) COLLATE "C" GROUP BY o.node ORDER BY o.node
			LOOP
				ids := ids || (SELECT r.result FROM queen_proxy.push_many(part.node,
					queue, part.messages, part.partitions, part.headers, part.dedup_keys, part.payloads, partition, dedup_window) r);
				places := places || part.places;
			END LOOP;
			RETURN ARRAY(SELECT u.id FROM unnest(ids, places) u (id, place) ORDER BY u.place);
		EXCEPTION
			WHEN SQLSTATE 'QN005' THEN
				PERFORM queen_proxy.await_move(began);
			WHEN sqlclient_unable_to_establish_sqlconnection OR object_not_in_prerequisite_state THEN
				-- that node has done nothing, and another one may be the right one
				IF was_refused AND SQLSTATE = '08001' AND places <> '{}' THEN
					-- 08001 promises that nothing was sent
					RAISE connection_failure USING MESSAGE = SQLERRM, DETAIL = 'Other nodes have committed their messages.';
				ELSIF was_refused OR queen_proxy.is_refusal(SQLERRM) THEN
					RAISE;
				END IF;
				was_refused := true;
				PERFORM queen_proxy.refresh_map(true);
		END;
	END LOOP;
END
$$;
COMMENT ON FUNCTION queen_cluster.push_many IS 'Calls queen.push_many on the node of each partition, in a transaction for each node. All messages are checked first.';
