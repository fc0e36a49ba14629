-- As for queen's tables (88_all_tables.sql): a dump fails if a table was rewritten after its snapshot, and ANALYZE samples no content.
DO $$
DECLARE
	dumped text;
BEGIN
	FOR dumped IN
		SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname) FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
		WHERE e.extname = 'queen_cluster' AND c.relkind = 'r'
	LOOP
		PERFORM pg_extension_config_dump(dumped::regclass, format(
			'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
			'true', format('table %s was rewritten during the dump, as by pg_repack: dump again', dumped), dumped));
	END LOOP;
END
$$;

ALTER TABLE queen_cluster.outbox ALTER message SET STATISTICS 0, ALTER headers SET STATISTICS 0, ALTER last_error SET STATISTICS 0, ALTER job SET STATISTICS 0;

-- As in queen's 15_triggers.sql.
DO $$
DECLARE
	publication name;
BEGIN
	FOR publication IN
		SELECT pubname FROM pg_publication WHERE puballtables ORDER BY 1
	LOOP
		RAISE WARNING 'publication "%" includes the tables of queen_cluster', publication
			USING DETAIL = 'A subscriber that lacks them stops for all tables at the first change, and its slot retains WAL.',
				HINT = 'Create the extension on each subscriber, or publish only your own tables or schemas.';
	END LOOP;
END
$$;
