-- Owners and privileges. A GRANT in this script makes the whole ACL of its object the extension's own, which pg_dump omits. So all privileges
-- are revoked, the extension's are granted as in a new installation, and only then the users' are repeated, outside the extension.

-- New objects belong to the owner of the extension, not to the superuser that updates it.
DO $$
DECLARE
	object record;
	grantees text;
	statement text;
BEGIN
	FOR object IN
		SELECT o.*, r.oid::regrole AS new_owner FROM queen_update.objects o, pg_extension e JOIN pg_roles r ON r.oid = e.extowner
		WHERE e.extname = 'queen' AND o.objid NOT IN (SELECT objid FROM queen_update.old_objects) AND o.owner <> r.oid AND (r.rolsuper OR o.kind <> 'EVENT TRIGGER')
			AND (o.kind = 'ROUTINE' OR o.key NOT IN (SELECT key FROM queen_update.old_objects WHERE kind = o.kind))
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', object.kind, object.name, object.new_owner);
	END LOOP;

	FOR object IN SELECT * FROM queen_update.objects WHERE kind <> 'EVENT TRIGGER' LOOP
		SELECT string_agg(DISTINCT coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'), ', ') INTO grantees
		FROM (SELECT object.acl || '{}'::aclitem[] UNION ALL SELECT attacl FROM pg_attribute WHERE attrelid = object.objid AND object.kind = 'TABLE' AND NOT attisdropped) l (acl),
			aclexplode(nullif(l.acl, '{}')) a
		WHERE a.grantee <> object.owner;
		statement := format('REVOKE ALL ON %s %s FROM %s CASCADE', object.kind, object.name, coalesce(grantees, 'PUBLIC'));
		IF object.kind IN ('ROUTINE', 'TYPE') OR object.initial_acl IS NOT NULL THEN
			EXECUTE statement;
		ELSIF grantees IS NOT NULL THEN
			PERFORM queen_update.run_outside_extension(statement);
		END IF;
	END LOOP;
END
$$;

-- as installed: grants

DO $$
DECLARE
	callers_role CONSTANT text := current_setting('role');
	given record;
	statement text;
BEGIN
	FOR given IN
		SELECT o.kind, o.name, g.column_name, g.privilege_type, g.grantor, g.is_grantable, g.is_revoked,
			string_agg(DISTINCT coalesce(nullif(g.grantee, 0)::regrole::text, 'PUBLIC'), ', ') AS grantees
		FROM queen_update.grants g LEFT JOIN queen_update.successors s ON (g.kind, g.key, s.kinship) = ('ROUTINE', s.routine, 'heir')
			JOIN queen_update.objects o ON (o.kind, o.key) = (g.kind, coalesce(split_part(s.successor, '.', 2), g.key))
		GROUP BY 1, 2, 3, 4, 5, 6, 7 ORDER BY g.is_revoked DESC, g.grantor IS NOT NULL, o.kind <> 'SCHEMA', min(g.ordinality)
	LOOP
		statement := format(CASE WHEN given.is_revoked THEN 'REVOKE %s %s ON %s %s FROM %s' ELSE 'GRANT %s %s ON %s %s TO %s %s' END, given.privilege_type,
			'(' || quote_ident(given.column_name) || ')', given.kind, given.name, given.grantees, CASE WHEN given.is_grantable THEN 'WITH GRANT OPTION' END);
		IF given.grantor IS NOT NULL THEN
			BEGIN
				PERFORM queen_update.run_outside_extension(format('SET LOCAL ROLE %s; %s; SELECT set_config(''role'', %L, true)', given.grantor::regrole, statement, callers_role));
				CONTINUE;
			EXCEPTION WHEN insufficient_privilege THEN
				NULL; -- the grantor may not use the schema, so the owner grants it
			END;
		END IF;
		PERFORM queen_update.run_outside_extension(statement);
	END LOOP;
END
$$;

-- Roles get the functions that later versions have added to their rights.
SELECT queen_update.run_outside_extension('SELECT queen.update_grants()');

DO $$
DECLARE
	holder record;
BEGIN
	-- a role from which a function was revoked does not get its successor instead
	FOR holder IN
		SELECT DISTINCT o.name AS successor, coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC') AS role
		FROM queen_update.successors s JOIN queen_update.objects o ON (o.kind, o.key) = ('ROUTINE', split_part(s.successor, '.', 2))
			JOIN pg_proc p ON p.oid = o.objid, aclexplode(p.proacl) a
		WHERE s.kinship = 'same right' AND a.grantee <> p.proowner
			AND a.grantee NOT IN (SELECT g.grantee FROM queen_update.grants g WHERE g.kind = 'ROUTINE' AND g.key IN (s.routine, p.proname))
	LOOP
		PERFORM queen_update.run_outside_extension(format('REVOKE EXECUTE ON ROUTINE %s FROM %s', holder.successor, holder.role));
	END LOOP;

	FOR holder IN
		SELECT DISTINCT s.routine, s.successor, o.name, coalesce(nullif(g.grantee, 0)::regrole::text, 'PUBLIC') AS role
		FROM queen_update.successors s JOIN queen_update.grants g ON (g.kind, g.key) = ('ROUTINE', s.routine)
			JOIN queen_update.objects o ON (o.kind, o.key) = ('ROUTINE', split_part(s.successor, '.', 2))
		WHERE NOT g.is_revoked AND NOT has_function_privilege(g.grantee, o.objid, 'EXECUTE') ORDER BY role, s.routine
	LOOP
		RAISE WARNING 'role % was granted queen.%, which no longer exists, and may not call its successor %', holder.role, holder.routine, holder.successor
			USING HINT = format('If it needs that, run GRANT EXECUTE ON ROUTINE %s TO %s.', holder.name, holder.role);
	END LOOP;
END
$$;
