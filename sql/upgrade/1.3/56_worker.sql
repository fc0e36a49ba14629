
-- ---- the protocol of workers ----

ALTER TABLE queen.log_groups ADD library_defaults pg_catalog.jsonb;
ALTER TABLE queen.log_cursors ADD delivery_tag pg_catalog.uuid, ADD completions pg_catalog.bytea;
ALTER TABLE queen.messages ADD delivery_tag pg_catalog.uuid;

-- as installed: list_options
-- as installed: worker_declare
-- as installed: worker_report
-- as installed: worker_take
-- as installed: worker_wait
-- as installed: stat_app_workers
CREATE VIEW queen.pg_stat_queen_app_workers AS SELECT * FROM queen.stat_app_workers();
