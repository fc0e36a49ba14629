-- Producing into log queues. A push belongs to the caller's transaction: if that rolls back, the message was never sent.

CREATE FUNCTION queen.push(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL,
	dedup_key text DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push';
COMMENT ON FUNCTION queen.push(text, jsonb, text, jsonb, text, interval, timestamptz) IS
'Appends a message to a log queue when the transaction commits, and returns its id (UUIDv7).

Arguments:
  queue: the log queue, created if necessary
  message: any JSON value, up to 256 MB with its headers
  partition: what must stay in order, such as a customer
  headers: a JSON object that is delivered with the message
  dedup_key: drops the message if the partition received this key within dedup_window
  delay: keeps the message as a timer for this long
  deliver_at: keeps it until this time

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
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, partition text DEFAULT 'Default')
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_push_many';
COMMENT ON FUNCTION queen.push_many(text, text[], text[], text[], text[], bytea[], text) IS
'Pushes many messages, in order, and returns their ids in that order. This is the fastest way into a log queue: JSON is checked, but stored as text. Each array that is given has an element for every message.

Arguments:
  queue: the log queue, which the first push creates
  messages: JSON texts; exactly those that can be cast to jsonb are accepted
  partitions: the partition of each message
  headers: a JSON object as text, or null, for each message
  dedup_keys: a dedup_key or null for each message, as in queen.push
  payloads: messages of any bytes. If "messages" is given too, one of the two elements must be null for each message
  partition: the partition of messages for which "partitions" names none

An invalid element raises an error that names it, such as messages[3], and nothing is pushed. Consumers get the same JSON value, but must not rely on its spacing or the order of its keys.';

CREATE FUNCTION queen.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_bucket';
COMMENT ON FUNCTION queen.bucket(text, text) IS
'Returns the bucket of a partition (0 to 1023), which decides its node in a cluster of several servers. It is a hash of the partition''s name, or of the queue''s name for the partition Default, and is the same in all versions of queen and PostgreSQL.';
