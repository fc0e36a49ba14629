-- A queue as lines of JSON, and back: src/transfer/README.md.

CREATE FUNCTION queen.export_queue(queue text)
RETURNS SETOF text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_export_queue';
COMMENT ON FUNCTION queen.export_queue(text) IS
'Returns a queue''s content as JSON lines, from the statement''s snapshot. Call it in the select list to stream them. Above READ COMMITTED, it raises 40001 if a table was rewritten after the snapshot.';

CREATE FUNCTION queen.import_queue(queue text, lines text, append boolean DEFAULT false, new_ids boolean DEFAULT false)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_import_queue';
COMMENT ON FUNCTION queen.import_queue(text, text, boolean, boolean) IS
'Loads the lines of queen.export_queue. Pass whole lines in any number of calls, in one transaction with no savepoint between them. The call with the last line returns the number of lines of each type; without it, the commit fails (22023).

A queue with content requires "append" (55000). Jobs and timers get new ids with new_ids, or if they come from another queue of this database. Errors name the line: class 22 if it is damaged, and 23505 if the export or message is already there.';
