-- How a proxy calls a node. For each remote call NAME, install_call creates from the catalog:
--
--   queen_node.call_NAME      runs it, and returns an error as a value: PL/Proxy drops its connection after a remote error
--   queen_proxy.send_NAME     in PL/Proxy
--   queen_proxy.NAME          (node, arguments [, epoch]): returns rows of queen_proxy.NAME_row, or raises the node's error
--
-- The last is src/node_call.cpp. It sends the frequent calls through send_packed or send_for_value, so those lack the first two.
--
-- The generated functions of queen_proxy run under the search_path that their callers have pinned. 90_rights.sql drops the generators.

CREATE FUNCTION queen_proxy.tenant(required boolean) RETURNS uuid LANGUAGE C STRICT AS '$libdir/queen', 'queen_node_tenant';

CREATE FUNCTION queen_proxy.send_packed(node integer, request text) RETURNS SETOF text LANGUAGE plproxy AS $$
	CLUSTER 'queen_cluster'; RUN ON node; SELECT queen_node.serve(request);
$$;
CREATE FUNCTION queen_proxy.send_for_value(node integer, request text) RETURNS text LANGUAGE plproxy AS $$
	CLUSTER 'queen_cluster'; RUN ON node; SELECT queen_node.serve_value(request);
$$;
CREATE FUNCTION queen_proxy.send_version(node integer) RETURNS text LANGUAGE plproxy AS $$
	CLUSTER 'queen_cluster'; RUN ON node; SELECT pg_catalog.min(extversion) FROM pg_catalog.pg_extension WHERE extname = 'queen_cluster';
$$;
CREATE FUNCTION queen_proxy.connect(node integer, only_detour boolean) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_connect';
CREATE FUNCTION queen_proxy.failure_reason(node integer) RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_failure_reason';

-- The detail of a warning about a node, or about the one that has failed last.
CREATE FUNCTION queen_proxy.with_reason(detail text, state text, node integer DEFAULT NULL) RETURNS text
RETURN concat_ws(E'\n', detail, CASE WHEN state LIKE '08%' THEN queen_proxy.failure_reason(node) END);

CREATE FUNCTION queen_proxy.raise_failure(failure text[])
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF failure[3] <> '' AND failure[4] <> '' THEN
		RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2], DETAIL = failure[3], HINT = failure[4];
	ELSIF failure[3] <> '' THEN
		RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2], DETAIL = failure[3];
	ELSIF failure[4] <> '' THEN
		RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2], HINT = failure[4];
	END IF;
	RAISE EXCEPTION USING ERRCODE = failure[1], MESSAGE = failure[2];
END
$$;

-- Of an error 55000: has queen refused the call itself? Otherwise the node is out of date, and the call may turn to others.
CREATE FUNCTION queen_proxy.is_refusal(message text) RETURNS boolean LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_is_refusal';

CREATE FUNCTION queen_proxy.check_writable(routine text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_check_writable';

-- PL/Proxy reports all trouble with a connection as XX000. Returns if the error is of another kind.
CREATE FUNCTION queen_proxy.raise_if_away(node integer, state text, message text, began timestamptz)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	reason text := rtrim(regexp_replace(message, '^.*?\] (PQ\w+|REMOTE \S+): ', ''), E'\n');
BEGIN
	IF NOT (state LIKE '57P%' OR state LIKE '08%' OR state = 'XX000' AND message ~ '\] (PQ\w+|REMOTE \S+): |: query timeout$') THEN
		RETURN;
	END IF;
	-- the longer it took to find out, the longer pops leave the node alone
	PERFORM queen_proxy.remember('away_until', node, queen_proxy.milliseconds(clock_timestamp() + interval '1 s' + 3 * (clock_timestamp() - began)));
	IF message ~ '\] PQconnect' THEN
		RAISE EXCEPTION 'could not connect to node %', node USING ERRCODE = 'sqlclient_unable_to_establish_sqlconnection', DETAIL = reason,
			HINT = 'queen_cluster.list_nodes() shows the state of all nodes.';
	END IF;
	RAISE EXCEPTION 'lost the connection to node %', node USING ERRCODE = 'connection_failure', DETAIL = reason,
		HINT = 'The call may or may not have committed there.';
END
$$;

-- "$2, $3, $4" for (2, 3), each followed by a comma if asked
CREATE FUNCTION queen_proxy.install_parameters(first integer, count integer, comma boolean DEFAULT false)
RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(string_agg('$' || n, ', ') || CASE WHEN comma THEN ', ' ELSE '' END, '') FROM generate_series(first, first + count - 1) n
$$;

-- The columns that a function returns; a scalar is called result.
CREATE FUNCTION queen_proxy.install_columns(routine regproc, OUT names text[], OUT types regtype[])
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(c.names, '{result}'), coalesce(c.types, ARRAY[p.prorettype])::regtype[]
	FROM pg_proc p JOIN pg_type t ON t.oid = p.prorettype, LATERAL (
		SELECT array_agg(name ORDER BY n) AS names, array_agg(type ORDER BY n) AS types FROM (
			SELECT name, type, n FROM unnest(p.proargnames, p.proallargtypes, p.proargmodes) WITH ORDINALITY a (name, type, mode, n) WHERE mode = 'o'
			UNION ALL
			SELECT attname::text COLLATE "C", atttypid, attnum FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) s) c
	WHERE p.oid = routine
$$;

CREATE FUNCTION queen_proxy.is_packed(name text) RETURNS boolean LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_is_packed';

-- source: what the node selects from, with the arguments as $1, $2, .... A call that changes nothing is repeated after a
-- broken connection, and allowed in a read-only transaction. A call named rehearse_NAME is rolled back on the node.
CREATE FUNCTION queen_proxy.install_call(name text, arguments oidvector, source text, names text[], types regtype[], of_tenant boolean, changes boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
DECLARE
	inputs text := coalesce(nullif(oidvectortypes(arguments), '') || ', ', '');
	columns record;
	signature text;
BEGIN
	SELECT string_agg(format('%I %s', c.name, c.type), ', ') AS named, string_agg(format('c%s %s', c.n, c.type), ', ') AS numbered,
		string_agg('c' || c.n, ', ') AS aliases, string_agg(format('r.c%s::%s', c.n, c.type), ', ') AS selected
	INTO columns FROM unnest(names, array_replace(types, 'void'::regtype, 'text'::regtype)) WITH ORDINALITY c (name, type, n);
	signature := format('%s(%s node integer, epoch bigint, tenant uuid, traceparent text) RETURNS TABLE (failure text[], %s)',
		name, (SELECT string_agg(format('a%s %s,', n, type::regtype), ' ') FROM unnest(arguments::oid[]) WITH ORDINALITY a (type, n)), columns.numbered);

	-- an update runs this again
	IF to_regtype(format('queen_proxy.%s_row', name)) IS NULL THEN
		EXECUTE format('CREATE TYPE queen_proxy.%s_row AS (node integer, %s)', name, columns.named);
	END IF;
	EXECUTE format($create$
		CREATE OR REPLACE FUNCTION queen_proxy.%1$s(node integer, %2$s epoch bigint DEFAULT NULL) RETURNS SETOF queen_proxy.%1$s_row
		LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_%3$s%4$s' $create$,
		name, inputs, CASE WHEN changes THEN 'change' ELSE 'ask' END, CASE WHEN of_tenant THEN '_for_tenant' END);
	IF queen_proxy.is_packed(name) THEN
		RETURN;
	END IF;
	-- a pooler drops the connection's jit=off, and the estimates for tables of one row are high enough to compile each call
	EXECUTE format($create$
		CREATE OR REPLACE FUNCTION queen_node.call_%s LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
		DECLARE
			detail text;
			hint text;
			has_entered boolean;
		BEGIN
			PERFORM queen_node.%s;
			has_entered := %s;
			RETURN QUERY SELECT NULL::text[], %s FROM %s r (%s);
			%s
		EXCEPTION
			WHEN SQLSTATE 'QN099' THEN
				NULL;
			WHEN OTHERS THEN
				GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
				-- errcode_refusal in src/routines.h
				failure := ARRAY[CASE WHEN SQLSTATE = '55000' AND has_entered THEN 'QN055' ELSE SQLSTATE END, SQLERRM, detail, hint];
				RETURN NEXT;
		END
		$$ $create$, signature,
		CASE WHEN name IN ('read_standing', 'read_arrivals', 'note_epochs', 'repair') THEN 'check_identity(node)' ELSE 'enter(node, epoch, tenant, traceparent)' END,
		of_tenant::text, columns.selected, source, columns.aliases, CASE WHEN name ~ '^rehearse_' THEN $$RAISE SQLSTATE 'QN099';$$ END);
	EXECUTE format($create$
		CREATE OR REPLACE FUNCTION queen_proxy.send_%s LANGUAGE plproxy AS $$
			CLUSTER 'queen_cluster'; RUN ON node; TARGET queen_node.call_%s;
		$$ $create$, signature, name);
END
$install$;

CREATE FUNCTION queen_proxy.install_function(routine regproc, of_tenant boolean, changes boolean, source text DEFAULT NULL)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT queen_proxy.install_call(p.proname, p.proargtypes, coalesce(source, format('%s(%s)', routine, queen_proxy.install_parameters(1, p.pronargs))),
		c.names, c.types, of_tenant, changes)
	FROM pg_proc p, queen_proxy.install_columns(routine) c WHERE p.oid = routine
$$;

-- queen_proxy.all_NAME(arguments) calls every node. It starts over if buckets were handed over meanwhile, so that it misses no
-- partition; what it has changed by then still counts. A queue or group is unknown only if no node knows it.
-- With goes_on, it leaves out the nodes that are away or out of date, and warns.
CREATE FUNCTION queen_proxy.install_broadcast(routine regproc, changes boolean, goes_on boolean DEFAULT false, prefix text DEFAULT '')
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $install$
BEGIN
	EXECUTE (SELECT format($create$
		CREATE OR REPLACE FUNCTION queen_proxy.all_%1$s(%2$s) RETURNS SETOF queen_proxy.%1$s_row LANGUAGE plpgsql AS $$
		DECLARE
			began timestamptz := clock_timestamp();
			results queen_proxy.%1$s_row[];
			nodes integer[];
			n integer;
			unknown integer;
			failed integer;
		BEGIN
			LOOP
				nodes := CASE WHEN %5$s THEN queen_proxy.reachable_nodes() ELSE queen_proxy.complete_nodes() END;
				unknown := 0;
				failed := 0;
				BEGIN
					FOREACH n IN ARRAY nodes LOOP
						BEGIN
							-- a move to a node that is away cannot end, so it is no use waiting for that
							results := results || ARRAY(
								SELECT r FROM queen_proxy.%1$s(n, %3$s CASE WHEN queen_proxy.map_is_complete() THEN queen_proxy.recall('epoch', n) END) r);
						EXCEPTION
							WHEN undefined_object THEN
								unknown := unknown + 1;
								IF unknown + failed = cardinality(nodes) THEN
									RAISE;
								END IF;
							WHEN connection_exception OR object_not_in_prerequisite_state THEN
								failed := failed + 1;
								IF NOT %5$s OR unknown + failed = cardinality(nodes) OR queen_proxy.is_refusal(SQLERRM) THEN
									RAISE;
								END IF;
								PERFORM queen_proxy.leave_out(n, SQLSTATE, SQLERRM);
						END;
					END LOOP;
					RETURN QUERY SELECT * FROM unnest(results);
					RETURN;
				EXCEPTION WHEN SQLSTATE 'QN005' THEN
					results := %4$s;
					PERFORM queen_proxy.await_move(began);
				END;
			END LOOP;
		END
		$$ $create$, prefix || proname, oidvectortypes(proargtypes), queen_proxy.install_parameters(1, pronargs, true), CASE WHEN changes THEN 'results' ELSE 'NULL' END,
		goes_on::text)
	FROM pg_proc WHERE oid = routine);
END
$install$;

-- The calls of the outbox can be repeated, and their caller writes anyway.
SELECT queen_proxy.install_function(('queen_node.' || name)::regproc, of_tenant, changes) FROM (VALUES
	(true, false, '{has_work, which_have_work, watch, read_group, has_other_groups, accept_outbox}'::text[]),
	(true, true, '{confirm_group, settle_kind}'),
	(false, false, '{read_map, read_standing, read_arrivals, set_application, forget_tokens, summary, count_leftovers, read_departure, undecided_arrivals,
		count_hints}'),
	(false, true, '{join_cluster, leave_cluster, change_peers, inherit_buckets, admit, note_epochs, advance_epoch, repair, delete_copies,
		begin_departure, touch_departure, set_state, settle_segments, send_segments, count_leases, seal, send_state, end_departure,
		withdraw_departure, touch_arrival, receive_segments, receive_state, settle_arrival}')
) c (of_tenant, changes, names), unnest(names) name;
SELECT queen_proxy.install_function('queen_internal.change_rights', false, true), queen_proxy.install_function('queen.list_grants', false, false);
SELECT queen_proxy.install_broadcast('queen_node.read_group', false, true), queen_proxy.install_broadcast('queen_node.confirm_group', true, true);
SELECT queen_proxy.install_broadcast('queen_node.has_other_groups', false, true), queen_proxy.install_broadcast('queen_node.forget_tokens', true);

