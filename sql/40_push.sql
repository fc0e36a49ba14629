-- Producing into log queues. A push belongs to the caller's transaction: if that rolls back, the message was never sent.

CREATE FUNCTION queen.push(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push';
COMMENT ON FUNCTION queen.push(text, jsonb, text, jsonb, text, interval, timestamptz) IS
'Appends a message to a log queue when the transaction commits, and returns its id (UUIDv7). The queue is created if necessary. "message" and "headers" (a JSON object) may have 256 MB together. "delay" or deliver_at makes it a timer, even if it is due at once.';

CREATE FUNCTION queen.push_batch(queue text, messages jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_keys jsonb DEFAULT NULL)
RETURNS SETOF uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_batch';
COMMENT ON FUNCTION queen.push_batch(text, jsonb, text, jsonb, jsonb) IS
'Pushes the elements of a JSON array, and returns their ids in order. "headers" is one object for all, or like dedup_keys an array with a value or null for each.';

CREATE FUNCTION queen.push_bytes(queue text, payload bytea, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_bytes';
COMMENT ON FUNCTION queen.push_bytes(text, bytea, text, jsonb, text, interval, timestamptz) IS
'Like queen.push, for any bytes.';

CREATE FUNCTION queen.push_many(queue text, messages text[] DEFAULT NULL, partitions text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, partition text DEFAULT 'Default', dedup_window interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_many';
COMMENT ON FUNCTION queen.push_many(text, text[], text[], text[], text[], bytea[], text, interval) IS
'The fastest way to push: takes arrays as queen.enqueue_array does, and returns the ids in order. "partition" is the default for "partitions", and dedup_window overrides the queue''s option.';

CREATE FUNCTION queen.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_bucket';
COMMENT ON FUNCTION queen.bucket(text, text) IS
'Returns the bucket of a partition (0 to 1023), which decides its node in a cluster, and is the same in all versions.';
