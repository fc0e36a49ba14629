-- Erasing messages from the outbox and from all nodes.

CREATE FUNCTION queen_proxy.erase_on(node integer, tenant text, queue text, message_ids text, partition text, key text, containing text, headers text,
	matching text, vars text)
RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_erase_on';

-- Waits for rows that are being forwarded, which are then on their nodes.
CREATE FUNCTION queen_proxy.erase_outbox(queue text, partition text, key text, containing jsonb, headers jsonb, matching jsonpath, vars jsonb)
RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.check_manages($1) WHERE EXISTS (SELECT FROM queen_cluster.outbox o WHERE o.tenant = (SELECT queen_proxy.tenant(true)) AND o.queue = $1);
	WITH candidates AS (
		SELECT o.id, o.message, w.headers, ($4 IS NOT NULL OR $6::text ~ '\$(?!")') AND o.message @? 'strict $.queen_codec' AS is_unreadable
		-- a type that was passed as an argument becomes a header on the node
		FROM queen_cluster.outbox o,
			LATERAL (SELECT CASE WHEN o.job ? 'type' THEN coalesce(o.headers, '{}') || jsonb_build_object('queen_type', o.job -> 'type') ELSE o.headers END) w (headers)
		WHERE (SELECT queen_proxy.manages($1, queen_proxy.admin_grants())) AND o.tenant = (SELECT queen_proxy.tenant(true)) AND o.queue = $1
			AND ($2 IS NULL OR o.job IS NULL AND o.partition = $2)
			AND ($3 IS NULL OR o.job IS NOT NULL AND coalesce(o.job ->> 'key', o.headers ->> 'queen_key') = $3)
			-- as in src/message/filter.cpp, for a message that has no id yet
			AND ($5 IS NULL OR CASE WHEN $5 -> 'queen_type' = 'false' OR queen.job_type(NULL, $5) IS NOT NULL
				THEN queen.job_type(o.message, w.headers) IS NOT DISTINCT FROM queen.job_type(NULL, $5) AND coalesce(w.headers, '{}') @> ($5 - 'queen_type')
				ELSE w.headers @> $5 END)),
	gone AS (
		DELETE FROM queen_cluster.outbox o USING candidates c WHERE o.id = c.id AND CASE
			WHEN c.is_unreadable THEN queen_proxy.raise_failure(ARRAY['55000', format('could not test row %s of the outbox: it is encrypted', c.id), '',
				'Select encrypted messages by key, partition or headers.'])
			ELSE ($4 IS NULL OR c.message @> $4) AND ($6 IS NULL OR jsonb_path_match(c.message, $6,
				jsonb_build_object('queen_type', queen.job_type(c.message, c.headers), 'queen_id', NULL) || coalesce($7, '{}'), true)) END
		RETURNING 1)
	SELECT queen_proxy.audit_outbox(coalesce($1, ''), count(*)) FROM gone
$$;

-- The epochs of all nodes, once no buckets are moving.
CREATE FUNCTION queen_proxy.settled_epochs()
RETURNS bigint[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	began timestamptz := clock_timestamp();
	epochs bigint[];
BEGIN
	LOOP
		PERFORM queen_proxy.raise_failure(f) FROM queen_proxy.refresh_map(false) f WHERE f IS NOT NULL;
		SELECT array_agg(s.epoch ORDER BY n) INTO epochs FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.read_standing(n) s HAVING count(s.target) = 0;
		EXIT WHEN FOUND;
		PERFORM queen_proxy.await_move(began);
	END LOOP;
	RETURN epochs;
END
$$;

CREATE PROCEDURE queen_cluster.erase(queue text, message_ids uuid[] DEFAULT queen.optional(NULL::uuid[]), partition text DEFAULT queen.optional(NULL::text),
	key text DEFAULT queen.optional(NULL::text), containing jsonb DEFAULT queen.optional(NULL::jsonb), headers jsonb DEFAULT queen.optional(NULL::jsonb),
	matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL, INOUT erased bigint DEFAULT NULL)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	epochs bigint[];
	is_known boolean;
	unknown text[];
	failure text[];
	detail text;
	hint text;
	n integer;
BEGIN
	-- If the nodes refuse the criteria, this is rolled back. A message has no id before it is on its node.
	erased := CASE WHEN message_ids IS NULL AND num_nonnulls(partition, key, containing, headers, matching) > 0
		THEN queen_proxy.erase_outbox(queue, partition, key, containing, headers, matching, vars) ELSE 0 END;
	is_known := erased > 0;
	-- a message may move to a node that has been visited already
	LOOP
		epochs := queen_proxy.settled_epochs();
		FOREACH n IN ARRAY queen_proxy.node_numbers() LOOP
			BEGIN
				erased := erased + queen_proxy.erase_on(n, queen_proxy.tenant(true)::text, queue, message_ids::text, partition, key, containing::text,
					headers::text, matching::text, vars::text);
				is_known := true;
			EXCEPTION WHEN OTHERS THEN
				GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
				IF SQLSTATE = '42704' THEN
					unknown := ARRAY[SQLSTATE, SQLERRM, detail, hint];
				ELSE
					failure := coalesce(failure, ARRAY[SQLSTATE, SQLERRM, detail, hint]);
				END IF;
			END;
		END LOOP;
		PERFORM queen_proxy.raise_failure(coalesce(failure, unknown)) WHERE failure IS NOT NULL OR NOT is_known;
		EXIT WHEN epochs = queen_proxy.settled_epochs();
	END LOOP;
	FOREACH n IN ARRAY queen_proxy.node_numbers() LOOP
		LOOP
			EXIT WHEN NOT (SELECT result FROM queen_proxy.delete_copies(n));
		END LOOP;
	END LOOP;
END
$$;
COMMENT ON PROCEDURE queen_cluster.erase IS
'Erases messages from the outbox of this proxy, and calls queen.erase on each node, again if buckets have moved meanwhile. Also deletes the copies that moves have left.';

