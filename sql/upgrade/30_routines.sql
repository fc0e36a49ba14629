-- Routines, views and triggers. What keeps its signature keeps its oid, and so all that depends on it.

-- These wait in schema queen_update until no view of ours needs them.
CREATE UNLOGGED TABLE queen_update.retired (objid oid, name text, successor text);

CREATE FUNCTION queen_update.retire(old queen_update.old_objects, successor text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	INSERT INTO queen_update.retired VALUES (old.objid, old.name, successor);
	EXECUTE format('ALTER ROUTINE %s SET SCHEMA queen_update', old.objid::regprocedure);
END
$$;

-- No two of our routines have the same name.
CREATE FUNCTION queen_update.install_routine(schema_name text, routine text, definition text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	old queen_update.old_objects;
	successor CONSTANT text := format('%s.%s with its new signature', schema_name, routine);
BEGIN
	SELECT * INTO old FROM queen_update.old_objects WHERE (kind, key) = ('ROUTINE', routine);
	IF NOT FOUND THEN
		EXECUTE definition;
		RETURN;
	END IF;
	EXECUTE format('ALTER ROUTINE %s SET SCHEMA %I', old.objid::regprocedure, schema_name);
	BEGIN
		EXECUTE definition;
	EXCEPTION WHEN invalid_function_definition THEN -- the result has changed
		PERFORM queen_update.retire(old, successor);
		EXECUTE definition;
		RETURN;
	END;
	-- with other arguments, the server has made an overload
	IF EXISTS (
		SELECT FROM pg_proc p JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'e')
		WHERE p.proname = routine::name AND p.pronamespace = schema_name::regnamespace AND p.oid <> old.objid)
	THEN
		PERFORM queen_update.retire(old, successor);
	END IF;
END
$$;

SELECT queen_update.retire(o, s.successor) FROM queen_update.old_objects o JOIN queen_update.successors s ON (o.kind, o.key) = ('ROUTINE', s.routine);

-- as installed: routines

-- as installed: views

-- as installed: triggers

-- A view, or a function with a parsed body, calls a routine by its oid. Parsing it again finds the one with more arguments.
DO $$
DECLARE
	definition text;
BEGIN
	FOR definition IN
		SELECT DISTINCT coalesce(pg_get_functiondef(p.oid),
			format('CREATE OR REPLACE VIEW %s %s AS %s', c.oid::regclass, 'WITH ' || queen_update.option_list(c.reloptions), pg_get_viewdef(c.oid)))
		FROM queen_update.retired r JOIN pg_depend d ON (d.refclassid, d.refobjid) = ('pg_proc'::regclass, r.objid)
			LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid) AND p.prosqlbody IS NOT NULL
			LEFT JOIN pg_rewrite w ON (w.tableoid, w.oid) = (d.classid, d.objid) AND w.rulename = '_RETURN'
			LEFT JOIN pg_class c ON c.oid = w.ev_class AND c.relkind = 'v'
		WHERE coalesce(p.oid, c.oid) IS NOT NULL AND queen_update.is_safe_to_parse(d.classid, d.objid)
	LOOP
		BEGIN
			PERFORM queen_update.run_outside_extension(regexp_replace(definition, '\mqueen_update\.(?=\w+\()', 'queen.', 'g'));
		EXCEPTION WHEN feature_not_supported OR syntax_error_or_access_rule_violation THEN
			NULL; -- the routine is gone or has another result, which makes this an obstacle
		END;
	END LOOP;
END
$$;

INSERT INTO queen_update.obstacles
SELECT DISTINCT format('%s depends on %s, whose successor is %s', queen_update.describe(d.classid, d.objid, d.objsubid), r.name, r.successor),
	'Change the objects that depend on a function to use its successor, or drop them and create them again after the update.'
FROM queen_update.retired r JOIN pg_depend d ON (d.refclassid, d.refobjid) = ('pg_proc'::regclass, r.objid);
