-- Dropping, purging, erasing, and cleaning up.

CREATE FUNCTION queen.drop_queue(queue text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_queue';
COMMENT ON FUNCTION queen.drop_queue(text) IS
'Deletes a queue with its messages, groups, timers, cron rules, dead letters and finished jobs. Returns false if there was none. Pushes that commit later create a new queue.

Waits for transactions that are committing or have prepared pushes to it, and up to queen.flush_timeout for those that have enqueued into it.';

CREATE FUNCTION queen.purge_queue(queue text)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_purge_queue';
COMMENT ON FUNCTION queen.purge_queue(text) IS
'Deletes all messages of a queue, and waits and returns as queen.drop_queue does. A work queue also loses its dedup keys and delayed jobs. Options, groups, other timers, cron rules, dead letters and finished jobs stay, and offsets continue.';

CREATE PROCEDURE queen.erase(queue text, message_ids uuid[] DEFAULT queen.optional(NULL::uuid[]), partition text DEFAULT queen.optional(NULL::text),
	key text DEFAULT queen.optional(NULL::text),
	containing jsonb DEFAULT queen.optional(NULL::jsonb), headers jsonb DEFAULT queen.optional(NULL::jsonb),
	matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL,
	INOUT erased bigint DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_erase';
COMMENT ON PROCEDURE queen.erase(text, uuid[], text, text, jsonb, jsonb, jsonpath, jsonb, bigint) IS
'Erases the messages that meet all given criteria (at least one) from a queue and its timers, cron rules, dead letters and finished jobs, with their results and errors. Returns their number in "erased", counting each copy. message_ids also selects the copies of retried events.

The queue stays in use, and other messages keep their offsets. The call waits for open transactions that use a selected message or its partition. Repeat it if it is interrupted.';

CREATE PROCEDURE queen.maintain()
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_maintain';
COMMENT ON PROCEDURE queen.maintain() IS
'Deletes what has expired or was dropped, for all tenants, as the background cleanup does.';
