-- Work queues: a row a message, priorities, time to live, receipts.

CREATE FUNCTION queen.enqueue(queue text, message jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL,
	key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop',
	type text DEFAULT NULL, max_attempts integer DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue';
COMMENT ON FUNCTION queen.enqueue(text, jsonb, text, interval, jsonb, interval, timestamptz, text, text, text, text, integer, interval) IS
'Adds a job to a work queue, which the first call creates, and returns its id (UUIDv7). The job keeps that id in every state.

- "message" is any JSON value, and "headers" an object. Together they may have 256 MB.
- "priority" is high, medium or low.
- "ttl" and max_attempts override the queue''s message_ttl and max_delivery_attempts, and have their ranges.
- A positive "delay", or deliver_at, keeps the job as a timer whose key is its id.
- "key" says whose job it is, for fairness and limits.
- "type" says what the job does, in up to 200 bytes.
- dedup_window is at most 30 days.

"key", "type" and max_attempts become the headers queen_key, queen_type and queen_max_attempts.';

CREATE FUNCTION queen.enqueue_batch(queue text, messages jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	key text DEFAULT NULL, keys jsonb DEFAULT NULL, dedup_keys jsonb DEFAULT NULL, on_duplicate text DEFAULT 'drop')
RETURNS SETOF uuid LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_enqueue_batch';
COMMENT ON FUNCTION queen.enqueue_batch(text, jsonb, text, interval, text, jsonb, jsonb, text) IS
'Enqueues each element of a JSON array, and returns the ids in order. "keys" and dedup_keys are JSON arrays with a string or null for each job.';

CREATE FUNCTION queen.enqueue_bytes(queue text, payload bytea, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL,
	key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop', max_attempts integer DEFAULT NULL,
	type text DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue_bytes';
COMMENT ON FUNCTION queen.enqueue_bytes(text, bytea, text, interval, jsonb, interval, timestamptz, text, text, text, integer, text, interval) IS
'Like queen.enqueue, for any bytes.';

CREATE FUNCTION queen.enqueue_many(queue text, jobs jsonb, OUT message_id uuid, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_enqueue_many';
COMMENT ON FUNCTION queen.enqueue_many(text, jsonb) IS
'Enqueues jobs with individual options, and returns their rows in order. "duplicate" is true if the job has replaced another, or was dropped. "jobs" is a JSON array of objects with these fields:

- Either "message", or "payload" in base64 or the hex format of bytea.
- "priority", "headers", "key", dedup_key, on_duplicate, deliver_at, "type" and max_attempts, as in queen.enqueue.
- "ttl", "delay" and dedup_window: seconds, or an interval as a string.

A null field counts as missing, except a "message" without a "payload" field. If a job is invalid, nothing is added, and the error names it, counting from 0.';

CREATE FUNCTION queen.enqueue_array(queue text, messages text[] DEFAULT NULL, keys text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, key text DEFAULT NULL, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL, on_duplicate text DEFAULT 'drop', max_attempts integer DEFAULT NULL,
	type text DEFAULT NULL, dedup_window interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue_array';
COMMENT ON FUNCTION queen.enqueue_array(text, text[], text[], text[], text[], bytea[], text, text, interval, interval, timestamptz, text, integer, text, interval) IS
'The fastest way to enqueue: adds a job for each element of "messages" (JSON) or "payloads", and returns the ids in order. The other arrays have a value or null for each job, and "key" is the default for "keys". If an element is invalid, nothing is added, and the error names it, counting from 1.';

CREATE FUNCTION queen.dequeue(queue text, max_messages integer DEFAULT 1, visibility interval DEFAULT NULL, wait interval DEFAULT '0')
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue';
COMMENT ON FUNCTION queen.dequeue(text, integer, interval, interval) IS
'Takes up to max_messages jobs (at most 10000). "visibility" overrides the queue''s visibility_timeout. If there is no job, the call sleeps for up to "wait" (at most 1 day), which holds back vacuum, so prefer queen.wait. An unknown queue returns no rows.';

CREATE FUNCTION queen.change_visibility(message_id uuid, receipt uuid, visibility interval)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_visibility';
COMMENT ON FUNCTION queen.change_visibility(uuid, uuid, interval) IS
'Moves a running job''s deadline to now plus "visibility" (0 to 6 h), and returns it. With 0, the job is given back, but the attempt counts. Returns null if the receipt is invalid or the job was cancelled: then stop working.';

CREATE FUNCTION queen.requeue(message_id uuid, receipt uuid)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_requeue';
COMMENT ON FUNCTION queen.requeue(uuid, uuid) IS
'Makes a running job ready again without counting the attempt. Returns false for an invalid receipt.';

CREATE FUNCTION queen.requeue_batch(message_ids uuid[], receipts uuid[])
RETURNS SETOF boolean LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_requeue_batch';
COMMENT ON FUNCTION queen.requeue_batch(uuid[], uuid[]) IS
'Calls queen.requeue for each job, and returns the outcomes in order.';
