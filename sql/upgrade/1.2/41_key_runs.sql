
-- Rows of many dedup keys.
ALTER TABLE queen.log_txns ADD COLUMN blob bytea;
