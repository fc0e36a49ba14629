-- Rights. A role connects to each node under its own name, and queen's rights there decide. On the way there it needs USAGE on the
-- schemas, whose functions run with the caller's rights unless they say otherwise.

SELECT queen_proxy.install_function('queen.list_grants', false);

CREATE FUNCTION queen_proxy.change_rights_everywhere(role text, right_of text, give boolean, queue text, queue_prefix text, consumer_group text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	nodes integer[] := queen_proxy.complete_nodes();
BEGIN
	PERFORM FROM unnest(nodes) n, queen_proxy.change_rights(n, role, right_of, give, queue, queue_prefix, consumer_group);
	IF give THEN
		PERFORM FROM unnest(nodes) n, queen_proxy.admit(n, role);
		EXECUTE format('GRANT USAGE ON SCHEMA queen_cluster, queen_proxy TO %1$I; GRANT USAGE ON FOREIGN SERVER queen_cluster TO %1$I', role);
	END IF;
	IF EXISTS (SELECT FROM queen_proxy.list_grants(nodes[1]) g WHERE g.role = change_rights_everywhere.role AND g.right_of IN ('producer', 'admin')) THEN
		EXECUTE format('GRANT INSERT (queue, partition, message, headers) ON queen_cluster.outbox TO %1$I; GRANT USAGE ON queen_cluster.outbox_id_seq TO %1$I', role);
	ELSE
		EXECUTE format('REVOKE INSERT ON queen_cluster.outbox FROM %1$I; REVOKE USAGE ON queen_cluster.outbox_id_seq FROM %1$I', role);
	END IF;
END
$$;

-- A new node gets the rights of an old one: consumers ask it at once.
CREATE FUNCTION queen_proxy.copy_rights(source integer, target integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	g record;
BEGIN
	-- another proxy has added it long ago
	IF (SELECT buckets <> '{}' FROM queen_proxy.read_map(target)) THEN
		RETURN;
	END IF;
	FOR g IN SELECT * FROM queen_proxy.list_grants(source) WHERE right_of IN ('producer', 'consumer', 'admin') ORDER BY coalesce(queue, queue_prefix, consumer_group) IS NULL LOOP
		CONTINUE WHEN EXISTS (SELECT FROM queen_proxy.list_grants(target) t WHERE to_jsonb(t) - 'node' = to_jsonb(g) - 'node');
		PERFORM queen_proxy.change_rights(target, g.role, g.right_of, true, g.queue, g.queue_prefix, g.consumer_group);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(target) LOOP
		PERFORM queen_proxy.admit(target, g.role);
	END LOOP;
EXCEPTION WHEN undefined_object THEN
	RAISE EXCEPTION 'role "%" does not exist on node %', g.role, target USING ERRCODE = 'undefined_object',
		DETAIL = format('It has rights on node %s.', source), HINT = 'Create it there, with its settings; pg_dumpall --roles-only writes the commands.';
END
$$;

-- PL/Proxy needs USAGE on the server, which also lets a role create its own user mapping. It could name any user there, and the nodes
-- would believe it if they trust the proxy's server or if its password file has that user.
CREATE FUNCTION queen_proxy.check_user_mapping()
RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (
		SELECT FROM pg_event_trigger_ddl_commands() c JOIN pg_user_mappings m ON m.umid = c.objid JOIN pg_foreign_server s ON s.oid = m.srvid
		WHERE s.srvname = 'queen_cluster' AND NOT pg_has_role(s.srvowner, 'USAGE'))
	THEN
		RAISE EXCEPTION 'must be owner of foreign server queen_cluster to change its user mappings' USING ERRCODE = 'insufficient_privilege';
	END IF;
END
$$;
CREATE EVENT TRIGGER queen_cluster_user_mappings ON ddl_command_end WHEN TAG IN ('CREATE USER MAPPING', 'ALTER USER MAPPING')
EXECUTE FUNCTION queen_proxy.check_user_mapping();
ALTER EVENT TRIGGER queen_cluster_user_mappings ENABLE ALWAYS;

DO $install$
DECLARE
	r record;
BEGIN
	FOR r IN SELECT oid, proname, proargnames FROM pg_proc WHERE pronamespace = 'queen'::regnamespace AND proname ~ '^(grant|revoke)_(producer|consumer|admin)$' LOOP
		EXECUTE format($create$
			CREATE FUNCTION queen_cluster.%1$s(%2$s) RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
				SELECT queen_proxy.change_rights_everywhere(role, %3$L, %4$L, queue, queue_prefix, %5$s)
			$$;
			COMMENT ON FUNCTION queen_cluster.%1$s IS 'Calls queen.%1$s on each node, and changes the rights on this proxy to match.' $create$,
			r.proname, pg_get_function_arguments(r.oid), split_part(r.proname, '_', 2), starts_with(r.proname, 'grant'),
			CASE WHEN 'consumer_group' = ANY (r.proargnames) THEN 'consumer_group' ELSE 'NULL' END);
	END LOOP;

	DROP FUNCTION queen_proxy.install_parameters, queen_proxy.install_columns, queen_proxy.install_call, queen_proxy.install_function, queen_proxy.install_broadcast;

	-- takes away what default privileges have given, and the functions that are the owner's alone
	FOR r IN
		WITH schemas AS (SELECT * FROM pg_namespace WHERE nspname IN ('queen_cluster', 'queen_proxy', 'queen_node')),
		objects (name, owner, acl) AS (
			SELECT 'SCHEMA ' || nspname, nspowner, nspacl FROM schemas
			UNION ALL
			SELECT c.oid::regclass::text, c.relowner, c.relacl FROM pg_class c JOIN schemas s ON s.oid = c.relnamespace
			UNION ALL
			SELECT 'ROUTINE ' || p.oid::regprocedure, p.proowner, coalesce(p.proacl, acldefault('f', p.proowner))
			FROM pg_proc p JOIN schemas s ON s.oid = p.pronamespace
			WHERE CASE s.nspname
				WHEN 'queen_node' THEN p.proname !~ '^call_' AND p.proname <> ALL (
					'{enter, has_work, read_map, read_group, subscribe, note_latest, confirm_group, confirmed_group, take_tokens, push_once, summary, own_dead_ids}')
				ELSE p.proname ~ '^(grant|revoke)_' OR p.proname = ANY (
					'{add_node, remove_node, give_up_nodes, rebalance, forward_outbox, forward_batch, listener_connections, change_rights_everywhere}') END)
		SELECT DISTINCT o.name, a.grantee FROM objects o, aclexplode(o.acl) a WHERE a.grantee <> o.owner
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', r.name, CASE r.grantee WHEN 0 THEN 'PUBLIC' ELSE r.grantee::regrole::text END);
	END LOOP;

	FOR r IN SELECT oid::regclass AS name, relkind FROM pg_class WHERE relnamespace = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]) LOOP
		IF r.relkind = 'v' THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', r.name);
		ELSIF r.relkind IN ('r', 'S') THEN
			PERFORM pg_extension_config_dump(r.name, '');
		END IF;
	END LOOP;
END
$install$;

GRANT USAGE ON SCHEMA queen_cluster, queen_proxy, queen_node TO pg_monitor;
GRANT SELECT ON queen_proxy.nodes TO pg_monitor;
GRANT SELECT (id, role, tenant, queue, partition, created_at, retry_at, last_error) ON queen_cluster.outbox TO pg_monitor;
