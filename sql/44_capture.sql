-- A table's changes as events. src/capture/README.md has the design.

CREATE FUNCTION queen.declare_capture(source regclass, queue text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_capture';
COMMENT ON FUNCTION queen.declare_capture(regclass, text, jsonb) IS
'Sends each later change of a table to a log queue, in the transaction that makes it. Returns whether the capture changed; a call that changes nothing blocks no writer. You must own the table. A missing queue is created. The options replace those of an earlier call:

- "operations": some of "insert", "update", "delete" and "truncate"; by default all.
- "columns": the columns to send besides the key; by default all, including those added later.
- "where": a condition on the row, in SQL. Only rows that meet it are sent.
- "key": the NOT NULL columns of a unique index, in place of the primary key. Without a primary key, the default is the index of REPLICA IDENTITY, or else the only such index.
- "actor": the name of a setting, whose value in the writing statement becomes "source.actor".
- "renamed": an object that maps former names of columns to their present ones, to send both.
- "old": "before" holds all these columns, and not only the key.
- truncate_event: TRUNCATE sends one event "t" to each partition instead of a "d" for each row.
- partition_by: the columns whose values choose an event''s partition; by default the key.
- "partitions": how many there are; by default 64, at most 10,000.

The last two keep their values if they are left out, and cannot be changed (55000).';

CREATE FUNCTION queen.drop_capture(source regclass, queue text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_capture';
COMMENT ON FUNCTION queen.drop_capture(regclass, text, jsonb) IS
'Ends a capture, and returns whether there was one. The queue and its events remain. You must own the table.';

CREATE PROCEDURE queen.backfill(source regclass, queue text, options jsonb DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_backfill';
COMMENT ON PROCEDURE queen.backfill(regclass, text, jsonb) IS
'Sends each row of a captured table as an event with "op" "r", in order with its changes. It commits after each batch, so it cannot run in a transaction block (2D000). You must own the table. The options are:

- consumer_group: only this group gets the events. It must exist (42704).
- "resume": continues an interrupted backfill for the same group, or for all groups. If there is none, it starts at the first row.';

CREATE FUNCTION queen.rebuild(queue text, consumer_group text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_rebuild';
COMMENT ON FUNCTION queen.rebuild(text, text, jsonb) IS
'Has a group empty its copy and get all rows again, in the background after the commit. You must own the tables that are captured into the queue, and be a consumer for the group (42501).';

CREATE FUNCTION queen.event_row(base anyelement, event jsonb, options jsonb DEFAULT NULL)
RETURNS anyelement LANGUAGE C STABLE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_event_row';
COMMENT ON FUNCTION queen.event_row(anyelement, jsonb, jsonb) IS
'Returns the "after" of a captured event, or else its "before", as a row of the type of "base"; null if it has neither. It is like jsonb_populate_record, but restores what JSON cannot express.';

CREATE FUNCTION queen.list_captures(options jsonb DEFAULT NULL, OUT source regclass, OUT queue text, OUT options jsonb, OUT problem text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_list_captures';
COMMENT ON FUNCTION queen.list_captures(jsonb) IS
'Returns the captures into queues that you may use. Their "options" can be declared as they are. "problem" says why a copy may be wrong, and is otherwise null. Like a query, it waits for a table that is being altered.';

-- Users' dumps name this function, so it is as public as the others.
CREATE FUNCTION queen.capture()
RETURNS trigger LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_capture';
COMMENT ON FUNCTION queen.capture() IS
'The function of the triggers that queen.declare_capture creates. Restoring a captured table, or adding a partition to it, needs the privilege to execute it.';
