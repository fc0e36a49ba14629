-- ---- results ----

CREATE TABLE queen.results (
	key             uuid        NOT NULL,
	tenant          uuid        NOT NULL,
	job_id          uuid,
	job_queue_id    bigint,
	written_at      timestamptz NOT NULL,
	expires_at      timestamptz NOT NULL,
	number          integer,
	counted         integer,
	member          text        NOT NULL COLLATE "C",
	queue           text        NOT NULL COLLATE "C",
	state           text        NOT NULL COLLATE "C",
	error           text,
	value           text,
	PRIMARY KEY (key, member)
) WITH (vacuum_truncate = off);
ALTER TABLE queen.results ALTER value SET STATISTICS 0, ALTER error SET STATISTICS 0;
CREATE INDEX results_expires_at_idx ON queen.results (expires_at);
SELECT pg_catalog.pg_extension_config_dump('queen.results', format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.results was rewritten during the dump, as by pg_repack: dump again', 'queen.results'));

DO $$
BEGIN
	IF (SELECT 'lz4' = ANY (enumvals) AND (source = 'default' OR setting = 'lz4') FROM pg_settings WHERE name = 'default_toast_compression') THEN
		ALTER TABLE queen.results ALTER value SET COMPRESSION lz4, ALTER error SET COMPRESSION lz4;
	END IF;
END
$$;

-- as installed: write_results
-- as installed: wait_results

