-- How jobs end.

ALTER TABLE queen.messages ADD COLUMN message_text json, ADD COLUMN ttl_chosen boolean, ADD COLUMN expires_by_id boolean,
	DROP CONSTRAINT IF EXISTS messages_content_check,
	ADD CONSTRAINT messages_content_check CHECK (num_nonnulls(message, payload, message_text) = 1 AND jsonb_typeof(headers) = 'object');
ALTER INDEX IF EXISTS queen.messages_ready_idx SET (deduplicate_items = off, fillfactor = 100);
ALTER INDEX IF EXISTS queen.messages_keyed_idx SET (deduplicate_items = off);
DROP INDEX IF EXISTS queen.messages_expires_at_idx;
CREATE INDEX messages_expires_at_idx ON queen.messages (expires_at) WHERE expires_by_id IS NULL;
CREATE TRIGGER expiry_changed BEFORE UPDATE ON queen.messages FOR EACH ROW
	WHEN (NEW.expires_by_id IS NOT NULL AND (NEW.expires_at <> OLD.expires_at OR NEW.message_id <> OLD.message_id)) EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.messages ENABLE ALWAYS TRIGGER expiry_changed;

-- as installed: verify
-- as installed: declare_queue
