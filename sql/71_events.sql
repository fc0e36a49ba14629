-- What has happened to queues and groups, counted when it was committed. src/monitor/README.md.

CREATE FUNCTION queen_internal.stat_events(OUT queue_id bigint, OUT group_id bigint, OUT priority text, OUT added bigint, OUT added_bytes bigint,
	OUT delivered bigint, OUT redelivered bigint, OUT completed bigint, OUT rejected bigint, OUT dead bigint, OUT expired bigint,
	OUT stats_reset timestamptz)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1000 AS 'MODULE_PATHNAME', 'queen_stat_events';
COMMENT ON FUNCTION queen_internal.stat_events() IS
'Returns the exact event counters behind pg_stat_queen_queues and pg_stat_queen_groups, for all tenants. There is a row for each log queue, consumer group and priority of a work queue that has had events, if queen is preloaded.';

CREATE FUNCTION queen_internal.stat_events_memory(OUT places bigint, OUT used bigint, OUT evicted bigint, OUT last_evicted timestamptz,
	OUT lost bigint, OUT since timestamptz)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_events_memory';
COMMENT ON FUNCTION queen_internal.stat_events_memory() IS 'The row of pg_stat_queen_events; null when queen is not preloaded.';

CREATE VIEW queen.pg_stat_queen_events AS
	SELECT s.* FROM queen_internal.stat_events_memory() s WHERE s.places IS NOT NULL;
COMMENT ON VIEW queen.pg_stat_queen_events IS
'The memory for event counters, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_events.places IS 'How many objects can be counted (queen.state_queues, queen.state_groups). A log queue, a consumer group, and a priority of a work queue are one each.';
COMMENT ON COLUMN queen.pg_stat_queen_events.used IS 'How many of these places are in use.';
COMMENT ON COLUMN queen.pg_stat_queen_events.evicted IS 'Objects whose counters were given up for others, and began again at 0; the least recently used first.';
COMMENT ON COLUMN queen.pg_stat_queen_events.last_evicted IS 'When that last happened; null: never.';
COMMENT ON COLUMN queen.pg_stat_queen_events.lost IS 'An upper bound on the changes that were not counted because a transaction changed more than about 12,000 objects.';
COMMENT ON COLUMN queen.pg_stat_queen_events.since IS 'When the server started.';

CREATE FUNCTION queen.reset_state_stats(queue text DEFAULT queen.optional(NULL::text))
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_reset_state_stats';
COMMENT ON FUNCTION queen.reset_state_stats(text) IS
'Resets the counters of a queue, its groups and its job types, or those of all tenants. A rollback does not undo this.';
