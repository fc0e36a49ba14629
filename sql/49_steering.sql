-- Cancelling jobs, and running them now.

CREATE FUNCTION queen.cancel_job(queue text, message_id uuid, force boolean DEFAULT false)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_job';
COMMENT ON FUNCTION queen.cancel_job(text, uuid, boolean) IS
'Cancels a job of a work queue in any state, as part of the caller''s transaction, and frees its dedup_key. Its unfinished children, and the jobs that only it needs, are then cancelled in the background. Returns "cancelled" if the job is gone, "cancelling" if a consumer or another open transaction has it, "finished" if it has ended already, and "absent" if there is no such job. Without keep_finished, a finished job is absent. So is one that queen.redrive has given a new id. Cancelling the next occurrence of a cron rule leaves out that one, and the rule goes on with the one after it.

After "cancelling", the job is not delivered again, but the delivery in progress may still complete it: queen.acknowledge then returns true. Otherwise it ends as cancelled when its worker calls queen.change_visibility, which returns null, or gives it back, or at the first dequeue or cleanup after its lease. Until then it keeps its place under the limits. "force" revokes the lease at once, so that queen.acknowledge returns false, unless an open transaction holds the job or its dedup_key.

Does not wait for a consumer that has the job. Waits up to queen.flush_timeout (QN002) for a transaction that is adding the job, firing its timer, making it a dead letter, or cancelling it. Errors: 42704 for an unknown queue, 42809 for a log queue.';

CREATE FUNCTION queen.cancel_jobs(queue text, state text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL,
	headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL, error text DEFAULT NULL, priority text DEFAULT NULL,
	force boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_jobs';
COMMENT ON FUNCTION queen.cancel_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, boolean) IS
'Cancels the jobs that meet all given criteria, as queen.cancel_job does, and returns their number. The criteria are those of queen.count_jobs, which tells beforehand how many there are. Without a state, they apply to scheduled, ready, running, retrying, waiting and dead jobs. At least one criterion is required (22023), and one that a subquery, column or aggregate left null is an error (22004). But a parameter or variable that is null counts as not given, so that the call selects more: check it first.

Scheduled jobs include the timers of queen.schedule and the next occurrence of each cron rule. The rules stay, and go on with the occurrence after it. A selected job is cancelled even if its state changes during the call. To remove all messages of a large queue, queen.purge_queue is much faster.';

CREATE FUNCTION queen.run_job(queue text, message_id uuid, delay interval DEFAULT NULL, message jsonb DEFAULT NULL,
	payload bytea DEFAULT NULL, headers jsonb DEFAULT NULL, priority text DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_run_job';
COMMENT ON FUNCTION queen.run_job(text, uuid, interval, jsonb, bytea, jsonb, text) IS
'Makes a scheduled, retrying or dead job ready now, with the same id and key, and returns "ready". With a delay, such a job, or a ready one, becomes ready after that time instead, and the answer is "scheduled". The other arguments correct the job, even one that is ready already. Every other answer means that nothing was changed: "running" if a consumer or another open transaction has the job, and "finished" or "absent" as for queen.cancel_job.

Arguments:
  queue: a work queue (42809); an unknown one is an error (42704)
  message_id: the job
  delay: from now, up to a year; it must end before a time to live that the job already has (22023)
  message: replaces its content with JSON. If the job''s type was the class or task in the old content, it becomes that of the new
  payload: replaces its content with bytes
  headers: replaces its headers, except those whose names begin with "queen_". Of these, queen_type can be set
  priority: high, medium or low

An expired job counts as dead if the cleanup would make it a dead letter, and as finished otherwise. A dead job gets fresh attempts, and lives for the queue''s message_ttl. It gets its dedup_key back if that is free, and runs even if it is not. The next occurrence of a cron rule runs instead of at its time, even despite skip_while, and the rule goes on with the one after it. A waiting job''s step times out, so it runs even if its needs are not met. But a dead job goes back to waiting for those, and the answer is then "waiting", or "dead" if one has gone meanwhile. Pause and limits still apply. Waits up to queen.flush_timeout (QN002) for a transaction that is changing the job''s timer, rule or dead letter, for a drop or purge, and, with a dead job, for queen.erase.';
