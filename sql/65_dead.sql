-- Messages that were given up, and where a message is.

CREATE FUNCTION queen.list_dead(queue text, consumer_group text DEFAULT NULL, after_id bigint DEFAULT NULL,
	max_rows integer DEFAULT 100,
	OUT dead_id bigint, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT message_id uuid,
	OUT message jsonb, OUT payload bytea, OUT headers jsonb, OUT attempts integer, OUT error text,
	OUT enqueued_at timestamptz, OUT dead_at timestamptz, OUT timer_key text, OUT priority text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_dead';
COMMENT ON FUNCTION queen.list_dead(text, text, bigint, integer) IS
'Returns up to max_rows (1 to 100000) dead letters of a queue, or of one group, in the order of dead_id, starting after after_id. attempts counts the deliveries, "error" is the last reported error, and enqueued_at is when the message was pushed. The dead letter of a timer has a timer_key and no group or offset. Ids are assigned before the commit, so a dead letter with a lower id than the last one you saw may still appear.

An unknown queue is an error (42704), unless it has dead letters of timers. An unknown group causes a NOTICE, and so does a result that the default of max_rows has cut off.';

CREATE FUNCTION queen.purge_dead(queue text, consumer_group text DEFAULT NULL, dead_ids bigint[] DEFAULT NULL,
	before timestamptz DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_purge_dead';
COMMENT ON FUNCTION queen.purge_dead(text, text, bigint[], timestamptz) IS
'Deletes the dead letters of a queue and returns their number. The optional arguments select those of one group, those with certain ids, or those that became dead letters before a time. The call deletes them all in one transaction, whereas the option dead_retention deletes in short steps. A filter that a query left null is an error (22004).

Waits for a transaction that redrives or purges the same dead letters. An unknown queue is an error (42704), unless it has dead letters of timers.';

CREATE FUNCTION queen.redrive(queue text, consumer_group text DEFAULT NULL, dead_ids bigint[] DEFAULT NULL,
	max_rows integer DEFAULT 1000, to_group_only boolean DEFAULT false)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_redrive';
COMMENT ON FUNCTION queen.redrive(text, text, bigint[], integer, boolean) IS
'Pushes dead letters again, deletes them in the same transaction, and returns their number. By default every group gets the messages, even groups that had completed them.

Arguments:
  queue: an unknown queue is an error (42704), unless failed timers left dead letters under its name and queen.auto_create is on
  consumer_group: selects only the dead letters of this group
  dead_ids: selects only these dead letters
  max_rows: the maximum number of dead letters, 1 to 100000; the oldest are selected first
  to_group_only: delivers each message only to the groups in which it failed, which must still exist (42704)

The messages are added at the end of their partitions or of the work queue, in their original order, with new ids and no dedup_key. Only a job with steps or links keeps both, as with queen.retry_dead. Both leave a job dead, with a WARNING, if it has died because one that it needs is gone. The header queen_redriven has message_id, msg_offset and consumer_groups of the dead letter, first_message_id, which queen.idempotency_key reads, and new_message_id. A message that failed in several groups is pushed once. One that would exceed the size limit with that header stays a dead letter, with a WARNING. A filter that a query left null is an error (22004).

Messages of work queues keep their priority and live for the queue''s message_ttl. Waits for a transaction that redrives or purges the same dead letters.';

CREATE FUNCTION queen.list_dead_causes(queue text, cause text DEFAULT NULL, error text DEFAULT NULL, consumer_group text DEFAULT NULL,
	partition text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, before timestamptz DEFAULT NULL,
	after text DEFAULT NULL, max_rows integer DEFAULT 100, max_examined integer DEFAULT 2000000,
	OUT cause text, OUT count bigint, OUT first_dead_at timestamptz, OUT last_dead_at timestamptz,
	OUT example_dead_id bigint, OUT example_message_id uuid, OUT example_error text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_dead_causes';
COMMENT ON FUNCTION queen.list_dead_causes(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, text, integer, integer) IS
'Groups the dead letters of a queue by their cause, the most frequent first. The example is the latest letter of each. Takes the criteria of queen.search_dead; the sum of "count" is how many letters queen.retry_dead or queen.delete_dead would select by them.

A cause is the first line of the error, or the exception of a Python traceback, with "?" in place of numbers, ids, times, addresses and quoted values. Status codes, and the names of columns, constraints and methods, stay. A quoted text that is the whole message, as in Python''s repr of an exception, is reduced in the same way, not dropped. Java''s last "Caused by" is added. Only the first 64 kB of an error are read. Later versions may group differently, so do not store causes.

Causes beyond max_rows share one more row, whose "cause" is null. After max_examined letters, the call ends with a NOTICE and a row that has only resume_after; pass that as "after" to count the rest.';

CREATE FUNCTION queen.search_dead(queue text, cause text DEFAULT NULL, error text DEFAULT NULL, consumer_group text DEFAULT NULL,
	partition text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, before timestamptz DEFAULT NULL,
	after text DEFAULT NULL, max_rows integer DEFAULT 100, max_examined integer DEFAULT 2000000,
	OUT dead_id bigint, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT message_id uuid,
	OUT message jsonb, OUT payload bytea, OUT headers jsonb, OUT attempts integer, OUT error text,
	OUT enqueued_at timestamptz, OUT dead_at timestamptz, OUT timer_key text, OUT priority text, OUT cause text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_search_dead';
COMMENT ON FUNCTION queen.search_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, text, integer, integer) IS
'Returns the dead letters of a queue that meet all given criteria, the oldest first, with the columns of queen.list_dead and their cause.

Arguments:
  queue: an unknown queue is an error (42704), unless it has dead letters of timers
  cause: selects those of this cause, exactly as queen.list_dead_causes shows it
  error: selects those whose error contains this text
  consumer_group: selects the dead letters of this group of a log queue
  partition: selects those of this partition of a log queue
  key: selects the jobs with this key in a work queue
  containing: selects JSON messages that contain this value, like the operator @>
  headers: selects messages whose headers contain this object, with the computed members of queen.list_jobs
  matching: selects JSON messages for which this predicate is true, like the operator @@
  vars: an object with the values of the variables in the predicate
  since: selects those that became dead letters at this time or later
  before: selects those that did so before this time
  after: the resume_after of the last row of the previous call
  max_rows: the maximum number of dead letters that are returned
  max_examined: after examining so many, the call ends with a NOTICE and a row that has only resume_after

A criterion for the other kind of queue is an error (42809).';

CREATE FUNCTION queen.retry_dead(queue text, cause text DEFAULT NULL, error text DEFAULT NULL, consumer_group text DEFAULT NULL,
	partition text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, before timestamptz DEFAULT NULL,
	max_rows integer DEFAULT NULL, to_group_only boolean DEFAULT true, delay interval DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry_dead';
COMMENT ON FUNCTION queen.retry_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, integer, boolean, interval) IS
'Sends the dead letters that meet the criteria of queen.search_dead again, deletes them in the same transaction, and returns their number. max_rows limits this to the oldest ones. At least one criterion is required (22023), and one that a subquery, column or aggregate left null is an error (22004). But a parameter or variable that is null counts as not given, so that the call selects more: check it first. To select all, pass before => ''infinity''. A call that selects nothing causes a NOTICE.

Jobs that have no attempt left are made dead letters first, so the call may select more than queen.search_dead has shown. Jobs become ready as by queen.run_job, at once or after "delay" (up to a year; 42809 for a log queue). They keep their ids, priorities and keys, and get fresh attempts. Messages of a log queue are pushed as by queen.redrive, with new ids, but by default only for the groups in which they failed. Waits for a transaction that is changing the same dead letters.';

CREATE FUNCTION queen.delete_dead(queue text, cause text DEFAULT NULL, error text DEFAULT NULL, consumer_group text DEFAULT NULL,
	partition text DEFAULT NULL, key text DEFAULT NULL, containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, before timestamptz DEFAULT NULL,
	max_rows integer DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_delete_dead';
COMMENT ON FUNCTION queen.delete_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, integer) IS
'Deletes the dead letters that meet the criteria of queen.search_dead, and returns their number. Like queen.retry_dead, it first makes dead letters of jobs that have no attempt left. max_rows limits this to the oldest ones. At least one criterion is required (22023), and one that a subquery, column or aggregate left null is an error (22004). But a parameter or variable that is null counts as not given, so that the call selects more: check it first. A call that selects nothing causes a NOTICE. Waits for a transaction that is changing the same dead letters.';

CREATE FUNCTION queen.idempotency_key(message_id uuid, headers jsonb)
RETURNS uuid LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_idempotency_key';
COMMENT ON FUNCTION queen.idempotency_key(uuid, jsonb) IS
'Returns the id that a message or job had when it was first sent. It is the same in every delivery and after any number of redrives, whereas queen.redrive changes message_id. Pass the columns message_id and headers of queen.pop, queen.dequeue or queen.list_dead. A new message that is sent with the headers of a redriven one has a key of its own.';

CREATE FUNCTION queen.skip(queue text, consumer_group text, partition text, msg_offset bigint DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_skip';
COMMENT ON FUNCTION queen.skip(text, text, text, bigint) IS
'Makes the next message of a group in a partition a dead letter, so that the partition continues at once, and returns its offset. Returns null if there is none, or if msg_offset is given and the next message has another offset. Pass msg_offset to make the call safe to repeat.

The dead letter keeps the last error of the message. A lease on the partition is lost (QN001), and its other messages are redelivered. Waits for a transaction that is using the position, and returns null if that completes the message. Errors: 42704 for an unknown queue, group or partition, 42809 for a work queue.';

CREATE FUNCTION queen.find(queue text, message_id uuid, partition text DEFAULT NULL,
	OUT place text, OUT partition text, OUT msg_offset bigint, OUT consumer_group text, OUT dead_id bigint,
	OUT enqueued_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_find';
COMMENT ON FUNCTION queen.find(text, uuid, text) IS
'Returns where a message is. place is "log" (with partition and msg_offset, consumed or not), "dead" (once for each group in which it failed), "work", "timer", or "finished" (a job in the history). Returns no rows if the message is uncommitted, or was rolled back, dropped as a duplicate, or deleted.

A message id contains the time of its push. In a log queue, the search starts 10 minutes before that time and reads forward. For an old id that no longer exists, it reads everything pushed since then, so name the partition if you know it. Errors: 42704 for an unknown queue, 22023 for what is not a message id, XX001 for a damaged message on the way.';
