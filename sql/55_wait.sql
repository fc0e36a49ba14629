-- Waiting for messages.

CREATE PROCEDURE queen.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait';
COMMENT ON PROCEDURE queen.wait(text, text, interval, text, boolean) IS
'Sleeps until a pop or dequeue is likely to find a message, and returns true in "ready", or false after the timeout (at most 1 day). The queue, group and partition need not exist, and are not created. For a work queue, the group is ignored and "partition" must be null.

It sleeps without a snapshot or lock, and transaction_timeout does not apply. Call it in autocommit mode: it fails in a transaction block, a function, or a pipeline after other statements (2D000), in a read-only transaction or on a standby (25006), and outside READ COMMITTED (25000).';

CREATE FUNCTION queen.notify_channel(queue text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_notify_channel';
COMMENT ON FUNCTION queen.notify_channel(text) IS
'Returns the channel on which a queue with the option "notify" announces possible work: queen_ and 16 hexadecimal digits, derived from the tenant, the queue and the database''s channel secret. queen must be preloaded. Notifications follow soon after the commit, and may be merged.

A work queue notifies when a job is enqueued or due, a lease expires, a limit frees a slot, the queue is resumed, or a consumer leaves jobs behind.';

CREATE PROCEDURE queen.wait_any(queues text[], consumer_groups text[] DEFAULT NULL, timeout interval DEFAULT '30s',
	INOUT ready_queues text[] DEFAULT NULL, INOUT ready_groups text[] DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_any';
COMMENT ON PROCEDURE queen.wait_any(text[], text[], interval, text[], text[]) IS
'Like queen.wait, for up to 1,000,000 queues of either kind. consumer_groups has a group for each, where null means "default"; repeat a queue for several groups. Returns all ready pairs in the given order, or empty arrays after the timeout.

If queen is preloaded and the arrays are among the session''s last few, it checks only queues that have changed.';

CREATE FUNCTION queen.dequeue_any(queues text[], max_messages integer DEFAULT 1, visibility interval DEFAULT NULL,
	wait interval DEFAULT '0', in_order boolean DEFAULT false, message_ids uuid[] DEFAULT NULL, receipts uuid[] DEFAULT NULL,
	results jsonb[] DEFAULT NULL)
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue_any';
COMMENT ON FUNCTION queen.dequeue_any(text[], integer, interval, interval, boolean, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, from up to 1,000,000 work queues. They share max_messages equally, and the one that any session served longest ago comes first. With in_order, a queue supplies only what those before it cannot, so later ones may starve. Priorities apply within each queue. Queues that are unknown, paused or at a limit are skipped, and a repeated one counts once. If you pass the same array each time, the session checks only queues that have changed.

message_ids, "receipts" and "results" first complete jobs, as in queen.dequeue_many. Sleeping holds back vacuum, so prefer queen.wait_any to "wait".

The call does not sleep after making dead letters or storing a rollback''s delay. If such a dead letter had a rollback, it returns no rows from any queue, nor do further calls for that queue: commit, and call it again.

Errors, raised before anything is taken: 42809 for a log queue, 22004 for a null queue, 42501 unless you may consume from all.';
