-- Dropping, purging, erasing, and cleaning up.

CREATE FUNCTION queen.drop_queue(queue text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_queue';
COMMENT ON FUNCTION queen.drop_queue(text) IS
'Deletes a queue with its messages, consumer groups, timers, cron rules, dead letters and finished jobs. Returns false if there was nothing of that name. Cleanup frees the space later.

Waits for transactions that are committing pushes to it or have prepared some, and up to queen.flush_timeout for those that have enqueued into it (QN002). Pushes that commit later create a new queue; until this transaction ends, they wait.';

CREATE FUNCTION queen.purge_queue(queue text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_purge_queue';
COMMENT ON FUNCTION queen.purge_queue(text) IS
'Deletes all messages of a queue. Leases and receipts are lost. Options, consumer groups, timers, cron rules, dead letters and finished jobs stay, and offsets continue. Returns false if the queue does not exist. Waits as queen.drop_queue does.

A work queue also loses its dedup keys and the jobs enqueued with a delay or deliver_at, which takes time for each while enqueues wait. A log''s delayed messages stay.';

CREATE PROCEDURE queen.erase(queue text, message_ids uuid[] DEFAULT queen.optional(NULL::uuid[]), partition text DEFAULT queen.optional(NULL::text),
	key text DEFAULT queen.optional(NULL::text),
	containing jsonb DEFAULT queen.optional(NULL::jsonb), headers jsonb DEFAULT queen.optional(NULL::jsonb),
	matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL,
	INOUT erased bigint DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_erase';
COMMENT ON PROCEDURE queen.erase(text, uuid[], text, text, jsonb, jsonb, jsonpath, jsonb, bigint) IS
'Erases the messages that meet all given criteria from a queue and from its timers, cron rules, dead letters and finished jobs, with their results and the errors of their attempts. Returns their number, counting each copy. Other messages keep their order and offsets. At least one criterion is required (22023). If "containing" or "matching" would have to read an encrypted message, it erases the others that match, and raises 55000.

message_ids also selects the copies of retried events. "partition" is for a log queue, "key" for a work queue, and the content filters are as in queen.list_jobs. Omit "erased", or in PL/pgSQL pass a variable. An unknown queue raises 42704, unless timers, dead letters or dropped messages have its name.

It also makes dead letters of jobs that have no attempt left. It commits in short steps while the queue stays in use, so call it again if it is interrupted. Waits for open transactions that hold a selected message, have consumed from its partition, or have created a dead letter in the queue; queen.retry_dead waits for it. It fails in a transaction block (2D000).';

CREATE PROCEDURE queen.maintain()
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_maintain';
COMMENT ON PROCEDURE queen.maintain() IS
'Deletes what has expired or was dropped, for all tenants, as the background cleanup does. It commits in short steps while the queues stay in use.';
