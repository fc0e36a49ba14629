
-- ---- lz4 for new values; no row is rewritten ----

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
		WHERE attrelid = ANY ('{queen.messages, queen.log_timers, queen.log_timer_rules, queen.dead_letters, queen.finished_jobs, queen.job_attempts, queen.job_steps}'::regclass[]::oid[])
			AND attname = ANY ('{error, headers, last_error, message, message_text, payload, result}') AND attstorage <> 'p' AND attcompression = ''
		GROUP BY attrelid
	LOOP
		EXECUTE change;
	END LOOP;
END
$$;
