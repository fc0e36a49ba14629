
-- as installed: idempotency_key

-- as installed: skip

-- as installed: list_rights

-- from PUBLIC, and from roles with default privileges
DO $$
DECLARE
	given record;
BEGIN
	FOR given IN
		SELECT DISTINCT p.oid::regprocedure AS name, a.grantee FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
		WHERE p.pronamespace = 'queen'::regnamespace AND p.proname IN ('idempotency_key', 'skip') AND a.grantee <> p.proowner
	LOOP
		EXECUTE format('ALTER FUNCTION %s OWNER TO %s', given.name, (SELECT extowner::regrole FROM pg_extension WHERE extname = 'queen'));
		EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', given.name, CASE given.grantee WHEN 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END);
	END LOOP;
END
$$;
