-- Queues: create, configure, list; the state of the installation.

CREATE FUNCTION queen.create_queue(queue text, kind text DEFAULT 'log', options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_create_queue';
COMMENT ON FUNCTION queen.create_queue(text, text, jsonb) IS
'Creates a queue, or merges the options into those of an existing one. kind is "log" (partitions, consumer groups, replay) or "work" (priorities, time to live, receipts); an existing queue of the other kind is an error (42809).

Waits up to queen.flush_timeout for a transaction that creates the same queue (QN002).';

CREATE FUNCTION queen.declare_queue(queue text, kind text)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_queue';
COMMENT ON FUNCTION queen.declare_queue(text, text) IS
'Lets a producer say which kind a queue has, "log" or "work", before a timer or cron rule creates it. Creates a missing queue, as the first push or enqueue would. Errors: 42809 if it has the other kind, 42704 if it does not exist and queen.auto_create is off.';

CREATE FUNCTION queen.configure(queue text, options jsonb)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_configure';
COMMENT ON FUNCTION queen.configure(text, jsonb) IS
'Merges options into those of a queue and returns all options in force. The result includes defaults; passing it back sets message_ttl, so that on_expiry applies. A null value restores the default. A duration is an interval as a string, or a number of seconds.

Waits for a transaction that changes the same queue. Errors: 42704 for an unknown queue, 22023 for an unknown option or a value out of range.';

CREATE FUNCTION queen.list_queues(
	OUT queue text, OUT kind text, OUT partitions bigint, OUT options jsonb, OUT created_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_list_queues';
COMMENT ON FUNCTION queen.list_queues() IS
'Returns the queues of the session''s tenant with their options.';

CREATE FUNCTION queen.status(OUT item text, OUT state text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_status';
COMMENT ON FUNCTION queen.status() IS
'Returns what is installed and whether it works, one row for each item. hint says what to do about a problem.';
