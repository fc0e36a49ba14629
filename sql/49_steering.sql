-- Cancelling jobs, and running them now.

CREATE FUNCTION queen.cancel_job(queue text, message_id uuid, force boolean DEFAULT false)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_job';
COMMENT ON FUNCTION queen.cancel_job(text, uuid, boolean) IS
'Cancels a job in any state, frees its dedup_key, and deletes its dead letter. It never waits for a worker, and returns:

- "cancelled": the job is gone once you commit.
- "cancelling": a worker holds it, and can still complete it; otherwise it ends when the worker reports or its lease expires. Or it runs once more, to clean up.
- "finished": it has already ended.
- "absent": queen.get_job does not find it.

"force" skips the cleanup. It also revokes the lease, and so frees its concurrency slot, unless an open transaction holds the job.';

CREATE FUNCTION queen.cancel_jobs(queue text, state text DEFAULT queen.optional(NULL::text), key text DEFAULT queen.optional(NULL::text),
	containing jsonb DEFAULT queen.optional(NULL::jsonb),
	headers jsonb DEFAULT queen.optional(NULL::jsonb), matching jsonpath DEFAULT queen.optional(NULL::jsonpath), vars jsonb DEFAULT NULL,
	error text DEFAULT queen.optional(NULL::text), priority text DEFAULT queen.optional(NULL::text),
	force boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_jobs';
COMMENT ON FUNCTION queen.cancel_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, boolean) IS
'Cancels the jobs that match the filters (at least one), and returns their number. Without "state", it covers all unfinished and dead jobs, including timers and the next run of each cron rule. Workers may still complete jobs that they take during the call, so pause a busy queue first.';

CREATE FUNCTION queen.run_job(queue text, message_id uuid, delay interval DEFAULT queen.optional(NULL::interval), message jsonb DEFAULT NULL,
	payload bytea DEFAULT NULL, headers jsonb DEFAULT NULL, priority text DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_run_job';
COMMENT ON FUNCTION queen.run_job(text, uuid, interval, jsonb, bytea, jsonb, text) IS
'Makes a scheduled, retrying or dead job ready, and returns "ready". Only a dead job gets fresh attempts and a new time to live; it runs even if its dedup_key is taken. Nothing changes if the answer is "running", "finished" or "absent".

"delay" (up to a year, and within the time to live) makes the job ready later, and returns "scheduled". The other arguments replace the job''s own, also if it is ready. Headers that begin with queen_ stay, but you can set queen_type.';
