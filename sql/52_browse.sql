-- Looking at logs.

CREATE FUNCTION queen.list_messages(queue text, max_rows integer DEFAULT 100, partition text DEFAULT NULL,
	since timestamptz DEFAULT NULL, until timestamptz DEFAULT NULL, message_ids uuid[] DEFAULT NULL,
	containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	order_by text DEFAULT 'newest', after text DEFAULT NULL, max_examined integer DEFAULT 2000000,
	OUT partition text, OUT msg_offset bigint, OUT message_id uuid, OUT message jsonb, OUT payload bytea, OUT headers jsonb,
	OUT enqueued_at timestamptz, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_messages';
COMMENT ON FUNCTION queen.list_messages(text, integer, text, timestamptz, timestamptz, uuid[], jsonb, jsonb, jsonpath, jsonb, text, text, integer) IS
'Returns the newest messages of a log queue, from all its partitions, or those that meet all given criteria. It takes nothing and needs no consumer group. It shows every message that is committed and retained, also if it is completed or not yet deliverable.

Arguments:
  queue: the log queue; an unknown queue is an error (42704)
  max_rows: the maximum number of messages
  partition: selects this partition; an unknown one returns no rows
  since: selects messages that were pushed at this time or later
  until: selects messages that were pushed before this time
  message_ids: selects these messages, and those whose header queen_redriven names one of them
  containing: selects JSON messages that contain this value, like the operator @>
  headers: selects messages whose headers contain this object
  matching: selects JSON messages for which this predicate is true, like the operator @@
  vars: an object with the values of the variables in the predicate
  order_by: newest, oldest, or partition. The last returns one partition after the other, each from its oldest message on, and is the fastest way to search or export many partitions
  after: the resume_after of the last row of the previous page
  max_examined: after so many messages or partitions the call stops early, with a NOTICE and a last row that has only resume_after. In the order of time it may first have to look at each partition once

Pages can miss a push that commits while you turn them; to see every new message, use queen.follow. A damaged message is skipped with a WARNING (XX001).';

CREATE FUNCTION queen.follow(queue text, partition text DEFAULT NULL,
	containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	after text DEFAULT NULL, max_rows integer DEFAULT 1000, max_examined integer DEFAULT 2000000,
	OUT partition text, OUT msg_offset bigint, OUT message_id uuid, OUT message json, OUT payload bytea, OUT headers jsonb,
	OUT enqueued_at timestamptz, OUT missed boolean, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_follow';
COMMENT ON FUNCTION queen.follow(text, text, jsonb, jsonb, jsonpath, jsonb, text, integer, integer) IS
'Returns the messages that have been added to a log queue since the previous call: each one once, and those of a partition in their order. The first call returns none. It takes nothing, needs no consumer group, and does not wait; in psql, end the statement with \watch. Like queen.pop_many, it returns JSON as json.

Arguments:
  queue: the log queue; an unknown queue is an error (42704)
  partition: selects this partition, which need not exist yet
  containing: selects JSON messages that contain this value, like the operator @>
  headers: selects messages whose headers contain this object
  matching: selects JSON messages for which this predicate is true, like the operator @@
  vars: an object with the values of the variables in the predicate
  after: if it is null, the session remembers where it is for each set of criteria, even if the transaction rolls back. Programs pass ''now'' first. Each call then ends with a row that has only "missed" and resume_after, which they pass to the next call, on any connection
  max_rows: the maximum number of messages; the next call returns the rest
  max_examined: the maximum number of messages that are tested, and of partitions that are looked at in vain; the next call does the rest

A follower does not keep messages from being deleted. If it may have missed some, because of retention, a purge, a failover that has lost commits, a restore, damage, or rows that were erased from or moved during a long absence, the call goes on with a WARNING, and "missed" is true. A position survives a crash, because the call flushes the WAL. A position from a server that is ahead of this standby is an error (55000).';

CREATE FUNCTION queen.list_partitions(queue text, max_rows integer DEFAULT 100, prefix text DEFAULT NULL,
	consumer_group text DEFAULT NULL, after text DEFAULT NULL,
	OUT partition text, OUT first_offset bigint, OUT end_offset bigint, OUT messages bigint, OUT newest_at timestamptz,
	OUT committed bigint, OUT lag bigint, OUT oldest_at timestamptz, OUT state text, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_partitions';
COMMENT ON FUNCTION queen.list_partitions(text, integer, text, text, text) IS
'Returns a page of the partitions of a log queue, in the byte order of their names. Its cost does not depend on the number of partitions. An unknown queue or group is an error (42704).

Arguments:
  queue: the log queue
  max_rows: the maximum number of partitions
  prefix: selects the partitions whose names begin with this
  consumer_group: fills the columns committed, lag, oldest_at and state for this group, as in queen.lag
  after: the resume_after of the last row of the previous page

first_offset and end_offset are the first and the last offset that are retained. "messages" counts these offsets, including those of erased messages and those that rolled-back pushes left empty. newest_at is when the last message was pushed. In an empty partition it is null, and end_offset is first_offset - 1.';
