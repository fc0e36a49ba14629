-- Queues: create, configure, list; the state of the installation.

CREATE FUNCTION queen.create_queue(queue text, kind text DEFAULT 'log', options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_create_queue';
COMMENT ON FUNCTION queen.create_queue(text, text, jsonb) IS
'Creates a queue of the kind "log" or "work", or merges the options into an existing one. A queue of the other kind raises 42809. Waits up to queen.flush_timeout for a transaction that creates the same queue (QN002).';

CREATE FUNCTION queen.declare_queue(queue text, kind text, options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_queue';
COMMENT ON FUNCTION queen.declare_queue(text, text, jsonb) IS
'Like queen.create_queue, for an application to call at every start: a call that changes nothing neither writes nor waits. Options are merged into earlier declarations, and null withdraws one. Passing options also requires the consumer privilege on the whole queue. A missing queue raises 42704 if queen.auto_create is off.

An option that an admin has set keeps its value, with a notice, until queen.configure sets it to null. Only admins and the role whose declaration created the queue can change options that delete data: message_ttl, on_expiry, "retention", completed_retention, group_expiry, dead_retention, and, once they are on, keep_finished and record_producer. Others only get a warning (01007).';

CREATE FUNCTION queen.configure(queue text, options jsonb)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_configure';
COMMENT ON FUNCTION queen.configure(text, jsonb) IS
'Changes options of a queue, and returns all options in force. A null value restores what queen.declare_queue declared, or else the default. If you pass all options, as when you write back what you have read, only those that differ count as set by you.

Waits for a transaction that changes the same queue. An unknown queue raises 42704.';

CREATE FUNCTION queen.list_options(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT name text, OUT value jsonb, OUT source text, OUT application_value jsonb, OUT library_value jsonb, OUT server_value jsonb)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 25 AS 'MODULE_PATHNAME', 'queen_list_options';
COMMENT ON FUNCTION queen.list_options(text, text, jsonb) IS
'Returns each option''s value and its "source", the first of these that sets it: "admin" (queen.configure, queen.create_queue), "application" (queen.declare_queue, or a worker''s code), "library" (its retry defaults) and "server". The last three columns show the values of the lower layers. In a log queue, name a consumer group to see its library''s defaults.';

CREATE FUNCTION queen.describe_queues(queue text DEFAULT NULL,
	OUT queue text, OUT kind text, OUT paused boolean, OUT options jsonb, OUT declared jsonb, OUT created_at timestamptz,
	OUT messages bigint, OUT ready bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT collected_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_describe_queues';
COMMENT ON FUNCTION queen.describe_queues(text) IS
'Returns the queues that you may consume from, sorted by name, or the given one if it exists. "options" are those in force, and "declared" those from queen.declare_queue.

The counts come from pg_stat_queen_queues, and are null until the first collection after the queue was created or purged. "scheduled", "running" and "retrying" are null for a log queue. For current counts, use queen.count_jobs or queen.lag.';

CREATE FUNCTION queen.status(OUT item text, OUT state text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_status';
COMMENT ON FUNCTION queen.status() IS
'Returns what is installed and whether it works, one row for each item. hint says what to do about a problem.';
