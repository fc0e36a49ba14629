-- Producing into log queues. A push belongs to the caller's transaction: if that rolls back, the message was never sent.

CREATE FUNCTION queen.push(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push';
COMMENT ON FUNCTION queen.push(text, jsonb, text, jsonb, text, interval, timestamptz) IS
'Appends a message to a log queue when the transaction commits, and returns its id (UUIDv7).

The queue is created if necessary. Messages of a "partition" stay in order. "message" and "headers" (a JSON object) may have 256 MB together. A dedup_key that the partition received within dedup_window drops the message. "delay" or deliver_at makes it a timer.

The commit fails with QN002 if it waits longer than queen.flush_timeout for a lock, and with 42704 if the queue does not exist and queen.auto_create is off.';

CREATE FUNCTION queen.push_batch(queue text, messages jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_keys jsonb DEFAULT NULL)
RETURNS SETOF uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_batch';
COMMENT ON FUNCTION queen.push_batch(text, jsonb, text, jsonb, jsonb) IS
'Pushes the elements of a JSON array, and returns their ids in order. headers is one object for all, or an array. That array and dedup_keys have a value or null for each message.';

CREATE FUNCTION queen.push_bytes(queue text, payload bytea, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_bytes';
COMMENT ON FUNCTION queen.push_bytes(text, bytea, text, jsonb, text, interval, timestamptz) IS
'Like queen.push, but the message can be any bytes.';

CREATE FUNCTION queen.push_many(queue text, messages text[] DEFAULT NULL, partitions text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, partition text DEFAULT 'Default', dedup_window interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_many';
COMMENT ON FUNCTION queen.push_many(text, text[], text[], text[], text[], bytea[], text, interval) IS
'Like queen.push for each element, and returns the ids in order. This is the fastest way into a log queue: JSON must be valid as jsonb, but is stored as text. Its spacing and key order may change.

Each message needs an element in either "messages" or "payloads". "partitions", dedup_keys and "headers" (JSON objects as text) have a value or null for each, and "partition" is the default for "partitions". If an element is invalid, nothing is pushed, and the error names it, such as messages[3].

With dedup_window (at most 30 days), these keys reject duplicates for that long, instead of for the queue''s window.';

CREATE FUNCTION queen.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_bucket';
COMMENT ON FUNCTION queen.bucket(text, text) IS
'Returns the bucket of a partition (0 to 1023), which decides its node in a cluster. It is a hash of its name (for Default, the queue''s), the same in all versions of queen and PostgreSQL.';
