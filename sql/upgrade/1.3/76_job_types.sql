
-- ---- statistics by job type ----

-- as installed: stat_job_types
CREATE VIEW queen.pg_stat_queen_job_types AS SELECT * FROM queen.stat_job_types();
