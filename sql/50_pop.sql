-- Consuming from log queues.

CREATE FUNCTION queen.pop(queue text, consumer_group text DEFAULT 'default', max_messages integer DEFAULT 1,
	partition text DEFAULT NULL, max_partitions integer DEFAULT 1, lease_time interval DEFAULT NULL,
	auto_ack boolean DEFAULT false, wait interval DEFAULT '0', ack uuid[] DEFAULT NULL)
RETURNS SETOF queen.message LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_pop';
COMMENT ON FUNCTION queen.pop(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Leases messages of a log queue to a consumer. By default they all come from one partition, however large max_messages is. The call skips locked partitions, and returns fewer messages if the queue''s limits require it. An unknown queue or partition returns no rows.

Arguments:
  queue: the log queue
  consumer_group: a new name creates a group at the earliest message, even if you roll back
  max_messages: the maximum in all, up to 100000. Do not use LIMIT instead: queen.ack also completes the rows that it hides
  partition: reads only this partition
  max_partitions: how many partitions to read, up to 1000; each gets its own lease
  lease_time: overrides the queue''s option, 1 s to 12 h
  auto_ack: completes the messages at commit, without a lease; cannot be combined with lease_time
  wait: how long to sleep for a message, up to 1 day. This holds back vacuum, so prefer queen.wait
  ack: leases to complete first, which saves a commit. If any are completed, "wait" is ignored';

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
'The messages of one lease, in the order of their offsets, which have no gaps: element i of each array belongs to the offset first_offset + i - 1. A message is JSON in "messages" or bytes in "payloads", and null in the other. An array that would hold only nulls is null. first_enqueued_at and last_enqueued_at are the times of the first and the last message. The other columns are those of queen.message.';

CREATE FUNCTION queen.pop_many(queue text, consumer_group text DEFAULT 'default', max_messages integer DEFAULT 1000,
	partition text DEFAULT NULL, max_partitions integer DEFAULT 1, lease_time interval DEFAULT NULL,
	auto_ack boolean DEFAULT false, wait interval DEFAULT '0', ack uuid[] DEFAULT NULL)
RETURNS SETOF queen.message_batch LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_pop_many';
COMMENT ON FUNCTION queen.pop_many(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Like queen.pop, but faster for batches: returns one row per lease, with its messages in arrays, and JSON as json rather than jsonb. A group may use both functions. A batch ends at about 32 MB and at a gap in the offsets, so a short one does not mean that the partition is empty.';

CREATE FUNCTION queen.peek(queue text, partition text DEFAULT 'Default', from_offset bigint DEFAULT NULL,
	max_messages integer DEFAULT 10)
RETURNS SETOF queen.message LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_peek';
COMMENT ON FUNCTION queen.peek(text, text, bigint, integer) IS
'Returns up to max_messages (at most 100000) messages of one partition, starting at from_offset, without taking them. It stops at the first offset that a running transaction may still fill.';
