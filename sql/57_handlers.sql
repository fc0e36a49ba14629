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
	PRIMARY KEY (tenant, queue, consumer_group)
);
SELECT pg_catalog.pg_extension_config_dump('queen.handlers', '');
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.handlers FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
CREATE TRIGGER loaded_row AFTER INSERT OR UPDATE ON queen.handlers FOR EACH ROW EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.handlers ENABLE ALWAYS TRIGGER loaded, ENABLE ALWAYS TRIGGER loaded_row;

CREATE FUNCTION queen.declare_handler(queue text, handler regprocedure, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_handler';
COMMENT ON FUNCTION queen.declare_handler(text, regprocedure, text, jsonb) IS
'Makes the server call a function for the messages of a queue, as the current role. What it writes commits with their completion, and an error is a failed attempt. Replaces the handler that the queue or group had, creates a missing queue or group, and returns whether the handler has changed. A function that cannot be a handler is an error (42P13).

Arguments:
  queue: a work queue or a log
  handler: a function that takes jsonb, queen.delivery, queen.message, an array of one of these, or nothing
  consumer_group: the group of a log, by default "default". Null for a work queue
  options: "workers", the most calls at a time (1); max_messages, of an array (100); "timeout" of a call (the queue''s time_limit, or else the role''s statement_timeout, or else 5 minutes); "role", another one to which you can SET ROLE; "start" of a new group, as in queen.subscribe ("earliest")';

CREATE FUNCTION queen.drop_handler(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_handler';
COMMENT ON FUNCTION queen.drop_handler(text, text, jsonb) IS
'Removes a handler, and returns whether there was one. A running call ends as usual. The function, the messages and the consumer group stay. Only the handler''s role, or an admin of the queue, may do that (42501).';

CREATE PROCEDURE queen.run_handlers(queue text DEFAULT NULL, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL,
	INOUT handled bigint DEFAULT NULL, INOUT failed bigint DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_run_handlers';
COMMENT ON PROCEDURE queen.run_handlers(text, text, jsonb, bigint, bigint) IS
'Runs the handlers of the role that has logged in, or those of one queue or group, in this session, until none has a message that is ready, or the option max_time has passed. Returns the numbers of handled messages and of failed attempts. It also waits for these handlers'' background processes, unless they need its locks, but does not count their messages. On its own, it commits after each call. In a transaction block, the calls are part of that transaction. A queue without a handler that can run is an error (42704).';

CREATE FUNCTION queen.stat_handlers(options jsonb DEFAULT NULL, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT handler text,
	OUT role_name text, OUT state text, OUT wait_reason text, OUT pids integer[], OUT running_since timestamptz, OUT workers integer,
	OUT max_messages integer, OUT timeout interval, OUT search_path text, OUT declared_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_stat_handlers';
COMMENT ON FUNCTION queen.stat_handlers(jsonb) IS
'The function behind queen.pg_stat_queen_handlers. With the option skip_locked, it leaves out handlers instead of waiting for a locked table.';

CREATE VIEW queen.pg_stat_queen_handlers AS SELECT * FROM queen.stat_handlers();
COMMENT ON VIEW queen.pg_stat_queen_handlers IS
'One row for each handler. Its messages are counted with those of its queue or group. A role sees its own handlers, and those of the queues that queen.pg_stat_queen_queues shows it.';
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
