-- A queue as lines of JSON, and back: src/transfer/README.md.

CREATE FUNCTION queen.export_queue(queue text)
RETURNS SETOF text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_export_queue';
COMMENT ON FUNCTION queen.export_queue(text) IS
'Returns all that a queue holds as lines of JSON, as the statement''s snapshot sees it. The command "queen export" calls it. It takes nothing and blocks nobody, and works on a standby. Handlers are not exported.

Call it in the select list, where it returns each line at once; in FROM, the server first stores all lines. An unknown queue is an error (42704). If one of its tables was rewritten after the snapshot, as by pg_repack, it takes a new snapshot; at REPEATABLE READ or SERIALIZABLE that is an error (40001).';

CREATE FUNCTION queen.import_queue(queue text, lines text, append boolean DEFAULT false, new_ids boolean DEFAULT false)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_import_queue';
COMMENT ON FUNCTION queen.import_queue(text, text, boolean, boolean) IS
'Loads the lines of queen.export_queue into a queue, which it creates if necessary. The command "queen import" calls it. Pass any number of whole lines in each call, and make all calls in one transaction, with no savepoint between them. The call that gets the last line returns the number of lines of each type, and the others return null. Without the last line, the commit fails (22023).

A queue that has content is refused (55000), unless "append" is true. With new_ids, or if the exported queue is another one of this database, jobs and timers get new ids. A WARNING names each setting of an existing queue that differs from the exported one.

Waits for a transaction that changes the same queue. Errors name the line: class 22 for a damaged line, 23505 for an export or a message that the queue already has and for an id that another queue uses, 42809 for a queue of the other kind.';
