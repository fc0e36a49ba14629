-- Consuming from log queues.

CREATE FUNCTION queen.pop(queue text, consumer_group text DEFAULT 'default', max_messages integer DEFAULT 1,
	partition text DEFAULT NULL, max_partitions integer DEFAULT 1, lease_time interval DEFAULT NULL,
	auto_ack boolean DEFAULT false, wait interval DEFAULT '0', ack uuid[] DEFAULT NULL)
RETURNS SETOF queen.message LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_pop';
COMMENT ON FUNCTION queen.pop(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Leases messages of a log queue to a consumer. It deletes nothing: they are redelivered unless you call queen.ack. By default they all come from one partition, however large max_messages is. Until the lease ends, the group gets nothing else from that partition.

Arguments:
  queue: the log queue; an unknown queue returns no rows
  consumer_group: a new name creates a group, which starts at the earliest message and remains even if you roll back
  max_messages: the maximum number of messages in all, 1 to 100000. Do not use LIMIT instead: it only hides rows, and queen.ack completes their messages, too
  partition: the partition to read, or null for any that has work; an unknown partition returns no rows
  max_partitions: the maximum number of partitions, 1 to 1000; each gets its own lease
  lease_time: how long each lease lasts, 1 s to 12 h; null means the queue''s lease_time
  auto_ack: completes the messages when this transaction commits, without a lease
  wait: how long to sleep if there is no message, up to 1 day. The call keeps its snapshot, which holds back vacuum, so prefer queen.wait
  ack: leases to complete first, as queen.ack_all does; this saves a commit. If it completes any, the argument "wait" is ignored

The call never waits for a locked partition, and returns fewer messages when the queue''s limits require it. A message that was delivered before and not completed is delivered alone. Errors: 25000 outside READ COMMITTED, 22023 for lease_time together with auto_ack, XX001 for a damaged message.';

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
'Like queen.pop, but returns one row for each lease, with its messages in arrays. For batches this is several times faster. The arguments, leases, retries and errors are those of queen.pop, and a group may use both. JSON is returned as json: usually the text that queen.push_many was given, or else what jsonb prints.

A lease ends early at about 32 MB, and before a gap in the offsets, which an erased message or a rolled-back push leaves. So fewer messages than max_messages do not mean that the partition is empty.';

CREATE FUNCTION queen.peek(queue text, partition text DEFAULT 'Default', from_offset bigint DEFAULT NULL,
	max_messages integer DEFAULT 10)
RETURNS SETOF queen.message LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_peek';
COMMENT ON FUNCTION queen.peek(text, text, bigint, integer) IS
'Reads one partition only, which is ''Default'' unless you name another. Returns up to max_messages (1 to 100000) messages, starting at from_offset, without taking them. It stops at the first offset that a running transaction may still fill. An unknown queue is an error (42704); an unknown partition returns no rows.';
