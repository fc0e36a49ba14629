-- The statements that replace a table by a copy with its columns in another order, and move all that belongs to the table or depends on it.
-- They run by stage:
--   1 detach other objects   2 swap the tables   3 prepare the copy   4 fill it   5 keys and indexes   6 other objects   7 their properties
-- A row names the object that it takes care of, and may need no statement for that. 80_rights.sql repeats the grants.
CREATE FUNCTION queen_update.plan_copy(relation regclass, columns name[], OUT stage numeric, OUT classid oid, OUT objid oid, OUT statement text)
RETURNS SETOF record LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	WITH old AS (SELECT tableoid, * FROM pg_class WHERE oid = relation),
	attribute AS (SELECT a.*, c.place FROM pg_attribute a JOIN unnest(columns) WITH ORDINALITY c (attname, place) USING (attname) WHERE a.attrelid = relation),
	dependent AS (
		SELECT DISTINCT d.classid, d.objid FROM pg_depend d
		WHERE (d.refclassid, d.refobjid) = ('pg_class'::regclass, relation) AND queen_update.is_safe_to_parse(d.classid, d.objid)),
	part AS (
		TABLE dependent UNION SELECT tableoid, oid FROM old UNION SELECT 'pg_type'::regclass, reltype FROM old
		UNION SELECT 'pg_class'::regclass, indexrelid FROM pg_index WHERE indrelid = relation)

	SELECT s.stage, t.tableoid, t.oid, s.statement FROM old t, LATERAL (VALUES
		(2.1, format('ALTER EXTENSION queen DROP TABLE %1$s; ALTER TABLE %1$s SET SCHEMA queen_update', relation)),
		-- unlogged until it is full, or a publication of all tables would send its rows a second time
		(2.2, format('CREATE UNLOGGED TABLE %s (%s) USING %I %s', relation,
			(SELECT string_agg(concat_ws(' ', quote_ident(a.attname), format_type(a.atttypid, a.atttypmod), 'COLLATE ' || nullif(a.attcollation, 0)::regcollation,
					'GENERATED ALWAYS AS (' || pg_get_expr(d.adbin, d.adrelid) || CASE a.attgenerated WHEN 's' THEN ') STORED' WHEN 'v' THEN ') VIRTUAL' END), ', ' ORDER BY a.place)
				FROM attribute a LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum)),
			(SELECT amname FROM pg_am WHERE oid = t.relam), (SELECT 'TABLESPACE ' || quote_ident(spcname) FROM pg_tablespace WHERE oid = t.reltablespace))),
		(2.3, format('ALTER TABLE %1$s OWNER TO %2$s; ALTER EXTENSION queen ADD TABLE %1$s', relation, t.relowner::regrole)),
		(3.1, 'ALTER TABLE ' || relation || ' SET ' || queen_update.option_list(t.reloptions)),
		(3.1, 'ALTER TABLE ' || relation || ' SET ' || queen_update.option_list((SELECT reloptions FROM pg_class WHERE oid = t.reltoastrelid), 'toast.')),
		(4.1, (SELECT format('INSERT INTO queen.%1$I (%2$s) SELECT %2$s FROM ONLY queen_update.%1$I', t.relname, string_agg(quote_ident(attname), ', '))
			FROM attribute WHERE attgenerated = '')),
		(4.2, CASE t.relpersistence WHEN 'p' THEN format('ALTER TABLE %s SET LOGGED', relation) END),
		(6, 'ALTER TABLE ' || relation || ' REPLICA IDENTITY ' || CASE t.relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' END),
		(6, CASE WHEN t.relrowsecurity THEN format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', relation) END),
		(6, CASE WHEN t.relforcerowsecurity THEN format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', relation) END)) s (stage, statement)

	UNION ALL
	SELECT 3.1, 'pg_class'::regclass, relation, format('ALTER TABLE %s %s', relation, concat_ws(', ', queen_update.column_storage(relation, a.attname),
		'ALTER ' || quote_ident(a.attname) || ' SET STATISTICS ' || a.attstattarget,
		'ALTER ' || quote_ident(a.attname) || ' SET ' || queen_update.option_list((SELECT array_agg(o) FROM unnest(a.attoptions) o WHERE starts_with(o, 'n_distinct'))),
		-- PostgreSQL 18 has a constraint for it
		CASE WHEN a.attnotnull AND NOT EXISTS (SELECT FROM pg_constraint c WHERE (c.conrelid, c.contype, c.conkey) = (relation, 'n', ARRAY[a.attnum]))
			THEN format('ALTER %I SET NOT NULL', a.attname) END))
	FROM attribute a

	UNION ALL
	SELECT 6, d.tableoid, d.oid, CASE a.attgenerated WHEN '' THEN format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', d.adrelid::regclass, a.attname, pg_get_expr(d.adbin, d.adrelid)) END
	FROM pg_attrdef d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
	WHERE d.adrelid = relation OR a.attgenerated = '' AND (d.tableoid, d.oid) IN (TABLE dependent)

	UNION ALL
	SELECT s.stage, d.classid, d.objid, s.statement
	FROM pg_depend d JOIN pg_sequence q ON q.seqrelid = d.objid JOIN pg_class c ON c.oid = d.objid JOIN attribute a ON a.attnum = d.refobjsubid, LATERAL (VALUES
		(1, 'a', format('ALTER SEQUENCE %s OWNED BY NONE', d.objid::regclass)),
		(6, 'a', format('ALTER SEQUENCE %s OWNED BY %s.%I', d.objid::regclass, relation, a.attname)),
		(6, 'i', format('ALTER TABLE %s ALTER %I ADD GENERATED %s AS IDENTITY (SEQUENCE NAME %s START %s INCREMENT %s MINVALUE %s MAXVALUE %s CACHE %s %s)',
			relation, a.attname, CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, d.objid::regclass,
			q.seqstart, q.seqincrement, q.seqmin, q.seqmax, q.seqcache, CASE WHEN q.seqcycle THEN 'CYCLE' END)),
		(7, 'i', format('SELECT setval(%L, last_value, is_called) FROM queen_update.%I', d.objid::regclass, c.relname))) s (stage, deptype, statement)
	WHERE (d.classid, d.refclassid, d.refobjid, d.deptype::text) = (c.tableoid, c.tableoid, relation, s.deptype)

	UNION ALL
	-- Not the checks of other tables, which would run their owners' functions with our rights. Triggers and partitioned tables bring their own constraints.
	SELECT s.stage, c.tableoid, c.oid, CASE WHEN c.contype <> 't' AND c.conparentid = 0 THEN s.statement END FROM pg_constraint c, LATERAL (VALUES
		(1, CASE WHEN c.conrelid <> relation THEN format('ALTER TABLE %s DROP CONSTRAINT %I', c.conrelid::regclass, c.conname) END),
		(CASE WHEN c.contype = 'f' THEN 6 WHEN c.contype IN ('c', 'n') AND c.convalidated THEN 3.2 WHEN c.contype = 'n' THEN 4.3 ELSE 5 END,
			format('ALTER TABLE %s ADD CONSTRAINT %I %s', c.conrelid::regclass, c.conname, pg_get_constraintdef(c.oid)))) s (stage, statement)
	WHERE relation IN (c.conrelid, c.confrelid)

	UNION ALL
	SELECT s.stage, c.tableoid, c.oid, s.statement FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid, LATERAL (VALUES
		(5, CASE WHEN NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = c.oid AND contype <> 'f') THEN pg_get_indexdef(c.oid) END),
		(7, 'ALTER INDEX ' || c.oid::regclass || ' SET ' || queen_update.option_list(c.reloptions)),
		(7, (SELECT format('ALTER INDEX %s SET TABLESPACE %I', c.oid::regclass, spcname) FROM pg_tablespace WHERE oid = c.reltablespace)),
		(7, (SELECT string_agg(format('ALTER INDEX %s ALTER %s SET STATISTICS %s', c.oid::regclass, attnum, attstattarget), '; ')
			FROM pg_attribute WHERE attrelid = c.oid AND attstattarget >= 0)),
		(7, CASE WHEN i.indisclustered THEN format('ALTER TABLE %s CLUSTER ON %I', relation, c.relname) END),
		(7, CASE WHEN i.indisreplident THEN format('ALTER TABLE %s REPLICA IDENTITY USING INDEX %I', relation, c.relname) END)) s (stage, statement)
	WHERE i.indrelid = relation

	UNION ALL
	SELECT s.stage, t.tableoid, t.oid, s.statement FROM pg_trigger t, LATERAL (VALUES
		(1, format('DROP TRIGGER %I ON %s', t.tgname, t.tgrelid::regclass)),
		(6, pg_get_triggerdef(t.oid)),
		(7, 'ALTER TABLE ' || t.tgrelid::regclass || CASE t.tgenabled WHEN 'D' THEN ' DISABLE' WHEN 'R' THEN ' ENABLE REPLICA' WHEN 'A' THEN ' ENABLE ALWAYS' END
			|| ' TRIGGER ' || quote_ident(t.tgname))) s (stage, statement)
	WHERE NOT t.tgisinternal AND (t.tableoid, t.oid) IN (TABLE dependent)

	UNION ALL
	SELECT s.stage, r.tableoid, r.oid, s.statement FROM pg_rewrite r JOIN pg_class c ON c.oid = r.ev_class, LATERAL (VALUES
		(6, CASE r.rulename WHEN '_RETURN' THEN format('CREATE OR REPLACE VIEW %s %s AS %s', c.oid::regclass, 'WITH ' || queen_update.option_list(c.reloptions), pg_get_viewdef(c.oid))
			ELSE regexp_replace(pg_get_ruledef(r.oid), '^CREATE', 'CREATE OR REPLACE') END),
		(7, 'ALTER TABLE ' || c.oid::regclass || CASE r.ev_enabled WHEN 'D' THEN ' DISABLE' WHEN 'R' THEN ' ENABLE REPLICA' WHEN 'A' THEN ' ENABLE ALWAYS' END
			|| ' RULE ' || quote_ident(r.rulename))) s (stage, statement)
	WHERE c.relkind <> 'm' AND (r.tableoid, r.oid) IN (TABLE dependent)

	UNION ALL
	SELECT 6, p.tableoid, p.oid, pg_get_functiondef(p.oid) FROM pg_proc p WHERE (p.tableoid, p.oid) IN (TABLE dependent)

	UNION ALL
	SELECT s.stage, p.tableoid, p.oid, s.statement FROM pg_policy p, LATERAL (VALUES
		(1, format('DROP POLICY %I ON %s', p.polname, p.polrelid::regclass)),
		(6, format('CREATE POLICY %I ON %s AS %s FOR %s TO %s %s %s', p.polname, p.polrelid::regclass, CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
			CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
			(SELECT string_agg(coalesce(nullif(role, 0)::regrole::text, 'PUBLIC'), ', ') FROM unnest(p.polroles) role),
			'USING (' || pg_get_expr(p.polqual, p.polrelid) || ')', 'WITH CHECK (' || pg_get_expr(p.polwithcheck, p.polrelid) || ')'))) s (stage, statement)
	WHERE (p.tableoid, p.oid) IN (TABLE dependent)

	UNION ALL
	SELECT s.stage, x.tableoid, x.oid, s.statement FROM pg_statistic_ext x, format('%s.%I', x.stxnamespace::regnamespace, x.stxname) name, LATERAL (VALUES
		(1, 'DROP STATISTICS ' || name),
		(6, pg_get_statisticsobjdef(x.oid)),
		(7, format('ALTER STATISTICS %s OWNER TO %s', name, x.stxowner::regrole)),
		(7, 'ALTER STATISTICS ' || name || ' SET STATISTICS ' || x.stxstattarget)) s (stage, statement)
	WHERE x.stxrelid = relation

	UNION ALL
	SELECT 7.5, r.tableoid, r.oid, format('ALTER PUBLICATION %I ADD TABLE ONLY %s %s %s', p.pubname, relation,
		(SELECT '(' || string_agg(quote_ident(attname), ', ') || ')' FROM attribute WHERE attnum = ANY (r.prattrs)), 'WHERE (' || pg_get_expr(r.prqual, r.prrelid) || ')')
	FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid WHERE r.prrelid = relation

	UNION ALL
	SELECT 7, 'pg_class'::regclass, relation, format(remark.template, remark.subject,
		CASE o.type WHEN 'table column' THEN 'COLUMN' WHEN 'table constraint' THEN 'CONSTRAINT' WHEN 'statistics object' THEN 'STATISTICS' ELSE o.type END, o.identity, remark.words)
	FROM part JOIN (
		SELECT classoid, objoid, objsubid, 'COMMENT ON %2$s %3$s IS %4$L', NULL, description FROM pg_description
		UNION ALL
		SELECT classoid, objoid, objsubid, 'SECURITY LABEL FOR %1$I ON %2$s %3$s IS %4$L', provider, label FROM pg_seclabel
		UNION ALL
		SELECT d.classid, d.objid, 0, 'ALTER %2$s %3$s DEPENDS ON EXTENSION %1$I', e.extname, NULL FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid WHERE d.deptype = 'x'
	) remark (classid, objid, objsubid, template, subject, words) USING (classid, objid), pg_identify_object(part.classid, part.objid, remark.objsubid) o
$$;
