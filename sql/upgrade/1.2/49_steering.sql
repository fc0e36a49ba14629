-- Dead letters by cause, and steering jobs.

-- as installed: list_dead_causes

-- as installed: search_dead

-- as installed: retry_dead

-- as installed: delete_dead

-- as installed: cancel_job

-- as installed: cancel_jobs

-- as installed: run_job
