-- Messages that were given up, and where a message is.

CREATE FUNCTION queen.list_dead_causes(queue text, cause text DEFAULT NULL, error text DEFAULT NULL, consumer_group text DEFAULT NULL,
	partition text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL,
	vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, before timestamptz DEFAULT NULL,
	after text DEFAULT NULL, max_rows integer DEFAULT NULL, max_examined integer DEFAULT NULL,
	OUT cause text, OUT count bigint, OUT first_dead_at timestamptz, OUT last_dead_at timestamptz,
	OUT example_dead_id bigint, OUT example_message_id uuid, OUT example_error text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_dead_causes';
COMMENT ON FUNCTION queen.list_dead_causes(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, text, integer, integer) IS
'Groups the matching dead letters by cause, most frequent first. Causes beyond max_rows share a row with a null "cause".';

CREATE FUNCTION queen.search_dead(queue text, cause text DEFAULT NULL, error text DEFAULT NULL, consumer_group text DEFAULT NULL,
	partition text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL,
	vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, before timestamptz DEFAULT NULL,
	after text DEFAULT NULL, max_rows integer DEFAULT NULL, max_examined integer DEFAULT NULL, dead_ids bigint[] DEFAULT NULL,
	OUT dead_id bigint, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT message_id uuid,
	OUT message jsonb, OUT payload bytea, OUT headers jsonb, OUT attempts integer, OUT error text,
	OUT enqueued_at timestamptz, OUT dead_at timestamptz, OUT timer_key text, OUT priority text, OUT cause text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_search_dead';
COMMENT ON FUNCTION queen.search_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, text, integer, integer, bigint[]) IS
'Returns the dead letters that match all given filters, oldest first. "error" is a substring of the last error, and "since" (inclusive) and "before" apply to dead_at. A consumer sees those of its groups, and needs a grant without a group for jobs and timers. A dead_id is assigned before the commit, so a lower one can appear later.';

CREATE FUNCTION queen.retry_dead(queue text, cause text DEFAULT queen.optional(NULL::text), error text DEFAULT queen.optional(NULL::text),
	consumer_group text DEFAULT queen.optional(NULL::text),
	partition text DEFAULT queen.optional(NULL::text), key text DEFAULT queen.optional(NULL::text),
	containing jsonb DEFAULT queen.optional(NULL::jsonb), headers jsonb DEFAULT queen.optional(NULL::jsonb),
	matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT queen.optional(NULL::timestamptz), before timestamptz DEFAULT queen.optional(NULL::timestamptz),
	max_rows integer DEFAULT queen.optional(NULL::integer), to_group_only boolean DEFAULT true, delay interval DEFAULT queen.optional(NULL::interval),
	dead_ids bigint[] DEFAULT queen.optional(NULL::bigint[]), out_of_order boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry_dead';
COMMENT ON FUNCTION queen.retry_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, integer, boolean, interval, bigint[], boolean) IS
'Sends the matching dead letters again, deletes them, and returns their number. Jobs keep their ids, and become ready at once or after "delay" (up to a year). If a newer job has taken one''s dedup_key, the call raises 55000 unless you pass out_of_order. Events go by default only to the groups in which they failed, which must still exist.';

CREATE FUNCTION queen.delete_dead(queue text, cause text DEFAULT queen.optional(NULL::text), error text DEFAULT queen.optional(NULL::text),
	consumer_group text DEFAULT queen.optional(NULL::text),
	partition text DEFAULT queen.optional(NULL::text), key text DEFAULT queen.optional(NULL::text),
	containing jsonb DEFAULT queen.optional(NULL::jsonb), headers jsonb DEFAULT queen.optional(NULL::jsonb),
	matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT queen.optional(NULL::timestamptz), before timestamptz DEFAULT queen.optional(NULL::timestamptz),
	max_rows integer DEFAULT queen.optional(NULL::integer), dead_ids bigint[] DEFAULT queen.optional(NULL::bigint[]))
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_delete_dead';
COMMENT ON FUNCTION queen.delete_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, integer, bigint[]) IS
'Deletes the matching dead letters, and returns their number.';

CREATE FUNCTION queen.idempotency_key(message_id uuid, headers jsonb)
RETURNS uuid LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_idempotency_key';
COMMENT ON FUNCTION queen.idempotency_key(uuid, jsonb) IS
'Returns the id under which a message was first sent, even after its dead letter was retried.';

CREATE FUNCTION queen.skip(queue text, consumer_group text, partition text, msg_offset bigint DEFAULT queen.optional(NULL::bigint))
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_skip';
COMMENT ON FUNCTION queen.skip(text, text, text, bigint) IS
'Makes a group''s next message in a partition a dead letter, ends any lease there, and returns the offset. Returns null if there is none, or if it is not at msg_offset, which makes the call safe to repeat.';

CREATE FUNCTION queen.find(queue text, message_id uuid, partition text DEFAULT NULL,
	OUT place text, OUT partition text, OUT msg_offset bigint, OUT consumer_group text, OUT dead_id bigint,
	OUT enqueued_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_find';
COMMENT ON FUNCTION queen.find(text, uuid, text) IS
'Returns where a message is: "log" (consumed or not), "dead" (once for each group), "work", "timer" or "finished". Searching for a deleted event reads everything pushed since, so name the partition if you can.';
