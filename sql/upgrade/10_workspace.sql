-- What the other parts share. The last one drops this schema. Its tables are unlogged, so that no publication includes them.
CREATE SCHEMA queen_update;

-- The server takes all that this script creates or grants for a part of the extension, which pg_dump omits. What belongs to users is not.
CREATE FUNCTION queen_update.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_run_outside_extension';

-- The extension's objects. A key stays the same when its object is moved or created again.
CREATE VIEW queen_update.objects AS
WITH member (classid, objid) AS (
	SELECT d.classid, d.objid FROM pg_depend d JOIN pg_extension e ON (e.tableoid, e.oid) = (d.refclassid, d.refobjid) WHERE e.extname = 'queen' AND d.deptype = 'e'
	UNION
	SELECT tableoid, oid FROM pg_namespace WHERE nspname = 'queen'
	UNION
	-- the sequence of a user's identity column is rebuilt with its table
	SELECT d.classid, d.objid FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.refclassid, d.refobjid)
	WHERE c.relnamespace = 'queen'::regnamespace AND d.classid = c.tableoid AND d.deptype = 'i' AND d.refobjsubid > 0),
object (classid, objid, schema, kind, name, key, owner, acl) AS (
	SELECT tableoid, oid, oid, 'SCHEMA', oid::regnamespace::text, NULL, nspowner, nspacl FROM pg_namespace
	UNION ALL
	SELECT tableoid, oid, pronamespace, 'ROUTINE', oid::regprocedure::text, proname::text, proowner, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc
	UNION ALL
	SELECT tableoid, oid, relnamespace, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass::text, NULL, relowner, relacl FROM pg_class
	UNION ALL
	SELECT t.tableoid, t.oid, t.typnamespace, 'TYPE', t.oid::regtype::text, NULL, t.typowner, coalesce(t.typacl, acldefault('T', t.typowner))
	FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid WHERE c.relkind = 'c'
	UNION ALL
	SELECT tableoid, oid, 'queen'::regnamespace, 'EVENT TRIGGER', evtname::text, NULL, evtowner, NULL FROM pg_event_trigger)
SELECT o.classid, o.objid, o.kind, o.name, coalesce(o.key, o.name) AS key, o.owner, o.acl,
	(SELECT i.initprivs FROM pg_init_privs i WHERE (i.classoid, i.objoid, i.objsubid) = (o.classid, o.objid, 0)) AS initial_acl
FROM member JOIN object o USING (classid, objid)
WHERE o.schema::regnamespace::text IN ('queen', 'queen_internal', 'queen_roles');

CREATE UNLOGGED TABLE queen_update.old_objects AS TABLE queen_update.objects;

-- What users have granted on these objects, and revoked of the extension's own grants. 80_rights.sql repeats it. A null grantor is the owner.
CREATE UNLOGGED TABLE queen_update.grants AS
WITH held AS (
	SELECT o.kind, o.key, o.owner, NULL::name AS column_name, a.* FROM queen_update.old_objects o, aclexplode(nullif(o.acl || '{}'::aclitem[], '{}')) WITH ORDINALITY a
	UNION ALL
	SELECT o.kind, o.key, o.owner, c.attname, a.*
	FROM queen_update.old_objects o JOIN pg_attribute c ON c.attrelid = o.objid AND o.kind = 'TABLE' AND NOT c.attisdropped, aclexplode(nullif(c.attacl, '{}')) WITH ORDINALITY a),
own AS (
	SELECT o.kind, o.key, a.grantee, a.privilege_type FROM queen_update.old_objects o, aclexplode(nullif(o.initial_acl, '{}')) a WHERE a.grantee IN (0, 'pg_monitor'::regrole))
SELECT kind, key, column_name, privilege_type, grantee, nullif(grantor, owner) AS grantor, is_grantable, ordinality, false AS is_revoked
FROM held WHERE grantee <> owner AND (is_grantable OR column_name IS NOT NULL OR (kind, key, grantee, privilege_type) NOT IN (TABLE own))
UNION ALL
SELECT kind, key, NULL, privilege_type, grantee, NULL, false, 0, true
FROM (TABLE own EXCEPT SELECT kind, key, grantee, privilege_type FROM held WHERE column_name IS NULL) revoked;

-- Routines that the steps drop. The successor either gets the grants, or belongs to the same right, or to another.
CREATE UNLOGGED TABLE queen_update.successors (routine text, successor text, kinship text CHECK (kinship IN ('heir', 'same right', 'other right')));

-- What keeps the update from going on. 70_obstacles.sql reports all of it in one error.
CREATE UNLOGGED TABLE queen_update.obstacles (sentence text, hint text);

-- Names a view rather than its rule.
CREATE FUNCTION queen_update.describe(classid oid, objid oid, objsubid integer) RETURNS text
RETURN coalesce(
	(SELECT pg_describe_object('pg_class'::regclass, r.ev_class, 0) FROM pg_rewrite r WHERE (r.tableoid, r.oid) = (classid, objid) AND r.rulename = '_RETURN'),
	pg_describe_object(classid, objid, objsubid));

-- Parsing a constant of a user's type could run the check of a domain with our rights.
CREATE FUNCTION queen_update.is_safe_to_parse(class oid, object oid) RETURNS boolean
RETURN NOT EXISTS (
	SELECT FROM pg_depend d JOIN pg_type t ON (t.tableoid, t.oid) = (d.refclassid, d.refobjid) JOIN pg_roles r ON r.oid = t.typowner
	WHERE (d.classid, d.objid) = (class, object) AND t.typtype <> 'e' AND NOT r.rolsuper);

-- Storage parameters as SET and WITH want them, or null.
CREATE FUNCTION queen_update.option_list(options text[], prefix text DEFAULT '') RETURNS text
RETURN (SELECT '(' || string_agg(format('%s%I = %L', prefix, option_name, option_value), ', ') || ')' FROM pg_options_to_table(options));

-- The subcommands of ALTER TABLE that give a column the storage and compression that it has now.
CREATE FUNCTION queen_update.column_storage(relation regclass, column_name name) RETURNS text
RETURN (
	SELECT format('ALTER %I SET STORAGE %s', attname, CASE attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END)
		|| CASE WHEN attcompression = '' THEN '' ELSE format(', ALTER %I SET COMPRESSION %s', attname, CASE attcompression WHEN 'l' THEN 'lz4' ELSE 'pglz' END) END
	FROM pg_attribute WHERE attrelid = relation AND attname = column_name);

-- For a schema, type or event trigger, which no command replaces.
CREATE FUNCTION queen_update.run_if_new(object_kind text, object_name text, statement text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT EXISTS (SELECT FROM queen_update.old_objects WHERE (kind, name) = (object_kind, object_name)) THEN
		EXECUTE statement;
	END IF;
END
$$;

-- as installed: schemas and types

-- steps
