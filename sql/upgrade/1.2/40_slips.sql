
-- as installed: idempotency_key

-- as installed: skip
