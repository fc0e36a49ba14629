-- queen--1.0--1.1.sql: what ALTER EXTENSION queen UPDATE runs on version 1.0. It must end in what a fresh install of 1.1 makes.
\echo Use "ALTER EXTENSION queen UPDATE TO '1.1'" to load this file. \quit

-- ---- the tables that get a column ----

DO $$
DECLARE
	altered pg_catalog.regclass;
BEGIN
	-- Take locks in the order in which calls do, to avoid deadlocks. LOCK TABLE refuses sequences and goes through views,
	-- so these are locked by changes that change nothing.
	LOOP
		DECLARE
			writers_ended boolean := false;
		BEGIN
			ALTER SEQUENCE queen.queue_ids SET LOGGED; -- every call that writes locks it first
			ALTER VIEW queen.pg_stat_queen_blocked RESET (check_option);
			writers_ended := true;
			-- a transaction that has read these may be waiting to write
			LOCK TABLE queen.queues, queen.log_groups, queen.messages, queen.log_dropped NOWAIT;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT writers_ended THEN
				RAISE; -- the caller's lock_timeout
			END IF;
			PERFORM pg_catalog.pg_sleep(0.1);
		END;
	END LOOP;
	-- The library knows columns by their numbers.
	SELECT a.attrelid INTO altered FROM pg_catalog.pg_attribute a, (VALUES ('queen.queues', 23), ('queen.log_groups', 8), ('queen.messages', 16), ('queen.log_dropped', 5)) t (name, known)
	WHERE a.attrelid OPERATOR(pg_catalog.=) t.name::pg_catalog.regclass AND a.attnum OPERATOR(pg_catalog.>) t.known;
	IF FOUND THEN
		RAISE EXCEPTION 'table % has, or had, columns that are not the extension''s', altered
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Drop them, then dump and restore the database: that creates the table anew.';
	END IF;
END
$$;
ALTER TABLE queen.queues ADD COLUMN more_options jsonb;

-- ---- keys, limits, deduplication of jobs ----

ALTER TABLE queen.messages ADD COLUMN key_hash bigint, DROP CONSTRAINT messages_state_check,
	ADD CONSTRAINT messages_state_check CHECK (
		CASE state
			WHEN 'READY' THEN num_nonnulls(visible_at, delivered_at, receipt) = 0 AND (key_hash IS NOT NULL OR delivery_attempts = 0 AND last_error IS NULL)
			WHEN 'IN_FLIGHT' THEN delivery_attempts > 0 AND num_nulls(visible_at, delivered_at) = 0 AND visible_at >= delivered_at AND isfinite(visible_at)
			ELSE false
		END);
DROP INDEX IF EXISTS queen.messages_in_flight_age_idx;
CREATE INDEX messages_keyed_idx ON queen.messages (log_id, priority, key_hash, enqueue_order) WHERE state = 'READY' AND key_hash IS NOT NULL;

-- The last message that was enqueued with each dedup_key.
CREATE TABLE queen.job_keys (
	log_id          bigint      NOT NULL,
	key_hash        uuid        NOT NULL,   -- XXH3, 128 bits, of the dedup_key
	message_id      uuid        NOT NULL,
	enqueued_at     timestamptz NOT NULL,
	PRIMARY KEY (log_id, key_hash)
) WITH (fillfactor = 90, vacuum_truncate = off);
SELECT pg_catalog.pg_extension_config_dump('queen.job_keys', '');

-- Deliveries that count towards a rate limit. Shared memory enforces the limit; these rows are read when it starts empty.
CREATE TABLE queen.recent_deliveries (
	queue_id        bigint      NOT NULL,
	group_id        bigint      NOT NULL,   -- 0 in a work queue
	expires_at      timestamptz NOT NULL,
	serial          bigint      NOT NULL,
	delivered_at    timestamptz NOT NULL,
	key_hash        bigint      NOT NULL,   -- 0: none
	messages        bigint      NOT NULL,
	PRIMARY KEY (queue_id, group_id, expires_at, serial)
) WITH (vacuum_truncate = off);
SELECT pg_catalog.pg_extension_config_dump('queen.recent_deliveries', '');

-- as installed: requeue
-- as installed: requeue_batch
-- as installed: stat_limits
CREATE VIEW queen.pg_stat_queen_limits AS SELECT s.* FROM queen.stat_limits() s;

-- ---- several leases at once ----

CREATE FUNCTION queen.extend_all(leases uuid[], lease_time interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_extend_all';

CREATE FUNCTION queen.release_all(leases uuid[])
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_release_all';

-- ---- who is in the way ----

CREATE OR REPLACE VIEW queen.pg_stat_queen_blocked AS
	SELECT b.*, l.pid AS blocking_pid, p.gid AS blocking_gid, coalesce(a.xact_start, p.prepared) AS blocking_since
	FROM queen.stat_blocked() b
	LEFT JOIN pg_catalog.pg_locks l ON l.locktype OPERATOR(pg_catalog.=) 'transactionid'
		AND l.transactionid OPERATOR(pg_catalog.=) b.blocking_xid AND l.granted AND l.mode OPERATOR(pg_catalog.=) 'ExclusiveLock'
	LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid OPERATOR(pg_catalog.=) l.pid
	LEFT JOIN pg_catalog.pg_prepared_xacts p ON p.transaction OPERATOR(pg_catalog.=) b.blocking_xid;

-- ---- new arguments ----

-- These functions are dropped and created again, and keep their grants: see the end of "rights".
SELECT pg_catalog.set_config('queen_update.rights', coalesce(pg_catalog.jsonb_agg(pg_catalog.jsonb_build_object(
		'name', p.proname, 'grantee', a.grantee, 'grantable', a.is_grantable))::pg_catalog.text, '[]'), true)
FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
WHERE a.grantee OPERATOR(pg_catalog.<>) ALL (ARRAY[p.proowner, 'pg_monitor'::pg_catalog.regrole::pg_catalog.oid]) AND p.oid OPERATOR(pg_catalog.=) ANY (ARRAY[
		'queen.stat_groups()',
		'queen.stat_queues()',
		'queen.change_rights(pg_catalog.text, pg_catalog.text, pg_catalog.bool)',
		'queen.grant_producer(pg_catalog.text)',
		'queen.grant_consumer(pg_catalog.text)',
		'queen.grant_admin(pg_catalog.text)',
		'queen.revoke_producer(pg_catalog.text)',
		'queen.revoke_consumer(pg_catalog.text)',
		'queen.revoke_admin(pg_catalog.text)'
	]::pg_catalog.regprocedure[]::pg_catalog.oid[]);

-- Dropping the functions that applications call would fail running statements, and be refused if a view or function depends on them.
-- No command adds an argument, so each is created as an overload, whose arguments are then copied to the existing function.
SELECT pg_catalog.set_config('queen_update.functions', pg_catalog.array_agg(p.oid)::pg_catalog.text, true)
FROM pg_catalog.pg_proc p WHERE p.pronamespace OPERATOR(pg_catalog.=) 'queen'::pg_catalog.regnamespace::pg_catalog.oid;
-- as installed: pop
-- as installed: enqueue
-- as installed: enqueue_batch
-- as installed: schedule
-- as installed: schedule_cron
-- as installed: redrive
-- as installed: subscribe
DO $$
DECLARE
	existing CONSTANT pg_catalog.oid[] := pg_catalog.current_setting('queen_update.functions');
	longer pg_catalog.pg_proc;
BEGIN
	FOR longer IN
		SELECT * FROM pg_catalog.pg_proc p
		WHERE p.pronamespace OPERATOR(pg_catalog.=) 'queen'::pg_catalog.regnamespace::pg_catalog.oid AND p.oid OPERATOR(pg_catalog.<>) ALL (existing)
	LOOP
		EXECUTE pg_catalog.format('DROP FUNCTION %s', longer.oid::pg_catalog.regprocedure);
		UPDATE pg_catalog.pg_proc p SET pronargs = longer.pronargs, pronargdefaults = longer.pronargdefaults, proargtypes = longer.proargtypes,
			proallargtypes = longer.proallargtypes, proargmodes = longer.proargmodes, proargnames = longer.proargnames, proargdefaults = longer.proargdefaults
		WHERE p.oid OPERATOR(pg_catalog.=) ANY (existing) AND p.proname OPERATOR(pg_catalog.=) longer.proname AND p.prosrc OPERATOR(pg_catalog.=) longer.prosrc;
	END LOOP;
END
$$;

-- ---- groups that expire, and that are unsubscribed from all queues ----

ALTER TABLE queen.log_groups ADD COLUMN expires bigint;
ALTER SEQUENCE queen.group_ids CYCLE;

-- ---- new columns of views ----

-- The views stay for others that depend on them: meanwhile they do without the functions.
CREATE OR REPLACE VIEW queen.pg_stat_queen_groups AS SELECT NULL::uuid AS tenant, NULL::text AS queue, NULL::text AS consumer_group, NULL::bigint AS queue_id, NULL::bigint AS group_id, NULL::boolean AS paused, NULL::bigint AS ready, NULL::bigint AS in_flight, NULL::bigint AS blocked, NULL::double precision AS oldest_ready_age, NULL::double precision AS oldest_in_flight_age, NULL::timestamptz AS collected_at, NULL::bigint AS delivered, NULL::bigint AS redelivered, NULL::bigint AS completed, NULL::bigint AS rejected, NULL::bigint AS dead_lettered, NULL::timestamptz AS stats_reset;
DROP FUNCTION queen.stat_groups();
CREATE FUNCTION queen.stat_groups(OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT queue_id bigint, OUT group_id bigint, OUT paused boolean, OUT ready bigint,
	OUT in_flight bigint, OUT blocked bigint, OUT oldest_ready_age double precision, OUT oldest_in_flight_age double precision, OUT collected_at timestamptz,
	OUT delivered bigint, OUT redelivered bigint, OUT completed bigint, OUT rejected bigint, OUT dead_lettered bigint, OUT stats_reset timestamptz, OUT unused boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_groups';

CREATE OR REPLACE VIEW queen.pg_stat_queen_groups AS SELECT s.* FROM queen.stat_groups() s;

CREATE OR REPLACE VIEW queen.pg_stat_queen_queues AS SELECT NULL::uuid AS tenant, NULL::text AS queue, NULL::bigint AS queue_id, NULL::text AS kind, NULL::boolean AS paused, NULL::text AS priority, NULL::bigint AS ready, NULL::bigint AS in_flight, NULL::bigint AS blocked, NULL::bigint AS exhausted, NULL::bigint AS expired, NULL::double precision AS oldest_ready_age, NULL::double precision AS oldest_in_flight_age, NULL::bigint AS messages, NULL::bigint AS dead, NULL::bigint AS timers, NULL::bigint AS bytes, NULL::timestamptz AS collected_at, NULL::bigint AS added, NULL::bigint AS added_bytes, NULL::bigint AS delivered, NULL::bigint AS redelivered, NULL::bigint AS completed, NULL::bigint AS rejected, NULL::bigint AS dead_lettered, NULL::bigint AS expirations, NULL::timestamptz AS stats_reset;
DROP FUNCTION queen.stat_queues();
CREATE FUNCTION queen.stat_queues(OUT tenant uuid, OUT queue text, OUT queue_id bigint, OUT kind text, OUT paused boolean, OUT priority text, OUT ready bigint,
	OUT in_flight bigint, OUT blocked bigint, OUT exhausted bigint, OUT expired bigint, OUT oldest_ready_age double precision,
	OUT oldest_in_flight_age double precision, OUT messages bigint, OUT dead bigint, OUT timers bigint, OUT bytes bigint, OUT collected_at timestamptz,
	OUT added bigint, OUT added_bytes bigint, OUT delivered bigint, OUT redelivered bigint, OUT completed bigint, OUT rejected bigint,
	OUT dead_lettered bigint, OUT expirations bigint, OUT stats_reset timestamptz, OUT lapsed bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_queues';
CREATE OR REPLACE VIEW queen.pg_stat_queen_queues AS SELECT s.* FROM queen.stat_queues() s;

-- ---- tenants ----

-- 0: channels keep their names
CREATE SEQUENCE queen.channel_secret AS bigint MINVALUE 0;
SELECT pg_catalog.pg_extension_config_dump('queen.channel_secret', '');

CREATE VIEW queen.pg_stat_queen_tenants AS
	SELECT coalesce(q.tenant, h.tenant) AS tenant, coalesce(q.queues, 0) AS queues, coalesce(g.consumer_groups, 0) AS consumer_groups, coalesce(q.ready, 0) AS ready,
		coalesce(q.in_flight, 0) AS in_flight, coalesce(q.dead, 0) AS dead, coalesce(q.timers, 0) AS timers, coalesce(q.bytes, 0) AS bytes,
		coalesce(h.hotlist_partitions, 0) AS hotlist_partitions, coalesce(h.waiting, 0) AS waiting
	FROM (SELECT s.tenant, pg_catalog.count(DISTINCT s.queue_id) AS queues, pg_catalog.sum(s.ready)::bigint AS ready, pg_catalog.sum(s.in_flight)::bigint AS in_flight,
			pg_catalog.sum(s.dead)::bigint AS dead, pg_catalog.sum(s.timers)::bigint AS timers, pg_catalog.sum(s.bytes)::bigint AS bytes
		FROM queen.stat_queues() s GROUP BY s.tenant) q
	LEFT JOIN (SELECT s.tenant, pg_catalog.count(*) AS consumer_groups FROM queen.stat_groups() s GROUP BY s.tenant) g USING (tenant)
	FULL JOIN (SELECT s.tenant, pg_catalog.sum(s.ready + s.parked + s.checked_out)::bigint AS hotlist_partitions, pg_catalog.sum(s.waiting)::bigint AS waiting
		FROM queen.pg_stat_queen_hotlist s WHERE s.tenant IS NOT NULL GROUP BY s.tenant) h USING (tenant);

-- ---- other servers, restores, full disks ----

-- as installed: leave_subscription
CREATE EVENT TRIGGER queen_leave_subscription ON ddl_command_end WHEN TAG IN ('CREATE SUBSCRIPTION', 'ALTER SUBSCRIPTION')
	EXECUTE FUNCTION queen.leave_subscription();

CREATE TRIGGER loaded BEFORE INSERT ON queen.log_timers FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.log_timers ENABLE ALWAYS TRIGGER loaded;

ALTER TABLE queen.log_dropped SET (vacuum_truncate = off);
ALTER TABLE queen.log_starts SET (vacuum_truncate = off);
INSERT INTO queen.log_dropped VALUES (0, 0, NULL, NULL, now());
DELETE FROM queen.log_dropped WHERE dropped_id = 0;
INSERT INTO queen.log_starts VALUES (0, 0, now());
DELETE FROM queen.log_starts WHERE partition_id = 0;

-- ---- rights ----

-- as installed: list_rights

CREATE TABLE queen.queue_grants (
	role            text        NOT NULL COLLATE "C",
	role_id         oid         NOT NULL,
	written_in      oid         NOT NULL,               -- the oid of the type below: elsewhere, in a restored database, the name says which role it is
	right_of        text        NOT NULL COLLATE "C",   -- producer, consumer, admin, or the name of one function
	queue           text        NOT NULL COLLATE "C",   -- a name, or the beginning of names: '' of all
	is_prefix       boolean     NOT NULL,
	consumer_group  text        NOT NULL COLLATE "C"    -- '' for all
);
-- no key: rows that are restored beside the same ones do no harm
ALTER TABLE queen.queue_grants REPLICA IDENTITY FULL;
SELECT pg_catalog.pg_extension_config_dump('queen.queue_grants', '');

CREATE TYPE queen.queue_grant AS (
	role            text,
	right_of        text,
	queue           text,
	queue_prefix    text,
	consumer_group  text
);
DROP FUNCTION queen.change_rights(text, text, boolean), queen.grant_producer(text), queen.grant_consumer(text), queen.grant_admin(text), queen.revoke_producer(text), queen.revoke_consumer(text), queen.revoke_admin(text);
-- as installed: change_rights
-- as installed: grant_producer
-- as installed: grant_consumer
-- as installed: grant_admin
-- as installed: revoke_producer
-- as installed: revoke_consumer
-- as installed: revoke_admin
-- as installed: list_grants

-- Erasing.
ALTER TABLE queen.log_dropped ADD COLUMN tenant uuid, ADD COLUMN queue text COLLATE "C";
CREATE PROCEDURE queen.erase(queue text, message_ids uuid[] DEFAULT NULL, partition text DEFAULT NULL, key text DEFAULT NULL,
	containing jsonb DEFAULT NULL, headers jsonb DEFAULT NULL, matching jsonpath DEFAULT NULL, vars jsonb DEFAULT NULL,
	INOUT erased bigint DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_erase';

-- Several servers.
CREATE FUNCTION queen.bucket(queue text, partition text DEFAULT 'Default')
RETURNS integer LANGUAGE C IMMUTABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_bucket';

-- What is new belongs to the owner of the extension, not to the superuser that updates it.
DO $$
DECLARE
	made record;
BEGIN
	FOR made IN
		WITH extension AS (SELECT e.oid, e.extowner FROM pg_catalog.pg_extension e WHERE e.extname OPERATOR(pg_catalog.=) 'queen'),
		member AS (
			SELECT d.classid, d.objid, e.extowner FROM pg_catalog.pg_depend d JOIN extension e ON e.oid OPERATOR(pg_catalog.=) d.refobjid
			WHERE d.refclassid OPERATOR(pg_catalog.=) 'pg_catalog.pg_extension'::pg_catalog.regclass AND d.deptype OPERATOR(pg_catalog.=) 'e'),
		object AS (
			SELECT 'ROUTINE' AS kind, p.oid::pg_catalog.regprocedure::pg_catalog.text AS name, p.proowner AS owner, m.extowner
			FROM pg_catalog.pg_proc p JOIN member m ON m.objid OPERATOR(pg_catalog.=) p.oid AND m.classid OPERATOR(pg_catalog.=) p.tableoid
			UNION ALL
			SELECT CASE c.relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW' ELSE 'TABLE' END, c.oid::pg_catalog.regclass::pg_catalog.text, c.relowner, m.extowner
			FROM pg_catalog.pg_class c JOIN member m ON m.objid OPERATOR(pg_catalog.=) c.oid AND m.classid OPERATOR(pg_catalog.=) c.tableoid
			UNION ALL
			SELECT 'TYPE', t.oid::pg_catalog.regtype::pg_catalog.text, t.typowner, m.extowner
			FROM pg_catalog.pg_type t JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) t.typrelid AND c.relkind OPERATOR(pg_catalog.=) 'c'
				JOIN member m ON m.objid OPERATOR(pg_catalog.=) t.oid AND m.classid OPERATOR(pg_catalog.=) t.tableoid)
		SELECT o.kind, o.name, o.extowner::pg_catalog.regrole::pg_catalog.text AS owner FROM object o
		WHERE o.owner OPERATOR(pg_catalog.=) CURRENT_USER::pg_catalog.regrole::pg_catalog.oid AND o.owner OPERATOR(pg_catalog.<>) o.extowner
	LOOP
		EXECUTE pg_catalog.format('ALTER %s %s OWNER TO %s', made.kind, made.name, made.owner);
	END LOOP;
END
$$;

-- A new function may be called by PUBLIC, and by the roles that ALTER DEFAULT PRIVILEGES names, until that is revoked.
DO $$
DECLARE
	given record;
BEGIN
	FOR given IN
		SELECT p.oid::pg_catalog.regprocedure AS routine, a.grantee
		FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(coalesce(p.proacl, pg_catalog.acldefault('f', p.proowner))) a
		WHERE a.grantee OPERATOR(pg_catalog.<>) p.proowner AND p.oid OPERATOR(pg_catalog.=) ANY (ARRAY[
			'queen.extend_all(pg_catalog.uuid[], pg_catalog.interval)',
			'queen.release_all(pg_catalog.uuid[])',
			'queen.requeue(pg_catalog.uuid, pg_catalog.uuid)',
			'queen.requeue_batch(pg_catalog.uuid[], pg_catalog.uuid[])',
			'queen.stat_limits()',
			'queen.bucket(pg_catalog.text, pg_catalog.text)',
			'queen.stat_groups()',
			'queen.stat_queues()',
			'queen.leave_subscription()',
			'queen.change_rights(pg_catalog.text, pg_catalog.text, pg_catalog.bool, pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.grant_producer(pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.grant_consumer(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.grant_admin(pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.revoke_producer(pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.revoke_consumer(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.revoke_admin(pg_catalog.text, pg_catalog.text, pg_catalog.text)',
			'queen.erase(pg_catalog.text, pg_catalog.uuid[], pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.jsonb, pg_catalog.jsonpath, pg_catalog.jsonb, pg_catalog.int8)',
			'queen.list_grants()'
		]::pg_catalog.regprocedure[]::pg_catalog.oid[])
	LOOP
		EXECUTE pg_catalog.format('REVOKE ALL ON ROUTINE %s FROM %s CASCADE', given.routine,
			CASE WHEN given.grantee OPERATOR(pg_catalog.=) 0 THEN 'PUBLIC' ELSE given.grantee::pg_catalog.regrole::pg_catalog.text END);
	END LOOP;
	FOR given IN
		SELECT c.oid::pg_catalog.regclass AS relation, a.grantee FROM pg_catalog.pg_class c, pg_catalog.aclexplode(c.relacl) a
		WHERE a.grantee OPERATOR(pg_catalog.<>) c.relowner AND c.oid OPERATOR(pg_catalog.=) ANY (ARRAY[
			'queen.queue_grants', 'queen.channel_secret', 'queen.pg_stat_queen_tenants', 'queen.job_keys', 'queen.recent_deliveries',
			'queen.pg_stat_queen_limits']::pg_catalog.regclass[]::pg_catalog.oid[])
	LOOP
		EXECUTE pg_catalog.format('REVOKE ALL ON %s FROM %s CASCADE', given.relation,
			CASE WHEN given.grantee OPERATOR(pg_catalog.=) 0 THEN 'PUBLIC' ELSE given.grantee::pg_catalog.regrole::pg_catalog.text END);
	END LOOP;
	FOR given IN
		SELECT a.grantee FROM pg_catalog.pg_type t, pg_catalog.aclexplode(coalesce(t.typacl, pg_catalog.acldefault('T', t.typowner))) a
		WHERE t.oid OPERATOR(pg_catalog.=) 'queen.queue_grant'::pg_catalog.regtype::pg_catalog.oid AND a.grantee OPERATOR(pg_catalog.<>) t.typowner
	LOOP
		EXECUTE pg_catalog.format('REVOKE ALL ON TYPE queen.queue_grant FROM %s CASCADE',
			CASE WHEN given.grantee OPERATOR(pg_catalog.=) 0 THEN 'PUBLIC' ELSE given.grantee::pg_catalog.regrole::pg_catalog.text END);
	END LOOP;
END
$$;
GRANT EXECUTE ON FUNCTION queen.stat_groups() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_queues() TO pg_monitor;
GRANT EXECUTE ON FUNCTION queen.stat_limits() TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_limits TO pg_monitor;
GRANT SELECT ON queen.pg_stat_queen_tenants TO pg_monitor;

-- What roles had of the functions that were replaced. It is theirs, not the extension's: a dump has to name it.
DO $$
DECLARE
	kept record;
BEGIN
	FOR kept IN
		SELECT p.oid, p.proowner, r.* FROM pg_catalog.pg_proc p
		JOIN pg_catalog.jsonb_to_recordset(pg_catalog.current_setting('queen_update.rights')::pg_catalog.jsonb) r (name pg_catalog.text, grantee pg_catalog.oid, grantable pg_catalog.bool)
			ON r.name OPERATOR(pg_catalog.=) p.proname::pg_catalog.text
		WHERE p.pronamespace OPERATOR(pg_catalog.=) 'queen'::pg_catalog.regnamespace::pg_catalog.oid
	LOOP
		EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION %s TO %s%s', kept.oid::pg_catalog.regprocedure,
			CASE WHEN kept.grantee OPERATOR(pg_catalog.=) 0 THEN 'PUBLIC' ELSE kept.grantee::pg_catalog.regrole::pg_catalog.text END,
			CASE WHEN kept.grantable THEN ' WITH GRANT OPTION' END);
		UPDATE pg_catalog.pg_init_privs i SET initprivs = (
			SELECT pg_catalog.array_agg(pg_catalog.makeaclitem(a.grantee, a.grantor, a.privilege_type, a.is_grantable))
			FROM pg_catalog.aclexplode(i.initprivs) a
			WHERE a.grantee OPERATOR(pg_catalog.=) ANY (ARRAY[kept.proowner, 'pg_monitor'::pg_catalog.regrole::pg_catalog.oid]))
		WHERE i.classoid OPERATOR(pg_catalog.=) 'pg_catalog.pg_proc'::pg_catalog.regclass::pg_catalog.oid AND i.objoid OPERATOR(pg_catalog.=) kept.oid;
		-- PostgreSQL 17 and later note there, too, that the role is named in initial privileges, and would not let it be dropped
		DELETE FROM pg_catalog.pg_shdepend d
		WHERE d.dbid OPERATOR(pg_catalog.=) (SELECT b.oid FROM pg_catalog.pg_database b WHERE b.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
			AND d.classid OPERATOR(pg_catalog.=) 'pg_catalog.pg_proc'::pg_catalog.regclass::pg_catalog.oid AND d.objid OPERATOR(pg_catalog.=) kept.oid
			AND d.refobjid OPERATOR(pg_catalog.=) kept.grantee AND d.deptype OPERATOR(pg_catalog.=) 'i';
	END LOOP;
END
$$;

-- What others have added to the tables: queen.verify() names columns.
-- as installed: verify
