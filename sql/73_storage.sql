-- What the tables take up, and who keeps dead rows from being removed.

CREATE FUNCTION queen_internal.stat_storage(relation oid, OUT heap_bytes bigint, OUT toast_bytes bigint, OUT index_bytes bigint, OUT row_bytes bigint)
RETURNS record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_stat_storage';
COMMENT ON FUNCTION queen_internal.stat_storage(oid) IS
'Returns the sizes of a table and its average row, for pg_stat_queen_storage. Never waits: a size is null if another session holds or awaits an ACCESS EXCLUSIVE lock.';

CREATE VIEW queen.pg_stat_queen_storage AS
	WITH member AS (
		SELECT c.oid, c.relname, pg_catalog.pg_stat_get_live_tuples(c.oid) AS live_rows, pg_catalog.pg_stat_get_dead_tuples(c.oid) AS dead_rows
		FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid OPERATOR(pg_catalog.=) d.refobjid
			JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) d.objid
		WHERE e.extname OPERATOR(pg_catalog.=) 'queen' AND d.refclassid OPERATOR(pg_catalog.=) 'pg_catalog.pg_extension'::pg_catalog.regclass
			AND d.classid OPERATOR(pg_catalog.=) 'pg_catalog.pg_class'::pg_catalog.regclass AND d.deptype OPERATOR(pg_catalog.=) 'e'
			AND c.relkind OPERATOR(pg_catalog.=) 'r'),
	horizon AS (
		SELECT h.* FROM (
			-- VACUUM itself holds nobody up
			SELECT CASE WHEN a.backend_type OPERATOR(pg_catalog.=) 'walsender' THEN 'standby' ELSE 'backend' END AS kind, a.pid,
				a.application_name AS name, a.xact_start AS since,
				greatest(pg_catalog.age(a.backend_xmin), pg_catalog.age(a.backend_xid)) AS age
			FROM pg_catalog.pg_stat_activity a
			WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
				AND (a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database() OR a.backend_type OPERATOR(pg_catalog.=) 'walsender')
				AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_vacuum v WHERE v.pid OPERATOR(pg_catalog.=) a.pid)
			UNION ALL
			SELECT 'prepared transaction', NULL, p.gid, p.prepared, pg_catalog.age(p.transaction)
			FROM pg_catalog.pg_prepared_xacts p WHERE p.database OPERATOR(pg_catalog.=) pg_catalog.current_database()
			UNION ALL
			SELECT 'replication slot', s.active_pid, s.slot_name, NULL, pg_catalog.age(s.xmin) FROM pg_catalog.pg_replication_slots s) h
		WHERE h.age IS NOT NULL ORDER BY h.age DESC LIMIT 1)
	SELECT m.relname AS table_name, m.live_rows, m.dead_rows, s.heap_bytes,
		CASE WHEN s.heap_bytes IS NULL THEN NULL WHEN m.dead_rows OPERATOR(pg_catalog.>) 0
			THEN least(m.dead_rows OPERATOR(pg_catalog.*) s.row_bytes, (s.heap_bytes OPERATOR(pg_catalog.*) (m.dead_rows::pg_catalog.float8
				OPERATOR(pg_catalog./) (m.live_rows OPERATOR(pg_catalog.+) m.dead_rows)::pg_catalog.float8))::pg_catalog.int8) ELSE 0 END AS dead_bytes,
		s.toast_bytes, s.index_bytes, s.heap_bytes OPERATOR(pg_catalog.+) s.toast_bytes OPERATOR(pg_catalog.+) s.index_bytes AS total_bytes,
		greatest(pg_catalog.pg_stat_get_last_vacuum_time(m.oid), pg_catalog.pg_stat_get_last_autovacuum_time(m.oid)) AS last_vacuum,
		h.kind AS horizon_kind, h.pid AS horizon_pid, h.name AS horizon_name, h.since AS horizon_since, h.age::pg_catalog.int8 AS horizon_age
	FROM member m CROSS JOIN LATERAL queen_internal.stat_storage(m.oid) s LEFT JOIN horizon h ON true;
COMMENT ON VIEW queen.pg_stat_queen_storage IS
'The size of each of queen''s tables, or null while it is locked. The horizon is what keeps vacuum from removing dead rows.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.live_rows IS 'Estimate of PostgreSQL''s statistics.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.dead_rows IS 'Estimate of PostgreSQL''s statistics: rows that were deleted or changed and not removed yet. 0 after a crash of the server.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.heap_bytes IS 'The rows, without what is stored out of line.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.dead_bytes IS 'Estimate of the space of dead rows within heap_bytes. Later rows reuse it after a vacuum.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.toast_bytes IS 'What is stored out of line, such as large messages.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.index_bytes IS 'All indexes of the table.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.total_bytes IS 'The total size of the table, including TOAST data and indexes.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.last_vacuum IS 'When the table was last vacuumed, automatically or manually; null if the statistics record no vacuum.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_kind IS 'What holds the oldest snapshot: backend, prepared transaction, replication slot or standby; null if nothing does.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_pid IS 'Process id of the backend, or of the process that serves a standby or slot.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_name IS 'application_name of the backend or standby, or name of the prepared transaction or slot.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_since IS 'When its transaction began or was prepared; null for a slot.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_age IS 'How many transactions have begun since then. What they deleted is still there.';
