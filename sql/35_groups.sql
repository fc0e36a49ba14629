-- Consumer groups: where they start, where they stand, whether they get anything.

CREATE FUNCTION queen.subscribe(queue text, consumer_group text, start text DEFAULT 'earliest', expires interval DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_subscribe';
COMMENT ON FUNCTION queen.subscribe(text, text, text, interval) IS
'Creates a consumer group of a log queue. start is "earliest" (the first retained message), "latest", or a timestamp (the first messages that were pushed at that time or later). With "latest", the group also gets pushes that are still uncommitted. If the group exists, neither its position nor its expiry changes; use queen.seek to move it.

With "expires" (1 minute to 10 years), the group is unsubscribed when it has neither popped nor waited for that long, and its leases are lost. A pop after that creates a new group at the earliest message, so let each worker subscribe when it starts.

Creates the queue as a first push does. Waits up to queen.flush_timeout for a transaction that creates the same group (QN002). Errors: 22023 for a time in the future, 42704 if the queue may not be created (queen.auto_create).';

CREATE FUNCTION queen.unsubscribe(queue text, consumer_group text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_unsubscribe';
COMMENT ON FUNCTION queen.unsubscribe(text, text) IS
'Deletes a consumer group and its positions. If queue is null, the group is deleted from all queues of the tenant. Returns false if it does not exist. Its leases are lost (QN001). The next queen.subscribe or queen.pop under that name creates a new group.

Waits for a transaction that changes the same group. An unknown queue is an error (42704).';

CREATE FUNCTION queen.seek(queue text, consumer_group text, msg_offset bigint, partition text DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_seek';
COMMENT ON FUNCTION queen.seek(text, text, bigint, text) IS
'Makes msg_offset the next message that the group gets from a partition, or from each partition if none is named. Returns the number of partitions. An offset that is no longer retained means the first one that is; an offset after the end means the end. Without a partition, a WARNING reports how many messages were skipped; to skip a single one, use queen.skip.

Deliveries are counted anew, retry delays end, and leases are lost (QN001). Waits for transactions that are using the position. Errors: 42704 for an unknown queue, group or partition, 22023 for a negative offset.';

CREATE FUNCTION queen.seek_to_time(queue text, consumer_group text, at timestamptz, partition text DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_seek_to_time';
COMMENT ON FUNCTION queen.seek_to_time(text, text, timestamptz, text) IS
'Like queen.seek, but moves to the first messages that were pushed at the given time or later, or to the end if there are none. Messages of one commit have the same time.';

CREATE FUNCTION queen.seek_to_end(queue text, consumer_group text, partition text DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_seek_to_end';
COMMENT ON FUNCTION queen.seek_to_end(text, text, text) IS
'Like queen.seek, but moves to the end. The group also gets pushes that are still uncommitted at this moment.';

CREATE FUNCTION queen.pause(queue text, consumer_group text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_pause';
COMMENT ON FUNCTION queen.pause(text, text) IS
'Stops deliveries to a group, or to all groups of the queue if none is named. Pushes, acknowledgements and current leases continue. Returns false if it was already paused. A queue and its groups are paused independently.

Waits for a transaction that changes the same queue or group. Unknown queue or group: 42704.';

CREATE FUNCTION queen.resume(queue text, consumer_group text DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_resume';
COMMENT ON FUNCTION queen.resume(text, text) IS
'Resumes deliveries to a queue or group. Pass the same arguments as to queen.pause. Returns false if it was not paused.';

CREATE FUNCTION queen.list_groups(queue text,
	OUT consumer_group text, OUT start_at timestamptz, OUT paused boolean, OUT created_at timestamptz,
	OUT active_at timestamptz, OUT partitions bigint, OUT lag bigint, OUT leased bigint, OUT blocked bigint,
	OUT oldest_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_groups';
COMMENT ON FUNCTION queen.list_groups(text) IS
'Returns the consumer groups of a queue. It reads every partition. An unknown queue is an error (42704).

- start_at is where the group starts in partitions that it has not used yet; null means at the beginning.
- active_at is the time of its last pop, to the minute, or of its creation.
- lag counts the messages that it has not completed, as in queen.lag, and oldest_at is when the oldest was pushed.
- partitions, "leased" and "blocked" count the partitions where it has a position, holds a lease, and waits for a retry.';

CREATE FUNCTION queen.lag(queue text, consumer_group text,
	OUT partition text, OUT committed bigint, OUT end_offset bigint, OUT lag bigint, OUT oldest_at timestamptz,
	OUT state text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_lag';
COMMENT ON FUNCTION queen.lag(text, text) IS
'Returns the position of a group in each partition. An unknown queue or group is an error (42704).

- committed is the last offset that the group has completed, or -1. This is one less than Kafka''s committed offset.
- end_offset is the offset of the last message whose push has committed.
- lag counts the messages between the two, including leased ones and offsets that rolled-back pushes left empty.
- oldest_at is when the first of these messages was pushed.
- state is idle (no messages), ready, leased, or blocked (waiting for a retry). A ready partition may still be paused, delayed by an option of its queue, or waiting for another transaction, which pg_stat_queen_blocked names.';
