-- The library addresses its columns by number, and users' columns may only follow them. But a step adds our new columns behind those that a user
-- has added, even behind dropped ones. No command moves a column, so such a table is replaced by a copy.

-- What depends on a table, and on which of its columns, in words that a copy shares.
CREATE FUNCTION queen_update.dependencies(relation regclass, OUT object text, OUT column_name name) RETURNS SETOF record
BEGIN ATOMIC
	SELECT queen_update.describe(d.classid, d.objid, d.objsubid), a.attname
	FROM pg_depend d LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
	WHERE (d.refclassid, d.refobjid) = ('pg_class'::regclass, relation) AND d.deptype <> 'i';
END;

-- What cannot move to a copy: all for which the plan has no row, and what needs the table's oid or row type.
CREATE FUNCTION queen_update.immovable(relation regclass, columns name[]) RETURNS SETOF text
BEGIN ATOMIC
	SELECT queen_update.describe(d.classid, d.objid, d.objsubid) FROM pg_depend d
	WHERE (d.refclassid, d.refobjid) = ('pg_class'::regclass, relation) AND d.deptype <> 'i'
		AND (d.classid, d.objid) NOT IN (SELECT p.classid, p.objid FROM queen_update.plan_copy(relation, columns) p)
	UNION
	SELECT queen_update.describe(d.classid, d.objid, d.objsubid) FROM pg_type t JOIN pg_depend d ON d.refclassid = t.tableoid AND d.refobjid IN (t.oid, t.typarray)
	WHERE t.typrelid = relation AND d.deptype <> 'i'
	UNION
	SELECT 'the parent table ' || inhparent::regclass FROM pg_inherits WHERE inhrelid = relation
	UNION
	SELECT pg_describe_object('pg_subscription'::regclass, srsubid, 0) FROM pg_subscription_rel WHERE srrelid = relation;
END;

CREATE FUNCTION queen_update.order_columns(relation regclass, own_columns name[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	table_name CONSTANT text := relation;
	present CONSTANT name[] := ARRAY(SELECT CASE WHEN NOT attisdropped THEN attname END FROM pg_attribute WHERE attrelid = relation AND attnum > 0 ORDER BY attnum);
	columns CONSTANT name[] := own_columns || ARRAY(SELECT c FROM unnest(present) WITH ORDINALITY p (c, n) WHERE c <> ALL (own_columns) ORDER BY n);
	reason CONSTANT text := format('cannot move to a new table %s, which is needed because columns were added to it', relation);
	advice CONSTANT text := 'Drop what cannot move to a new table, or take the table out of it, and restore that after the update.';
	dump_condition CONSTANT text := (SELECT extcondition[array_position(extconfig, relation::oid)] FROM pg_extension WHERE extname = 'queen');
	step record;
	object text;
	dependencies jsonb;
	detail text;
BEGIN
	IF present[:cardinality(own_columns)] = own_columns THEN
		RETURN;
	END IF;
	INSERT INTO queen_update.obstacles
	SELECT format('table %s lacks its column %I', relation, c), 'Rename the column back, or restore the table from a dump.' FROM unnest(own_columns) c WHERE array_position(present, c) IS NULL
	UNION ALL
	SELECT o || ' ' || reason, advice FROM queen_update.immovable(relation, columns) o;
	-- the update is going to fail, so spare it the copying
	IF EXISTS (SELECT FROM queen_update.obstacles) THEN
		RETURN;
	END IF;

	dependencies := (SELECT jsonb_agg(d) FROM queen_update.dependencies(relation) d);
	BEGIN
		-- the sort has all names printed before the first statement changes them
		FOR step IN
			SELECT p.statement, queen_update.describe(p.classid, p.objid, 0) AS object, p.stage FROM queen_update.plan_copy(relation, columns) p
			WHERE p.statement IS NOT NULL ORDER BY 3, 2, 1
		LOOP
			object := step.object;
			PERFORM queen_update.run_outside_extension(step.statement);
		END LOOP;
		object := 'an object';
		EXECUTE format('DROP TABLE %s', relation);
		-- a definition that counts columns, as a list of aliases does, would now mean others
		SELECT string_agg(DISTINCT lost.object, ', ') INTO object FROM (
			SELECT * FROM jsonb_to_recordset(dependencies) d (object text, column_name name) EXCEPT SELECT * FROM queen_update.dependencies(table_name::regclass)) lost;
		IF object IS NOT NULL THEN
			RAISE feature_not_supported USING MESSAGE = 'it would read other columns';
		END IF;
	EXCEPTION WHEN feature_not_supported OR data_exception OR integrity_constraint_violation OR dependent_objects_still_exist OR syntax_error_or_access_rule_violation THEN
		GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
		-- the detail of a violation would show a message
		INSERT INTO queen_update.obstacles VALUES (concat_ws(': ', object || ' ' || reason, SQLERRM, CASE SQLSTATE WHEN '2BP01' THEN detail END), advice);
		RETURN;
	END;
	IF dump_condition IS NOT NULL THEN
		PERFORM pg_extension_config_dump(table_name::regclass, dump_condition);
	END IF;
END
$$;

-- as installed: order of columns
