-- Who may call what: one table of all routines, and what grants by it. Run with the caller's rights; search_path is pinned,
-- and a role's name is quoted wherever it gets into a statement.

CREATE FUNCTION queen.list_rights(OUT routine text, OUT right_of text)
RETURNS SETOF record LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 50 SET search_path = pg_catalog, pg_temp AS $$
	VALUES
		('optional', 'public'),
		('job_type', 'public'),
		('job_arguments', 'public'),
		('error_cause', 'public'),
		('has_right', 'public'),
		('check_lease', 'public'),
		('event_row', 'public'),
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
		('rebuild', 'producer'),
		('list_captures', 'producer'),
		('capture', 'producer'),
		('schedule', 'producer'),
		('schedule_bytes', 'producer'),
		('cancel', 'producer'),
		('cancel_prefix', 'producer'),
		('cancel_job', 'producer'),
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
		('change_visibility', 'consumer'),
		('enqueue_children', 'consumer'),
		('begin_step', 'consumer'),
		('had_passed', 'consumer'),
		('save_step', 'consumer'),
		('await_step', 'consumer'),
		('load_steps', 'consumer'),
		('step_key', 'consumer'),
		('requeue', 'consumer'),
		('requeue_batch', 'consumer'),
		('complete', 'consumer'),
		('complete_batch', 'consumer'),
		('retry', 'consumer'),
		('postpone', 'consumer'),
		('fail', 'consumer'),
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
		('list_dead_causes', 'consumer'),
		('search_dead', 'consumer'),
		('hotlist_candidates', 'consumer'),
		('erase', 'admin'),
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
		('list_rights', 'admin'),
		('status', 'admin'),
		('maintain', 'admin'),
		('peek_timer', 'admin'),
		('list_timers', 'admin'),
		('count_timers', 'admin'),
		('next_timer', 'admin'),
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
		('verify_pages', 'owner'),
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
		('demand', 'owner'),
		('stat_demand', 'owner'),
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
		('grant_backup', 'owner'),
		('revoke_backup', 'owner'),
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
-- An empty schema is replaced, like queen_internal.
DROP SCHEMA IF EXISTS queen_roles;
CREATE SCHEMA queen_roles;
COMMENT ON SCHEMA queen_roles IS
'Internals of queen: one function for each role that is limited to some queues. queen.list_grants() shows what they hold.';

-- Where version 1.1 kept those grants. Rows arrive only with a dump of that version, and count by name until queen_internal.adopt_grants() moves them.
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
CREATE FUNCTION queen_internal.name_rights(routines text[], OUT rights text[], OUT due text[])
LANGUAGE sql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
	WITH routine AS (
		SELECT l.routine, l.right_of, l.routine = ANY (routines) AS is_held, CASE
			-- these two were an admin's before they became a consumer's
			WHEN l.routine IN ('unsubscribe', 'hotlist_candidates') AND 'create_queue' <> ALL (routines) THEN 1
			-- so were these, and a reader has them in any version
			WHEN l.routine = ANY ('{list_groups, list_dead_causes, search_dead, list_cron_rules, list_cron_runs}') AND 'create_queue' <> ALL (routines) THEN NULL
			WHEN l.routine = ANY ('{
				push, push_batch, push_bytes, enqueue, enqueue_batch, schedule, cancel, cancel_prefix, unschedule_cron, pop, wait,
				notify_channel, peek, ack, ack_all, nack, extend, release, dequeue, change_visibility, subscribe, lag, find, create_queue,
				configure, drop_queue, purge_queue, pause, resume, unsubscribe, seek, seek_to_time, seek_to_end, list_groups, peek_timer,
				list_timers, count_timers, next_timer, hotlist_candidates, hotlist_reseed}') THEN 0
			WHEN l.routine = ANY ('{extend_all, release_all, requeue, requeue_batch, erase}') THEN 1
			WHEN l.routine = ANY ('{
				push_many, get_job, enqueue_bytes, enqueue_many, enqueue_array, declare_queue, schedule_bytes, cancel_job, declare_cron,
				pop_many, wait_any, list_messages, follow, list_partitions, idempotency_key, dequeue_any, dequeue_many, complete,
				complete_batch, retry, postpone, fail, list_jobs, count_jobs, describe_queues, list_dead_causes, search_dead, retry_dead,
				delete_dead, run_job, cancel_jobs, skip, configure_key, list_key_limits, export_queue, import_queue, list_cron_rules}') THEN 2
			WHEN l.routine = ANY ('{
				enqueue_flow, signal_job, list_steps, wait_job, enqueue_children, save_step, await_step, list_job_causes, list_options,
				worker_declare, worker_take, worker_wait, worker_report}') THEN 3
			WHEN l.routine = ANY ('{
				deleted_until, declare_capture, drop_capture, backfill, list_captures, capture, list_cron_runs, pause_cron, resume_cron,
				load_steps, step_key, signal_by_key, forget_failure, write_results, wait_results, retry_blocked, dismiss_problem}') THEN 4
			ELSE 5 END AS release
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
COMMENT ON FUNCTION queen_internal.name_rights(text[]) IS
'Returns the rights that some routines amount to, and the routines of later versions that belong to these rights.';

-- A stored grant counts only for the routines on which the role itself has EXECUTE, so whatever revokes that ends the grant.
CREATE FUNCTION queen_internal.held_grants(role_id oid) RETURNS SETOF queen.queue_grant LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 10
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
		FROM usable u, queen_internal.name_rights(u.routines) n, reading r)
	SELECT DISTINCT pg_get_userbyid(s.grantee)::text, unnest(n.rights), s.queue, s.queue_prefix, s.consumer_group FROM scope s JOIN named n USING (grantee, given)
	UNION ALL
	-- this right has no queues of its own, and admins have drop_handler without it
	SELECT pg_get_userbyid(grantee)::text, unnest(CASE count(*) WHEN 3 THEN '{handlers}' ELSE array_remove(array_agg(routine), 'drop_handler') END), NULL, NULL, NULL
	FROM callable WHERE right_of = 'handlers' GROUP BY grantee
$$;
COMMENT ON FUNCTION queen_internal.held_grants(oid) IS
'Returns the rows of queen.list_grants() for one role, or for all if it is null.';

CREATE FUNCTION queen_internal.store_grants(role_id oid, grants queen.queue_grant[])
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
	PERFORM queen_internal.lock_grants();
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
COMMENT ON FUNCTION queen_internal.store_grants(oid, queen.queue_grant[]) IS
'Replaces the list of queues that a limited role may use.';

CREATE FUNCTION queen_internal.lock_grants()
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_lock_grants';
COMMENT ON FUNCTION queen_internal.lock_grants() IS
'Waits for other transactions that change rights. Fails (40001) if the snapshot of this transaction does not show their changes.';

CREATE FUNCTION queen_internal.adopt_grants()
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM queen_internal.lock_grants();
	-- every change of rights writes this row of the catalog, where queen_internal.lock_grants() looks for it
	REVOKE USAGE ON TYPE queen.queue_grant FROM PUBLIC;
	IF EXISTS (SELECT FROM queen.queue_grants) THEN
		PERFORM queen_internal.store_grants(r.oid, array_agg(h)) FROM queen_internal.held_grants(NULL) h JOIN pg_roles r ON r.rolname = h.role
		WHERE r.rolname IN (SELECT g.role FROM queen.queue_grants g)
			AND r.oid IN (SELECT a.grantee FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.queue_grant'::regtype)
		GROUP BY r.oid;
		DELETE FROM queen.queue_grants;
	END IF;
END
$$;
COMMENT ON FUNCTION queen_internal.adopt_grants() IS
'Begins a change of rights, and ties the grants that version 1.1 has stored to their roles.';
