-- Queues: create, configure, list; the state of the installation.

CREATE FUNCTION queen.create_queue(queue text, kind text DEFAULT 'log', options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_create_queue';
COMMENT ON FUNCTION queen.create_queue(text, text, jsonb) IS
'Creates a queue of the kind "log" or "work", or merges the options into an existing one.';

CREATE FUNCTION queen.declare_queue(queue text, kind text, options jsonb DEFAULT '{}')
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_queue';
COMMENT ON FUNCTION queen.declare_queue(text, text, jsonb) IS
'Like queen.create_queue, for an application to call at every start: a call that changes nothing neither writes nor waits. Options are merged into earlier declarations, and null withdraws one. Passing options also requires the consumer privilege on the whole queue.

An option that an admin has set keeps its value. Only admins and the role that created the queue by declaring it can change options that delete data: message_ttl, on_expiry, "retention", completed_retention, dead_retention, group_expiry, and, once they are on, keep_finished and record_producer. Others get a warning (01007).';

CREATE FUNCTION queen.configure(queue text, options jsonb)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_configure';
COMMENT ON FUNCTION queen.configure(text, jsonb) IS
'Changes options of a queue, and returns all options in force. A null value restores what was declared, or else the default. If you write back all options, only those that differ count as set by you.';

CREATE FUNCTION queen.list_options(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT name text, OUT value jsonb, OUT source text, OUT application_value jsonb, OUT library_value jsonb, OUT server_value jsonb)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 25 AS 'MODULE_PATHNAME', 'queen_list_options';
COMMENT ON FUNCTION queen.list_options(text, text, jsonb) IS
'Returns each option''s value and its "source", the first of these that sets it: "admin", "application" (queen.declare_queue, or a worker''s code), "library" (its retry defaults; in a log, name the group) and "server".';

CREATE FUNCTION queen.describe_queues(queue text DEFAULT NULL,
	OUT queue text, OUT kind text, OUT paused boolean, OUT options jsonb, OUT declared jsonb, OUT created_at timestamptz,
	OUT messages bigint, OUT ready bigint, OUT in_flight bigint, OUT scheduled bigint, OUT running bigint, OUT retrying bigint,
	OUT dead bigint, OUT collected_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_describe_queues';
COMMENT ON FUNCTION queen.describe_queues(text) IS
'Returns the queues that you may consume from, or the given one. The counts are those of the last collection, and null in a new or purged queue. For current ones, use queen.count_jobs or queen.lag.';

CREATE FUNCTION queen.status(OUT item text, OUT state text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_status';
COMMENT ON FUNCTION queen.status() IS
'Returns what is installed and whether it works.';
