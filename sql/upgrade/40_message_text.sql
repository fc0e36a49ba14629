-- Version 1.2 made messages.message_text json, and later ones left it so for objects that depend on it. It becomes text, because json has no
-- equality and so keeps rows from being compared.

-- A column cannot change its type while a view reads it. So each such view is replaced by one that reads nothing, and then by its own
-- definition with a cast back to json. It keeps its columns, its grants and whatever depends on it.
DO $$
DECLARE
	column_number CONSTANT smallint := (
		SELECT attnum FROM pg_attribute WHERE attrelid = 'queen.messages'::regclass AND attname = 'message_text' AND atttypid = 'json'::regtype);
	storage CONSTANT text := queen_update.column_storage('queen.messages', 'message_text'); -- a change of the type resets it
	has_cast CONSTANT boolean := EXISTS (SELECT FROM pg_cast WHERE (castsource, casttarget) = ('json'::regtype, 'text'::regtype));
	reader record;
	restores text[] := '{}';
	users text[];
	detail text;
BEGIN
	IF column_number IS NULL THEN
		RETURN;
	END IF;
	FOR reader IN
		SELECT format('CREATE OR REPLACE VIEW %s', c.oid::regclass) AS head, pg_get_viewdef(c.oid) AS query, 'WITH ' || queen_update.option_list(c.reloptions) AS options,
			(SELECT string_agg(format('NULL::%s %s AS %I', format_type(atttypid, atttypmod), 'COLLATE ' || nullif(attcollation, 0)::regcollation, attname), ', ' ORDER BY attnum)
				FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) AS nulls
		FROM pg_class c JOIN pg_rewrite r ON r.ev_class = c.oid AND r.rulename = '_RETURN'
		WHERE c.relkind = 'v' AND queen_update.is_safe_to_parse(r.tableoid, r.oid) AND EXISTS (
			SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.refclassid, d.refobjid, d.refobjsubid) = (r.tableoid, r.oid, c.tableoid, 'queen.messages'::regclass, column_number))
	LOOP
		-- the column is found by its name, so that name must mean nothing else in the view
		CONTINUE WHEN EXISTS (SELECT FROM regexp_matches(reader.query, $re$'[^']*'|"[^"]*"$re$, 'g') quoted WHERE quoted[1] ~ '\mmessage_text\M')
			OR reader.query ~ ' AS message_text\M';
		restores := restores || format('%s %s AS %s', reader.head, reader.options, regexp_replace(reader.query, '\mmessage_text\M', '\&::json', 'g'));
		PERFORM queen_update.run_outside_extension(format('%s AS SELECT %s', reader.head, reader.nulls));
	END LOOP;

	users := ARRAY(
		SELECT queen_update.describe(d.classid, d.objid, d.objsubid) FROM pg_depend d
		WHERE (d.refclassid, d.refobjid, d.refobjsubid) = ('pg_class'::regclass, 'queen.messages'::regclass, column_number)
			AND d.classid NOT IN ('pg_class'::regclass, 'pg_constraint'::regclass, 'pg_statistic_ext'::regclass)
		UNION
		-- the server parses these again, which works if they cast the column
		SELECT queen_update.describe(d.classid, d.objid, 0) FROM pg_depend d
		WHERE (d.refclassid, d.refobjid, d.refobjsubid) = ('pg_class'::regclass, 'queen.messages'::regclass, column_number) AND CASE d.classid
			WHEN 'pg_class'::regclass THEN pg_get_indexdef(d.objid) WHEN 'pg_constraint'::regclass THEN pg_get_constraintdef(d.objid) END ~ '\mmessage_text (->|#>)'
		UNION
		-- it does not know what the body of a function depends on, and a trigger that fails would stop every enqueue
		SELECT queen_update.describe(p.tableoid, p.oid, 0) FROM pg_proc p
		WHERE (p.prosrc ~* '\mqueen"?\."?messages\M' OR p.oid IN (SELECT tgfoid FROM pg_trigger WHERE tgrelid = 'queen.messages'::regclass))
			AND p.prosrc ~* '\mmessage_text\M(?!"?\s*(::|IS\M))'
			AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_extension e ON (e.tableoid, e.oid) = (d.refclassid, d.refobjid)
				WHERE (d.classid, d.objid) = (p.tableoid, p.oid) AND e.extname IN ('queen', 'queen_cluster')));
	IF users <> '{}' THEN
		RAISE dependent_objects_still_exist;
	END IF;

	-- both types store the same bytes, and with a cast that says so the table is not rewritten
	IF NOT has_cast THEN
		PERFORM queen_update.run_outside_extension('CREATE CAST (json AS text) WITHOUT FUNCTION AS ASSIGNMENT');
	END IF;
	ALTER TABLE queen.messages ALTER message_text TYPE text COLLATE "C";
	EXECUTE 'ALTER TABLE queen.messages ALTER message_text SET STATISTICS 0, ' || storage;
	IF NOT has_cast THEN
		DROP CAST (json AS text);
	END IF;
	PERFORM queen_update.run_outside_extension(statement) FROM unnest(restores) statement;
EXCEPTION WHEN feature_not_supported OR syntax_error_or_access_rule_violation OR dependent_objects_still_exist THEN
	GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
	INSERT INTO queen_update.obstacles
	SELECT coalesce(object || ' uses column message_text of queen.messages as json, but it becomes text',
			concat_ws(': ', 'column message_text of queen.messages cannot change from json to text', SQLERRM, nullif(detail, ''))),
		'Write message_text::json in functions, indexes and constraints. Drop other objects that use message_text, and create them again after the update.'
	FROM (SELECT) always LEFT JOIN unnest(users) object ON true;
END
$$;
