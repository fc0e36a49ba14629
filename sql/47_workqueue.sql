-- Work queues: a row a message, priorities, time to live, receipts.

CREATE FUNCTION queen.enqueue(queue text, message jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL,
	key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop',
	type text DEFAULT NULL, max_attempts integer DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue';
COMMENT ON FUNCTION queen.enqueue(text, jsonb, text, interval, jsonb, interval, timestamptz, text, text, text, text, integer, interval) IS
'Adds a job to a work queue, which the first call creates, and returns its id (UUIDv7). Other sessions see it after the commit.

- "message" is any JSON value, up to 256 MB with its headers. All but small ones are compressed.
- "priority" is high, medium or low.
- "ttl" (1 s to 3650 days) overrides the queue''s message_ttl.
- "headers" is a JSON object.
- A positive "delay", or deliver_at, keeps the job as a timer whose key is its id.
- "key" says whose job it is, for fairness and limits. It becomes the header queen_key, which dead letters keep.
- dedup_key makes the job unique in its queue; on_duplicate is "drop", "replace" or "error".
- "type" says what the job does, such as its class. Its first 200 bytes become the header queen_type.
- max_attempts (1 to 32767) overrides max_delivery_attempts. It becomes the header queen_max_attempts.
- dedup_window (up to 30 days) makes the dedup_key reject duplicates for at least that long, whatever becomes of the job.

Waits up to queen.flush_timeout for a transaction that creates, drops or purges the queue, or has used the same dedup_key (QN002). Errors: 42809 for a log queue; 42704 for a missing queue if queen.auto_create is off, unless the job is delayed and has no dedup_key.';

CREATE FUNCTION queen.enqueue_batch(queue text, messages jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	key text DEFAULT NULL, keys jsonb DEFAULT NULL, dedup_keys jsonb DEFAULT NULL, on_duplicate text DEFAULT 'drop')
RETURNS SETOF uuid LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_enqueue_batch';
COMMENT ON FUNCTION queen.enqueue_batch(text, jsonb, text, interval, text, jsonb, jsonb, text) IS
'Enqueues each element of a JSON array, and returns the ids in order. "keys" and dedup_keys are JSON arrays with a string or null for each job; "key" is the default for "keys".';

CREATE FUNCTION queen.enqueue_bytes(queue text, payload bytea, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL,
	key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop', max_attempts integer DEFAULT NULL,
	type text DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue_bytes';
COMMENT ON FUNCTION queen.enqueue_bytes(text, bytea, text, interval, jsonb, interval, timestamptz, text, text, text, integer, text, interval) IS
'Like queen.enqueue, but the message can be any bytes.';

CREATE FUNCTION queen.enqueue_many(queue text, jobs jsonb, OUT message_id uuid, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_enqueue_many';
COMMENT ON FUNCTION queen.enqueue_many(text, jsonb) IS
'Enqueues jobs with individual options, and returns their rows in order. "duplicate" is true if the job has replaced another, or was dropped, in which case message_id is that of the earlier job. "jobs" is a JSON array of objects with these fields:

- Either "message", any JSON value, or "payload", a string in base64 or the hex format of bytea.
- "priority", "headers", "key", dedup_key, on_duplicate, deliver_at, "type" and max_attempts: as in queen.enqueue.
- "ttl", "delay" and dedup_window: seconds, or an interval as a string. All delays count from the same moment.

A null field counts as missing, but a null "message" without a "payload" field is the JSON null. If a job is invalid or has an unknown field, nothing is added, and the error names it, counting from 0.';

CREATE FUNCTION queen.enqueue_array(queue text, messages text[] DEFAULT NULL, keys text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, key text DEFAULT NULL, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL, on_duplicate text DEFAULT 'drop', max_attempts integer DEFAULT NULL,
	type text DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue_array';
COMMENT ON FUNCTION queen.enqueue_array(text, text[], text[], text[], text[], bytea[], text, text, interval, interval, timestamptz, text, integer, text, interval) IS
'Enqueues a job for each element, and returns the ids in order. This is the fastest way to enqueue: JSON must be valid as jsonb, but is stored as text, without the white space between tokens.

Each job needs an element in either "messages" or "payloads". "keys", dedup_keys and "headers" (JSON objects as text) have a value or null for each job, and "key" is the default for "keys". Other arguments apply to all jobs, as in queen.enqueue. The arrays must have the same length (22023). If an element is invalid, nothing is added, and the error names it, counting from 1.';

CREATE FUNCTION queen.dequeue(queue text, max_messages integer DEFAULT 1, visibility interval DEFAULT NULL, wait interval DEFAULT '0')
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue';
COMMENT ON FUNCTION queen.dequeue(text, integer, interval, interval) IS
'Takes up to max_messages jobs (1 to 10000) from a work queue, highest priority first, and skips locked ones. "visibility" (1 s to 6 h) overrides the queue''s visibility_timeout. If there is no job, the call sleeps for up to "wait" (at most 1 day), and keeps its snapshot meanwhile. An unknown queue returns no rows, and a log queue raises 42809.';

CREATE FUNCTION queen.change_visibility(message_id uuid, receipt uuid, visibility interval)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_visibility';
COMMENT ON FUNCTION queen.change_visibility(uuid, uuid, interval) IS
'Moves a running job''s deadline to now plus "visibility" (0 to 6 h), and returns it. With 0, the job is given back, but the attempt counts. Returns null if the receipt is invalid or the job was cancelled, which ends it: then stop working.';

CREATE FUNCTION queen.requeue(message_id uuid, receipt uuid)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_requeue';
COMMENT ON FUNCTION queen.requeue(uuid, uuid) IS
'Makes a running job ready again without counting the attempt, for a worker that is stopping. Returns false for an invalid receipt.';

CREATE FUNCTION queen.requeue_batch(message_ids uuid[], receipts uuid[])
RETURNS SETOF boolean LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_requeue_batch';
COMMENT ON FUNCTION queen.requeue_batch(uuid[], uuid[]) IS
'Calls queen.requeue for each job, and returns the outcomes in order. The arrays must have the same length (22023).';
