
-- ---- jobs that wait ----

ALTER TABLE queen.messages ADD flow smallint, ADD awaited_step pg_catalog.text COLLATE "C";
ALTER TABLE queen.dead_letters ADD flow smallint;

CREATE TABLE queen.job_steps (
	queue_id bigint NOT NULL,
	job_id pg_catalog.uuid NOT NULL,
	step pg_catalog.text NOT NULL COLLATE "C",
	kind pg_catalog.text NOT NULL COLLATE "C",
	created_at pg_catalog.timestamptz NOT NULL,
	deadline pg_catalog.timestamptz,
	written_at pg_catalog.timestamptz,
	total integer NOT NULL,
	ended integer NOT NULL,
	completed integer NOT NULL,
	outcome pg_catalog.text COLLATE "C",
	failure pg_catalog.text COLLATE "C",
	result pg_catalog.jsonb,
	PRIMARY KEY (queue_id, job_id, step)
) WITH (fillfactor = 90, vacuum_truncate = off);
ALTER TABLE queen.job_steps ALTER result SET STATISTICS 0;

CREATE TABLE queen.job_links (
	queue_id bigint NOT NULL,
	job_id pg_catalog.uuid NOT NULL,
	step pg_catalog.text NOT NULL COLLATE "C",
	need_id pg_catalog.uuid NOT NULL,
	need_queue_id bigint NOT NULL,
	dead_since pg_catalog.timestamptz,
	is_strict boolean NOT NULL,
	need_name pg_catalog.text COLLATE "C",
	need_end pg_catalog.text COLLATE "C",
	PRIMARY KEY (queue_id, job_id, step, need_id)
) WITH (fillfactor = 70, vacuum_truncate = off);
ALTER TABLE queen.job_links ALTER need_name SET STATISTICS 0;
CREATE INDEX job_links_need_idx ON queen.job_links (need_queue_id, need_id, job_id);
CREATE INDEX job_links_dead_idx ON queen.job_links (queue_id, job_id) WHERE dead_since IS NOT NULL;

CREATE TABLE queen.job_news (
	due_at pg_catalog.timestamptz NOT NULL,
	serial bigint NOT NULL,
	queue_id bigint NOT NULL,
	job_id pg_catalog.uuid NOT NULL,
	topic smallint NOT NULL,
	tries smallint NOT NULL,
	from_id pg_catalog.uuid,
	from_step pg_catalog.text COLLATE "C",
	PRIMARY KEY (due_at, serial)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0);

CREATE TRIGGER loaded BEFORE INSERT ON queen.job_steps FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_links FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_news FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.job_steps ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_links ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_news ENABLE ALWAYS TRIGGER loaded;
DO $$
DECLARE
	dumped pg_catalog.text;
BEGIN
	FOREACH dumped IN ARRAY ARRAY['queen.job_steps', 'queen.job_links', 'queen.job_news'] LOOP
		PERFORM pg_catalog.pg_extension_config_dump(dumped::pg_catalog.regclass, pg_catalog.format(
			'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
			'true', pg_catalog.format('table %s was rewritten during the dump, as by pg_repack: dump again', dumped), dumped));
	END LOOP;
END
$$;

-- as installed: enqueue_flow
-- as installed: enqueue_children
-- as installed: save_step
-- as installed: await_step
-- as installed: signal_job
-- as installed: list_steps
-- as installed: wait_job
-- as installed: verify

CREATE OR REPLACE VIEW queen.pg_stat_queen_queues AS
SELECT s.*, CASE WHEN s.priority IS NOT NULL THEN s.messages - s.ready - s.in_flight - s.exhausted - s.expired END AS waiting FROM queen.stat_queue_states() s;
