-- ---- steps ----

ALTER TABLE queen.handlers ADD step_options jsonb;

-- as installed: load_steps
-- as installed: step_key
-- as installed: signal_by_key
-- as installed: forget_failure
-- as installed: check_lease
-- as installed: verify_pages
-- as installed: verify

