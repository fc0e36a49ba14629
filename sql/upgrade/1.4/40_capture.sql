-- ---- capture ----

-- as installed: declare_capture
-- as installed: drop_capture
-- as installed: backfill
-- as installed: list_captures
-- as installed: capture

