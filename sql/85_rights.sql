-- Who may call what: one table of all routines, and what grants by it. Run with the caller's rights; search_path is pinned,
-- and a role's name is quoted wherever it gets into a statement.

CREATE FUNCTION queen.list_rights(OUT routine text, OUT right_of text)
RETURNS SETOF record LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 50 SET search_path = pg_catalog, pg_temp AS $$
	VALUES
		('job_type', 'public'),
		('job_arguments', 'public'),
		('error_cause', 'public'),
		('has_right', 'public'),
		('push', 'producer'),
		('push_batch', 'producer'),
		('push_bytes', 'producer'),
		('push_many', 'producer'),
		('enqueue', 'producer'),
		('enqueue_batch', 'producer'),
		('get_job', 'producer'),
		('enqueue_bytes', 'producer'),
		('enqueue_many', 'producer'),
		('enqueue_array', 'producer'),
		('enqueue_flow', 'producer'),
		('signal_job', 'producer'),
		('signal_by_key', 'producer'),
		('list_steps', 'producer'),
		('wait_job', 'producer'),
		('write_results', 'producer'),
		('wait_results', 'producer'),
		('declare_queue', 'producer'),
		('declare_capture', 'producer'),
		('drop_capture', 'producer'),
		('backfill', 'producer'),
		('list_captures', 'producer'),
		('capture', 'producer'),
		('schedule', 'producer'),
		('schedule_bytes', 'producer'),
		('cancel', 'producer'),
		('cancel_prefix', 'producer'),
		('cancel_job', 'producer'),
		('schedule_cron', 'producer'),
		('declare_cron', 'producer'),
		('unschedule_cron', 'producer'),
		('pause_cron', 'producer'),
		('resume_cron', 'producer'),
		('list_cron_rules', 'producer'),
		('list_cron_runs', 'producer'),
		('pop', 'consumer'),
		('pop_many', 'consumer'),
		('wait', 'consumer'),
		('wait_any', 'consumer'),
		('notify_channel', 'consumer'),
		('peek', 'consumer'),
		('list_messages', 'consumer'),
		('follow', 'consumer'),
		('list_partitions', 'consumer'),
		('idempotency_key', 'consumer'),
		('ack', 'consumer'),
		('ack_all', 'consumer'),
		('nack', 'consumer'),
		('extend', 'consumer'),
		('extend_all', 'consumer'),
		('release', 'consumer'),
		('release_all', 'consumer'),
		('dequeue', 'consumer'),
		('dequeue_any', 'consumer'),
		('dequeue_many', 'consumer'),
		('acknowledge', 'consumer'),
		('acknowledge_batch', 'consumer'),
		('change_visibility', 'consumer'),
		('enqueue_children', 'consumer'),
		('save_step', 'consumer'),
		('await_step', 'consumer'),
		('load_steps', 'consumer'),
		('step_key', 'consumer'),
		('reject', 'consumer'),
		('requeue', 'consumer'),
		('requeue_batch', 'consumer'),
		('complete', 'consumer'),
		('complete_batch', 'consumer'),
		('retry', 'consumer'),
		('postpone', 'consumer'),
		('fail', 'consumer'),
		('count_messages', 'consumer'),
		('list_jobs', 'consumer'),
		('count_jobs', 'consumer'),
		('list_job_causes', 'consumer'),
		('describe_queues', 'consumer'),
		('list_options', 'consumer'),
		('worker_declare', 'consumer'),
		('worker_take', 'consumer'),
		('worker_wait', 'consumer'),
		('worker_report', 'consumer'),
		('subscribe', 'consumer'),
		('unsubscribe', 'consumer'),
		('lag', 'consumer'),
		('list_groups', 'consumer'),
		('list_dead', 'consumer'),
		('list_dead_causes', 'consumer'),
		('search_dead', 'consumer'),
		('hotlist_candidates', 'consumer'),
		('purge_dead', 'admin'),
		('erase', 'admin'),
		('redrive', 'admin'),
		('retry_dead', 'admin'),
		('retry_blocked', 'admin'),
		('delete_dead', 'admin'),
		('run_job', 'admin'),
		('forget_failure', 'admin'),
		('cancel_jobs', 'admin'),
		('skip', 'admin'),
		('find', 'admin'),
		('create_queue', 'admin'),
		('configure', 'admin'),
		('configure_key', 'admin'),
		('list_key_limits', 'admin'),
		('export_queue', 'admin'),
		('import_queue', 'admin'),
		('drop_queue', 'admin'),
		('purge_queue', 'admin'),
		('pause', 'admin'),
		('resume', 'admin'),
		('seek', 'admin'),
		('seek_to_time', 'admin'),
		('seek_to_end', 'admin'),
		('deleted_until', 'admin'),
		('list_queues', 'admin'),
		('list_rights', 'admin'),
		('status', 'admin'),
		('maintain', 'admin'),
		('peek_timer', 'admin'),
		('list_timers', 'admin'),
		('count_timers', 'admin'),
		('next_timer', 'admin'),
		('list_crons', 'admin'),
		('dismiss_problem', 'admin'),
		('hotlist_reseed', 'admin'),
		('declare_handler', 'handlers'),
		('drop_handler', 'handlers'),
		('run_handlers', 'handlers'),
		('bucket', 'owner'),
		('stat_blocked', 'owner'),
		('stat_dedup', 'owner'),
		('stat_limit_overflows', 'owner'),
		('stat_limits', 'owner'),
		('stat_aborted', 'owner'),
		('stat_hotlist', 'owner'),
		('stat_hotlist_pool', 'owner'),
		('reset_hotlist_stats', 'owner'),
		('fire_timers', 'owner'),
		('stat_timers', 'owner'),
		('reset_timer_stats', 'owner'),
		('stat_workers', 'owner'),
		('verify', 'owner'),
		('verify_segments', 'owner'),
		('verify_mend', 'owner'),
		('verify_mend_rule', 'owner'),
		('loaded', 'owner'),
		('counted', 'owner'),
		('leave_subscription', 'owner'),
		('rollup_rebuild', 'owner'),
		('rollup_drift', 'owner'),
		('rollup_mend', 'owner'),
		('rollup_mend_row', 'owner'),
		('stat_rollup', 'owner'),
		('stat_storage', 'owner'),
		('stat_events', 'owner'),
		('stat_events_memory', 'owner'),
		('reset_state_stats', 'owner'),
		('collect', 'owner'),
		('stat_queues', 'owner'),
		('stat_groups', 'owner'),
		('stat_queue_states', 'owner'),
		('stat_group_states', 'owner'),
		('stat_consumers', 'owner'),
		('stat_app_workers', 'owner'),
		('stat_job_types', 'owner'),
		('stat_handlers', 'owner'),
		('throughput', 'owner'),
		('stat_history', 'owner'),
		('list_problems', 'owner'),
		('stat_problems', 'owner'),
		('list_queue_stats', 'owner'),
		('sum_queue_stats', 'owner'),
		('list_blocked', 'owner'),
		('list_limit_stats', 'owner'),
		('stat_collector', 'owner'),
		('reset_collector_stats', 'owner'),
		('change_rights', 'owner'),
		('list_grants', 'owner'),
		('update_grants', 'owner'),
		('name_rights', 'owner'),
		('held_grants', 'owner'),
		('store_grants', 'owner'),
		('lock_grants', 'owner'),
		('adopt_grants', 'owner'),
		('change_statistics_right', 'owner'),
		('list_reader_rights', 'owner'),
		('grant_reader', 'owner'),
		('grant_producer', 'owner'),
		('grant_consumer', 'owner'),
		('grant_admin', 'owner'),
		('grant_handlers', 'owner'),
		('revoke_reader', 'owner'),
		('revoke_producer', 'owner'),
		('revoke_consumer', 'owner'),
		('revoke_admin', 'owner'),
		('revoke_handlers', 'owner')
$$;
COMMENT ON FUNCTION queen.list_rights() IS
'Returns the privilege that each routine needs, apart from access to statistics. "public" needs only USAGE on the schema. To let another role call an "owner" routine, grant it EXECUTE.';

CREATE FUNCTION queen.list_reader_rights(options jsonb DEFAULT NULL)
RETURNS SETOF text LANGUAGE C STABLE PARALLEL SAFE ROWS 40 AS 'MODULE_PATHNAME', 'queen_list_reader_rights';
COMMENT ON FUNCTION queen.list_reader_rights(jsonb) IS
'Returns the functions that readers may call.';

CREATE FUNCTION queen.has_right(right_of text, queue text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_has_right';
COMMENT ON FUNCTION queen.has_right(text, text, jsonb) IS
'Returns whether the current role may call a function, such as run_job, or has a whole privilege, such as "admin" (22023 for other names). The queue need not exist, and null means any. A grant for one consumer group counts for its queue.';

-- Rights for single queues (src/server/rights/rights.cpp). The server ties a privilege to its role through dumps, renames and DROP OWNED, so each
-- limited role has a function of its own here, whose body lists its grants and whose ACL alone says whose they are. The role holds it WITH
-- GRANT OPTION, which sets it apart from what PUBLIC, default privileges and GRANT ON ALL FUNCTIONS give; without USAGE on the schema it
-- cannot pass it on. These functions are no members of the extension, or pg_dump would leave them out.
-- Rails' schema.rb creates every schema before the extensions. An empty one is replaced, so that it gets our owner and rights.
DROP SCHEMA IF EXISTS queen_roles;
CREATE SCHEMA queen_roles;
COMMENT ON SCHEMA queen_roles IS
'Internals of queen: one function for each role that is limited to some queues. queen.list_grants() shows what they hold.';

-- Where version 1.1 kept those grants. Rows arrive only with a dump of that version, and count by name until queen.adopt_grants() moves them.
CREATE TABLE queen.queue_grants (
	role            text        NOT NULL COLLATE "C",
	role_id         oid         NOT NULL,
	written_in      oid         NOT NULL,               -- the oid of the type below, where the row was written
	right_of        text        NOT NULL COLLATE "C",   -- producer, consumer, admin, or the name of one function
	queue           text        NOT NULL COLLATE "C",   -- a name, or the beginning of names: '' of all
	is_prefix       boolean     NOT NULL,
	consumer_group  text        NOT NULL COLLATE "C"    -- '' for all
);
-- no key: rows that are restored beside the same ones do no harm
ALTER TABLE queen.queue_grants REPLICA IDENTITY FULL;
SELECT pg_catalog.pg_extension_config_dump('queen.queue_grants', '');

-- USAGE marks a limited role once more, so that a restore without the role's function gives it nothing, rather than all queues.
CREATE TYPE queen.queue_grant AS (
	role            text,
	right_of        text,
	queue           text,
	queue_prefix    text,
	consumer_group  text
);
COMMENT ON TYPE queen.queue_grant IS
'A privilege of a role. A null means no restriction. A partial privilege has a row for each function, named in right_of. USAGE on this type marks a role as limited to some queues.';

CREATE TYPE queen.own_statistics AS ();
COMMENT ON TYPE queen.own_statistics IS
'To record that a role reads the statistics of its own tenant only, queen.grant_admin and queen.grant_reader grant it USAGE on this type.';

-- Each routine of a reader belongs to another right, too, so EXECUTE does not tell which of them a role was given.
CREATE TYPE queen.reader AS ();
COMMENT ON TYPE queen.reader IS
'To record that a role is a reader of all queues, queen.grant_reader grants it USAGE on this type.';

-- A role holds a right if it has all routines that the right had in some version, and none that came later: those are due to it.
CREATE FUNCTION queen.name_rights(routines text[], OUT rights text[], OUT due text[])
LANGUAGE sql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
	WITH routine AS (
		SELECT l.routine, l.right_of, l.routine = ANY (routines) AS is_held, CASE
			-- these two were an admin's before they became a consumer's
			WHEN l.routine IN ('unsubscribe', 'hotlist_candidates') AND 'create_queue' <> ALL (routines) THEN 1
			-- so were these, and a reader has them in any version
			WHEN l.routine = ANY ('{list_groups, list_dead, list_dead_causes, search_dead, list_cron_rules, list_cron_runs}') AND 'create_queue' <> ALL (routines) THEN NULL
			WHEN l.routine = ANY ('{
				push, push_batch, push_bytes, enqueue, enqueue_batch, schedule, cancel, cancel_prefix, schedule_cron, unschedule_cron, pop,
				wait, notify_channel, peek, ack, ack_all, nack, extend, release, dequeue, acknowledge, acknowledge_batch, change_visibility,
				reject, count_messages, subscribe, lag, list_dead, purge_dead, redrive, find, create_queue, configure, drop_queue,
				purge_queue, pause, resume, unsubscribe, seek, seek_to_time, seek_to_end, list_queues, list_groups, peek_timer, list_timers,
				count_timers, next_timer, list_crons, hotlist_candidates, hotlist_reseed}') THEN 0
			WHEN l.routine = ANY ('{extend_all, release_all, requeue, requeue_batch, erase}') THEN 1
			WHEN l.routine = ANY ('{
				push_many, get_job, enqueue_bytes, enqueue_many, enqueue_array, declare_queue, schedule_bytes, cancel_job, declare_cron,
				pop_many, wait_any, list_messages, follow, list_partitions, idempotency_key, dequeue_any, dequeue_many, complete,
				complete_batch, retry, postpone, fail, list_jobs, count_jobs, describe_queues, list_dead_causes, search_dead, retry_dead,
				delete_dead, run_job, cancel_jobs, skip, configure_key, list_key_limits, export_queue, import_queue, list_cron_rules}') THEN 2
			WHEN l.routine = ANY ('{
				enqueue_flow, signal_job, list_steps, wait_job, enqueue_children, save_step, await_step, list_job_causes, list_options,
				worker_declare, worker_take, worker_wait, worker_report}') THEN 3
			ELSE 4 END AS release
		-- these are not about single queues, and a limited admin lacks them
		FROM queen.list_rights() l WHERE l.right_of NOT IN ('owner', 'public', 'handlers') AND l.routine NOT IN ('status', 'maintain', 'list_rights')),
	dated AS (
		SELECT r.*, CASE r.right_of WHEN 'admin' THEN max(r.release) FILTER (WHERE r.is_held) OVER ()
			ELSE max(r.release) FILTER (WHERE r.is_held) OVER (PARTITION BY r.right_of) END AS granted_in
		FROM routine r),
	judged AS (
		SELECT d.*, bool_and(d.is_held OR coalesce(d.release, 4) > coalesce(d.granted_in, 0)) OVER (PARTITION BY d.right_of) AS is_whole FROM dated d)
	SELECT CASE WHEN bool_and(is_whole) THEN '{admin}' ELSE
			array_agg(DISTINCT CASE WHEN is_whole AND right_of <> 'admin' THEN right_of ELSE routine END) FILTER (WHERE is_whole OR is_held) END,
		array_agg(routine) FILTER (WHERE is_whole AND NOT is_held)
			|| CASE WHEN bool_or(is_whole AND right_of = 'admin') AND 'drop_handler' <> ALL (routines) THEN '{drop_handler}'::text[] END
			|| CASE WHEN bool_or(is_whole AND right_of = 'consumer') AND 'list_blocked' <> ALL (routines) THEN '{list_blocked}'::text[] END
			|| CASE WHEN array_agg(routine) FILTER (WHERE NOT is_held AND routine IN (SELECT queen.list_reader_rights())) = '{list_cron_runs}'
				THEN '{list_cron_runs}'::text[] END
	FROM judged
$$;
COMMENT ON FUNCTION queen.name_rights(text[]) IS
'Returns the rights that some routines amount to, and the routines of later versions that belong to these rights.';

-- A stored grant counts only for the routines on which the role itself has EXECUTE, so whatever revokes that ends the grant.
CREATE FUNCTION queen.held_grants(role_id oid) RETURNS SETOF queen.queue_grant LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 10
	SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	-- aclexplode() would decompress a stored list anew for each of its rows, and refuses an empty one
	WITH callable AS MATERIALIZED (
		SELECT DISTINCT a.grantee, l.routine, l.right_of
		FROM pg_proc p JOIN queen.list_rights() l ON l.routine = p.proname, aclexplode(p.proacl || makeaclitem(0, 0, 'EXECUTE', false)) a
		WHERE p.pronamespace = 'queen'::regnamespace AND l.right_of NOT IN ('owner', 'public') AND a.grantee NOT IN (0, p.proowner) AND a.grantee = coalesce($1, a.grantee)),
	marked AS (
		SELECT a.grantee FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.queue_grant'::regtype),
	readers AS (
		SELECT a.grantee FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.reader'::regtype),
	reading AS MATERIALIZED (
		SELECT array_agg(l.routine) AS routines FROM queen.list_rights() l WHERE l.right_of <> 'owner' AND l.routine IN (SELECT queen.list_reader_rights())),
	stored AS (
		SELECT a.grantee, g.right_of, g.queue, g.queue_prefix, g.consumer_group
		FROM pg_proc p, aclexplode(p.proacl) a, jsonb_populate_recordset(NULL::queen.queue_grant, substr(p.prosrc, 4)::jsonb) g
		WHERE p.pronamespace = 'queen_roles'::regnamespace AND starts_with(p.prosrc, '-- [') AND a.is_grantable AND a.grantor = p.proowner
			AND a.grantee = coalesce($1, a.grantee)
		UNION ALL
		SELECT r.oid, g.right_of, CASE WHEN NOT g.is_prefix THEN g.queue END, CASE WHEN g.is_prefix THEN nullif(g.queue, '') END, nullif(g.consumer_group, '')
		FROM queen.queue_grants g JOIN pg_roles r ON r.rolname = g.role WHERE r.oid IN (TABLE marked) AND r.oid = coalesce($1, r.oid)),
	-- single routines for the same queues may add up to a right
	scope AS (
		SELECT grantee, array_agg(right_of ORDER BY right_of) AS given, queue, queue_prefix, consumer_group FROM stored
		GROUP BY grantee, queue, queue_prefix, consumer_group, CASE WHEN right_of IN ('reader', 'producer', 'consumer', 'admin') THEN right_of END
		UNION ALL
		SELECT grantee, CASE WHEN grantee IN (TABLE readers) THEN '{admin, reader}' ELSE '{admin}' END::text[], NULL, NULL, NULL
		FROM (SELECT grantee FROM callable EXCEPT TABLE marked EXCEPT SELECT grantee FROM stored) unlimited),
	usable AS (
		SELECT s.grantee, s.given, array_agg(c.routine) AS routines
		FROM (SELECT DISTINCT grantee, given FROM scope) s JOIN callable c USING (grantee), reading r
		WHERE c.right_of <> 'handlers' AND s.given && ARRAY['admin', c.right_of, c.routine] OR 'reader' = ANY (s.given) AND c.routine = ANY (r.routines)
		GROUP BY s.grantee, s.given),
	named AS MATERIALIZED (
		SELECT u.grantee, u.given, CASE WHEN 'reader' = ANY (u.given) AND u.routines @> r.routines AND n.rights <> '{admin}'
			THEN ARRAY(SELECT unnest(n.rights) EXCEPT SELECT unnest(r.routines)) || '{reader}' ELSE n.rights END AS rights
		FROM usable u, queen.name_rights(u.routines) n, reading r)
	SELECT DISTINCT pg_get_userbyid(s.grantee)::text, unnest(n.rights), s.queue, s.queue_prefix, s.consumer_group FROM scope s JOIN named n USING (grantee, given)
	UNION ALL
	-- this right has no queues of its own, and admins have drop_handler without it
	SELECT pg_get_userbyid(grantee)::text, unnest(CASE count(*) WHEN 3 THEN '{handlers}' ELSE array_remove(array_agg(routine), 'drop_handler') END), NULL, NULL, NULL
	FROM callable WHERE right_of = 'handlers' GROUP BY grantee
$$;
COMMENT ON FUNCTION queen.held_grants(oid) IS
'Returns the rows of queen.list_grants() for one role, or for all if it is null.';

CREATE FUNCTION queen.store_grants(role_id oid, grants queen.queue_grant[])
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	owned_by regrole := (SELECT e.extowner FROM pg_extension e WHERE e.extname = 'queen');
	body text := (
		SELECT '-- ' || jsonb_agg(jsonb_strip_nulls(to_jsonb(g) - 'role') ORDER BY g.right_of, g.queue, g.queue_prefix, g.consumer_group)::text
		FROM (SELECT DISTINCT * FROM unnest(grants)) g);
	holder text;
	found_one record;
	stranger oid;
BEGIN
	PERFORM queen.lock_grants();
	FOR found_one IN
		SELECT p.oid::regproc AS name, p.proowner, a.grantee FROM pg_proc p LEFT JOIN aclexplode(p.proacl) a ON a.is_grantable AND a.grantor = p.proowner
		WHERE p.pronamespace = 'queen_roles'::regnamespace AND starts_with(p.prosrc, '-- [') AND coalesce(a.grantee, role_id) = role_id
	LOOP
		-- replaced if possible: each new function would hold one more lock until the commit
		IF holder IS NULL AND body IS NOT NULL AND found_one.grantee = role_id AND found_one.proowner = owned_by THEN
			holder := found_one.name;
		ELSE
			-- also those that DROP OWNED has left without a role
			EXECUTE format('DROP FUNCTION %s()', found_one.name);
		END IF;
	END LOOP;
	IF body IS NULL THEN
		RETURN;
	END IF;
	holder := coalesce(holder, 'queen_roles.grants_' || replace(gen_random_uuid()::text, '-', ''));
	EXECUTE format('CREATE OR REPLACE FUNCTION %1$s() RETURNS void LANGUAGE sql AS %2$L; ALTER FUNCTION %1$s() DEPENDS ON EXTENSION queen;
		ALTER FUNCTION %1$s() OWNER TO %3$s; REVOKE ALL ON FUNCTION %1$s() FROM PUBLIC', holder, body, owned_by);
	FOR stranger IN SELECT a.grantee FROM pg_proc p, aclexplode(p.proacl) a WHERE p.oid = to_regproc(holder) AND a.grantee NOT IN (role_id, p.proowner) LOOP
		EXECUTE format('REVOKE ALL ON FUNCTION %s() FROM %s CASCADE', holder, stranger::regrole);
	END LOOP;
	EXECUTE format('GRANT EXECUTE ON FUNCTION %1$s() TO %2$s WITH GRANT OPTION; GRANT USAGE ON TYPE queen.queue_grant TO %2$s', holder, role_id::regrole);
END
$$;
COMMENT ON FUNCTION queen.store_grants(oid, queen.queue_grant[]) IS
'Replaces the list of queues that a limited role may use.';

CREATE FUNCTION queen.lock_grants()
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_lock_grants';
COMMENT ON FUNCTION queen.lock_grants() IS
'Waits for other transactions that change rights. Fails (40001) if the snapshot of this transaction does not show their changes.';

CREATE FUNCTION queen.adopt_grants()
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen.lock_grants();
	-- every change of rights writes this row of the catalog, where queen.lock_grants() looks for it
	REVOKE USAGE ON TYPE queen.queue_grant FROM PUBLIC;
	IF EXISTS (SELECT FROM queen.queue_grants) THEN
		PERFORM queen.store_grants(r.oid, array_agg(h)) FROM queen.held_grants(NULL) h JOIN pg_roles r ON r.rolname = h.role
		WHERE r.rolname IN (SELECT g.role FROM queen.queue_grants g)
			AND r.oid IN (SELECT a.grantee FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.queue_grant'::regtype)
		GROUP BY r.oid;
		DELETE FROM queen.queue_grants;
	END IF;
END
$$;
COMMENT ON FUNCTION queen.adopt_grants() IS
'Begins a change of rights, and ties the grants that version 1.1 has stored to their roles.';

CREATE FUNCTION queen.change_statistics_right(role_id oid, give boolean)
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- each of these shows an admin or reader only its own tenant and queues
	routines regprocedure[] := '{queen.stat_queues(), queen.stat_groups(), queen.stat_blocked(), queen.stat_limits(),
		queen.stat_queue_states(), queen.stat_group_states(text), queen.stat_consumers(text), "queen.throughput(text, text, interval, interval, timestamptz, uuid)",
		"queen.list_problems(text, integer, uuid)", "queen.list_queue_stats(text, text, text, boolean, text, integer)", queen.sum_queue_stats(),
		"queen.list_limit_stats(text, integer)", queen.stat_app_workers(), "queen.stat_job_types(text, jsonb)",
		"queen.stat_history(text, text, text, interval, timestamptz, uuid, jsonb)", "queen.stat_problems(text, integer, uuid, jsonb)"}';
	views text := 'queen.pg_stat_queen_queues, queen.pg_stat_queen_groups, queen.pg_stat_queen_blocked, queen.pg_stat_queen_limits,
		queen.pg_stat_queen_consumers, queen.pg_stat_queen_app_workers, queen.pg_stat_queen_job_types';
	is_marked boolean := EXISTS (
		SELECT FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.own_statistics'::regtype AND a.grantee = role_id);
BEGIN
	-- what a role was granted by hand shows all tenants, and stays as it is
	IF NOT is_marked AND (NOT give OR EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = ANY (routines) AND a.grantee = role_id)) THEN
		RETURN;
	END IF;
	-- the right to handlers includes this view, too
	IF give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
		WHERE p.oid = 'queen.declare_handler(text, regprocedure, text, jsonb)'::regprocedure AND a.grantee = role_id)
	THEN
		routines := routines || 'queen.stat_handlers(jsonb)'::regprocedure;
		views := views || ', queen.pg_stat_queen_handlers';
	END IF;
	-- and a consumer keeps this function
	IF give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = 'queen.pop'::regproc AND a.grantee = role_id) THEN
		routines := routines || 'queen.list_blocked(text, integer)'::regprocedure;
	END IF;
	EXECUTE format('%1$s USAGE ON TYPE queen.own_statistics %2$s %3$s; %1$s EXECUTE ON FUNCTION %4$s %2$s %3$s; %1$s SELECT ON %5$s %2$s %3$s',
		CASE WHEN give THEN 'GRANT' ELSE 'REVOKE' END, CASE WHEN give THEN 'TO' ELSE 'FROM' END, role_id::regrole, array_to_string(routines, ', '), views);
END
$$;
COMMENT ON FUNCTION queen.change_statistics_right(oid, boolean) IS
'Lets an admin or reader read the statistics of its own queues, or revokes that.';

CREATE FUNCTION queen.change_rights(role text, right_of text, give boolean, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL, consumer_group text DEFAULT NULL)
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	asked queen.queue_grant := ROW(role, right_of, queue, queue_prefix, consumer_group);
	of_some boolean := num_nonnulls(queue, queue_prefix, consumer_group) > 0;
	grantee_id oid;
	members regprocedure[];
	right_by_routine jsonb;
	reading text[];
	kept_rights text[];
	callable name[];
	is_limited boolean;
	held queen.queue_grant[];
	kept queen.queue_grant[];
	other record;
	problem text;
	changed text;
BEGIN
	IF role IS NULL OR right_of IS NULL OR give IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN role IS NULL THEN 'role' WHEN right_of IS NULL THEN 'right_of' ELSE 'give' END
			USING ERRCODE = 'null_value_not_allowed';
	ELSIF right_of NOT IN ('reader', 'producer', 'consumer', 'admin', 'handlers') THEN
		RAISE EXCEPTION 'there is no right of "%"', right_of USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Rights are those of reader, producer, consumer, admin, and handlers.';
	ELSIF right_of = 'handlers' AND of_some THEN
		RAISE EXCEPTION 'the right to handlers cannot be limited' USING ERRCODE = 'invalid_parameter_value',
			HINT = 'It holds for the queues that the role may consume.';
	ELSIF queue IS NOT NULL AND queue_prefix IS NOT NULL THEN
		RAISE EXCEPTION 'queue cannot be combined with queue_prefix' USING ERRCODE = 'invalid_parameter_value';
	ELSIF '' IN (queue, queue_prefix, consumer_group) THEN
		RAISE EXCEPTION '% must not be empty', CASE '' WHEN queue THEN 'queue' WHEN queue_prefix THEN 'queue_prefix' ELSE 'consumer_group' END
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Leave it out to mean all.';
	END IF;
	-- GRANT by anybody else would do nothing, with a warning
	IF NOT pg_has_role((SELECT e.extowner FROM pg_extension e WHERE e.extname = 'queen'), 'USAGE') THEN
		RAISE EXCEPTION 'permission denied to change rights on extension queen' USING ERRCODE = 'insufficient_privilege',
			HINT = 'Only the owner of the extension, or a superuser, gives and takes them.';
	END IF;
	-- "public" in quotes is PUBLIC to GRANT all the same; no role can have that name, so the lookup rejects it
	SELECT r.oid INTO grantee_id FROM pg_roles r WHERE r.rolname = role;
	IF grantee_id IS NULL THEN
		RAISE EXCEPTION 'role "%" does not exist', role USING ERRCODE = 'undefined_object',
			HINT = CASE WHEN role = 'public' THEN 'Nothing of queen is for PUBLIC: name roles.'
				ELSE 'The name is taken as it is: no quotes, upper and lower case differ.' END;
	END IF;
	PERFORM queen.adopt_grants();

	SELECT array_agg(d.objid::regprocedure) INTO members
	FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
	WHERE e.extname = 'queen' AND d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass;
	SELECT '{"reader": "reader", "producer": "producer", "consumer": "consumer", "admin": "admin"}' || jsonb_object_agg(l.routine, l.right_of)
	INTO right_by_routine FROM queen.list_rights() l;
	reading := ARRAY(SELECT r FROM queen.list_reader_rights() r WHERE right_by_routine ->> r <> 'owner');
	held := ARRAY(SELECT g FROM queen.held_grants(grantee_id) g WHERE coalesce(right_by_routine ->> g.right_of, g.right_of) <> 'handlers');
	is_limited := EXISTS (SELECT FROM unnest(held) g WHERE num_nonnulls(g.queue, g.queue_prefix, g.consumer_group) > 0) OR EXISTS (
		SELECT FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.queue_grant'::regtype AND a.grantee = grantee_id AND a.grantee <> t.typowner);

	-- a revoke takes the grants that it names, and a right for all queues replaces those for single ones
	WITH given AS (
		SELECT g, CASE WHEN asked.right_of = 'reader' AND g.right_of = ANY (reading) THEN 'reader' ELSE right_by_routine ->> g.right_of END AS part_of,
			(coalesce(asked.queue, asked.queue_prefix) IS NULL OR (g.queue, g.queue_prefix) IS NOT DISTINCT FROM (asked.queue, asked.queue_prefix))
				AND (asked.consumer_group IS NULL OR g.consumer_group IS NOT DISTINCT FROM asked.consumer_group) AS is_named
		FROM unnest(held) g)
	SELECT coalesce(array_agg(v.g), '{}') INTO kept FROM given v
	WHERE give AND of_some OR NOT v.is_named OR v.part_of <> asked.right_of AND NOT (asked.right_of = 'admin' AND NOT give
		-- an admin that lacks a function is listed in parts
		AND (NOT of_some OR EXISTS (SELECT FROM given p WHERE p.is_named AND p.part_of = 'admin' AND (p.g).right_of <> 'admin')));
	kept_rights := ARRAY(SELECT DISTINCT g.right_of FROM unnest(kept) g);

	-- what holds for all queues cannot be limited
	SELECT g.*, right_by_routine ->> g.right_of AS part_of, true AS is_wider INTO other FROM unnest(held) g
	WHERE of_some AND num_nonnulls(g.queue, g.queue_prefix, g.consumer_group) = 0
		AND (right_by_routine ->> g.right_of IN (asked.right_of, 'admin') OR asked.right_of = 'admin' AND kept = held AND g.right_of <> 'reader')
	ORDER BY g.right_of LIMIT 1;
	IF NOT FOUND AND NOT give AND (is_limited AND right_of <> 'handlers' OR right_of = 'reader') THEN
		-- a grant that stays, although it concerns what is revoked
		SELECT g.*, right_by_routine ->> g.right_of AS part_of, w.is_wider INTO other FROM unnest(kept) g, LATERAL (SELECT
			coalesce(g.queue = asked.queue, starts_with(coalesce(asked.queue, asked.queue_prefix, ''), coalesce(g.queue_prefix, '')) AND g.queue IS NULL) AS is_wider,
			asked.queue IS NULL AND starts_with(coalesce(g.queue, g.queue_prefix, ''), coalesce(asked.queue_prefix, '')) AS is_narrower) w
		WHERE (right_by_routine ->> g.right_of = asked.right_of OR g.right_of = 'admin') AND (g.consumer_group = asked.consumer_group) IS NOT FALSE
			AND (w.is_wider OR w.is_narrower AND (kept = held OR g.right_of = 'admin' AND asked.right_of <> 'admin'))
		ORDER BY g.right_of <> 'admin', NOT w.is_wider, g.right_of, g.queue, g.queue_prefix, g.consumer_group LIMIT 1;
	END IF;
	IF FOUND THEN
		problem := format('role "%s" has %s for %s%s', role,
			CASE other.right_of WHEN 'admin' THEN 'the rights of an admin' WHEN other.part_of THEN 'the rights of a ' || other.right_of
				ELSE format('the right to call queen.%s()', other.right_of) END,
			coalesce('queue "' || other.queue || '"', 'the queues that begin with "' || other.queue_prefix || '"', 'all queues'),
			', as consumer group "' || other.consumer_group || '"');
		changed := format('queen.revoke_%s(%s)', other.part_of, concat_ws(', ', quote_literal(role), 'queue => ' || quote_literal(other.queue),
			'queue_prefix => ' || quote_literal(other.queue_prefix), 'consumer_group => ' || quote_literal(other.consumer_group)));
		-- a narrower grant is how a role keeps a part of what is revoked, and a wider one may have replaced it
		IF num_nonnulls(other.queue, other.queue_prefix, other.consumer_group) = 0
			OR other.right_of = 'admin' AND asked.right_of <> 'admin' AND (asked.right_of <> 'reader' OR other.is_wider OR kept = held)
			OR kept = held AND (other.is_wider OR other.consumer_group IS NULL AND asked.consumer_group IS NOT NULL)
		THEN
			RAISE EXCEPTION USING ERRCODE = 'object_not_in_prerequisite_state', MESSAGE = problem, HINT = format('Revoke that first, with %s.', changed);
		END IF;
		RAISE WARNING USING ERRCODE = '01006', MESSAGE = problem, HINT = format('To revoke that too, call %s.', changed);
	END IF;
	IF of_some AND NOT give AND NOT is_limited THEN
		RETURN;
	END IF;

	IF of_some OR is_limited AND right_of <> 'handlers' THEN
		PERFORM queen.store_grants(grantee_id, CASE WHEN give THEN kept || asked ELSE kept END);
	END IF;
	SELECT string_agg(p.oid::regprocedure::text, ', ') INTO changed
	FROM pg_proc p JOIN queen.list_rights() l ON l.routine = p.proname
	WHERE p.oid = ANY (members) AND CASE asked.right_of
			WHEN 'admin' THEN l.right_of NOT IN ('owner', 'public', 'handlers') WHEN 'reader' THEN l.routine = ANY (reading) ELSE l.right_of = asked.right_of END
		-- these are not about single queues
		AND NOT (of_some AND give AND l.routine IN ('status', 'maintain'))
		AND (give OR NOT ('reader' = ANY (kept_rights) AND l.routine = ANY (reading)
			OR (of_some OR asked.right_of = 'reader') AND kept_rights && ARRAY[l.right_of, l.routine, 'admin']));
	IF NOT of_some AND (right_of = 'reader' OR right_of = 'admin' AND NOT give) THEN
		EXECUTE format(CASE WHEN give THEN 'GRANT USAGE ON TYPE queen.reader TO %I' ELSE 'REVOKE USAGE ON TYPE queen.reader FROM %I' END, role);
	END IF;
	IF give THEN
		EXECUTE format('GRANT USAGE ON SCHEMA queen TO %I', role);
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %I', changed, role);
		IF right_of <> 'handlers' THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.job TO %I', role);
		END IF;
		IF right_of NOT IN ('producer', 'handlers') THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.message, queen.message_batch, queen.delivery TO %I', role);
		END IF;
	ELSIF changed IS NOT NULL THEN
		EXECUTE format('REVOKE EXECUTE ON ROUTINE %s FROM %I', changed, role);
		IF NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl) a WHERE p.oid = ANY (members) AND p.prorettype = 'queen.job'::regtype AND a.grantee = grantee_id) THEN
			EXECUTE format('REVOKE USAGE ON TYPE queen.job FROM %I', role);
		END IF;
		IF right_of NOT IN ('producer', 'handlers') AND 'reader' <> ALL (kept_rights)
			AND NOT ((of_some OR right_of = 'reader') AND EXISTS (SELECT FROM unnest(kept) g WHERE right_by_routine ->> g.right_of <> 'producer'))
		THEN
			EXECUTE format('REVOKE USAGE ON TYPE queen.message, queen.message_batch, queen.delivery FROM %I', role);
		END IF;
	END IF;
	IF right_of IN ('admin', 'reader') AND (give OR NOT EXISTS (SELECT FROM unnest(kept) g WHERE right_by_routine ->> g.right_of IN ('admin', 'reader'))) THEN
		PERFORM queen.change_statistics_right(grantee_id, give);
	END IF;

	-- consumers share queen.list_blocked() with those who read statistics
	IF right_of IN ('consumer', 'admin') AND (give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
		WHERE p.oid = ANY (members) AND p.proname IN ('pop', 'stat_blocked') AND a.grantee = grantee_id))
	THEN
		EXECUTE format(CASE WHEN give THEN 'GRANT %s TO %I' ELSE 'REVOKE %s FROM %I' END, 'EXECUTE ON FUNCTION queen.list_blocked(text, integer)', role);
	END IF;

	-- what the right to handlers shares with others stays as long as one of them does
	IF right_of IN ('admin', 'handlers') THEN
		callable := ARRAY(SELECT p.proname FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
			WHERE p.oid = ANY (members) AND p.proname IN ('declare_handler', 'drop_queue', 'stat_queues') AND a.grantee = grantee_id);
		EXECUTE format(CASE WHEN callable && '{declare_handler, drop_queue}' THEN 'GRANT %s TO %I' ELSE 'REVOKE %s FROM %I' END,
			'EXECUTE ON FUNCTION queen.drop_handler(text, text, jsonb)', role);
		IF right_of = 'handlers' AND (give OR 'stat_queues' <> ALL (callable)) THEN
			EXECUTE format('%1$s EXECUTE ON FUNCTION queen.stat_handlers(jsonb) %2$s %3$I; %1$s SELECT ON queen.pg_stat_queen_handlers %2$s %3$I',
				CASE WHEN give THEN 'GRANT' ELSE 'REVOKE' END, CASE WHEN give THEN 'TO' ELSE 'FROM' END, role);
		END IF;
	END IF;

	-- a role is limited as long as it may call anything
	IF NOT give AND NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = ANY (members) AND a.grantee = grantee_id) THEN
		EXECUTE format('REVOKE USAGE ON TYPE queen.queue_grant FROM %I', role);
		-- it needs that to dump the schema
		IF role <> 'pg_database_owner' THEN
			EXECUTE format('REVOKE USAGE ON SCHEMA queen FROM %I', role);
		END IF;
	END IF;
END
$$;
COMMENT ON FUNCTION queen.change_rights(text, text, boolean, text, text, text) IS
'Grants or revokes a right; queen.grant_producer and the others call it.';

-- These are written in C, which can tell a null that a query has left from one that means "all".
CREATE FUNCTION queen.grant_producer(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_producer(text, text, text) IS
'Lets a role send messages to all queues, to one, or to those whose names begin with queue_prefix. Pass the role''s exact name, without double quotes (42704 if unknown).';

CREATE FUNCTION queen.grant_consumer(role text, queue text DEFAULT NULL, consumer_group text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_consumer(text, text, text, text) IS
'Lets a role take and complete messages. The arguments are those of queen.grant_producer, and consumer_group limits the privilege to one group.';

CREATE FUNCTION queen.grant_admin(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_admin(text, text, text) IS
'Lets a role do everything with the queues of its tenant, except declare handlers.';

CREATE FUNCTION queen.grant_reader(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_reader(text, text, text) IS
'Lets a role list, search and export messages, jobs, dead letters and timers, and read the options and statistics of their queues.';

CREATE FUNCTION queen.grant_handlers(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_handlers(text, jsonb) IS
'Lets a role declare, run, see and drop its handlers, for the queues that it may consume.';

CREATE FUNCTION queen.revoke_producer(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_producer(text, text, text) IS
'Revokes the producer privilege, even if it came from queen.grant_admin for all queues. To revoke a limited grant, pass the same arguments. Privileges inherited from other roles stay.';

CREATE FUNCTION queen.revoke_consumer(role text, queue text DEFAULT NULL, consumer_group text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_consumer(text, text, text, text) IS
'Like queen.revoke_producer, for consumers.';

CREATE FUNCTION queen.revoke_admin(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_admin(text, text, text) IS
'Revokes the admin, reader, producer and consumer privileges.';

CREATE FUNCTION queen.revoke_reader(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_reader(text, text, text) IS
'Revokes the reader privilege. The role keeps what it may read as a producer or consumer. Fails for an admin of the same queues (55000).';

CREATE FUNCTION queen.revoke_handlers(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_handlers(text, jsonb) IS
'Revokes the handlers privilege. The role''s handlers stay declared, but are blocked.';

CREATE FUNCTION queen.list_grants() RETURNS SETOF queen.queue_grant LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 10
	SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT * FROM queen.held_grants(NULL)
	ORDER BY role COLLATE "C", right_of COLLATE "C", queue COLLATE "C", queue_prefix COLLATE "C", consumer_group COLLATE "C"
$$;
COMMENT ON FUNCTION queen.list_grants() IS
'Returns the privileges granted directly to each role.';
