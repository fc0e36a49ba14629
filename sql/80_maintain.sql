-- Dropping, purging, and cleaning up.

CREATE FUNCTION queen.drop_queue(queue text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_queue';
COMMENT ON FUNCTION queen.drop_queue(text) IS
'Deletes a queue with its messages, consumer groups, timers, cron rules and dead letters. Returns false if there was nothing of that name. The space is freed in steps by a background worker or queen.maintain().

Waits for transactions that are committing pushes to it or have prepared some, and up to queen.flush_timeout for those that have enqueued into it (QN002). Pushes that commit later create a new queue; until this transaction ends, they wait.';

CREATE FUNCTION queen.purge_queue(queue text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_purge_queue';
COMMENT ON FUNCTION queen.purge_queue(text) IS
'Deletes all messages of a queue. Leases and receipts are lost. Options, consumer groups, timers and dead letters stay, and offsets continue. Returns false if the queue does not exist. Waits as queen.drop_queue does.';

CREATE PROCEDURE queen.maintain()
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_maintain';
COMMENT ON PROCEDURE queen.maintain() IS
'Cleans up the queues of all tenants according to their options. It deletes old messages, dedup_keys, dead letters, expired messages of work queues, partitions that have been empty for queen.partition_expiry, groups that have expired, and what is left of dropped queues and groups. Works in short steps with a commit after each, while the queues stay in use. A background worker does the same if queen is preloaded.

Must not be called in a transaction block (2D000).';
