
-- ---- the types and causes of jobs ----

-- as installed: list_job_causes
-- as installed: job_type
-- as installed: job_arguments
-- as installed: error_cause
