-- From 1.1 to 1.2.

ALTER TABLE queen.messages ADD message_text text COLLATE "C", ADD ttl_chosen boolean, ADD expires_by_id boolean,
	DROP CONSTRAINT IF EXISTS messages_content_check,
	ADD CONSTRAINT messages_content_check CHECK (num_nonnulls(message, payload, message_text) = 1 AND jsonb_typeof(headers) = 'object'),
	DROP CONSTRAINT messages_state_check,
	ADD CONSTRAINT messages_state_check CHECK (
		CASE state
			WHEN 'READY' THEN num_nonnulls(visible_at, delivered_at, receipt) = 0 AND (key_hash IS NOT NULL OR delivery_attempts = 0 AND last_error IS NULL)
			WHEN 'IN_FLIGHT' THEN visible_at IS NOT NULL AND isfinite(visible_at)
				AND CASE WHEN delivered_at IS NULL THEN receipt IS NULL AND delivery_attempts >= 0 ELSE delivery_attempts > 0 AND visible_at >= delivered_at END
			ELSE false
		END);
ALTER INDEX IF EXISTS queen.messages_ready_idx SET (deduplicate_items = off, fillfactor = 100);
ALTER INDEX IF EXISTS queen.messages_keyed_idx SET (deduplicate_items = off);
DROP INDEX IF EXISTS queen.messages_expires_at_idx, queen.messages_in_flight_idx;
CREATE INDEX messages_expires_at_idx ON queen.messages (expires_at) WHERE expires_by_id IS NULL;
CREATE INDEX messages_key_in_flight_idx ON queen.messages (log_id, key_hash, visible_at) WHERE state = 'IN_FLIGHT' AND key_hash IS NOT NULL;
CREATE INDEX recent_deliveries_key_idx ON queen.recent_deliveries (queue_id, key_hash, delivered_at);
CREATE INDEX messages_leased_idx ON queen.messages (log_id, priority, visible_at) WHERE receipt IS NOT NULL;
CREATE INDEX messages_retrying_idx ON queen.messages (log_id, priority, visible_at) WHERE receipt IS NULL AND delivered_at IS NOT NULL;
CREATE INDEX messages_postponed_idx ON queen.messages (log_id, priority, visible_at) WHERE delivered_at IS NULL AND visible_at IS NOT NULL;
CREATE INDEX log_timers_message_id_idx ON queen.log_timers (message_id);

ALTER TABLE queen.log_txns ADD blob bytea;
ALTER TABLE queen.log_timer_rules ALTER message DROP NOT NULL, ADD payload bytea, ADD options jsonb,
	ADD last_message_id uuid, ADD ahead integer, ADD skipped bigint, ADD last_skipped_at timestamptz;

CREATE TABLE queen.finished_jobs (
	message_id uuid NOT NULL,
	queue_id bigint NOT NULL,
	finished_at timestamptz NOT NULL,
	enqueued_at timestamptz NOT NULL,
	started_at timestamptz,
	pid integer,
	priority smallint NOT NULL,
	attempts smallint NOT NULL,
	state text NOT NULL COLLATE "C",
	application_name text COLLATE "C",
	role_name text COLLATE "C",
	message jsonb,
	payload bytea,
	headers jsonb,
	result jsonb,
	last_error text COLLATE "C",
	PRIMARY KEY (queue_id, state, finished_at, message_id)
) WITH (vacuum_truncate = off, toast.vacuum_truncate = off, autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_cost_delay = 0);
CREATE INDEX finished_jobs_message_id_idx ON queen.finished_jobs (message_id);
ALTER TABLE queen.finished_jobs ALTER result SET STATISTICS 0;

CREATE TABLE queen.job_attempts (
	queue_id bigint NOT NULL,
	message_id uuid NOT NULL,
	serial bigint NOT NULL,
	started_at timestamptz,
	ended_at timestamptz NOT NULL,
	attempt integer NOT NULL,
	pid integer,
	outcome text NOT NULL COLLATE "C",
	application_name text COLLATE "C",
	role_name text COLLATE "C",
	error text COLLATE "C",
	PRIMARY KEY (queue_id, message_id, serial)
) WITH (vacuum_truncate = off, toast.vacuum_truncate = off);

CREATE TABLE queen.key_limits (
	queue_id bigint NOT NULL,
	key_hash bigint NOT NULL,
	changed_at timestamptz NOT NULL,
	rate_interval bigint,
	max_in_flight integer,
	rate_limit integer,
	key text NOT NULL COLLATE "C",
	PRIMARY KEY (queue_id, key_hash)
);
CREATE UNIQUE INDEX key_limits_queue_id_key_idx ON queen.key_limits (queue_id, key);
ALTER TABLE queen.key_limits ALTER key SET STATISTICS 0;

SELECT pg_extension_config_dump('queen.finished_jobs', '');
SELECT pg_extension_config_dump('queen.job_attempts', '');
SELECT pg_extension_config_dump('queen.key_limits', '');

-- Collect no statistics on content, and discard those that exist. Only ALTER TYPE does that in all versions of the server. With the
-- same type it rewrites no table, but it resets the column's storage and compression.
DO $$
DECLARE
	content record;
	done name;
BEGIN
	-- each statement checks the table's constraints again, so columns go one by one only if the whole table fails
	FOR content IN
		SELECT c.relname, a.attname, string_agg(format('ALTER %I SET STATISTICS 0', a.attname), ', ') AS ignore,
			string_agg(format('ALTER %I TYPE %s', a.attname, format_type(a.atttypid, a.atttypmod))
				|| CASE WHEN a.attcollation <> 0 THEN ' COLLATE ' || a.attcollation::regcollation ELSE '' END
				|| ', ' || queen_update.column_storage(c.oid, a.attname), ', ')
				FILTER (WHERE EXISTS (SELECT FROM pg_stats s WHERE (s.schemaname, s.tablename, s.attname) = ('queen', c.relname, a.attname))) AS discard
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'r'
			AND a.attname = ANY ('{blob, dedup_key, error, headers, key_hash, last_error, message, payload, timer_key}')
		GROUP BY c.relname, ROLLUP (a.attname) ORDER BY 1, 2 NULLS FIRST
	LOOP
		CONTINUE WHEN content.relname = done;
		EXECUTE format('ALTER TABLE queen.%I %s', content.relname, content.ignore);
		CONTINUE WHEN content.discard IS NULL;
		BEGIN
			EXECUTE format('ALTER TABLE queen.%I %s', content.relname, content.discard);
			done := CASE WHEN content.attname IS NULL THEN content.relname END;
		EXCEPTION WHEN feature_not_supported THEN
			CONTINUE WHEN content.attname IS NULL;
			RAISE WARNING 'pg_stats still shows samples of column % of table queen.%', content.attname, content.relname
				USING DETAIL = format('They could not be discarded: %s.', SQLERRM),
				HINT = format('Remove what uses the column, run ALTER TABLE queen.%I %s, and put it back.', content.relname, content.discard);
		END;
	END LOOP;
END
$$;

-- Version 1.1 went by the oid in a row, and took any role with a row for limited. adopt_grants() goes by the name, and by the type.
DO $$
DECLARE
	holder record;
BEGIN
	FOR holder IN
		SELECT DISTINCT g.role, r.rolname FROM queen.queue_grants g JOIN pg_roles r ON r.oid = g.role_id
		WHERE g.written_in = 'queen.queue_grant'::regtype AND r.rolname <> g.role AND g.role IN (SELECT rolname FROM pg_roles) ORDER BY 1
	LOOP
		RAISE WARNING 'role "%" keeps the queues that were granted to a role named "%"', holder.rolname, holder.role
			USING DETAIL = 'Either the role was renamed, or a restore with queen 1.1 has mixed up the roles.', HINT = 'Check queen.list_grants().';
	END LOOP;
	DELETE FROM queen.queue_grants g WHERE g.written_in = 'queen.queue_grant'::regtype AND g.role_id NOT IN (SELECT oid FROM pg_roles);
	UPDATE queen.queue_grants g SET role = pg_get_userbyid(g.role_id) WHERE g.written_in = 'queen.queue_grant'::regtype;
	-- not those from which DROP OWNED has taken everything
	INSERT INTO queen_update.grants (kind, key, privilege_type, grantee, is_grantable, is_revoked)
	SELECT 'TYPE', 'queen.queue_grant', 'USAGE', r.oid, false, false FROM pg_roles r
	WHERE r.rolname IN (SELECT role FROM queen.queue_grants)
		AND r.oid IN (SELECT a.grantee FROM pg_proc p, aclexplode(p.proacl) a WHERE p.pronamespace = 'queen'::regnamespace);
END
$$;
