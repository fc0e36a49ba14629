
-- Many messages into a log queue, as arrays.

-- as installed: push_many
