-- Waiting for messages.

CREATE PROCEDURE queen.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait';
COMMENT ON PROCEDURE queen.wait(text, text, interval, text, boolean) IS
'Sleeps until a pop or dequeue is likely to find a message, and returns true in "ready", or false after the timeout (at most 1 day). The queue, group and partition need not exist, and are not created. For a work queue, the group is ignored and "partition" must be null.

It commits before it sleeps, so it holds no snapshot or lock, and transaction_timeout does not apply. Call it in autocommit mode: it fails in a transaction block, a function, or a pipeline after other statements (2D000), in a read-only transaction or on a standby (25006), and outside READ COMMITTED (25000).';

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

Pass the same arrays each time: if queen is preloaded, the session remembers its last few lists, and checks only queues that have changed.';

CREATE FUNCTION queen.dequeue_any(queues text[], max_messages integer DEFAULT 1, visibility interval DEFAULT NULL,
	wait interval DEFAULT '0', in_order boolean DEFAULT false, message_ids uuid[] DEFAULT NULL, receipts uuid[] DEFAULT NULL,
	results jsonb[] DEFAULT NULL)
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue_any';
COMMENT ON FUNCTION queen.dequeue_any(text[], integer, interval, interval, boolean, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, from several work queues. The queues share max_messages equally, and the one whose last turn is longest ago comes first, whichever session served it. Priorities apply within each queue.

Arguments:
  queues: up to 1,000,000 work queues; one that is unknown, paused or at a limit is skipped, and one that is repeated counts once. Pass the same array each time: the session then checks only queues that have changed
  max_messages: the maximum number of messages in all, 1 to 10000
  visibility: as in queen.dequeue; null means each queue''s visibility_timeout
  wait: how long to sleep if there is no message, up to 1 day. The call keeps its snapshot, which holds back vacuum, so prefer queen.wait_any
  in_order: takes from a queue only what those before it cannot supply, so that later queues may starve
  message_ids: jobs to complete first, as queen.complete_batch does; this saves a commit. If there are any, the argument "wait" is ignored
  receipts: their receipts
  results: their results, if any

For each job that could not be completed, because its receipt was no longer valid, the result begins with a row that has only message_id. Such rows have no receipt, and do not count towards max_messages.

An empty result does not prove that the queues are empty. If the call has made dead letters, or has stored the delay after a rollback, it does not wait, because that must be committed. If such a dead letter had a delivery that rolled back, the call returns no rows, even if other jobs are ready in any of the queues, and so do further calls for that queue in the same transaction. Commit, and call it again.

A message that must be delivered alone is the only delivery of its call. Errors, all raised before anything is taken: 42809 for a log queue, 22004 for a null among the queues, 42501 without the privilege to consume from each of them.';
