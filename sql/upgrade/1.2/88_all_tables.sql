
-- As in 88_all_tables.sql. This part comes after the last table or column is added.

-- pg_dump locks an extension's table only when it gets to it. If pg_repack has replaced the table since the dump's snapshot was taken,
-- the snapshot sees none or only some of its rows. This condition then fails the dump. It raises its error by a cast, because the
-- role that dumps may have the right to none of our functions.
DO $$
DECLARE
	dumped text;
BEGIN
	FOR dumped IN
		SELECT format('queen.%I', c.relname) FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig) WHERE e.extname = 'queen' AND c.relkind = 'r'
	LOOP
		PERFORM pg_extension_config_dump(dumped::regclass, format(
			'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
			'true', format('table %s was rewritten during the dump, as by pg_repack: dump again', dumped), dumped));
	END LOOP;
END
$$;

-- Collect no statistics on content, and discard those that exist. Only ALTER TYPE does that in all versions of the server. With the
-- same type it rewrites no table, but it resets the column's storage and compression.
DO $$
DECLARE
	content record;
	done name;
BEGIN
	-- each statement checks the table's constraints again, so columns go one by one only if the whole table fails
	FOR content IN
		SELECT c.relname, a.attname, string_agg(format('ALTER %I SET STATISTICS 0', a.attname), ', ') AS ignore,
			string_agg(format('ALTER %I TYPE %s', a.attname, format_type(a.atttypid, a.atttypmod))
				|| CASE WHEN a.attcollation <> 0 THEN ' COLLATE ' || a.attcollation::regcollation ELSE '' END
				|| format(', ALTER %I SET STORAGE %s', a.attname,
					CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END)
				|| CASE WHEN a.attcompression = '' THEN ''
					ELSE format(', ALTER %I SET COMPRESSION %s', a.attname, CASE a.attcompression WHEN 'l' THEN 'lz4' ELSE 'pglz' END) END, ', ')
				FILTER (WHERE EXISTS (SELECT FROM pg_stats s WHERE (s.schemaname, s.tablename, s.attname) = ('queen', c.relname, a.attname))) AS discard
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'r'
			AND a.attname = ANY ('{blob, dedup_key, error, headers, key_hash, last_error, message, payload, timer_key}')
		GROUP BY c.relname, ROLLUP (a.attname) ORDER BY 1, 2 NULLS FIRST
	LOOP
		CONTINUE WHEN content.relname = done;
		EXECUTE format('ALTER TABLE queen.%I %s', content.relname, content.ignore);
		CONTINUE WHEN content.discard IS NULL;
		BEGIN
			EXECUTE format('ALTER TABLE queen.%I %s', content.relname, content.discard);
			done := CASE WHEN content.attname IS NULL THEN content.relname END;
		EXCEPTION WHEN feature_not_supported THEN
			CONTINUE WHEN content.attname IS NULL;
			RAISE WARNING 'pg_stats still shows samples of column % of table queen.%', content.attname, content.relname
				USING DETAIL = format('They could not be discarded: %s.', SQLERRM),
				HINT = format('Remove what uses the column, run ALTER TABLE queen.%I %s, and put it back.', content.relname, content.discard);
		END;
	END LOOP;
END
$$;
