
-- ---- a job keeps its dedup_key ----

-- Existing jobs are not rewritten. Their keys stay in queen.job_keys for as long as they are in any of these tables.
ALTER TABLE queen.messages ADD dedup_hash pg_catalog.uuid;
ALTER TABLE queen.log_timers ADD dedup_hash pg_catalog.uuid;
ALTER TABLE queen.dead_letters ADD dedup_hash pg_catalog.uuid;

CREATE TRIGGER loaded BEFORE INSERT ON queen.job_keys FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.job_keys ENABLE ALWAYS TRIGGER loaded;
