-- Jobs that wait. src/workqueue/flows/README.md has the design.

CREATE TABLE queen.job_steps (
	queue_id        bigint      NOT NULL,
	job_id          uuid        NOT NULL,
	step            text        NOT NULL COLLATE "C",   -- '' holds the end of a job that others need
	kind            text        NOT NULL COLLATE "C",   -- saved, signal, sleep, children, needs or end
	created_at      timestamptz NOT NULL,
	deadline        timestamptz,                        -- of a wait; for needs, the end of the job's delay
	written_at      timestamptz,
	total           integer     NOT NULL,               -- these three count its links
	ended           integer     NOT NULL,
	completed       integer     NOT NULL,
	outcome         text        COLLATE "C",            -- null until it is written
	failure         text        COLLATE "C",            -- why the job must become a dead letter; '' once it has
	result          jsonb,
	PRIMARY KEY (queue_id, job_id, step)
) WITH (fillfactor = 90, vacuum_truncate = off);
ALTER TABLE queen.job_steps ALTER result SET STATISTICS 0;

-- A step of one job needs another job.
CREATE TABLE queen.job_links (
	queue_id        bigint      NOT NULL,
	job_id          uuid        NOT NULL,
	step            text        NOT NULL COLLATE "C",
	need_id         uuid        NOT NULL,
	need_queue_id   bigint      NOT NULL,
	dead_since      timestamptz,                        -- while a dead letter holds the step up
	is_strict       boolean     NOT NULL,               -- on_failure is "wait"
	need_name       text        COLLATE "C",
	need_end        text        COLLATE "C",            -- null until the step has counted it
	PRIMARY KEY (queue_id, job_id, step, need_id)
) WITH (fillfactor = 70, vacuum_truncate = off);
ALTER TABLE queen.job_links ALTER need_name SET STATISTICS 0;
CREATE INDEX job_links_need_idx ON queen.job_links (need_queue_id, need_id, job_id);
CREATE INDEX job_links_dead_idx ON queen.job_links (queue_id, job_id) WHERE dead_since IS NOT NULL;

-- What the pulse has yet to look at.
CREATE TABLE queen.job_news (
	due_at          timestamptz NOT NULL,
	serial          bigint      NOT NULL,
	queue_id        bigint      NOT NULL,
	job_id          uuid        NOT NULL,
	topic           smallint    NOT NULL,               -- src/workqueue/steps/news.h
	tries           smallint    NOT NULL,
	from_id         uuid,                               -- the link at which to go on
	from_step       text        COLLATE "C",
	PRIMARY KEY (due_at, serial)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0);

CREATE TRIGGER loaded BEFORE INSERT ON queen.job_steps FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_links FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_news FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.job_steps ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_links ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_news ENABLE ALWAYS TRIGGER loaded;
SELECT pg_catalog.pg_extension_config_dump('queen.job_steps', '');
SELECT pg_catalog.pg_extension_config_dump('queen.job_links', '');
SELECT pg_catalog.pg_extension_config_dump('queen.job_news', '');

CREATE FUNCTION queen.enqueue_flow(jobs jsonb, options jsonb DEFAULT NULL, OUT name text, OUT message_id uuid, OUT queue text, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_enqueue_flow';
COMMENT ON FUNCTION queen.enqueue_flow(jsonb, jsonb) IS
'Enqueues jobs that need each other, and returns a row for each, in their order. "jobs" is an array of objects with the fields of queen.enqueue_many, and these:

- "queue", for which the caller needs the producer right.
- "name", which is unique within the call. Only a job that is needed must have one.
- "needs", an array of names. The job is waiting until these have completed, and has their results in its step "needs".
- on_failure, of a job with needs. With "wait", the default, it waits for a dead job to be retried, and becomes a dead letter if one ends in any other way than by completing. With "run", it starts once all have ended or are dead.

A cycle, an unknown or repeated name, and a dedup_key on a job that is needed are errors (22023). So are more than 1,000,000 jobs or 2,000,000 needs (54000). If a job is dropped as a duplicate, those that it needs are still enqueued.';

CREATE FUNCTION queen.enqueue_children(message_id uuid, receipt uuid, step text, jobs jsonb, options jsonb DEFAULT NULL,
	OUT name text, OUT message_id uuid, OUT queue text, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_enqueue_children';
COMMENT ON FUNCTION queen.enqueue_children(uuid, uuid, text, jsonb, jsonb) IS
'Like queen.enqueue_flow, for a running job. Its step is written once all these jobs have ended, and queen.await_step waits for that. "queue" defaults to that of the running job. The option on_failure is "run" by default. If the step exists, nothing is added, and its children are returned as duplicates. A receipt that is not valid is an error (QN001).';

CREATE FUNCTION queen.save_step(message_id uuid, receipt uuid, step text, result jsonb DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_save_step';
COMMENT ON FUNCTION queen.save_step(uuid, uuid, text, jsonb, jsonb) IS
'Writes a step of a running job, as part of the caller''s transaction. Returns false if the step was saved before, the receipt is not valid, or the job was cancelled: then skip the step''s work, or roll it back.

A job can have 10,000 steps, each with a result of 16 MB (54000). A name that a step of another kind has, or "needs", is an error (42809).';

CREATE FUNCTION queen.await_step(message_id uuid, receipt uuid, step text, timeout interval DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT outcome text, OUT result jsonb)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_await_step';
COMMENT ON FUNCTION queen.await_step(uuid, uuid, text, interval, jsonb) IS
'Returns a step of a running job. Its outcome is "saved", "signalled", "ended" for children and needs, or timed_out. If the step is not written yet, the outcome is "waiting": the delivery has ended without using an attempt, and the job is delivered again once the step is written. "lost" means that the receipt is not valid, or the job was cancelled.

Arguments:
  message_id: the job
  receipt: of its delivery
  step: any name, which queen.signal_job can then write; that of some children; or "needs"
  timeout: counts from the first call for this step, and is at most ten years. Null: none
  options: "wait": false never waits, but answers "pending" for a step that is not written, or "absent" for an unknown one; "sleep": true says that no signal is expected; "after", see below

For children and needs, the result has the numbers "total", "ended" and "completed", and "jobs": an array of objects with name, queue, message_id, state and result, in the order of their enqueue. The state is completed, dead, cancelled, replaced, expired, discarded, deleted, erased, purged or dropped; after a timeout, also unfinished. The array ends after 10,000 jobs or 16 MB. The result then has resume_after; pass that as the option "after".';

CREATE FUNCTION queen.signal_job(queue text, message_id uuid, step text, result jsonb DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_signal_job';
COMMENT ON FUNCTION queen.signal_job(text, uuid, text, jsonb, jsonb) IS
'Writes a step of a job, as part of the caller''s transaction, and makes the job ready if it waits for that step. The signal is kept for a job that is not waiting yet, or is dead. Returns "signalled"; too_late if the step has been signalled before or has timed out; or "finished" or "absent" as queen.cancel_job does. Waits up to queen.flush_timeout (QN002) for a transaction that is adding the job or writing the step. Limits and errors are those of queen.save_step.';

CREATE FUNCTION queen.list_steps(queue text, message_id uuid, options jsonb DEFAULT NULL,
	OUT step text, OUT kind text, OUT state text, OUT result jsonb, OUT total integer, OUT ended integer, OUT completed integer,
	OUT name text, OUT queue text, OUT message_id uuid, OUT created_at timestamptz, OUT finished_at timestamptz, OUT wait_until timestamptz,
	OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_steps';
COMMENT ON FUNCTION queen.list_steps(text, uuid, jsonb) IS
'Lists a job''s steps, oldest first, then the jobs that they need, and then its dependents. Steps last as long as queen.get_job finds their job. Works on a standby.

- A step has the kind "saved", "signal", "sleep", "children" or "needs". Its state is its outcome, as in queen.await_step; "waiting" while the job waits for it; or "pending". The last two kinds count their jobs in total, ended and completed.
- The kind "job" is a child or a need of that step, with its name, queue, message_id, state and result.
- The kind "dependent" is a job whose step needs this one, with its queue, message_id and state.

Options: "step" selects one step and its jobs. "only" is "steps", "jobs", "unfinished" or "dead" for such jobs, or "dependents". max_rows is 1,000 by default, and "after" is the resume_after of the previous call''s last row.';

CREATE PROCEDURE queen.wait_job(queue text, message_id uuid, timeout interval DEFAULT '30 seconds', options jsonb DEFAULT NULL,
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL, INOUT last_error text DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_job';
COMMENT ON PROCEDURE queen.wait_job(text, uuid, interval, jsonb, text, jsonb, text) IS
'Sleeps until a job has finished or is dead, or for the timeout of at most a day, and returns its state as queen.get_job does. It holds no snapshot meanwhile, and so cannot be called in a transaction block (2D000). Without keep_finished, a job that has finished is "absent" like an unknown one, and a NOTICE says so.';
