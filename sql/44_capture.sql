-- A table's changes as events. src/capture/README.md has the design.

CREATE FUNCTION queen.declare_capture(source regclass, queue text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_capture';
COMMENT ON FUNCTION queen.declare_capture(regclass, text, jsonb) IS
'Captures a table into a log queue, which it creates if necessary. Returns whether the capture changed; a call that changes nothing blocks no writer. The options replace those of an earlier call:

- "operations": some of "insert", "update", "delete" and "truncate"; by default all.
- "columns": those to send besides the key; by default all, including later ones.
- "where": a SQL condition on the row, with immutable functions of the server or an extension.
- "key": the columns of a unique index, in place of the primary key. Without one, the default is the replica identity, or the only such index.
- "actor": the name of a setting that says who makes a change.
- "renamed": an object that maps former names of columns to their present ones, to send both. A rename adds to it, and it stays unless it is given.
- "old": "before" holds all captured columns.
- truncate_event: TRUNCATE sends "t" events.
- partition_by: the columns that choose an event''s partition; by default the key.
- "partitions": by default 64, at most 10,000.

The last two cannot be changed (55000), and may be left out later.';

CREATE FUNCTION queen.drop_capture(source regclass, queue text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_capture';
COMMENT ON FUNCTION queen.drop_capture(regclass, text, jsonb) IS
'Ends a capture, and returns whether there was one. The queue and its events remain. A new capture in its place begins with the problem capture_gap.';

CREATE PROCEDURE queen.backfill(source regclass, queue text, options jsonb DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_backfill';
COMMENT ON PROCEDURE queen.backfill(regclass, text, jsonb) IS
'Sends each row of a captured table as an "r", in order with its changes. With the option consumer_group, only that group gets them. The option "resume" continues an interrupted backfill, and repeats up to 128,000 rows.';

CREATE FUNCTION queen.rebuild(queue text, consumer_group text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_rebuild';
COMMENT ON FUNCTION queen.rebuild(text, text, jsonb) IS
'Skips a group''s unread events, and sends it an "e" for each captured table, and then all rows, in the background. Other groups skip these events, but count them as lag. You must also be a consumer for the group. If it has dead letters afterwards, the problem capture_gap stays.';

CREATE FUNCTION queen.event_row(base anyelement, event jsonb, options jsonb DEFAULT NULL)
RETURNS anyelement LANGUAGE C STABLE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_event_row';
COMMENT ON FUNCTION queen.event_row(anyelement, jsonb, jsonb) IS
'Returns the "after" of a captured event, or else its "before", as a row of the type of "base", with its exact values.';

CREATE FUNCTION queen.list_captures(options jsonb DEFAULT NULL, OUT source regclass, OUT queue text, OUT options jsonb, OUT problem text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_list_captures';
COMMENT ON FUNCTION queen.list_captures(jsonb) IS
'Returns the captures into queues that you may use. "problem" says why a copy may be wrong.';

-- Users' dumps name this function, so it is as public as the others.
CREATE FUNCTION queen.capture()
RETURNS trigger LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_capture';
COMMENT ON FUNCTION queen.capture() IS
'The function of the triggers that queen.declare_capture creates. Restoring a captured table, or adding a partition to it, needs the privilege to execute it.';
