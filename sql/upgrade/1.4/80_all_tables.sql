
-- ---- all tables ----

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
