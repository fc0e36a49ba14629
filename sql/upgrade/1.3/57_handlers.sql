
-- ---- SQL functions as consumers ----

CREATE TABLE queen.handlers (
	tenant pg_catalog.uuid NOT NULL,
	queue pg_catalog.text NOT NULL COLLATE "C",
	consumer_group pg_catalog.text NOT NULL COLLATE "C",
	handler_id bigint NOT NULL,
	function_schema pg_catalog.text NOT NULL COLLATE "C",
	function_name pg_catalog.text NOT NULL COLLATE "C",
	argument_type pg_catalog.text NOT NULL COLLATE "C",
	function_owner pg_catalog.text NOT NULL COLLATE "C",
	role_name pg_catalog.text NOT NULL COLLATE "C",
	search_path pg_catalog.text NOT NULL COLLATE "C",
	workers integer NOT NULL,
	max_messages integer NOT NULL,
	timeout bigint NOT NULL,
	declared_at pg_catalog.timestamptz NOT NULL,
	PRIMARY KEY (tenant, queue, consumer_group)
);
SELECT pg_catalog.pg_extension_config_dump('queen.handlers', pg_catalog.format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.handlers was rewritten during the dump, as by pg_repack: dump again', 'queen.handlers'));
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.handlers FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
CREATE TRIGGER loaded_row AFTER INSERT OR UPDATE ON queen.handlers FOR EACH ROW EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.handlers ENABLE ALWAYS TRIGGER loaded, ENABLE ALWAYS TRIGGER loaded_row;

-- as installed: declare_handler
-- as installed: drop_handler
-- as installed: run_handlers
-- as installed: stat_handlers
CREATE VIEW queen.pg_stat_queen_handlers AS SELECT * FROM queen.stat_handlers();
