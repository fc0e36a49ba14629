-- The protocol of workers, for both kinds of queue. docs/reference/writing-a-worker.md has its documents.

CREATE FUNCTION queen.worker_declare(worker uuid, declaration jsonb, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_worker_declare';
COMMENT ON FUNCTION queen.worker_declare(uuid, jsonb, jsonb) IS
'Registers a worker, and sets up its queues, groups and cron rules as far as its privileges allow. Waits for no other transaction. An invalid value raises an error of class 22, and changes nothing. With a null "worker", it sets them up without registering one.';

CREATE FUNCTION queen.worker_report(worker uuid, reports json, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_worker_report';
COMMENT ON FUNCTION queen.worker_report(uuid, json, jsonb) IS
'Records outcomes and heartbeats. Never waits for a row, or fails because of a single report.';

CREATE FUNCTION queen.worker_take(worker uuid, queues text[], consumer_groups text[] DEFAULT NULL, slots integer DEFAULT 1,
	reports json DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_worker_take';
COMMENT ON FUNCTION queen.worker_take(uuid, text[], text[], integer, json, jsonb) IS
'Applies "reports", and then takes up to "slots" (0 to 10000) deliveries from up to 1,000,000 queues, which need not exist, and take turns. consumer_groups has a group for each log, and null for each work queue. The options include batch_size and "test". Test helpers pass a null "worker": leases then last as in queen.dequeue and queen.pop, and the call waits for flows to catch up.';

CREATE PROCEDURE queen.worker_wait(worker uuid, queues text[], consumer_groups text[] DEFAULT NULL, slots integer DEFAULT 0,
	reports json DEFAULT NULL, timeout interval DEFAULT '30s', options jsonb DEFAULT NULL, INOUT result json DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_worker_wait';
COMMENT ON PROCEDURE queen.worker_wait(uuid, text[], text[], integer, json, interval, jsonb, json) IS
'Like queen.worker_take, but if nothing is ready, commits the reports and sleeps for up to "timeout". If the connection breaks, the worker''s leases are cut short until its next heartbeat. Has the restrictions and errors of queen.wait.';

CREATE FUNCTION queen.check_lease(message_id uuid, lease uuid, committed jsonb, options jsonb DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_check_lease';
COMMENT ON FUNCTION queen.check_lease(uuid, uuid, jsonb, jsonb) IS
'Returns "lease", or an invalid one if the server has lost a step or acknowledgement in "committed". In a log, message_id is null.';

CREATE FUNCTION queen_internal.stat_app_workers(OUT tenant uuid, OUT worker uuid, OUT name text, OUT host text, OUT pid integer,
	OUT library text, OUT version text, OUT role_name text, OUT state text, OUT queues text[], OUT queue_count integer,
	OUT slots integer, OUT held integer, OUT holds jsonb, OUT held_since timestamptz, OUT pooled boolean,
	OUT started_at timestamptz, OUT last_call timestamptz, OUT backend_pids integer[])
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_stat_app_workers';
COMMENT ON FUNCTION queen_internal.stat_app_workers() IS
'The function behind queen.pg_stat_queen_app_workers.';

CREATE VIEW queen.pg_stat_queen_app_workers AS SELECT * FROM queen_internal.stat_app_workers();
COMMENT ON VIEW queen.pg_stat_queen_app_workers IS
'One row for each worker process of the libraries and the CLI. It needs preloading.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.tenant IS 'The tenant that it works for.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.worker IS 'The random id that it chose at startup.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.name IS 'Its own name, such as that of a Celery node.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.host IS 'The host name that it reports.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.pid IS 'Its process id on that host.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.library IS 'What kind of worker it is.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.version IS 'The version of that library.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.role_name IS 'Its role in the database.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.state IS '"idle", "working", "stopping", "silent" after a minute without a call, or "gone" if its connection broke.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.queues IS 'The queues that it has declared, as many as fit into 500 bytes.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.queue_count IS 'The total number of its queues.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.slots IS 'How many handlers it runs at once.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.held IS 'The jobs and partitions that it has leased.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.holds IS 'Those, as objects with "queue" and either message_id, or consumer_group and "partition".';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.held_since IS 'When it took the oldest of those jobs.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.pooled IS 'Whether it connects through a pooler, in which it keeps a server connection busy.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.started_at IS 'When it started.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.last_call IS 'When the server last heard from it.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.backend_pids IS 'Its sessions, as the column pid of pg_stat_queen_consumers has them.';
