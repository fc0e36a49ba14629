-- Cancelling jobs, and running them now.

CREATE FUNCTION queen.cancel_job(queue text, message_id uuid, force boolean DEFAULT false)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_job';
COMMENT ON FUNCTION queen.cancel_job(text, uuid, boolean) IS
'Cancels a job in any state, as part of your transaction, frees its dedup_key, and deletes its dead letter. Returns one of these:

- "cancelled": the job is gone once you commit.
- "cancelling": a worker or another open transaction holds it. It will not be delivered again.
- "finished": it has already ended.
- "absent": queen.get_job does not find it.

"force" revokes the lease at once, unless an open transaction holds the job or its dedup_key. The call never waits for a worker, but waits up to queen.flush_timeout (QN002) for a transaction that is adding, firing, dead-lettering or cancelling the job. An unknown queue raises 42704, and a log queue 42809.';

CREATE FUNCTION queen.cancel_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	force boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_jobs';
COMMENT ON FUNCTION queen.cancel_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, boolean) IS
'Calls queen.cancel_job for the jobs that match the filters, and returns their number. Without "state", it covers all unfinished and dead jobs, including timers and the next run of each cron rule. The number includes jobs that workers take during the call and may still complete, so pause a busy queue first. To empty a large queue, queen.purge_queue is much faster. At least one filter is required, and a null parameter counts as omitted.';

CREATE FUNCTION queen.run_job(queue text, message_id uuid, delay interval DEFAULT NULL, message jsonb DEFAULT NULL,
	payload bytea DEFAULT NULL, headers jsonb DEFAULT NULL, priority text DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_run_job';
COMMENT ON FUNCTION queen.run_job(text, uuid, interval, jsonb, bytea, jsonb, text) IS
'Makes a scheduled, retrying or dead job ready, with the same id and key, and returns "ready". It can also postpone or correct such a job, or one that is ready already. Nothing changes if it returns "running" (a worker or another transaction holds the job), or "finished" or "absent" as queen.cancel_job does.

Arguments:
  queue: a work queue (42809) that exists (42704)
  message_id: the job
  delay: makes the job ready after this time instead, and returns "scheduled". It is at most a year, and must end within a time to live that the job already has (22023)
  message: new JSON content. If the job''s type was the class or task in the old content, it becomes that of the new
  payload: new content as bytes
  headers: new headers. Those that begin with queen_ stay, but you can set queen_type
  priority: high, medium or low

Waits up to queen.flush_timeout (QN002) for a transaction that is changing the job''s timer, rule or dead letter, for a drop or purge, and, with a dead job, for queen.erase.';
