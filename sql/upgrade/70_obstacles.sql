-- Fail if users' objects are in the way, and warn of those that may break.
DO $$
DECLARE
	caller record;
BEGIN
	IF EXISTS (SELECT FROM queen_update.obstacles) THEN
		RAISE EXCEPTION 'cannot update extension "queen" because other objects depend on what it changes' USING ERRCODE = 'dependent_objects_still_exist',
			DETAIL = (SELECT string_agg(sentence, E'\n' ORDER BY sentence COLLATE "C") FROM queen_update.obstacles),
			HINT = (SELECT string_agg(DISTINCT hint, E'\n') FROM queen_update.obstacles);
	END IF;
	FOR caller IN SELECT objid::regprocedure AS routine FROM queen_update.retired LOOP
		EXECUTE format('DROP ROUTINE %s', caller.routine);
	END LOOP;

	-- the server does not know what the body of a function depends on
	FOR caller IN
		WITH gone AS (
			SELECT s.routine, s.successor FROM queen_update.successors s
			UNION ALL
			SELECT n.key, 'queen_internal.' || n.key FROM queen_update.objects n WHERE n.kind = 'ROUTINE' AND starts_with(n.name, 'queen_internal.')),
		users_routine AS MATERIALIZED (
			SELECT p.oid, p.prosrc, CASE WHEN p.proconfig::text ~ 'search_path=.*\mqueen\M' THEN '(\mqueen"?\."?|(?<![.\w]))' ELSE '\mqueen"?\."?' END AS qualifier
			FROM pg_proc p WHERE concat(p.prosrc, p.proconfig) ~* '\mqueen\M' AND NOT EXISTS (
				SELECT FROM pg_depend d JOIN pg_extension e ON (e.tableoid, e.oid) = (d.refclassid, d.refobjid)
				WHERE (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'e') AND e.extname IN ('queen', 'queen_cluster')))
		SELECT p.oid::regprocedure AS name, g.* FROM users_routine p JOIN gone g ON p.prosrc ~* (p.qualifier || g.routine || '"?\s*\(') ORDER BY p.oid, g.routine
	LOOP
		RAISE WARNING 'function % calls queen.%, which no longer exists', caller.name, caller.routine USING HINT = format('Use %s.', caller.successor);
	END LOOP;
END
$$;
