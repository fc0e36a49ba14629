-- Timers: messages that are not in the log yet.

CREATE FUNCTION queen.schedule(queue text, timer_key text, message jsonb, deliver_at timestamptz DEFAULT NULL,
	delay interval DEFAULT NULL, partition text DEFAULT 'Default', priority text DEFAULT NULL, ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, mode text DEFAULT 'replace', key text DEFAULT NULL, OUT verdict text, OUT message_id uuid)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule';
COMMENT ON FUNCTION queen.schedule(text, text, jsonb, timestamptz, interval, text, text, interval, jsonb, text, text) IS
'Creates a timer for either deliver_at or "delay", and returns the id that its message will have. The verdict is "scheduled", "rescheduled", "kept" or too_late. As "mode", "replace" gives an existing timer new content and a new id, and "keep" leaves it alone.

"partition" is for a log queue; "priority", "ttl" and "key" are for a work queue.';

CREATE FUNCTION queen.schedule_bytes(queue text, timer_key text, payload bytea, deliver_at timestamptz DEFAULT NULL,
	delay interval DEFAULT NULL, partition text DEFAULT 'Default', priority text DEFAULT NULL, ttl interval DEFAULT NULL,
	headers jsonb DEFAULT NULL, mode text DEFAULT 'replace', key text DEFAULT NULL, OUT verdict text, OUT message_id uuid)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule_bytes';
COMMENT ON FUNCTION queen.schedule_bytes(text, text, bytea, timestamptz, interval, text, text, interval, jsonb, text, text) IS
'Like queen.schedule, for any bytes.';

CREATE FUNCTION queen.cancel(queue text, timer_key text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel';
COMMENT ON FUNCTION queen.cancel(text, text) IS
'Cancels a timer. Returns "cancelled", too_late, or "absent", as when it has fired already. If the key is only a job''s id or names a cron rule, the call raises 42809.';

CREATE FUNCTION queen.cancel_prefix(queue text, prefix text)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_cancel_prefix';
COMMENT ON FUNCTION queen.cancel_prefix(text, text) IS
'Cancels the timers whose keys begin with "prefix", except those that are firing, and returns their number.';

CREATE FUNCTION queen.peek_timer(queue text, timer_key text,
	OUT timer_key text, OUT partition text, OUT deliver_at timestamptz, OUT retry_at timestamptz, OUT message_id uuid,
	OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz,
	OUT message jsonb, OUT payload bytea, OUT headers jsonb)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1 AS 'MODULE_PATHNAME', 'queen_peek_timer';
COMMENT ON FUNCTION queen.peek_timer(text, text) IS
'Returns a pending timer with its message, and any failures to fire.';

CREATE FUNCTION queen.list_timers(queue text, after_key text DEFAULT NULL, max_rows integer DEFAULT NULL,
	OUT timer_key text, OUT partition text, OUT deliver_at timestamptz, OUT retry_at timestamptz, OUT message_id uuid,
	OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_timers';
COMMENT ON FUNCTION queen.list_timers(text, text, integer) IS
'Returns up to max_rows (at most 100000) timers in key order, starting after after_key.';

CREATE FUNCTION queen.count_timers(queue text, prefix text DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_count_timers';
COMMENT ON FUNCTION queen.count_timers(text, text) IS
'Counts a queue''s pending timers, or those whose keys begin with "prefix".';

CREATE FUNCTION queen.next_timer(queue text)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_next_timer';
COMMENT ON FUNCTION queen.next_timer(text) IS
'Returns when the queue''s next timer or cron rule is due, or null.';

CREATE FUNCTION queen.declare_cron(queue text, timer_key text, cron text, message jsonb DEFAULT NULL, timezone text DEFAULT 'UTC',
	misfire text DEFAULT 'once', partition text DEFAULT 'Default', headers jsonb DEFAULT NULL, key text DEFAULT NULL,
	options jsonb DEFAULT NULL, payload bytea DEFAULT NULL, OUT verdict text, OUT next_at timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_schedule_cron';
COMMENT ON FUNCTION queen.declare_cron(text, text, text, jsonb, text, text, text, jsonb, text, jsonb, bytea) IS
'Creates or replaces a cron rule. The verdict is "scheduled", "rescheduled", or too_late, in which case try again. If "cron" and "timezone" are unchanged, the rule keeps its next time. "misfire" is "once" or "skip".

"key" and the options are for work queues, and create a missing one. The options replace those of an existing rule:

- "type", "priority", "ttl" and max_attempts, as in queen.enqueue_many.
- skip_while skips a run while the previous job is "waiting" (ready, retrying, postponed, or waiting in a flow) or "unfinished" (also running).
- dedup_key skips a run that would be a duplicate.';

CREATE FUNCTION queen.unschedule_cron(queue text, timer_key text)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_unschedule_cron';
COMMENT ON FUNCTION queen.unschedule_cron(text, text) IS
'Deletes a cron rule. Returns "cancelled", "absent", or too_late, in which case try again.';

CREATE FUNCTION queen.list_cron_rules(queue text, after_key text DEFAULT NULL, max_rows integer DEFAULT NULL,
	OUT timer_key text, OUT cron text, OUT timezone text, OUT misfire text, OUT partition text, OUT next_at timestamptz, OUT last_at timestamptz,
	OUT message_id uuid, OUT retry_at timestamptz, OUT attempts integer, OUT last_error text, OUT created_at timestamptz, OUT updated_at timestamptz,
	OUT message jsonb, OUT headers jsonb, OUT payload bytea, OUT options jsonb, OUT last_message_id uuid, OUT skipped bigint,
	OUT last_skipped_at timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_crons';
COMMENT ON FUNCTION queen.list_cron_rules(text, text, integer) IS
'Lists cron rules as queen.list_timers lists timers. last_at and last_message_id describe the last message sent, and message_id and the failures the next. "skipped" counts the runs that skip_while or dedup_key prevented.';

CREATE FUNCTION queen.fire_timers(max_rows integer DEFAULT 1000)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_fire_timers';
COMMENT ON FUNCTION queen.fire_timers(integer) IS
'Fires due timers of all tenants, and returns their number. Without preloading, call it regularly, in a transaction of its own (25000).';

CREATE FUNCTION queen_internal.stat_timers(OUT tenant uuid, OUT queue text, OUT fired bigint, OUT failed bigint, OUT dead bigint, OUT dropped bigint,
	OUT late_p50 double precision, OUT late_p99 double precision, OUT late_max double precision, OUT since timestamptz, OUT evicted bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_timers';
COMMENT ON FUNCTION queen_internal.stat_timers() IS
'Returns the counters of pg_stat_queen_timers.';

CREATE VIEW queen.pg_stat_queen_timers AS
	SELECT coalesce(t.tenant, s.tenant) AS tenant, coalesce(t.queue, s.queue) AS queue, coalesce(t.pending, 0) AS pending,
		coalesce(t.due, 0) AS due, coalesce(t.backing_off, 0) AS backing_off, t.next_due, t.oldest_due,
		s.fired, s.failed, s.dead, s.dropped, s.late_p50, s.late_p99, s.late_max, s.since, s.evicted
	FROM (
		SELECT l.tenant, l.queue, pg_catalog.count(*) AS pending,
			pg_catalog.count(*) FILTER (WHERE l.visible_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()) AS due,
			pg_catalog.count(*) FILTER (WHERE l.retry_at OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()) AS backing_off,
			pg_catalog.min(l.visible_at) AS next_due,
			pg_catalog.min(l.deliver_at) FILTER (WHERE l.visible_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()) AS oldest_due
		FROM queen.log_timers l GROUP BY l.tenant, l.queue) t
	FULL JOIN queen_internal.stat_timers() s ON s.tenant OPERATOR(pg_catalog.=) t.tenant AND s.queue OPERATOR(pg_catalog.=) t.queue;
COMMENT ON VIEW queen.pg_stat_queen_timers IS
'One row for each queue that has had timers since the server started. Counters of firings need preloading, and cover the 2,048 queues (8,192 on a large server) whose timers fired last.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.pending IS 'Timers that wait, those that are due included.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.due IS 'Pending timers that are due.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.backing_off IS 'Pending timers that failed and will be tried again (see last_error of queen.list_timers).';
COMMENT ON COLUMN queen.pg_stat_queen_timers.next_due IS 'When the next one is due.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.oldest_due IS 'The oldest time of those that are due and have not failed; null if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.fired IS 'Timers whose messages were delivered to their queues.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.failed IS 'Failed attempts: the timer was put off or became a dead letter.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.dead IS 'Timers that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.dropped IS 'Timers that were overdue by more than queen.overdue_limit, and messages that a cron rule with misfire skip has missed.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_p50 IS 'The median delay between deliver_at and the commit, in milliseconds; up to a quarter too high.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_p99 IS 'The 99th percentile of the delay, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_max IS 'The longest delay; exact.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.since IS 'When counting began for this queue.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.evicted IS 'How often the counters of a queue, of any database, were given up for those of another.';

CREATE FUNCTION queen.reset_timer_stats()
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_reset_timer_stats';
COMMENT ON FUNCTION queen.reset_timer_stats() IS 'Resets this database''s counters in pg_stat_queen_timers.';
