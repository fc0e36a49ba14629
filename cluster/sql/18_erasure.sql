-- A node's part of queen_cluster.erase (75_erase.sql).

-- A procedure that commits cannot have a SET clause, so this one uses no name without its schema.
CREATE PROCEDURE queen_node.erase(tenant uuid, queue text, message_ids uuid[], partition text, key text, containing jsonb, headers jsonb,
	matching jsonpath, vars jsonb, INOUT erased bigint)
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen_node.enter(pg_catalog.current_setting('queen.node')::pg_catalog.int4, NULL, tenant, NULL);
	CALL queen.erase(queue, queen.optional(message_ids), queen.optional(partition), queen.optional(key), queen.optional(containing), queen.optional(headers),
		queen.optional(matching), vars, erased);
	COMMIT;
END
$$;

-- A move leaves partitions without a name, on its source or else on its target, which the clean-up deletes only after an hour.
-- This deletes some of their contents now. Returns whether there may be more.
CREATE FUNCTION queen_node.delete_copies()
RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	copies bigint[];
BEGIN
	PERFORM queen_node.check_right('queen.erase'), queen_node.commit_durably();
	-- their sources gave up while this node was away
	PERFORM queen_node.settle_arrival(m.move) FROM (SELECT DISTINCT move FROM queen_node.arriving_partitions) m;
	copies := ARRAY(SELECT partition_id FROM queen.log_dropped WHERE partition_id IS NOT NULL);
	DELETE FROM queen.log_segments WHERE ctid = ANY (ARRAY(SELECT ctid FROM queen.log_segments WHERE partition_id = ANY (copies) LIMIT 1000));
	IF NOT FOUND THEN
		DELETE FROM queen.log_txns WHERE ctid = ANY (ARRAY(SELECT ctid FROM queen.log_txns WHERE partition_id = ANY (copies) LIMIT 10000));
	END IF;
	IF NOT FOUND THEN
		UPDATE queen.log_cursors SET last_error = NULL WHERE partition_id = ANY (copies) AND last_error IS NOT NULL;
	END IF;
	RETURN FOUND;
END
$$;

