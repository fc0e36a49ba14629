-- Messages that were given up, and where a message is.

CREATE FUNCTION queen.list_dead(queue text, consumer_group text DEFAULT NULL, after_id bigint DEFAULT NULL,
	max_rows integer DEFAULT 100,
	OUT dead_id bigint, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT message_id uuid,
	OUT message jsonb, OUT payload bytea, OUT headers jsonb, OUT attempts integer, OUT error text,
	OUT enqueued_at timestamptz, OUT dead_at timestamptz, OUT timer_key text, OUT priority text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_dead';
COMMENT ON FUNCTION queen.list_dead(text, text, bigint, integer) IS
'Returns up to max_rows (1 to 100000) dead letters of a queue, or of one group, in the order of dead_id, starting after after_id. attempts counts the deliveries, "error" is the last reported error, and enqueued_at is when the message was pushed. The dead letter of a timer has a timer_key and no group or offset. Ids are assigned before the commit, so a dead letter with a lower id than the last one you saw may still appear.

An unknown queue is an error (42704), unless it has dead letters of timers. An unknown group causes a NOTICE, and so does a result that the default of max_rows has cut off.';

CREATE FUNCTION queen.purge_dead(queue text, consumer_group text DEFAULT NULL, dead_ids bigint[] DEFAULT NULL,
	before timestamptz DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_purge_dead';
COMMENT ON FUNCTION queen.purge_dead(text, text, bigint[], timestamptz) IS
'Deletes the dead letters of a queue and returns their number. The optional arguments select those of one group, those with certain ids, or those that became dead letters before a time. The call deletes them all in one transaction, whereas the option dead_retention deletes in short steps. A filter that a query left null is an error (22004).

Waits for a transaction that redrives or purges the same dead letters. An unknown queue is an error (42704), unless it has dead letters of timers.';

CREATE FUNCTION queen.redrive(queue text, consumer_group text DEFAULT NULL, dead_ids bigint[] DEFAULT NULL,
	max_rows integer DEFAULT 1000, to_group_only boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_redrive';
COMMENT ON FUNCTION queen.redrive(text, text, bigint[], integer, boolean) IS
'Pushes dead letters again, deletes them in the same transaction, and returns their number. By default every group gets the messages, even groups that had completed them.

Arguments:
  queue: an unknown queue is an error (42704), unless failed timers left dead letters under its name and queen.auto_create is on
  consumer_group: selects only the dead letters of this group
  dead_ids: selects only these dead letters
  max_rows: the maximum number of dead letters, 1 to 100000; the oldest are selected first
  to_group_only: delivers each message only to the groups in which it failed, which must still exist (42704)

The messages are added at the end of their partitions or of the work queue, in their original order, with new ids and no dedup_key. The header queen_redriven has message_id, msg_offset and consumer_groups of the dead letter, first_message_id, which queen.idempotency_key reads, and new_message_id. A message that failed in several groups is pushed once. One that would exceed the size limit with that header stays a dead letter, with a WARNING. A filter that a query left null is an error (22004).

Messages of work queues keep their priority and live for the queue''s message_ttl. Waits for a transaction that redrives or purges the same dead letters.';

CREATE FUNCTION queen.idempotency_key(message_id uuid, headers jsonb)
RETURNS uuid LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_idempotency_key';
COMMENT ON FUNCTION queen.idempotency_key(uuid, jsonb) IS
'Returns the id that a message or job had when it was first sent. It is the same in every delivery and after any number of redrives, whereas queen.redrive changes message_id. Pass the columns message_id and headers of queen.pop, queen.dequeue or queen.list_dead. A new message that is sent with the headers of a redriven one has a key of its own.';

CREATE FUNCTION queen.skip(queue text, consumer_group text, partition text, msg_offset bigint DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_skip';
COMMENT ON FUNCTION queen.skip(text, text, text, bigint) IS
'Makes the next message of a group in a partition a dead letter, so that the partition continues at once, and returns its offset. Returns null if there is none, or if msg_offset is given and the next message has another offset. Pass msg_offset to make the call safe to repeat.

The dead letter keeps the last error of the message. A lease on the partition is lost (QN001), and its other messages are redelivered. Waits for a transaction that is using the position, and returns null if that completes the message. Errors: 42704 for an unknown queue, group or partition, 42809 for a work queue.';

CREATE FUNCTION queen.find(queue text, message_id uuid, partition text DEFAULT NULL,
	OUT place text, OUT partition text, OUT msg_offset bigint, OUT consumer_group text, OUT dead_id bigint,
	OUT enqueued_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_find';
COMMENT ON FUNCTION queen.find(text, uuid, text) IS
'Returns where a message is. place is "log" (with partition and msg_offset, consumed or not), "dead" (once for each group in which it failed), "work", or "timer". Returns no rows if the message is uncommitted, or was rolled back, dropped as a duplicate, or deleted.

A message id contains the time of its push. In a log queue, the search starts 10 minutes before that time and reads forward. For an old id that no longer exists, it reads everything pushed since then, so name the partition if you know it. Errors: 42704 for an unknown queue, 22023 for what is not a message id, XX001 for a damaged message on the way.';
