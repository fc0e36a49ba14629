-- How jobs end.

ALTER TABLE queen.messages ADD COLUMN ttl_chosen boolean;

-- as installed: verify
-- as installed: declare_queue
