-- Rights. A role connects to each node under its own name, and queen's rights there decide. On the way there it needs USAGE on the
-- schemas, whose functions run with the caller's rights unless they say otherwise.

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
		EXECUTE format('GRANT INSERT (queue, partition, message, headers, job) ON queen_cluster.outbox TO %1$I; GRANT USAGE ON queen_cluster.outbox_id_seq TO %1$I', role);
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
	FOR g IN SELECT * FROM queen_proxy.list_grants(source) WHERE right_of IN ('reader', 'producer', 'consumer', 'admin', 'handlers') ORDER BY coalesce(queue, queue_prefix, consumer_group) IS NULL LOOP
		CONTINUE WHEN EXISTS (SELECT FROM queen_proxy.list_grants(target) t WHERE to_jsonb(t) - 'node' = to_jsonb(g) - 'node');
		PERFORM queen_proxy.change_rights(target, g.role, g.right_of, true, g.queue, g.queue_prefix, g.consumer_group);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(source) WHERE right_of NOT IN ('reader', 'producer', 'consumer', 'admin', 'handlers') ORDER BY role LOOP
		RAISE WARNING 'the rights of role "%" on single functions were not copied to node %', g.role, target USING ERRCODE = '01007',
			HINT = format('queen.list_grants() shows them on node %s.', source);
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

-- Ends the install script and each update script, and sees to the objects that are not among the known ones. They belong to the owner of
-- the extension, whoever runs the script and whatever its default privileges are. A function is the owner's alone if it is named here;
-- all others are open to the roles with USAGE on the schema, which therefore need no new grant after an update.
CREATE FUNCTION queen_proxy.settle_rights(known oid[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	owned_by regrole := (SELECT extowner FROM pg_extension WHERE extname = 'queen_cluster');
	made record;
	stranger oid;
BEGIN
	FOR made IN
		WITH schemas AS (SELECT * FROM pg_namespace WHERE nspname IN ('queen_cluster', 'queen_proxy', 'queen_node')),
		objects (oid, kind, name, acl, is_open) AS (
			SELECT oid, 'SCHEMA', nspname::text, nspacl, false FROM schemas
			UNION ALL
			SELECT c.oid, CASE c.relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW' ELSE 'TABLE' END, c.oid::regclass::text,
				CASE c.relkind WHEN 'c' THEN (SELECT typacl FROM pg_type WHERE oid = c.reltype) ELSE c.relacl END, c.relkind = 'c'
			FROM pg_class c JOIN schemas s ON s.oid = c.relnamespace WHERE c.relkind IN ('r', 'S', 'v')
			UNION ALL
			SELECT c.oid, 'TYPE', t.oid::regtype::text, coalesce(t.typacl, acldefault('T', t.typowner)), true
			FROM pg_class c JOIN pg_type t ON t.oid = c.reltype JOIN schemas s ON s.oid = c.relnamespace WHERE c.relkind = 'c'
			UNION ALL
			SELECT p.oid, 'ROUTINE', p.oid::regprocedure::text, coalesce(p.proacl, acldefault('f', p.proowner)), CASE s.nspname
				WHEN 'queen_node' THEN p.proname ~ '^call_' OR p.proname = ANY (
					'{enter, has_work, read_map, read_group, has_other_groups, subscribe, note_latest, confirm_group, confirmed_group, summary, own_dead_ids,
					which_have_work, set_application, read_position, own_position, follower_position, serve, settle_kind, check_identity, read_standing,
					serve_value, claim_tokens, accept_outbox, erase, delete_copies, watch, count_hints, declare_handler, try_handler}')
				ELSE p.proname !~ '^(grant|revoke)_' AND p.proname <> ALL (
					'{add_node, remove_node, repair_node, give_up_nodes, rebalance, forward_outbox, send_batch,
					listener_connections, change_rights_everywhere, settle_rights, flush_wal, options_of, audit_outbox}') END
			FROM pg_proc p JOIN schemas s ON s.oid = p.pronamespace)
		-- a sequence of a column can change its owner only with its table
		SELECT * FROM objects WHERE oid <> ALL (known) ORDER BY kind = 'SEQUENCE', oid
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.name, owned_by);
		FOR stranger IN SELECT DISTINCT a.grantee FROM aclexplode(made.acl) a WHERE a.grantee <> owned_by AND (a.grantee <> 0 OR NOT made.is_open) LOOP
			EXECUTE format('REVOKE ALL ON %s %s FROM %s', replace(made.kind, 'VIEW', 'TABLE'), made.name, CASE stranger WHEN 0 THEN 'PUBLIC' ELSE stranger::regrole::text END);
		END LOOP;
		IF made.kind = 'ROUTINE' AND made.is_open AND NOT EXISTS (SELECT FROM aclexplode(made.acl) a WHERE a.grantee = 0) THEN
			EXECUTE format('GRANT ALL ON %s %s TO PUBLIC', made.kind, made.name);
		ELSIF made.kind = 'VIEW' THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', made.name);
		ELSIF made.kind IN ('TABLE', 'SEQUENCE') THEN
			PERFORM pg_extension_config_dump(made.oid, '');
		END IF;
	END LOOP;
	-- only a superuser can own one
	IF (SELECT rolsuper FROM pg_roles WHERE oid = owned_by) THEN
		EXECUTE format('ALTER EVENT TRIGGER queen_cluster_first_mapping OWNER TO %s', owned_by);
	END IF;
	-- for admins and readers: the nodes check the right
	GRANT SELECT ON queen_cluster.pg_stat_queen_queues, queen_cluster.pg_stat_queen_groups, queen_cluster.pg_stat_queen_blocked,
		queen_cluster.pg_stat_queen_limits, queen_cluster.pg_stat_queen_consumers, queen_cluster.pg_stat_queen_app_workers,
		queen_cluster.pg_stat_queen_job_types, queen_cluster.pg_stat_queen_handlers TO PUBLIC;
END
$$;

DO $install$
DECLARE
	r record;
BEGIN
	FOR r IN SELECT oid, proname FROM pg_proc WHERE pronamespace = 'queen'::regnamespace AND proname ~ '^(grant|revoke)_(reader|producer|consumer|admin|handlers)$' LOOP
		EXECUTE format($create$
			CREATE OR REPLACE FUNCTION queen_cluster.%1$s(%2$s) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_change_right_everywhere';
			COMMENT ON FUNCTION queen_cluster.%1$s IS 'Calls queen.%1$s on each node, and changes the rights on this proxy to match.' $create$,
			r.proname, pg_get_function_arguments(r.oid));
	END LOOP;
END
$install$;

DROP FUNCTION queen_proxy.install_parameters, queen_proxy.install_columns, queen_proxy.install_call, queen_proxy.install_function, queen_proxy.install_broadcast,
	queen_proxy.is_packed;
SELECT queen_proxy.settle_rights('{}');

GRANT USAGE ON SCHEMA queen_cluster, queen_proxy, queen_node TO pg_monitor;
GRANT SELECT ON queen_proxy.nodes TO pg_monitor;
GRANT SELECT (id, role, tenant, queue, partition, created_at, retry_at, last_error, holds_up) ON queen_cluster.outbox TO pg_monitor;

-- For the owner's dump of the schema, as in queen's 90_grants.sql. Updates run this, too.
CREATE FUNCTION queen_proxy.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS '$libdir/queen', 'queen_run_outside_extension';
SELECT queen_proxy.run_outside_extension('GRANT USAGE ON SCHEMA queen_cluster TO pg_database_owner; GRANT SELECT ON queen_cluster.outbox_id_seq TO pg_database_owner');
-- those who may dump queen's tables get ours
SELECT queen_proxy.run_outside_extension('SELECT queen.update_grants()');
DROP FUNCTION queen_proxy.run_outside_extension(text);
