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
'Returns the channel on which a queue with the option "notify" announces that there may be work. Its name is queen_ followed by 16 hexadecimal digits, computed from the tenant, the queue''s name and the database''s channel secret.

A background process sends the notifications soon after the commits, and may send one for many commits, so queen must be preloaded. Consumers behind a pooler can share one listening connection that bypasses the pooler.';
