-- Producing into log queues. A push belongs to the caller's transaction: rolled back, it never was.

CREATE FUNCTION queen.push(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push';
COMMENT ON FUNCTION queen.push(text, jsonb, text, jsonb, text, interval, timestamptz) IS
'Appends a message to a partition of a log queue when the transaction commits, and returns its id (UUIDv7). The first push creates the queue and the partition. Messages of a partition are delivered in the order of their commits, and those of one transaction in the order of the calls.

headers is a JSON object. With delay or deliver_at, the message is a timer until then (see queen.schedule). With a dedup_key, it is dropped if the partition got a message with the same key within the queue''s dedup_window; the call then returns the id of that message. If another transaction commits the key between this call and the commit, the message is dropped at the commit, and the returned id belongs to no message. The option dedup makes a duplicate an error (23505) instead.

A message has at most 256 MB with its headers. Names and keys have 1 to 255 bytes and no control characters. Errors of the commit: QN002 if it waited longer than queen.flush_timeout for a lock, 42704 if the queue does not exist and queen.auto_create is off.';

CREATE FUNCTION queen.push_batch(queue text, messages jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_keys jsonb DEFAULT NULL)
RETURNS SETOF uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_batch';
COMMENT ON FUNCTION queen.push_batch(text, jsonb, text, jsonb, jsonb) IS
'Pushes each element of a JSON array as a message, in order, and returns their ids in that order. headers is an object for all of them, or an array with an object or null for each. dedup_keys is an array with a string or null for each message.';

CREATE FUNCTION queen.push_bytes(queue text, payload bytea, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_bytes';
COMMENT ON FUNCTION queen.push_bytes(text, bytea, text, jsonb, text, interval, timestamptz) IS
'Like queen.push, but the message can be any bytes.';

CREATE FUNCTION queen.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_bucket';
COMMENT ON FUNCTION queen.bucket(text, text) IS
'Returns the bucket of a partition (0 to 1023), which decides its node in a cluster of several servers. It is a hash of the partition''s name, or of the queue''s name for the partition Default, and is the same in all versions of queen and PostgreSQL.';
