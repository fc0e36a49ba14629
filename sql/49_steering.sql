-- Cancelling jobs, and running them now.

CREATE FUNCTION queen.cancel_job(queue text, message_id uuid, force boolean DEFAULT false)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_job';
COMMENT ON FUNCTION queen.cancel_job(text, uuid, boolean) IS
'Cancels a job in any state, frees its dedup_key, and deletes its dead letter. It returns:

- "cancelled": the job is gone once you commit.
- "cancelling": a worker or another open transaction holds it, and it will not be delivered again; or it has asked to clean up, and runs once more for that.
- "finished": it has already ended.
- "absent": queen.get_job does not find it.

"force" skips that cleanup. It also revokes the lease at once, unless an open transaction holds the job or its dedup_key. The call never waits for a worker, but waits up to queen.flush_timeout (QN002) for a transaction that is adding, firing, dead-lettering or cancelling the job. An unknown queue raises 42704, and a log queue 42809.';

CREATE FUNCTION queen.cancel_jobs(queue text, state text DEFAULT queen.optional(NULL::text), key text DEFAULT queen.optional(NULL::text),
	containing jsonb DEFAULT queen.optional(NULL::jsonb),
	headers jsonb DEFAULT queen.optional(NULL::jsonb), matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL,
	error text DEFAULT queen.optional(NULL::text), priority text DEFAULT queen.optional(NULL::text),
	force boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_jobs';
COMMENT ON FUNCTION queen.cancel_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, boolean) IS
'Calls queen.cancel_job for the jobs that match the filters, and returns their number. Without "state", it covers all unfinished and dead jobs, including timers and the next run of each cron rule. The number includes jobs that workers take during the call and may still complete, so pause a busy queue first. To empty a large queue, queen.purge_queue is much faster. At least one filter is required.';

CREATE FUNCTION queen.run_job(queue text, message_id uuid, delay interval DEFAULT queen.optional(NULL::interval), message jsonb DEFAULT NULL,
	payload bytea DEFAULT NULL, headers jsonb DEFAULT NULL, priority text DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_run_job';
COMMENT ON FUNCTION queen.run_job(text, uuid, interval, jsonb, bytea, jsonb, text) IS
'Makes a scheduled, retrying or dead job ready, with the same id and key, and returns "ready". It can also postpone or correct such a job, or one that is ready already. Nothing changes if it returns "running" (a worker or another transaction holds the job), or "finished" or "absent" as queen.cancel_job does.

"delay" makes the job ready later, and returns "scheduled". It is at most a year, and must end within the job''s time to live (22023). "message" or "payload", "headers" and "priority" replace the job''s own. Headers that begin with queen_ stay, but you can set queen_type; a type that was the content''s class or task follows the new content. The queue must be a work queue (42809) that exists (42704).

Waits up to queen.flush_timeout (QN002) for a transaction that is changing the job''s timer, rule or dead letter, for a drop or purge, and, with a dead job, for queen.erase.';
