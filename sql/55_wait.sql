-- Waiting for messages.

CREATE PROCEDURE queen.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait';
COMMENT ON PROCEDURE queen.wait(text, text, interval, text, boolean) IS
'Sleeps until a pop or a dequeue is likely to find a message. Another consumer may be quicker, so wait again if you then get no rows.

Arguments:
  queue: a queue of either kind; it need not exist yet
  consumer_group: the group that will pop; ignored for a work queue
  timeout: the maximum time to sleep, 0 to 1 day
  partition: a partition, which need not exist yet, or null for any; must be null for a work queue (22023)
  ready: the result, which is true if there may be a message and false after the timeout

Commits before it sleeps, so it holds no snapshot and no lock. Therefore it must be called on its own: not in a transaction block, a function, or a pipeline after other statements (2D000), not in a read-only transaction or on a standby (25006), and only in READ COMMITTED (25000).

The call creates nothing. While the group does not exist and the queue has messages, the call returns true, but at most once a second. If queen is not preloaded, it polls: every 100 ms at first, then at longer intervals of up to queen.wait_poll_interval.';

CREATE FUNCTION queen.notify_channel(queue text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_notify_channel';
COMMENT ON FUNCTION queen.notify_channel(text) IS
'Returns the channel on which a queue with the option "notify" announces that there may be work. A work queue does so when a message is enqueued, a retry or delay is due, a lease expires, a limit frees a place or the queue is resumed, and again whenever a consumer leaves messages behind. Its name is queen_ followed by 16 hexadecimal digits, computed from the tenant, the queue''s name and the database''s channel secret.

A background process sends the notifications soon after the commits, and may send one for many commits, so queen must be preloaded. Consumers behind a pooler can share one listening connection that bypasses the pooler.';

CREATE PROCEDURE queen.wait_any(queues text[], consumer_groups text[] DEFAULT NULL, timeout interval DEFAULT '30s',
	INOUT ready_queues text[] DEFAULT NULL, INOUT ready_groups text[] DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_any';
COMMENT ON PROCEDURE queen.wait_any(text[], text[], interval, text[], text[]) IS
'Like queen.wait, for many queues and groups on one connection: sleeps until at least one is likely to have a message, and returns all that are.

Arguments:
  queues: up to 1,000,000 queues of either kind, which need not exist yet. Repeat a log queue to wait for several of its groups
  consumer_groups: the group for each element of "queues"; a null, or no array at all, means ''default''. Ignored for work queues
  timeout: the maximum time to sleep, 0 to 1 day
  ready_queues: the result: the elements of "queues" that are ready, in their order; empty after the timeout
  ready_groups: the result: their groups

A session remembers what it knows about its last few lists, and looks only at queues with news. So pass the same arrays each time. The first call with a list, and every call if queen is not preloaded, looks at each queue.

A message wakes one of the sessions that wait for it. If that session leaves the message, the others find it within queen.wait_poll_interval. A group that does not exist is ready while its queue has messages, but at most once a second. The call must run on its own, like queen.wait, and fails with the same errors.';

CREATE FUNCTION queen.dequeue_any(queues text[], max_messages integer DEFAULT 1, visibility interval DEFAULT NULL,
	wait interval DEFAULT '0', in_order boolean DEFAULT false, message_ids uuid[] DEFAULT NULL, receipts uuid[] DEFAULT NULL,
	results jsonb[] DEFAULT NULL)
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue_any';
COMMENT ON FUNCTION queen.dequeue_any(text[], integer, interval, interval, boolean, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, from several work queues. The queues share max_messages equally, and the one whose last turn is longest ago comes first, whichever session served it. Priorities apply within each queue.

Arguments:
  queues: up to 1,000,000 work queues; one that is unknown, paused or at a limit is passed over, and one that is repeated counts once. Pass the same array each time: the session then looks only at queues with news
  max_messages: the maximum number of messages in all, 1 to 10000
  visibility: as in queen.dequeue; null means each queue''s visibility_timeout
  wait: how long to sleep if there is no message, up to 1 day. The call keeps its snapshot, which holds back vacuum, so prefer queen.wait_any
  in_order: takes from a queue only what those before it cannot supply, so that later queues may starve
  message_ids: jobs to complete first, as queen.complete_batch does; this saves a commit. If there are any, the argument "wait" is ignored
  receipts: their receipts
  results: their results, if any

For each job that could not be completed, because its receipt was no longer valid, the result begins with a row that has only message_id. Such rows have no receipt, and do not count towards max_messages.

An empty result does not prove that the queues are empty. If the call has made dead letters, or has stored the delay after a rollback, it does not wait, because that must be committed. If such a dead letter had a delivery that rolled back, the call returns no rows, even if other jobs are ready in any of the queues, and so do further calls for that queue in the same transaction. Commit, and call it again.

A message that must be delivered alone is the only delivery of its call. Errors, all raised before anything is taken: 42809 for a log queue, 22004 for a null among the queues, 42501 without the right to consume from each of them.';
