-- SQL functions as consumers. src/handlers/README.md has the design.

CREATE TABLE queen.handlers (
	tenant          uuid        NOT NULL,
	queue           text        NOT NULL COLLATE "C",
	consumer_group  text        NOT NULL COLLATE "C",   -- '' for a work queue
	handler_id      bigint      NOT NULL,
	function_schema text        NOT NULL COLLATE "C",
	function_name   text        NOT NULL COLLATE "C",
	argument_type   text        NOT NULL COLLATE "C",
	function_owner  text        NOT NULL COLLATE "C",
	role_name       text        NOT NULL COLLATE "C",
	search_path     text        NOT NULL COLLATE "C",
	workers         integer     NOT NULL,
	max_messages    integer     NOT NULL,
	timeout         bigint      NOT NULL,               -- microseconds; 0: not chosen
	declared_at     timestamptz NOT NULL,
	step_options    jsonb,                              -- unused; dumps of 1.4 name it
	PRIMARY KEY (tenant, queue, consumer_group)
);
SELECT pg_catalog.pg_extension_config_dump('queen.handlers', '');
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.handlers FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded_row AFTER INSERT OR UPDATE ON queen.handlers FOR EACH ROW EXECUTE FUNCTION queen_internal.loaded();
ALTER TABLE queen.handlers ENABLE ALWAYS TRIGGER loaded, ENABLE ALWAYS TRIGGER loaded_row;

CREATE FUNCTION queen.declare_handler(queue text, handler regprocedure, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_handler';
COMMENT ON FUNCTION queen.declare_handler(text, regprocedure, text, jsonb) IS
'Makes the server call a function for a queue''s messages, and returns whether the handler changed. It replaces the previous one with all its options, and creates a missing queue or group. Without consumer_group, a new queue is a work queue, and a log uses the group "default", as queen.pop does. The options are:

- "workers": the most concurrent calls, by default 1. With more, jobs may overtake each other.
- max_messages: the largest array, by default 100 and at most 10,000.
- "timeout": the limit of a call. It defaults to the queue''s time_limit, then the role''s statement_timeout or transaction_timeout, then 5 minutes.
- "role": runs as another role, to which you must be able to SET ROLE.
- "start": as in queen.subscribe.';

CREATE FUNCTION queen.drop_handler(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_handler';
COMMENT ON FUNCTION queen.drop_handler(text, text, jsonb) IS
'Removes a handler of your role, or for an admin any, and returns whether there was one. A running call finishes, and the consumer group remains.';

CREATE PROCEDURE queen.run_handlers(queue text DEFAULT queen.optional(NULL::text), consumer_group text DEFAULT queen.optional(NULL::text),
	options jsonb DEFAULT NULL,
	INOUT handled bigint DEFAULT NULL, INOUT failed bigint DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_run_handlers';
COMMENT ON PROCEDURE queen.run_handlers(text, text, jsonb, bigint, bigint) IS
'Runs the login role''s handlers in this session, until no message is ready or the option max_time has passed. It also waits for their background processes, but counts only its own work. Outside a transaction block, it commits after each call. With the option "test", for an admin, it ignores rate limits, and also handles what the transaction has pushed. A queue without a runnable handler raises 42704.';

CREATE FUNCTION queen_internal.stat_handlers(options jsonb DEFAULT NULL, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT handler text,
	OUT role_name text, OUT state text, OUT wait_reason text, OUT pids integer[], OUT running_since timestamptz, OUT workers integer,
	OUT max_messages integer, OUT timeout interval, OUT search_path text, OUT declared_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_stat_handlers';
COMMENT ON FUNCTION queen_internal.stat_handlers(jsonb) IS
'The function behind queen.pg_stat_queen_handlers. With the option skip_locked, it leaves out handlers instead of waiting for a locked table.';

CREATE VIEW queen.pg_stat_queen_handlers AS SELECT * FROM queen_internal.stat_handlers();
COMMENT ON VIEW queen.pg_stat_queen_handlers IS
'One row for each SQL handler. A role sees its own, and those of the queues whose statistics it may read.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.tenant IS 'The tenant of its queue.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.queue IS 'The queue that it consumes.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.consumer_group IS 'Its group; null for a work queue.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.handler IS 'The function.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.role_name IS 'The role as which it runs.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.state IS '"idle", "running", "waiting" for a process, "paused", "blocked" by something that must be repaired, or "off" if no handlers run in this database.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.wait_reason IS 'Why it is waiting, paused, blocked or off.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.pids IS 'Its processes, as in pg_stat_activity. An idle one stays for five seconds.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.running_since IS 'When the oldest of them took its current batch.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.workers IS 'The most processes that it may have.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.max_messages IS 'The most messages of one call.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.timeout IS 'The time limit of a call, if it was declared with one.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.search_path IS 'The search_path of its calls, taken from the session that declared it.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.declared_at IS 'When it was declared, or last changed.';
