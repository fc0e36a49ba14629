-- The nodes of a proxy. PL/Proxy finds them in the foreign server queen_cluster, whose partition pN is node N. The server is not a
-- member of the extension, so that pg_dump includes it, with its rights and user mappings.

-- PL/Proxy requires a partition, which the first node replaces.
CREATE FUNCTION queen_proxy.create_server()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_foreign_server WHERE srvname = 'queen_cluster') THEN
		CREATE SERVER queen_cluster FOREIGN DATA WRAPPER plproxy OPTIONS (modular_mapping '1', query_timeout '60', p0 'service=no_nodes_yet');
		GRANT USAGE ON FOREIGN SERVER queen_cluster TO pg_monitor;
	END IF;
END
$$;

-- The first node may need a password. CREATE EXTENSION cannot create the server for its mapping, since restoring a dump would then fail.
CREATE FUNCTION queen_proxy.prepare_user_mapping()
RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	statements text;
BEGIN
	GET DIAGNOSTICS statements = PG_CONTEXT;
	IF concat_ws(' ', current_query(), statements) ~* '\mserver\s*"?queen_cluster\M'
		AND has_foreign_data_wrapper_privilege('plproxy', 'USAGE') AND has_schema_privilege('queen_proxy', 'USAGE')
	THEN
		IF has_function_privilege('queen_cluster.add_node(integer, text)', 'EXECUTE') THEN
			PERFORM queen_proxy.create_server();
		END IF;
	END IF;
END
$$;
CREATE EVENT TRIGGER queen_cluster_first_mapping ON ddl_command_start WHEN TAG IN ('CREATE USER MAPPING') EXECUTE FUNCTION queen_proxy.prepare_user_mapping();

CREATE FUNCTION queen_proxy.update_server()
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	old text[];
	-- PL/Proxy allows no gaps; the next node fills one
	new text[] := ARRAY(
		SELECT format('p%s %L', n, (
			SELECT queen_proxy.without_address_list(queen_proxy.with_defaults(connection)) FROM queen_proxy.nodes WHERE number >= n ORDER BY number LIMIT 1))
		FROM generate_series(0, (SELECT max(number) FROM queen_proxy.nodes)) n ORDER BY n);
BEGIN
	PERFORM queen_proxy.create_server();
	old := ARRAY(SELECT 'DROP ' || option_name FROM pg_foreign_server, pg_options_to_table(srvoptions) WHERE srvname = 'queen_cluster' AND option_name ~ '^p\d+$');
	-- without options, each role connects under its own name
	IF new <> '{}' AND EXISTS (SELECT FROM pg_foreign_server WHERE srvname = 'queen_cluster' AND 'p0=service=no_nodes_yet' = ANY (srvoptions)) THEN
		CREATE USER MAPPING IF NOT EXISTS FOR PUBLIC SERVER queen_cluster;
	END IF;
	IF new <> '{}' THEN
		EXECUTE format('ALTER SERVER queen_cluster OPTIONS (%s)', array_to_string(old || new, ', '));
	END IF;
	PERFORM queen_proxy.remember('map_read_at', i, NULL) FROM generate_series(0, 1) i;
END
$$;

CREATE FUNCTION queen_proxy.refuse_connection(message text, hint text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_cluster_refuse_connection';

CREATE FUNCTION queen_proxy.set_connection(number integer, connection text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF regexp_replace(connection, queen_proxy.keyword_pattern(), '', 'g') ~ '\S' OR connection !~ '\m(dbname|service)\s*=' OR connection ~ 'postgres(ql)?://' THEN
		PERFORM queen_proxy.refuse_connection(format('invalid connection for node %s', number),
			'Use keywords and values, and name the database, as in "host=db2 dbname=app".');
	ELSIF connection ~ '(user|password)\s*=' THEN
		PERFORM queen_proxy.refuse_connection(format('the connection for node %s must not contain a user or a password', number),
			'All roles can read it, and each connects under its own name. Use CREATE USER MAPPING FOR CURRENT_USER SERVER queen_cluster OPTIONS (password ''...'').');
	ELSIF number IS NULL OR connection IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN number IS NULL THEN 'number' ELSE 'connection' END USING ERRCODE = 'null_value_not_allowed';
	ELSIF number NOT BETWEEN 0 AND 255 THEN
		RAISE EXCEPTION 'node number % is out of range', number USING ERRCODE = 'invalid_parameter_value', HINT = 'It must be between 0 and 255.';
	END IF;
	INSERT INTO queen_proxy.nodes VALUES (number, connection) ON CONFLICT ON CONSTRAINT nodes_pkey DO UPDATE SET connection = excluded.connection;
	PERFORM queen_proxy.update_server();
END
$$;

-- Connects to a node. If a pooler refuses the options, the connection goes without queen's, and then without its own.
CREATE FUNCTION queen_proxy.fit_options(number integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	connection text := queen_proxy.connection_of(number);
	own text := queen_proxy.keywords(connection) ->> 'options';
	no_options text := $options$options=''$options$;
	detail text;
BEGIN
	PERFORM queen_proxy.connect(number, only_detour => false);
EXCEPTION WHEN connection_exception THEN
	GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
	IF detail !~ 'unsupported (options )?startup parameter' OR own = '' THEN
		RAISE EXCEPTION 'could not connect to node %', number USING ERRCODE = 'sqlclient_unable_to_establish_sqlconnection', DETAIL = detail,
			HINT = CASE WHEN detail ~ 'password' THEN 'Give the password with CREATE USER MAPPING FOR CURRENT_USER SERVER queen_cluster OPTIONS (password ''...'').'
				ELSE 'The connection is made by the proxy''s server, under its system user.' END;
	ELSIF starts_with(connection, no_options) THEN
		RAISE WARNING 'the pooler of node % refuses the options of its connection, so they are left out', number USING DETAIL = detail;
		own := NULL;
	ELSE
		RAISE NOTICE 'node % is behind a pooler that passes on no settings', number
			USING HINT = 'Leave DateStyle, IntervalStyle and default_transaction_isolation at their defaults there, and set client_connection_check_interval.';
	END IF;
	PERFORM queen_proxy.set_connection(number, CASE WHEN own IS NULL THEN connection || ' ' || no_options ELSE no_options || ' ' || connection END);
	PERFORM queen_proxy.fit_options(number);
END
$$;

-- Sets a node's connection, and returns its standing.
CREATE FUNCTION queen_proxy.connect_node(number integer, connection text)
RETURNS queen_proxy.read_standing_row LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_proxy.set_connection(number, connection);
	PERFORM queen_proxy.fit_options(number);
	RETURN (SELECT s FROM queen_proxy.read_standing(number) s);
END
$$;

CREATE FUNCTION queen_cluster.add_node(number integer, connection text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known integer[];
	previous text;
	standing queen_proxy.read_standing_row;
	peer queen_proxy.read_standing_row;
	standings queen_proxy.read_standing_row[];
	cluster_id uuid;
	n integer;
BEGIN
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	known := queen_proxy.node_numbers(false);
	previous := queen_proxy.connection_of(number);
	standing := queen_proxy.connect_node(number, connection);
	-- from here on, a copy that is out of date refuses all calls
	standings := queen_proxy.share_epochs(queen_proxy.node_numbers());

	FOREACH n IN ARRAY array_remove(known, number) LOOP
		BEGIN
			SELECT * INTO peer FROM queen_proxy.read_standing(n);
			cluster_id := peer.cluster;
			EXIT WHEN cluster_id IS NOT NULL;
		EXCEPTION WHEN connection_exception OR object_not_in_prerequisite_state THEN
			RAISE WARNING USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = queen_proxy.with_reason('The call goes on without it.', SQLSTATE);
		END;
	END LOOP;
	IF known <> '{}' AND (number = ANY (known) OR cluster_id IS NULL) AND standing.cluster IS NULL THEN
		RAISE EXCEPTION 'the database of node % is not part of the cluster', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'A new database needs an unused number, and another node that can be reached.';
	END IF;
	PERFORM queen_proxy.join_cluster(number, cluster_id, getdatabaseencoding());
	IF standing.cluster IS NULL THEN
		-- an earlier node has had this number
		IF peer.epochs ? number::text THEN
			PERFORM queen_proxy.repair(number, (peer.epochs -> number::text)::bigint, '{}', '{}', false);
		END IF;
	ELSIF (queen_proxy.refresh_map(true))[2] LIKE '% more than one node' AND standing.buckets <> '{}' THEN
		RAISE EXCEPTION 'node % claims buckets that belong to other nodes', number USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'If it was restored from an old backup, call queen_cluster.repair_node(). If it was given up, it can join again with a new database.';
	ELSIF standing.is_promoted OR previous <> queen_proxy.connection_of(number) THEN
		IF queen_proxy.has_witness(number, standings) THEN
			PERFORM queen_proxy.advance_epoch(number);
			PERFORM queen_proxy.fence_other_copies(number, previous);
		ELSE
			RAISE WARNING 'no other node can confirm that node % is up to date', number
				USING DETAIL = 'It is used, and is checked when the others are back.', HINT = 'Make sure that its previous server does not run as a primary.';
		END IF;
	END IF;
	IF previous IS NULL AND cluster_id IS NOT NULL THEN
		PERFORM queen_proxy.copy_rights(n, number);
	END IF;
EXCEPTION WHEN invalid_schema_name THEN
	RAISE EXCEPTION 'node % does not have the extension queen_cluster', number USING ERRCODE = 'object_not_in_prerequisite_state',
		HINT = 'Run CREATE EXTENSION queen_cluster CASCADE there.';
END
$$;
COMMENT ON FUNCTION queen_cluster.add_node(integer, text) IS
'Adds a node to this proxy, or changes its connection; a server that it replaces then refuses all calls. number is its setting queen.node. The first node of a cluster owns all buckets; the others get theirs from queen_cluster.rebalance.';

CREATE FUNCTION queen_proxy.check_known(number integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF (number = ANY (queen_proxy.node_numbers())) IS NOT TRUE THEN
		RAISE EXCEPTION 'node % does not exist on this proxy', number USING ERRCODE = 'undefined_object', HINT = 'queen_cluster.list_nodes() shows the nodes.';
	END IF;
END
$$;

CREATE FUNCTION queen_proxy.forget_node(node integer, force boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	leftovers bigint := (SELECT result FROM queen_proxy.count_leftovers(node) WHERE force IS NOT TRUE);
BEGIN
	IF leftovers > 0 THEN
		RAISE EXCEPTION 'node % still has % messages or dead letters of work queues', node, leftovers USING ERRCODE = 'object_in_use',
			DETAIL = 'Its buckets have moved, and it gets no new messages.',
			HINT = 'Let the workers finish, signal or cancel the waiting jobs, retry or delete the dead letters, and call queen_cluster.remove_node() again.';
	ELSIF force IS NOT TRUE THEN
		PERFORM queen_proxy.leave_cluster(node);
		PERFORM FROM unnest(queen_proxy.node_numbers()) n, queen_proxy.change_peers(n, '{}', ARRAY[forget_node.node]);
	END IF;
	LOCK TABLE queen_proxy.nodes IN SHARE ROW EXCLUSIVE MODE;
	DELETE FROM queen_proxy.nodes WHERE number = node;
	PERFORM queen_proxy.update_server();
END
$$;

-- For the listener, which connects as the extension's owner.
CREATE FUNCTION queen_proxy.listener_connections(OUT number integer, OUT connection text)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT n.number, queen_proxy.with_defaults(n.connection) || ' application_name=queen_cluster_listener ' || (
		SELECT queen_proxy.connection_string(jsonb_object_agg(option_name, option_value))
		FROM pg_options_to_table(ARRAY['user=' || current_user] || (
			SELECT umoptions FROM pg_user_mappings WHERE srvname = 'queen_cluster' AND (usename = current_user OR umuser = 0) ORDER BY umuser DESC LIMIT 1)))
	FROM queen_proxy.nodes n
$$;

