
-- ---- the time of a push after the clock was set back ----

ALTER TABLE queen.log_segments ADD pushed_at pg_catalog.timestamptz;

-- ---- retention in batches ----

ALTER TABLE queen.log_starts SET (fillfactor = 50, vacuum_truncate = off);
ALTER INDEX queen.log_starts_pkey SET (deduplicate_items = off);
