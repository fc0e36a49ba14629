
-- ---- messages.message_text becomes text, because json has no equality and so keeps rows from being compared ----

-- Users' views must not become members of the extension.
CREATE FUNCTION pg_temp.run_outside_extension(statement pg_catalog.text) RETURNS pg_catalog.void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_run_outside_extension';

-- A column cannot change its type while a view reads it. So each such view is replaced by one that reads nothing, and then
-- by its own definition with a cast back to json. It keeps its columns, its grants and whatever depends on it.
CREATE FUNCTION pg_temp.retype_message_text() RETURNS pg_catalog.void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
	reader record;
	restores text[] := '{}';
	reason text;
	-- a change of the type resets these
	storage text := (
		SELECT format('ALTER TABLE queen.messages ALTER message_text SET STORAGE %s, ALTER message_text SET COMPRESSION %s',
			CASE attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END,
			CASE attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' ELSE 'DEFAULT' END)
		FROM pg_attribute WHERE attrelid = 'queen.messages'::regclass AND attname = 'message_text');
BEGIN
	-- the server does not know what the body of a function depends on, and a trigger that fails would stop every enqueue
	SELECT format('function %s may use it as json', p.oid::regprocedure) INTO reason
	FROM pg_proc p
	WHERE p.pronamespace NOT IN ('queen'::regnamespace, pg_my_temp_schema())
		AND (p.prosrc ~* '\mqueen"?\."?messages\M' OR p.oid IN (SELECT tgfoid FROM pg_trigger WHERE tgrelid = 'queen.messages'::regclass))
		AND p.prosrc ~* '\mmessage_text\M(?!"?\s*(::|IS\M))'
		AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_extension e ON (e.tableoid, e.oid) = (d.refclassid, d.refobjid)
			WHERE (d.classid, d.objid) = (p.tableoid, p.oid) AND e.extname = 'queen_cluster');
	IF FOUND THEN
		RAISE dependent_objects_still_exist USING MESSAGE = reason;
	END IF;
	FOR reader IN
		SELECT format('CREATE OR REPLACE VIEW %s', c.oid::regclass) AS head, pg_get_viewdef(c.oid) AS query,
			(SELECT 'WITH (' || string_agg(format('%I = %L', option_name, option_value), ', ') || ')' FROM pg_options_to_table(c.reloptions)) AS options,
			(SELECT string_agg(format('NULL::%s %s AS %I', format_type(atttypid, atttypmod), 'COLLATE ' || nullif(attcollation, 0)::regcollation, attname), ', ' ORDER BY attnum)
				FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) AS nulls
		FROM pg_class c JOIN pg_rewrite r ON r.ev_class = c.oid AND r.rulename = '_RETURN'
		WHERE c.relkind = 'v' AND EXISTS (
				SELECT FROM pg_depend d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
				WHERE (d.classid, d.objid, d.refclassid) = (r.tableoid, r.oid, c.tableoid) AND a.attrelid = 'queen.messages'::regclass AND a.attname = 'message_text')
			-- parsing a constant of a user's type could run the check of a domain with our rights
			AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.refclassid) = (r.tableoid, r.oid, 'pg_type'::regclass))
	LOOP
		-- the column is found by its name, so that name must mean nothing else in the view
		CONTINUE WHEN EXISTS (SELECT FROM regexp_matches(reader.query, $re$'[^']*'|"[^"]*"$re$, 'g') quoted WHERE quoted[1] ~ '\mmessage_text\M')
			OR reader.query ~ ' AS message_text\M';
		restores := restores || format('%s %s AS %s', reader.head, reader.options, regexp_replace(reader.query, '\mmessage_text\M', '\&::json', 'g'));
		PERFORM pg_temp.run_outside_extension(format('%s AS SELECT %s', reader.head, reader.nulls));
	END LOOP;
	-- both types store the same bytes, and with a cast that says so the table is not rewritten
	PERFORM pg_temp.run_outside_extension('CREATE CAST (json AS text) WITHOUT FUNCTION AS ASSIGNMENT');
	ALTER TABLE queen.messages ALTER message_text TYPE text COLLATE "C";
	EXECUTE storage;
	DROP CAST (json AS text);
	PERFORM pg_temp.run_outside_extension(statement) FROM unnest(restores) statement;
-- older minor versions of the server raise internal_error for a publication or a BEGIN ATOMIC function on the column
EXCEPTION WHEN internal_error OR feature_not_supported OR syntax_error_or_access_rule_violation OR dependent_objects_still_exist THEN
	-- the library serves either type
	GET STACKED DIAGNOSTICS reason = PG_EXCEPTION_DETAIL;
	RAISE WARNING 'column message_text of queen.messages keeps the type json, so whole rows of that table cannot be compared'
		USING DETAIL = concat_ws(': ', SQLERRM, nullif(reason, '')),
			HINT = 'If you need that, remove your objects that use the column, and run: ALTER TABLE queen.messages ALTER message_text TYPE text COLLATE "C"';
END
$$;
SELECT pg_temp.retype_message_text();
DROP FUNCTION pg_temp.retype_message_text(), pg_temp.run_outside_extension(pg_catalog.text);

ALTER TABLE queen.messages ALTER message_text SET STATISTICS 0;
