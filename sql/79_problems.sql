-- The dismissal of problems. src/monitor/README.md has the design.

-- It also holds the causes of problems that no other table shows: see src/upkeep/losses.h and src/capture/notes.h.
CREATE TABLE queen.dismissals (
	queue_id        bigint      NOT NULL,
	problem         bigint      NOT NULL,               -- a hash of its code, and of the names that it is about
	seen_at         timestamptz NOT NULL,
	weight          bigint      NOT NULL,               -- it comes back if it becomes more severe, or concerns more
	code            text        NOT NULL COLLATE "C",   -- then a slash and the causes that were seen: see src/monitor/dismissals.cpp
	role_name       text        NOT NULL COLLATE "C",
	PRIMARY KEY (queue_id, problem)
);
-- Retention counts its losses here (src/upkeep/losses.h), also when the disk is full: see queen.log_dropped.
ALTER TABLE queen.dismissals SET (vacuum_truncate = off);
DO $$
BEGIN
	INSERT INTO queen.dismissals VALUES (0, 0, now(), 0, '', '');
	RAISE EXCEPTION 'undo';
EXCEPTION WHEN raise_exception THEN
	NULL;
END
$$;
SELECT pg_catalog.pg_extension_config_dump('queen.dismissals', '');

CREATE FUNCTION queen.stat_problems(queue text DEFAULT NULL, max_rows integer DEFAULT NULL, tenant uuid DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT since timestamptz,
	OUT message text, OUT detail text, OUT hint text, OUT total bigint, OUT subject text, OUT message_id uuid, OUT dismissed boolean, OUT as_seen text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_problems';
COMMENT ON FUNCTION queen.stat_problems(text, integer, uuid, jsonb) IS
'Like queen.list_problems. "subject" is the job type or cron rule that a problem is about, and message_id a job that shows its cause. The option with_dismissed adds dismissed problems, and only_dismissed lists just those.';

CREATE FUNCTION queen.dismiss_problem(queue text, code text, consumer_group text DEFAULT queen.optional(NULL::text),
	subject text DEFAULT queen.optional(NULL::text), options jsonb DEFAULT NULL)
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_dismiss_problem';
COMMENT ON FUNCTION queen.dismiss_problem(text, text, text, text, jsonb) IS
'Hides a queue''s current problems with this code, and returns their number. One comes back when it becomes more severe or has a new cause, or after a day if its beginning is unknown. The option "restore" undoes a dismissal. The option as_seen takes values of that column of queen.stat_problems, separated by spaces, and changes only those problems, unless they have a new cause.';
