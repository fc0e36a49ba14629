-- ---- waiting at a failing message ----

-- as installed: retry_blocked
