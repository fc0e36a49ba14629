-- Queues: create, configure, list; the state of the installation.

CREATE FUNCTION queen.create_queue(queue text, kind text DEFAULT 'log', options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_create_queue';
COMMENT ON FUNCTION queen.create_queue(text, text, jsonb) IS
'Creates a queue, or merges the options into those of an existing one. kind is "log" (partitions, consumer groups, replay) or "work" (priorities, time to live, receipts); an existing queue of the other kind is an error (42809).

Waits up to queen.flush_timeout for a transaction that creates the same queue (QN002).';

CREATE FUNCTION queen.declare_queue(queue text, kind text, options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_queue';
COMMENT ON FUNCTION queen.declare_queue(text, text, jsonb) IS
'Lets an application set up a queue at every start. Creates a missing queue of that kind, "log" or "work", as the first push or enqueue would, and merges options into those that were declared before. A null value takes a declaration back. A call that changes nothing writes nothing and waits for nobody. Any producer may call it; with options, it must also be a consumer of the whole queue.

An option that queen.configure or queen.create_queue has set stays as it is, with a notice, until queen.configure sets it to null. The options that delete data (message_ttl, on_expiry, retention, completed_retention, group_expiry, dead_retention; keep_finished and record_producer once they are on) are only for admins and for the role whose declaration created the queue. For other roles they stay as they are, with a warning (01007).

Waits up to queen.flush_timeout for a transaction that creates the same queue (QN002). Errors: 42809 if the queue has the other kind, 42704 if it does not exist and queen.auto_create is off, 22023 for an unknown option or a value out of range.';

CREATE FUNCTION queen.configure(queue text, options jsonb)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_configure';
COMMENT ON FUNCTION queen.configure(text, jsonb) IS
'Merges options into those of a queue and returns all options in force. If you pass all options, as when you write back what you have read, only those that differ count as chosen. A null value restores the default, or the value from queen.declare_queue. A duration is an interval as a string, or a number of seconds.

Waits for a transaction that changes the same queue. Errors: 42704 for an unknown queue, 22023 for an unknown option or a value out of range.';

CREATE FUNCTION queen.list_options(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT name text, OUT value jsonb, OUT source text, OUT application_value jsonb, OUT library_value jsonb, OUT server_value jsonb)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 25 AS 'MODULE_PATHNAME', 'queen_list_options';
COMMENT ON FUNCTION queen.list_options(text, text, jsonb) IS
'Returns each option of a queue with the value in force, and who chose it. "source" is the first of these that has a value: "admin" (queen.configure, queen.create_queue), "application" (queen.declare_queue, or options in a worker''s code), "library" (the retry defaults of its workers) and "server". The last three columns have the values of the lower layers. In a log queue, a library''s defaults hold for its own consumer group, so name one to see them. "options" is reserved.';

CREATE FUNCTION queen.list_queues(
	OUT queue text, OUT kind text, OUT partitions bigint, OUT options jsonb, OUT created_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_list_queues';
COMMENT ON FUNCTION queen.list_queues() IS
'Returns the queues of the session''s tenant with their options.';

CREATE FUNCTION queen.describe_queues(queue text DEFAULT NULL,
	OUT queue text, OUT kind text, OUT paused boolean, OUT options jsonb, OUT declared jsonb, OUT created_at timestamptz,
	OUT messages bigint, OUT ready bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT collected_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_describe_queues';
COMMENT ON FUNCTION queen.describe_queues(text) IS
'Returns the queues that the current role may consume from, by name, or the given one; a queue that does not exist has no row. options are those in force, and declared is what queen.declare_queue has asked for.

It reads no messages. The counts are those of pg_stat_queen_queues, summed over the priorities, as of collected_at; as there, "scheduled", "running" and "retrying" are null for a log queue. All are null until the first collection after the queue was created or purged. queen.count_messages and queen.lag count on the spot.';

CREATE FUNCTION queen.status(OUT item text, OUT state text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_status';
COMMENT ON FUNCTION queen.status() IS
'Returns what is installed and whether it works, one row for each item. hint says what to do about a problem.';
