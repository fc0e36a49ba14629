-- Waiting for messages.

CREATE PROCEDURE queen.wait(queue text, consumer_group text DEFAULT 'default', timeout interval DEFAULT '30s',
	partition text DEFAULT NULL, INOUT ready boolean DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait';
COMMENT ON PROCEDURE queen.wait(text, text, interval, text, boolean) IS
'Sleeps until a pop or dequeue is likely to find a message, and returns true in "ready", or false after the timeout (at most 1 day). The queue and group need not exist. It holds no snapshot or lock, and needs READ COMMITTED and a server that can write.';

CREATE FUNCTION queen.notify_channel(queue text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_notify_channel';
COMMENT ON FUNCTION queen.notify_channel(text) IS
'Returns the channel on which a queue with the option "notify" announces possible work. Notifications need preloading, follow soon after the commit, and may be merged.';

CREATE PROCEDURE queen.wait_any(queues text[], consumer_groups text[] DEFAULT NULL, timeout interval DEFAULT '30s',
	INOUT ready_queues text[] DEFAULT NULL, INOUT ready_groups text[] DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_any';
COMMENT ON PROCEDURE queen.wait_any(text[], text[], interval, text[], text[]) IS
'Like queen.wait, for up to 1,000,000 queues of either kind. consumer_groups has a group for each, where null means "default". Returns all ready pairs, or empty arrays after the timeout. Pass the same arrays each time, so that only changed queues are checked.';

CREATE FUNCTION queen.dequeue_any(queues text[], max_messages integer DEFAULT 1, visibility interval DEFAULT NULL,
	wait interval DEFAULT '0', in_order boolean DEFAULT false, message_ids uuid[] DEFAULT NULL, receipts uuid[] DEFAULT NULL,
	results jsonb[] DEFAULT NULL)
RETURNS SETOF queen.delivery LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_dequeue_any';
COMMENT ON FUNCTION queen.dequeue_any(text[], integer, interval, interval, boolean, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, from up to 1,000,000 work queues, which take turns and share max_messages equally. With in_order, a queue supplies only what those before it cannot, so later ones may starve. Pass the same array each time, so that only changed queues are checked. Priorities apply within each queue. It first completes jobs as queen.dequeue_many does.';
