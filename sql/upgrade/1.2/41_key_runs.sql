
-- Rows of many dedup keys.
ALTER TABLE queen.log_txns ADD COLUMN blob bytea;
CREATE TRIGGER loaded BEFORE INSERT ON queen.log_txns FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.log_txns ENABLE ALWAYS TRIGGER loaded;

-- as installed: stat_dedup
