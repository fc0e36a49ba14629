-- What holds for every table. This file comes after the last one is created.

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

-- ANALYZE would keep samples of content in pg_statistic, where queen.erase does not reach. The library uses no planner.
DO $$
DECLARE
	content record;
BEGIN
	FOR content IN
		SELECT c.relname, a.attname FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'r'
			AND a.attname = ANY ('{blob, dedup_key, error, headers, key_hash, last_error, message, message_text, payload, timer_key}')
	LOOP
		EXECUTE format('ALTER TABLE queen.%I ALTER %I SET STATISTICS 0', content.relname, content.attname);
	END LOOP;
END
$$;

-- pglz would be half of the cost of a large job. A method that was chosen for a column, or as the default, stays.
DO $$
DECLARE
	change text;
BEGIN
	IF (SELECT 'lz4' <> ALL (enumvals) OR (source <> 'default' AND setting <> 'lz4') FROM pg_settings WHERE name = 'default_toast_compression') THEN
		RETURN;
	END IF;
	FOR change IN
		SELECT format('ALTER TABLE %s %s', attrelid::regclass, string_agg(format('ALTER %I SET COMPRESSION lz4', attname), ', '))
		FROM pg_attribute
		WHERE attrelid = ANY ('{queen.messages, queen.log_timers, queen.log_timer_rules, queen.dead_letters, queen.finished_jobs, queen.job_attempts, queen.job_steps, queen.results}'::regclass[]::oid[])
			AND attname = ANY ('{error, headers, last_error, message, message_text, payload, result, value}') AND attstorage <> 'p' AND attcompression = ''
		GROUP BY attrelid
	LOOP
		EXECUTE change;
	END LOOP;
END
$$;

-- Autovacuum truncates under an exclusive lock, for which a standby cancels the transactions that have read the table.
DO $$
DECLARE
	change text;
BEGIN
	FOR change IN
		SELECT format('ALTER TABLE %s SET (%svacuum_truncate = off)', c.oid::regclass, CASE WHEN f.oid <> c.oid THEN 'toast.' END)
		FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig) JOIN pg_class f ON f.oid IN (c.oid, c.reltoastrelid)
		WHERE e.extname = 'queen' AND c.relkind = 'r' AND NOT EXISTS (SELECT FROM unnest(f.reloptions) o WHERE starts_with(o, 'vacuum_truncate='))
	LOOP
		EXECUTE change;
	END LOOP;
END
$$;
