-- Looking at logs.

CREATE FUNCTION queen.list_messages(queue text, max_rows integer DEFAULT NULL, partition text DEFAULT NULL,
	since timestamptz DEFAULT NULL, until timestamptz DEFAULT NULL, message_ids uuid[] DEFAULT NULL,
	containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	order_by text DEFAULT 'newest', after text DEFAULT NULL, max_examined integer DEFAULT NULL,
	OUT partition text, OUT msg_offset bigint, OUT message_id uuid, OUT message jsonb, OUT payload bytea, OUT headers jsonb,
	OUT enqueued_at timestamptz, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_messages';
COMMENT ON FUNCTION queen.list_messages(text, integer, text, timestamptz, timestamptz, uuid[], jsonb, jsonb, jsonpath, jsonb, text, text, integer) IS
'Returns a log''s retained messages that meet all given criteria, whether consumed or not. "since" (inclusive) and "until" apply to the time of the push. message_ids also selects the copies of retried events. order_by is "newest", "oldest", or "partition", which is fastest if there are many.

Paging can miss concurrent pushes; queen.follow does not. A damaged message is skipped with a WARNING (XX001).';

CREATE FUNCTION queen.follow(queue text, partition text DEFAULT NULL,
	containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	after text DEFAULT NULL, max_rows integer DEFAULT 1000, max_examined integer DEFAULT 2000000,
	OUT partition text, OUT msg_offset bigint, OUT message_id uuid, OUT message json, OUT payload bytea, OUT headers jsonb,
	OUT enqueued_at timestamptz, OUT missed boolean, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_follow';
COMMENT ON FUNCTION queen.follow(text, text, jsonb, jsonb, jsonpath, jsonb, text, integer, integer) IS
'Returns the messages added since the previous call, each once and in its partition''s order, without waiting. The first call returns none.

Without "after", the session remembers a position for each set of criteria. A program passes "now" as "after" in its first call. Each call then ends with a row that has only "missed" and resume_after, which is the next call''s "after", on any connection, even after a crash. A standby rejects a position that it has not reached (55000).

A WARNING and "missed" report that messages may have been lost meanwhile, as through retention or a failover.';

CREATE FUNCTION queen.list_partitions(queue text, max_rows integer DEFAULT NULL, prefix text DEFAULT NULL,
	consumer_group text DEFAULT NULL, after text DEFAULT NULL,
	OUT partition text, OUT first_offset bigint, OUT end_offset bigint, OUT messages bigint, OUT newest_at timestamptz,
	OUT committed bigint, OUT lag bigint, OUT oldest_at timestamptz, OUT state text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_partitions';
COMMENT ON FUNCTION queen.list_partitions(text, integer, text, text, text) IS
'Returns partitions in the byte order of their names. consumer_group fills in the columns of queen.lag. "messages" counts the retained offsets, including gaps.';
