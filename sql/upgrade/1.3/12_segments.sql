
-- ---- the time of a push after the clock was set back ----

ALTER TABLE queen.log_segments ADD pushed_at pg_catalog.timestamptz;
