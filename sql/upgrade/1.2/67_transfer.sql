-- Exports and imports.

-- as installed: export_queue
-- as installed: import_queue
