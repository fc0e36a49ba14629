
-- ---- rights ----

SET LOCAL search_path = pg_catalog, pg_temp;

CREATE SCHEMA queen_roles;
CREATE TYPE queen.own_statistics AS ();
-- as installed: list_rights
-- as installed: name_rights
-- as installed: held_grants
-- as installed: store_grants
-- as installed: lock_grants
-- as installed: adopt_grants
-- as installed: change_statistics_right
-- as installed: change_rights
-- as installed: grant_producer
-- as installed: grant_consumer
-- as installed: grant_admin
-- as installed: revoke_producer
-- as installed: revoke_consumer
-- as installed: revoke_admin
-- as installed: list_grants
-- as installed: update_grants

-- All that this script has created belongs to the owner of the extension, not to the superuser that updates it, and is neither for PUBLIC
-- nor for the roles that ALTER DEFAULT PRIVILEGES names. pg_monitor keeps the statistics.
DO $$
DECLARE
	made record;
	grantees text;
BEGIN
	FOR made IN
		WITH member AS (
			SELECT d.classid, d.objid, e.extowner FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
			WHERE e.extname = 'queen' AND d.refclassid = e.tableoid AND d.deptype = 'e' AND d.objid <> ALL (current_setting('queen_update.members')::oid[])),
		object (classid, objid, kind, name, acl, is_statistics) AS (
			SELECT tableoid, oid, 'SCHEMA', oid::regnamespace::text, nspacl, false FROM pg_namespace
			UNION ALL
			SELECT tableoid, oid, 'ROUTINE', oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)), starts_with(proname, 'stat_')
				OR proname IN ('throughput', 'list_problems', 'list_queue_stats', 'sum_queue_stats', 'list_blocked', 'list_limit_stats')
			FROM pg_proc WHERE pronamespace = 'queen'::regnamespace
			UNION ALL
			SELECT tableoid, oid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass::text, relacl, starts_with(relname, 'pg_stat_')
			FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind IN ('r', 'v', 'S')
			UNION ALL
			SELECT t.tableoid, t.oid, 'TYPE', t.oid::regtype::text, coalesce(t.typacl, acldefault('T', t.typowner)), false
			FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'c')
		-- a sequence of a column can change its owner only with its table
		SELECT * FROM member JOIN object USING (classid, objid) ORDER BY kind = 'SEQUENCE'
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.name, made.extowner::regrole);
		SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') INTO grantees FROM aclexplode(made.acl) a WHERE a.grantee NOT IN (0, made.extowner);
		IF made.acl IS NOT NULL THEN
			EXECUTE format('REVOKE ALL ON %s %s FROM %s CASCADE', made.kind, made.name, concat_ws(', ', 'PUBLIC', grantees));
		END IF;
		IF made.is_statistics THEN
			EXECUTE format('GRANT %s ON %s %s TO pg_monitor', CASE made.kind WHEN 'TABLE' THEN 'SELECT' ELSE 'EXECUTE' END, made.kind, made.name);
		END IF;
	END LOOP;
END
$$;

-- These two ask whether the caller may call stat_queues() and stat_groups(), which their views called until version 1.1.
GRANT EXECUTE ON FUNCTION queen.stat_queue_states(), queen.stat_group_states(text) TO PUBLIC;

CREATE FUNCTION pg_temp.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_run_outside_extension';

-- Version 1.1 went by the oid in a row, and took any role with a row for limited. queen.adopt_grants() goes by the name, and by the type.
DO $$
DECLARE
	holder record;
BEGIN
	PERFORM queen.lock_grants();
	FOR holder IN
		SELECT DISTINCT g.role, r.rolname FROM queen.queue_grants g JOIN pg_roles r ON r.oid = g.role_id
		WHERE g.written_in = 'queen.queue_grant'::regtype AND r.rolname <> g.role AND g.role IN (SELECT rolname FROM pg_roles) ORDER BY 1
	LOOP
		RAISE WARNING 'role "%" keeps the queues that were granted to a role named "%"', holder.rolname, holder.role
			USING DETAIL = 'Either the role was renamed, or a restore with queen 1.1 has mixed up the roles.', HINT = 'Check queen.list_grants().';
	END LOOP;
	DELETE FROM queen.queue_grants g WHERE g.written_in = 'queen.queue_grant'::regtype AND g.role_id NOT IN (SELECT oid FROM pg_roles);
	UPDATE queen.queue_grants g SET role = pg_get_userbyid(g.role_id) WHERE g.written_in = 'queen.queue_grant'::regtype;
	-- not those from which DROP OWNED has taken everything
	PERFORM pg_temp.run_outside_extension(format('GRANT USAGE ON TYPE queen.queue_grant TO %I', r.rolname)) FROM pg_roles r
	WHERE r.rolname IN (SELECT role FROM queen.queue_grants)
		AND r.oid IN (SELECT a.grantee FROM pg_proc p, aclexplode(p.proacl) a WHERE p.pronamespace = 'queen'::regnamespace);
END
$$;

-- Roles get the functions that queen.list_rights() has added to their rights.
SELECT pg_temp.run_outside_extension('SELECT queen.update_grants()');
DROP FUNCTION pg_temp.run_outside_extension(text);
