-- A queue as lines of JSON, and back: src/transfer/README.md.

CREATE FUNCTION queen.export_queue(queue text)
RETURNS SETOF text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_export_queue';
COMMENT ON FUNCTION queen.export_queue(text) IS
'Returns a queue''s content, without handlers, as JSON lines from the statement''s snapshot. It blocks nobody. Call it in the select list to stream the lines; in FROM, the server first stores them all.

An unknown queue raises 42704. If a table was rewritten after the snapshot, as by pg_repack, the call takes a new snapshot, or raises 40001 above READ COMMITTED.';

CREATE FUNCTION queen.import_queue(queue text, lines text, append boolean DEFAULT false, new_ids boolean DEFAULT false)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_import_queue';
COMMENT ON FUNCTION queen.import_queue(text, text, boolean, boolean) IS
'Loads the lines of queen.export_queue into a new or existing queue. Pass whole lines in any number of calls, in one transaction with no savepoint between them. The call with the last line returns the number of lines of each type; the others return null. Without the last line, the commit fails (22023).

A queue with content requires "append" (55000). Jobs and timers get new ids with new_ids, or if they come from another queue of this database. A WARNING names each existing setting that differs from the export.

Waits for a transaction that changes the same queue. Errors name the line: class 22 if it is damaged, 23505 if the queue already has this export or message, or another queue uses the id, 42809 for the wrong kind of queue.';
