-- Jobs that wait. src/workqueue/flows/README.md has the design.

CREATE TABLE queen.job_steps (
	queue_id        bigint      NOT NULL,
	job_id          uuid        NOT NULL,
	step            text        NOT NULL COLLATE "C",   -- '' holds the end of a job that others need; see also step_names.h
	kind            text        NOT NULL COLLATE "C",   -- saved, signal, sleep, children, failure, marker, needs or end
	created_at      timestamptz NOT NULL,
	deadline        timestamptz,                        -- of a wait; for needs, the end of the job's delay
	written_at      timestamptz,
	total           integer     NOT NULL,               -- these three count its links
	ended           integer     NOT NULL,
	completed       integer     NOT NULL,
	outcome         text        COLLATE "C",            -- null until it is written
	failure         text        COLLATE "C",            -- why the job must become a dead letter; '' once it has. Without links: JobStep::next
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
	need_end        text        COLLATE "C",            -- null until the step has counted it; see also JobLink::is_late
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
	from_id         uuid,                               -- the link at which to go on; for results, see there
	from_step       text        COLLATE "C",
	PRIMARY KEY (due_at, serial)
) WITH (vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0);

CREATE TRIGGER loaded BEFORE INSERT ON queen.job_steps FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_links FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_news FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
ALTER TABLE queen.job_steps ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_links ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_news ENABLE ALWAYS TRIGGER loaded;
SELECT pg_catalog.pg_extension_config_dump('queen.job_steps', '');
SELECT pg_catalog.pg_extension_config_dump('queen.job_links', '');
SELECT pg_catalog.pg_extension_config_dump('queen.job_news', '');

CREATE FUNCTION queen.enqueue_flow(jobs jsonb, options jsonb DEFAULT NULL, OUT name text, OUT message_id uuid, OUT queue text, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_enqueue_flow';
COMMENT ON FUNCTION queen.enqueue_flow(jsonb, jsonb) IS
'Enqueues up to 1,000,000 jobs with 2,000,000 needs, and returns a row for each, in order. "jobs" is an array as in queen.enqueue_many, with the further fields "queue", "name", on_failure and "needs", the names of the jobs to wait for. Their results are in the step "needs". A needed job cannot have a dedup_key.

If a job is dropped as a duplicate, so are those connected to it, with a null message_id, unless the option "duplicates" is "job".';

CREATE FUNCTION queen.enqueue_children(message_id uuid, receipt uuid, step text, jobs jsonb, options jsonb DEFAULT NULL,
	OUT name text, OUT message_id uuid, OUT queue text, OUT duplicate boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_enqueue_children';
COMMENT ON FUNCTION queen.enqueue_children(uuid, uuid, text, jsonb, jsonb) IS
'Like queen.enqueue_flow, but adds children to a running job, by default in its queue. "step" is written once they have all ended. If it exists, its children are returned as duplicates. The options are on_failure and "cancellable", with which a cancelled job adds nothing. An invalid receipt raises QN001.';

CREATE FUNCTION queen.begin_step(message_id uuid, receipt uuid, step text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_begin_step';
COMMENT ON FUNCTION queen.begin_step(uuid, uuid, text, jsonb) IS
'Comes before a step that needs one of these options. Returns "begun", last_attempt, "cancelled", "saved" (the step exists), or "lost" or "waiting", after which your code must return.

- "cancellable": asks for cleanup.
- max_attempts: replaces the job''s limit until it saves a step or waits. A SQL handler first gets "waiting", so that the limit commits.
- time_limit: in a SQL handler, fails the attempt unless the function comes to another step or returns in this time.
- "failure": outside a SQL handler, the number of the step''s next failure (by default 1), as which a cancellation is saved.';

CREATE FUNCTION queen.had_passed(message_id uuid, receipt uuid, name text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_had_passed';
COMMENT ON FUNCTION queen.had_passed(uuid, uuid, text, jsonb) IS
'Returns whether earlier runs of a job, under code without this call, came to a later step or wait. The first answer is saved under "name". Outside a SQL handler, you supply it as the option "replaying": true until your code has come to the "last" of queen.load_steps. An invalid receipt raises QN001.';

CREATE FUNCTION queen.save_step(message_id uuid, receipt uuid, step text, result jsonb DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_save_step';
COMMENT ON FUNCTION queen.save_step(uuid, uuid, text, jsonb, jsonb) IS
'Saves a step of a running job in your transaction. Returns false if it is already saved, the receipt is invalid, or the job was cancelled: skip or roll back its work then. The options are:

- reset_attempts: with false, attempts and backoff go on, instead of counting anew.
- "failure": saves "result" as the step''s failure with this number, from 1.
- "next": with "failure", the "step" and "round" that the code goes on to.
- "aside": the step ran inside or beside another, so a replay need not come to it.

A job can have about 10,000 steps, each with a result of up to 16 MB (54000). The name "needs", or that of another kind of step, raises 42809.';

CREATE FUNCTION queen.await_step(message_id uuid, receipt uuid, step text, timeout interval DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT outcome text, OUT result jsonb)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_await_step';
COMMENT ON FUNCTION queen.await_step(uuid, uuid, text, interval, jsonb) IS
'Returns a step of a running job, with the outcome "saved", "signalled", "ended" (children and needs), timed_out or "cancelled". Your code must return after "waiting" (the job runs again later) and "lost" (the receipt is invalid, or the job was cancelled).

"timeout" (at most ten years; null is forever) counts from the step''s first call. The options are:

- "sleep": no signal is expected.
- "cancellable": asks for cleanup.
- "wait": if false, the job keeps running. An unwritten step is then "pending", and an unknown one "absent".
- "round": 2 for the second wait for this name, and so on.
- "also": further waits, as objects with "step", "timeout", "sleep", "cancellable" and "round". The job runs again when any ends, so leave out those that have ended.
- wake_on: by default, any signal wakes the job. With the value "step", only this one does.
- "failure": reads that saved failure, with the outcome "failed".

For children and needs, the result has the counts "total", "ended" and "completed", and the array "jobs", with each one''s "name", "queue", message_id, "state" and "result", in enqueue order. The state is completed, dead, cancelled, replaced, expired, discarded, deleted, erased, purged, dropped or unfinished. Beyond 10,000 jobs or 16 MB, pass the result''s resume_after as the option "after".';

CREATE FUNCTION queen.load_steps(message_id uuid, receipt uuid, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_load_steps';
COMMENT ON FUNCTION queen.load_steps(uuid, uuid, jsonb) IS
'Returns all steps of a running job for a replay, or "lost". The array "steps" has each one''s "step", "round", "kind", "outcome" and "result", in the order in which they ended. Read one that is marked "large" with queen.await_step. A failure''s "then" lists what a replay must come to before any new step. "passed" has the answers of queen.had_passed, "last" the furthest step or wait, and woken_by the wait that has just ended.';

CREATE FUNCTION queen.step_key(idempotency_key uuid, step text, options jsonb DEFAULT NULL)
RETURNS uuid LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_step_key';
COMMENT ON FUNCTION queen.step_key(uuid, text, jsonb) IS
'Returns an idempotency key for one step: a UUID of version 8, from the SHA-256 hash of the bytes of the job''s queen.idempotency_key and the name in UTF-8.';

CREATE FUNCTION queen.signal_job(queue text, message_id uuid, step text, result jsonb DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_signal_job';
COMMENT ON FUNCTION queen.signal_job(text, uuid, text, jsonb, jsonb) IS
'Writes a job''s step in your transaction, even if the job is not waiting yet, or is dead. Returns "signalled", too_late (already signalled or timed out), or "finished". Limits are those of queen.save_step.

A missing job raises 42704, or with the option missing_ok returns "absent". The option "keep" stores a late signal for the next wait for that name, and returns "kept".';

CREATE FUNCTION queen.signal_by_key(queue text, dedup_key text, step text, result jsonb DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_signal_by_key';
COMMENT ON FUNCTION queen.signal_by_key(text, text, text, jsonb, jsonb) IS
'Like queen.signal_job, for the last job with this dedup_key, until it has finished.';

CREATE FUNCTION queen.forget_failure(queue text, message_id uuid, step text, options jsonb DEFAULT NULL)
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_forget_failure';
COMMENT ON FUNCTION queen.forget_failure(text, uuid, text, jsonb) IS
'Deletes the saved failures of a dead job''s step, so that a retry runs the step again. Returns their number.';

CREATE FUNCTION queen.list_steps(queue text, message_id uuid, options jsonb DEFAULT NULL,
	OUT step text, OUT kind text, OUT state text, OUT result jsonb, OUT total integer, OUT ended integer, OUT completed integer,
	OUT name text, OUT queue text, OUT message_id uuid, OUT created_at timestamptz, OUT finished_at timestamptz, OUT wait_until timestamptz,
	OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_steps';
COMMENT ON FUNCTION queen.list_steps(text, uuid, jsonb) IS
'Lists a job''s steps, oldest first, then its children and needs (of the kind "job"), then the jobs that need it ("dependent"). A step''s kind is "saved", "signal", "sleep", "children", "needs", "failure" or "marker" (of queen.had_passed), and its state is an outcome of queen.await_step. A second wait or failure has a name such as "approval#2".

The options are max_rows, "after", "step", and "only", which selects "steps", "jobs", "unfinished" or "dead" jobs, "dependents", or the "strict" ones, whose on_failure is "wait".';

CREATE PROCEDURE queen.wait_job(queue text, message_id uuid, timeout interval DEFAULT '30 seconds', options jsonb DEFAULT NULL,
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL, INOUT last_error text DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_job';
COMMENT ON PROCEDURE queen.wait_job(text, uuid, interval, jsonb, text, jsonb, text) IS
'Sleeps until a job has finished or died, or until the timeout (at most a day), and returns its state and result once they are on disk. Without keep_finished, a finished job is "absent".';
