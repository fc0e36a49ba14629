-- Work queues: a row a message, priorities, time to live, receipts.

CREATE FUNCTION queen.enqueue(queue text, message jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL,
	key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop')
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue';
COMMENT ON FUNCTION queen.enqueue(text, jsonb, text, interval, jsonb, interval, timestamptz, text, text, text) IS
'Adds a message to a work queue, and returns its id (UUIDv7). Other sessions see the message after the commit.

Arguments:
  queue: the work queue, which the first call creates
  message: any JSON value, of at most 256 MB together with its headers
  priority: high, medium or low
  ttl: how long after entering the queue the message expires, 1 s to 3650 days; null means the queue''s message_ttl
  headers: a JSON object that is delivered with the message. A number under queen_max_attempts replaces the queue''s max_delivery_attempts
  delay: keeps the message as a timer for this long; the timer''s key is the message''s id. With 0 or less, the message is ready at once
  deliver_at: keeps the message as such a timer until this time, unless that has passed
  key: whose message it is, such as a customer. Keys take turns and can have limits. It is delivered as the header queen_key
  dedup_key: makes later messages with the same dedup_key duplicates, for as long as the queue''s dedup_until says
  on_duplicate: "drop" returns the id of the earlier message, which gets the higher priority, the earlier start and the later expiry of the two; "replace" adds this one, and the earlier one is not delivered again; "error" raises 23505

Waits up to queen.flush_timeout for a transaction that creates, drops or purges the queue, or has used the same dedup_key (QN002). Errors: 42809 for a log queue, 42704 if the queue does not exist and queen.auto_create is off, unless the message is for later and has no dedup_key.';

CREATE FUNCTION queen.enqueue_batch(queue text, messages jsonb, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	key text DEFAULT NULL, keys jsonb DEFAULT NULL, dedup_keys jsonb DEFAULT NULL, on_duplicate text DEFAULT 'drop')
RETURNS SETOF uuid LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_enqueue_batch';
COMMENT ON FUNCTION queen.enqueue_batch(text, jsonb, text, interval, text, jsonb, jsonb, text) IS
'Adds each element of a JSON array to a work queue, in order, and returns their ids in that order. "keys" and dedup_keys are JSON arrays with a string or null for each message. "key" is the default for messages that have none in "keys".';

CREATE FUNCTION queen.enqueue_bytes(queue text, payload bytea, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL,
	key text DEFAULT NULL, dedup_key text DEFAULT NULL, on_duplicate text DEFAULT 'drop', max_attempts integer DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue_bytes';
COMMENT ON FUNCTION queen.enqueue_bytes(text, bytea, text, interval, jsonb, interval, timestamptz, text, text, text, integer) IS
'Like queen.enqueue, but the message can be any bytes. max_attempts is as in queen.enqueue_many.';

CREATE FUNCTION queen.enqueue_many(queue text, jobs jsonb, OUT message_id uuid, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_enqueue_many';
COMMENT ON FUNCTION queen.enqueue_many(text, jsonb) IS
'Adds jobs to a work queue, each with its own options, and returns a row for each, in their order. "duplicate" is true if the job''s dedup_key was taken: it was then dropped, and message_id is that of the earlier job, or it has replaced that job.

"jobs" is a JSON array of objects with these fields. Each job needs either "message" or "payload"; a field that is null counts as missing. The exception is a null "message" in an object that has no field "payload": that is the JSON value null.

- "message": any JSON value.
- "payload": bytes, as a string in base64 or in the hex format of bytea, which to_jsonb writes.
- "type": what the job does, such as the name of its class. Its first 200 bytes become the header queen_type.
- "priority", "headers", "key", dedup_key and on_duplicate: as in queen.enqueue.
- "ttl" and "delay": a number of seconds, or an interval as a string. All delays count from the same moment.
- deliver_at: a timestamp as a string.
- max_attempts: 1 to 32767, in place of the queue''s max_delivery_attempts. It is delivered as the header queen_max_attempts; a header of that name that you pass yourself is ignored unless it is a positive integer.

If a job is invalid or has an unknown field, nothing is added, and the error begins with the job''s index, such as jobs[0] for the first. Calls may have the same dedup keys in any order without deadlocking. Otherwise the call waits and fails as queen.enqueue does.';

CREATE FUNCTION queen.enqueue_array(queue text, messages text[] DEFAULT NULL, keys text[] DEFAULT NULL, headers text[] DEFAULT NULL,
	dedup_keys text[] DEFAULT NULL, payloads bytea[] DEFAULT NULL, key text DEFAULT NULL, priority text DEFAULT 'medium', ttl interval DEFAULT NULL,
	delay interval DEFAULT NULL, deliver_at timestamptz DEFAULT NULL, on_duplicate text DEFAULT 'drop', max_attempts integer DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_enqueue_array';
COMMENT ON FUNCTION queen.enqueue_array(text, text[], text[], text[], text[], bytea[], text, text, interval, interval, timestamptz, text, integer) IS
'Adds a job to a work queue for each element of the arrays, in order, and returns their ids in that order. This is the fastest way in, because JSON is checked but not converted to jsonb; only the white space between its tokens is dropped. A dropped duplicate has the id of the earlier job.

Arguments:
  queue: the work queue, which the first call creates
  messages: JSON texts. Each job needs an element in either messages or payloads
  keys: a key or null for each job
  headers: a JSON object as text, or null, for each job
  dedup_keys: a dedup_key or null for each job
  payloads: any bytes
  key: the key of the jobs that have none in keys
  priority: of all jobs, as in queen.enqueue
  ttl: of all jobs, as in queen.enqueue
  delay: of all jobs, as in queen.enqueue
  deliver_at: of all jobs, as in queen.enqueue
  on_duplicate: for all jobs, as in queen.enqueue
  max_attempts: of all jobs, as in queen.enqueue_many

All arrays that are given must have the same length (22023). If an element is invalid, nothing is added, and the error names it, such as messages[1] for the first. A text is valid if it can be cast to jsonb. Calls may have the same dedup keys in any order without deadlocking. Otherwise the call waits and fails as queen.enqueue does.';

CREATE FUNCTION queen.dequeue(queue text, max_messages integer DEFAULT 1, visibility interval DEFAULT NULL, wait interval DEFAULT '0')
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue';
COMMENT ON FUNCTION queen.dequeue(text, integer, interval, interval) IS
'Takes messages from a work queue, highest priority first. Within a priority, keys take turns. Within a key, retried messages come first, then the others in the order in which they were enqueued; messages that keep coming back take turns with those. Returns fewer messages when the queue''s limits require it. Never waits for a locked message, and never returns an expired message. Errors: 25000 outside READ COMMITTED, 42809 for a log queue, 55000 if the queue has limits and queen is not preloaded.

Arguments:
  queue: the work queue; an unknown queue returns no rows
  max_messages: the maximum number of messages, 1 to 10000
  visibility: how long you have to acknowledge a message before it is redelivered, 1 s to 6 h; null means the queue''s visibility_timeout
  wait: how long to sleep if there is no message, up to 1 day; the call keeps its snapshot meanwhile

A message is delivered alone if its previous delivery was rolled back, or if this is its last retry. A call that has already taken other messages skips such a message. After ten such calls, the next returns the oldest skipped message, whatever its priority.

After max_delivery_attempts deliveries a message becomes a dead letter. One call moves up to 100 such messages, or max_messages if that is more. If one of them had a delivery that rolled back, the call returns no rows, even if other messages are ready. Call it again.';

CREATE FUNCTION queen.acknowledge(message_id uuid, receipt uuid)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_acknowledge';
COMMENT ON FUNCTION queen.acknowledge(uuid, uuid) IS
'Completes a message that was delivered with this receipt: returns true and deletes the message when the transaction commits. Returns false, and does nothing, if it was acknowledged before, its visibility has expired, or there is no such message or receipt. Call it in the transaction that does the work, and roll back if it returns false, so that the message takes effect exactly once.

Waits for a transaction that is using the message, such as a queen.change_visibility of another session. So do the other functions that take a receipt.';

CREATE FUNCTION queen.acknowledge_batch(message_ids uuid[], receipts uuid[])
RETURNS SETOF boolean LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_acknowledge_batch';
COMMENT ON FUNCTION queen.acknowledge_batch(uuid[], uuid[]) IS
'Calls queen.acknowledge for several messages and returns the results in their order. Raises 22023 if the arrays have different lengths.';

CREATE FUNCTION queen.change_visibility(message_id uuid, receipt uuid, visibility interval)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_visibility';
COMMENT ON FUNCTION queen.change_visibility(uuid, uuid, interval) IS
'Sets the deadline of a delivered message to now plus visibility (0 to 6 h), and returns the new deadline. It may be earlier than the old one. A visibility of 0 gives the message back at once. Unlike with queen.requeue, the attempt still counts. Returns null, and does nothing, where queen.acknowledge would return false. Also returns null for a job that was cancelled, which then ends.';

CREATE FUNCTION queen.reject(message_id uuid, receipt uuid, error text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_reject';
COMMENT ON FUNCTION queen.reject(uuid, uuid, text) IS
'Reports that a delivered message failed. It is redelivered after the queue''s retry_delay, or becomes a dead letter with this error if this was its last delivery (max_delivery_attempts). Returns false, and does nothing, if the receipt has expired, was already used, or is unknown.';

CREATE FUNCTION queen.requeue(message_id uuid, receipt uuid)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_requeue';
COMMENT ON FUNCTION queen.requeue(uuid, uuid) IS
'Gives a delivered message back without counting the attempt, for a worker that is stopping. The message can be dequeued again at once. Returns false, and does nothing, where queen.acknowledge would.';

CREATE FUNCTION queen.requeue_batch(message_ids uuid[], receipts uuid[])
RETURNS SETOF boolean LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_requeue_batch';
COMMENT ON FUNCTION queen.requeue_batch(uuid[], uuid[]) IS
'Calls queen.requeue for several messages and returns the results in their order. Raises 22023 if the arrays have different lengths.';

CREATE FUNCTION queen.count_messages(queue text, OUT priority text, OUT ready bigint, OUT in_flight bigint, OUT exhausted bigint,
	OUT expired bigint, OUT oldest_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 3 AS 'MODULE_PATHNAME', 'queen_count_messages';
COMMENT ON FUNCTION queen.count_messages(text) IS
'Counts the messages of a work queue, with a row for each priority. It reads all messages; pg_stat_queen_queues has these numbers as of the last collection, at no cost. An unknown queue is an error (42704).

- ready counts the messages that can be taken, and oldest_at is when the oldest of them was enqueued.
- in_flight counts those that are delivered but not completed, or are waiting for a retry.
- exhausted counts those that will become dead letters, and "expired" those whose time to live has ended.';
