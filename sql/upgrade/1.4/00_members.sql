
-- 90_rights.sql tells new objects from these.
SELECT pg_catalog.set_config('queen_update.members', pg_catalog.array_agg(d.objid)::pg_catalog.text, true)
FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid OPERATOR(pg_catalog.=) d.refobjid
WHERE e.extname OPERATOR(pg_catalog.=) 'queen' AND d.refclassid OPERATOR(pg_catalog.=) e.tableoid AND d.deptype OPERATOR(pg_catalog.=) 'e';
