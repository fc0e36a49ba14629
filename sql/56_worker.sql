-- The protocol of workers, for both kinds of queue. docs/reference/writing-a-worker.md has its documents.

CREATE FUNCTION queen.worker_declare(worker uuid, declaration jsonb, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_worker_declare';
COMMENT ON FUNCTION queen.worker_declare(uuid, jsonb, jsonb) IS
'Says who a worker is, and sets up its queues, consumer groups, retry defaults and cron rules, as far as the role''s rights allow. Waits for no other transaction: the result says whether the call must be repeated, and lists what could not be done. An invalid value is an error of class 22, and changes nothing.';

CREATE FUNCTION queen.worker_report(worker uuid, reports json, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_worker_report';
COMMENT ON FUNCTION queen.worker_report(uuid, json, jsonb) IS
'Records the outcomes and heartbeats of a worker''s deliveries, with the messages that their ends send, and returns an answer for each. Waits for no row, and fails for no single report.';

CREATE FUNCTION queen.worker_take(worker uuid, queues text[], consumer_groups text[] DEFAULT NULL, slots integer DEFAULT 1,
	reports json DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_worker_take';
COMMENT ON FUNCTION queen.worker_take(uuid, text[], text[], integer, json, jsonb) IS
'Applies reports as queen.worker_report does, and then takes jobs and the leases of partitions.

Arguments:
  worker: a random id that the process has drawn at its start. With a null, leases last as long as those of queen.dequeue and queen.pop
  queues: up to 1,000,000 queues, which need not exist yet. They take turns as in queen.dequeue_any
  consumer_groups: the group for each element of "queues" that is a log, and null for a work queue
  slots: the maximum number of deliveries, 0 to 10000
  reports: a JSON array of outcomes and heartbeats
  options: a JSON object with further arguments, such as batch_size';

CREATE PROCEDURE queen.worker_wait(worker uuid, queues text[], consumer_groups text[] DEFAULT NULL, slots integer DEFAULT 0,
	reports json DEFAULT NULL, timeout interval DEFAULT '30s', options jsonb DEFAULT NULL, INOUT result json DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_worker_wait';
COMMENT ON PROCEDURE queen.worker_wait(uuid, text[], text[], integer, json, interval, jsonb, json) IS
'Like queen.worker_take, but if there is nothing to take, it commits the reports and sleeps until there is, for up to "timeout". With no slots it takes nothing, and says which queues are ready. If the connection breaks, the worker counts as gone, and its leases are cut to visibility_timeout or lease_time. The call must run on its own, like queen.wait, and fails with the same errors.';

CREATE FUNCTION queen.stat_app_workers(OUT tenant uuid, OUT worker uuid, OUT name text, OUT host text, OUT pid integer,
	OUT library text, OUT version text, OUT role_name text, OUT state text, OUT queues text[], OUT queue_count integer,
	OUT slots integer, OUT held integer, OUT holds jsonb, OUT held_since timestamptz, OUT pooled boolean,
	OUT started_at timestamptz, OUT last_call timestamptz, OUT backend_pids integer[])
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_stat_app_workers';
COMMENT ON FUNCTION queen.stat_app_workers() IS
'The function behind queen.pg_stat_queen_app_workers.';

CREATE VIEW queen.pg_stat_queen_app_workers AS SELECT * FROM queen.stat_app_workers();
COMMENT ON VIEW queen.pg_stat_queen_app_workers IS
'One row for each worker process of the libraries and of "queen work", from version 1.3 on. Empty unless queen is preloaded. An admin sees the workers of its own tenant and queues.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.tenant IS 'The tenant that it works for.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.worker IS 'The id that it has drawn at its start.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.name IS 'Its own name, such as that of a Celery node.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.host IS 'The name of its host, as it says.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.pid IS 'Its process id on that host.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.library IS 'What kind of worker it is.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.version IS 'The version of that library.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.role_name IS 'Its role in the database.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.state IS '"idle", "working", "stopping", "silent" after a minute without a call, or "gone" if its connection broke.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.queues IS 'The queues that it has declared, as many as fit into 500 bytes.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.queue_count IS 'The number of all of them.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.slots IS 'How many handlers it runs at once.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.held IS 'The jobs and partitions that it has leased.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.holds IS 'Those, as objects with "queue" and either message_id, or consumer_group and "partition".';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.held_since IS 'When it took the oldest of those jobs.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.pooled IS 'Whether it connects through a pooler, in which it keeps a server connection busy.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.started_at IS 'When it started.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.last_call IS 'When the server last heard of it.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.backend_pids IS 'Its sessions, as the column pid of pg_stat_queen_consumers has them.';
