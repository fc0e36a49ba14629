-- Who gets the routines: after an update, and at the installation.

CREATE FUNCTION queen.update_grants()
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	holder record;
BEGIN
	PERFORM queen_internal.adopt_grants();
	FOR holder IN
		WITH member AS (
			SELECT p.oid, p.proname::text AS routine, p.proowner, p.proacl FROM pg_proc p JOIN pg_depend d ON d.objid = p.oid JOIN pg_extension e ON e.oid = d.refobjid
			WHERE e.extname = 'queen' AND d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass AND p.proacl IS NOT NULL),
		alike AS (
			SELECT array_agg(grantee) AS grantees, (queen_internal.name_rights(routines)).due FROM (
				SELECT a.grantee, array_agg(m.routine ORDER BY m.routine) AS routines FROM member m, aclexplode(m.proacl || '{}'::aclitem[]) a
				WHERE a.grantee <> m.proowner GROUP BY a.grantee) g
			GROUP BY routines)
		SELECT (SELECT string_agg(CASE g WHEN 0 THEN 'PUBLIC' ELSE g::regrole::text END, ', ') FROM unnest(grantees) g) AS roles,
			(SELECT string_agg(m.oid::regprocedure::text, ', ') FROM member m WHERE m.routine = ANY (due)) AS routines, due && '{get_job, list_jobs}' AS sees_jobs,
			'pop_many' = ANY (due) AS pops
		FROM alike WHERE due IS NOT NULL
	LOOP
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', holder.routines, holder.roles);
		IF holder.sees_jobs THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.job TO %s', holder.roles);
		END IF;
		IF holder.pops THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.message_batch TO %s', holder.roles);
		END IF;
	END LOOP;
	PERFORM queen_internal.change_statistics_right(r.oid, true) FROM pg_roles r
	WHERE r.rolname IN (SELECT g.role FROM queen_internal.held_grants(NULL) g WHERE g.right_of IN ('admin', 'reader'));
	FOR holder IN
		SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
		WHERE p.pronamespace = 'queen_internal'::regnamespace AND a.grantee <> p.proowner
			AND has_schema_privilege(a.grantee, 'queen', 'USAGE') AND NOT has_schema_privilege(a.grantee, 'queen_internal', 'USAGE')
	LOOP
		EXECUTE format('GRANT USAGE ON SCHEMA queen_internal TO %s', holder.role);
	END LOOP;
	-- only pg_dump has a use for this table
	PERFORM queen.grant_backup(r.rolname) FROM pg_class c, aclexplode(c.relacl) a JOIN pg_roles r ON r.oid = a.grantee
	WHERE c.oid = 'queen.queue_grants'::regclass AND a.grantee <> c.relowner AND a.privilege_type = 'SELECT'
		AND has_table_privilege(r.oid, 'queen.messages', 'SELECT') AND has_table_privilege(r.oid, 'queen.log_segments', 'SELECT');
END
$$;
COMMENT ON FUNCTION queen.update_grants() IS
'Grants the functions that later versions have added to a privilege, to roles that have all the rest of it. ALTER EXTENSION UPDATE does this automatically.';

-- Beside what PUBLIC has by PostgreSQL's own defaults, ALTER DEFAULT PRIVILEGES of the role that creates the extension
-- may have given a new object to anybody: all of it is taken away here, for all members at once.
-- Not of the row types of tables: pg_dump knows of no rights on them, and warns.
DO $$
DECLARE
	given record;
BEGIN
	FOR given IN
		WITH member AS (
			SELECT d.classid, d.objid FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid OPERATOR(pg_catalog.=) d.refobjid
			WHERE e.extname OPERATOR(pg_catalog.=) 'queen' AND d.refclassid OPERATOR(pg_catalog.=) 'pg_catalog.pg_extension'::pg_catalog.regclass
				AND d.deptype OPERATOR(pg_catalog.=) 'e'),
		object AS (
			SELECT 'SCHEMA' AS kind, n.oid::pg_catalog.regnamespace::pg_catalog.text AS name, n.nspowner AS owner, n.nspacl AS acl
			FROM pg_catalog.pg_namespace n WHERE n.nspname OPERATOR(pg_catalog.=) ANY ('{queen, queen_internal, queen_roles}')
			UNION ALL
			SELECT 'ROUTINE', p.oid::pg_catalog.regprocedure::pg_catalog.text, p.proowner, coalesce(p.proacl, pg_catalog.acldefault('f', p.proowner))
			FROM pg_catalog.pg_proc p JOIN member m ON m.objid OPERATOR(pg_catalog.=) p.oid AND m.classid OPERATOR(pg_catalog.=) p.tableoid
			UNION ALL
			SELECT CASE WHEN c.relkind OPERATOR(pg_catalog.=) 'S' THEN 'SEQUENCE' ELSE 'TABLE' END,
				c.oid::pg_catalog.regclass::pg_catalog.text, c.relowner, c.relacl
			FROM pg_catalog.pg_class c JOIN member m ON m.objid OPERATOR(pg_catalog.=) c.oid AND m.classid OPERATOR(pg_catalog.=) c.tableoid
			UNION ALL
			SELECT 'TYPE', t.oid::pg_catalog.regtype::pg_catalog.text, t.typowner, coalesce(t.typacl, pg_catalog.acldefault('T', t.typowner))
			FROM pg_catalog.pg_type t JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) t.typrelid AND c.relkind OPERATOR(pg_catalog.=) 'c'
				JOIN member m ON m.objid OPERATOR(pg_catalog.=) t.oid AND m.classid OPERATOR(pg_catalog.=) t.tableoid)
		SELECT DISTINCT o.kind, o.name, a.grantee FROM object o, pg_catalog.aclexplode(o.acl) a
		WHERE a.grantee OPERATOR(pg_catalog.<>) o.owner
	LOOP
		EXECUTE pg_catalog.format('REVOKE ALL ON %s %s FROM %s CASCADE', given.kind, given.name,
			CASE WHEN given.grantee OPERATOR(pg_catalog.=) 0 THEN 'PUBLIC' ELSE given.grantee::pg_catalog.regrole::pg_catalog.text END);
	END LOOP;
END
$$;

GRANT USAGE ON SCHEMA queen, queen_internal TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_blocked() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.status() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_collector() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_hotlist() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_hotlist_pool() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_aborted() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_dedup() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_limit_overflows() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_limits() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_rollup() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_storage(oid) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_events() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_events_memory() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_timers() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_workers() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_queue_states() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_group_states(text) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_consumers(text) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.throughput(text, text, interval, interval, timestamptz, uuid) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.list_problems(text, integer, uuid) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.list_queue_stats(text, text, text, boolean, text, integer) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.sum_queue_stats() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.list_blocked(text, integer) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.list_limit_stats(text, integer) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_app_workers() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_job_types(text, jsonb) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_history(text, text, text, interval, timestamptz, uuid, jsonb) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_problems(text, integer, uuid, jsonb) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen_internal.stat_handlers(jsonb) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.demand(text, text, jsonb) TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_demand(jsonb) TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_aborted TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_app_workers TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_blocked TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_events TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_collector TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_consumers TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_groups TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_handlers TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_hotlist TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_hotlist_pool TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_job_types TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_limits TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_queues TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_rollup TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_storage TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_tenants TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_timers TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_workers TO pg_monitor;

-- These read only their arguments, or the caller's own rights.
GRANT EXECUTE ON FUNCTION queen.optional, queen.job_type, queen.job_arguments, queen.error_cause, queen.event_row, queen.has_right TO PUBLIC;

-- A handler's connection may have been granted queen.complete or queen.ack by hand. Without a valid lease, this tells nothing.
GRANT EXECUTE ON FUNCTION queen.check_lease TO PUBLIC;

-- pg_dump reads an extension's sequences even with --schema-only. The tables stay closed, so a dump with their data fails rather than
-- omits it. These are ordinary grants, as after an update, where one of the extension's own would hide earlier grants from pg_dump.
CREATE FUNCTION queen.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_run_outside_extension';
SELECT queen.run_outside_extension('GRANT USAGE ON SCHEMA queen TO pg_database_owner;
	GRANT SELECT ON queen.queue_ids, queen.partition_ids, queen.group_ids, queen.dead_ids, queen.dropped_ids, queen.message_orders, queen.channel_secret,
		queen.updated_at TO pg_database_owner');
DROP FUNCTION queen.run_outside_extension(text);

DO $$
DECLARE
	owner name := (
		SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database() AND NOT pg_has_role(datdba, 'pg_read_all_data', 'USAGE'));
BEGIN
	IF owner IS NOT NULL THEN
		RAISE WARNING 'role "%" can no longer dump its database', owner
			USING DETAIL = 'pg_dump reads the messages of all tenants, which owning the database does not allow.',
				HINT = format('If it makes backups, run SELECT queen.grant_backup(%L).', owner);
	END IF;
END
$$;
