
-- ---- rights ----

-- as installed: list_rights
-- as installed: name_rights
-- as installed: change_statistics_right
-- as installed: change_rights
-- as installed: grant_backup
-- as installed: revoke_backup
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
			SELECT tableoid, oid, 'ROUTINE', oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)), starts_with(proname, 'stat_') OR proname = 'demand'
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

GRANT EXECUTE ON FUNCTION queen.check_lease TO PUBLIC;

-- Roles get the functions that queen.list_rights() has added to their rights. pg_dump would leave out grants that an update makes.
CREATE FUNCTION pg_temp.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_run_outside_extension';
SELECT pg_temp.run_outside_extension('SELECT queen.update_grants()');
DROP FUNCTION pg_temp.run_outside_extension(text);
