-- Consuming from log queues.

CREATE FUNCTION queen.pop(queue text, consumer_group text DEFAULT 'default', max_messages integer DEFAULT 1,
	partition text DEFAULT queen.optional(NULL::text), max_partitions integer DEFAULT 1, lease_time interval DEFAULT NULL,
	auto_ack boolean DEFAULT false, wait interval DEFAULT '0', ack uuid[] DEFAULT NULL)
RETURNS SETOF queen.message LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_pop';
COMMENT ON FUNCTION queen.pop(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Leases up to max_messages (at most 100000) messages, from "partition" or from up to max_partitions (at most 1000), which take turns. An unknown queue or partition returns no rows. A log''s first group is created at the earliest message, even if you roll back. Any other needs queen.subscribe (42704).

- lease_time overrides the queue''s option.
- auto_ack completes the messages at commit, without a lease.
- "wait" (up to 1 day) sleeps for a message. This holds back vacuum, so prefer queen.wait.
- "ack" first completes these leases, which saves a commit. If there are any, the call does not sleep.';

CREATE TYPE queen.message_batch AS (
	queue             text,
	partition         text,
	first_offset      bigint,
	last_offset       bigint,
	message_ids       uuid[],
	messages          json[],
	payloads          bytea[],
	headers           json[],
	first_enqueued_at timestamptz,
	last_enqueued_at  timestamptz,
	attempt           integer,
	consumer_group    text,
	lease             uuid,
	lease_until       timestamptz
);
COMMENT ON TYPE queen.message_batch IS
'The messages of one lease, with consecutive offsets. An array that would hold only nulls is null.';

CREATE FUNCTION queen.pop_many(queue text, consumer_group text DEFAULT 'default', max_messages integer DEFAULT 1000,
	partition text DEFAULT queen.optional(NULL::text), max_partitions integer DEFAULT 1, lease_time interval DEFAULT NULL,
	auto_ack boolean DEFAULT false, wait interval DEFAULT '0', ack uuid[] DEFAULT NULL)
RETURNS SETOF queen.message_batch LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_pop_many';
COMMENT ON FUNCTION queen.pop_many(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Like queen.pop, but faster: returns one row per lease, with its messages in arrays. A batch ends at about 32 MB and at a gap in the offsets, so a short one does not mean that the partition is empty.';

CREATE FUNCTION queen.peek(queue text, partition text DEFAULT 'Default', from_offset bigint DEFAULT NULL,
	max_messages integer DEFAULT 10)
RETURNS SETOF queen.message LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_peek';
COMMENT ON FUNCTION queen.peek(text, text, bigint, integer) IS
'Returns up to max_messages (at most 100000) messages of one partition without taking them. It stops at the first offset that a running transaction may still fill.';
