
-- Limits read the leases and deliveries of a key from the tables when shared memory has no room for them.
CREATE INDEX messages_key_in_flight_idx ON queen.messages (log_id, key_hash, visible_at) WHERE state = 'IN_FLIGHT' AND key_hash IS NOT NULL;
CREATE INDEX recent_deliveries_key_idx ON queen.recent_deliveries (queue_id, key_hash, delivered_at);

-- as installed: stat_limit_overflows
