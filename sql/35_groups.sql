-- Consumer groups: where they start, where they stand, whether they get anything.

CREATE FUNCTION queen.subscribe(queue text, consumer_group text, start text DEFAULT 'earliest', expires interval DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_subscribe';
COMMENT ON FUNCTION queen.subscribe(text, text, text, interval) IS
'Creates a consumer group, and its queue if necessary. "start" is "earliest", "latest", or a past timestamp, with a WARNING if retention has deleted messages since then. An existing group keeps its position and expiry. With "expires" (1 minute to 10 years), the group is unsubscribed after being idle for that long.';

CREATE FUNCTION queen.unsubscribe(queue text, consumer_group text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_unsubscribe';
COMMENT ON FUNCTION queen.unsubscribe(text, text) IS
'Deletes a consumer group, or returns false if there is none. If the queue is a null from queen.optional, it does so in all queues of the tenant.';

CREATE FUNCTION queen.seek(queue text, consumer_group text, msg_offset bigint, partition text DEFAULT queen.optional(NULL::text),
	allow_gap boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_seek';
COMMENT ON FUNCTION queen.seek(text, text, bigint, text, boolean) IS
'Makes msg_offset a group''s next message, and returns the number of partitions. Without "partition", the offset must be 0, and applies to all. Attempts are reset, and retry delays and leases end. If retention has deleted part of the replay, it raises 55000, unless you pass allow_gap.';

CREATE FUNCTION queen.seek_to_time(queue text, consumer_group text, at timestamptz, partition text DEFAULT queen.optional(NULL::text),
	allow_gap boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_seek_to_time';
COMMENT ON FUNCTION queen.seek_to_time(text, text, timestamptz, text, boolean) IS
'Like queen.seek, but moves to the first messages pushed at or after the given time, or else to the end. A past time that would skip messages also needs allow_gap.';

CREATE FUNCTION queen.seek_to_end(queue text, consumer_group text, partition text DEFAULT queen.optional(NULL::text))
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_seek_to_end';
COMMENT ON FUNCTION queen.seek_to_end(text, text, text) IS
'Like queen.seek, but moves to the end.';

CREATE FUNCTION queen.deleted_until(queue text, partition text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_deleted_until';
COMMENT ON FUNCTION queen.deleted_until(text, text, jsonb) IS
'Returns when the newest message that retention has deleted was pushed, or null. A replay from any later time is complete.';

CREATE FUNCTION queen.pause(queue text, consumer_group text DEFAULT queen.optional(NULL::text))
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_pause';
COMMENT ON FUNCTION queen.pause(text, text) IS
'Stops deliveries to a group, or from the whole queue; the two are paused independently. Sending and current leases continue. Returns false if it was already paused.';

CREATE FUNCTION queen.resume(queue text, consumer_group text DEFAULT queen.optional(NULL::text))
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_resume';
COMMENT ON FUNCTION queen.resume(text, text) IS
'Undoes the queen.pause that had the same arguments, or returns false if there was none.';

CREATE FUNCTION queen.list_groups(queue text,
	OUT consumer_group text, OUT start_at timestamptz, OUT paused boolean, OUT created_at timestamptz,
	OUT active_at timestamptz, OUT partitions bigint, OUT lag bigint, OUT leased bigint, OUT blocked bigint,
	OUT oldest_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_groups';
COMMENT ON FUNCTION queen.list_groups(text) IS
'Returns the consumer groups that you may see, with queen.lag summed over their partitions. start_at is where a group starts in partitions that it has not used, and active_at its last activity, to the minute. "partitions", "leased" and "blocked" count partitions.';

CREATE FUNCTION queen.lag(queue text, consumer_group text,
	OUT partition text, OUT committed bigint, OUT end_offset bigint, OUT lag bigint, OUT oldest_at timestamptz,
	OUT state text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_lag';
COMMENT ON FUNCTION queen.lag(text, text) IS
'Returns a group''s position in each partition. "committed" is the last completed offset, or -1, and end_offset that of the last message. "lag" counts the offsets in between, including gaps, and oldest_at is when the first was pushed. "state" is "idle", "ready", "leased", or "blocked" (waiting for a retry).';
