-- Who may call what: one table of all routines, and what grants by it. Run with the caller's rights; search_path is pinned,
-- and a role's name is quoted wherever it gets into a statement.

CREATE FUNCTION queen.list_rights(OUT routine text, OUT right_of text)
RETURNS SETOF record LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 50 SET search_path = pg_catalog, pg_temp AS $$
	VALUES
		('push', 'producer'),
		('push_batch', 'producer'),
		('push_bytes', 'producer'),
		('enqueue', 'producer'),
		('enqueue_batch', 'producer'),
		('schedule', 'producer'),
		('cancel', 'producer'),
		('cancel_prefix', 'producer'),
		('schedule_cron', 'producer'),
		('unschedule_cron', 'producer'),
		('pop', 'consumer'),
		('wait', 'consumer'),
		('notify_channel', 'consumer'),
		('peek', 'consumer'),
		('ack', 'consumer'),
		('ack_all', 'consumer'),
		('nack', 'consumer'),
		('extend', 'consumer'),
		('extend_all', 'consumer'),
		('release', 'consumer'),
		('release_all', 'consumer'),
		('dequeue', 'consumer'),
		('acknowledge', 'consumer'),
		('acknowledge_batch', 'consumer'),
		('change_visibility', 'consumer'),
		('reject', 'consumer'),
		('requeue', 'consumer'),
		('requeue_batch', 'consumer'),
		('count_messages', 'consumer'),
		('subscribe', 'consumer'),
		('unsubscribe', 'consumer'),
		('lag', 'consumer'),
		('hotlist_candidates', 'consumer'),
		('list_dead', 'admin'),
		('purge_dead', 'admin'),
		('erase', 'admin'),
		('redrive', 'admin'),
		('find', 'admin'),
		('create_queue', 'admin'),
		('configure', 'admin'),
		('drop_queue', 'admin'),
		('purge_queue', 'admin'),
		('pause', 'admin'),
		('resume', 'admin'),
		('seek', 'admin'),
		('seek_to_time', 'admin'),
		('seek_to_end', 'admin'),
		('list_queues', 'admin'),
		('list_groups', 'admin'),
		('list_rights', 'admin'),
		('status', 'admin'),
		('maintain', 'admin'),
		('peek_timer', 'admin'),
		('list_timers', 'admin'),
		('count_timers', 'admin'),
		('next_timer', 'admin'),
		('list_crons', 'admin'),
		('hotlist_reseed', 'admin'),
		('bucket', 'owner'),
		('stat_blocked', 'owner'),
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
		('stat_collector', 'owner'),
		('reset_collector_stats', 'owner'),
		('change_rights', 'owner'),
		('list_grants', 'owner'),
		('grant_producer', 'owner'),
		('grant_consumer', 'owner'),
		('grant_admin', 'owner'),
		('revoke_producer', 'owner'),
		('revoke_consumer', 'owner'),
		('revoke_admin', 'owner')
$$;
COMMENT ON FUNCTION queen.list_rights() IS
'Returns every routine of the extension with the right that it needs: producer, consumer or admin (see queen.grant_producer, queen.grant_consumer, queen.grant_admin). owner marks the routines that affect all tenants or grant rights. If another role needs one of them, grant it EXECUTE by hand.';

-- Rights for single queues (src/server/rights.cpp). A role that has a row here, or USAGE on the type below, may use nothing but what the rows say: a dump that was
-- restored without the one or the other gives no role more than it had.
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
COMMENT ON TYPE queen.queue_grant IS
'A right that a role has been granted. If the role was granted a single function, right_of is its name. A null in queue, queue_prefix or consumer_group means no restriction. To record that a role is limited to some queues, queen grants it USAGE on this type. Such a role may use only the queues that queen.list_grants() shows.';

CREATE FUNCTION queen.change_rights(role text, right_of text, give boolean, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL, consumer_group text DEFAULT NULL)
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
	here oid := 'queen.queue_grant'::regtype;
	owned_by oid;
	grantee_id oid;
	members regprocedure[];
	of_some boolean := num_nonnulls(change_rights.queue, queue_prefix, change_rights.consumer_group) > 0;
	is_limited boolean;
	held text;
	held_by text;
	changed text;
BEGIN
	IF change_rights.role IS NULL OR change_rights.right_of IS NULL OR give IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN change_rights.role IS NULL THEN 'role' WHEN change_rights.right_of IS NULL THEN 'right_of' ELSE 'give' END
			USING ERRCODE = 'null_value_not_allowed';
	ELSIF change_rights.right_of NOT IN ('producer', 'consumer', 'admin') THEN
		RAISE EXCEPTION 'there is no right of "%"', change_rights.right_of USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Rights are those of producer, consumer, and admin.';
	ELSIF change_rights.queue IS NOT NULL AND queue_prefix IS NOT NULL THEN
		RAISE EXCEPTION 'queue cannot be combined with queue_prefix' USING ERRCODE = 'invalid_parameter_value';
	ELSIF '' IN (change_rights.queue, queue_prefix, change_rights.consumer_group) THEN
		RAISE EXCEPTION '% must not be empty', CASE '' WHEN change_rights.queue THEN 'queue' WHEN queue_prefix THEN 'queue_prefix' ELSE 'consumer_group' END
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Leave it out to mean all.';
	END IF;
	-- GRANT by anybody else would do nothing, with a warning
	SELECT e.extowner INTO owned_by FROM pg_extension e WHERE e.extname = 'queen';
	IF NOT pg_has_role(owned_by, 'USAGE') THEN
		RAISE EXCEPTION 'permission denied to change rights on extension queen' USING ERRCODE = 'insufficient_privilege',
			HINT = 'Only the owner of the extension, or a superuser, gives and takes them.';
	END IF;
	-- "public" in quotes is PUBLIC to GRANT all the same; no role can have that name, so the lookup rejects it
	SELECT r.oid INTO grantee_id FROM pg_roles r WHERE r.rolname = change_rights.role;
	IF grantee_id IS NULL THEN
		RAISE EXCEPTION 'role "%" does not exist', change_rights.role USING ERRCODE = 'undefined_object',
			HINT = CASE WHEN change_rights.role = 'public' THEN 'Nothing of queen is for PUBLIC: name roles.'
				ELSE 'The name is taken as it is: no quotes, upper and lower case differ.' END;
	END IF;
	-- two calls would change the same rows of the catalog
	LOCK TABLE queen.queue_grants IN SHARE ROW EXCLUSIVE MODE;

	SELECT array_agg(d.objid::regprocedure) INTO members
	FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
	WHERE e.extname = 'queen' AND d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass;

	-- rows that were restored, those of roles that are gone, and names that have changed
	UPDATE queen.queue_grants g SET role_id = r.oid, written_in = here FROM pg_roles r WHERE g.written_in <> here AND r.rolname = g.role;
	DELETE FROM queen.queue_grants g WHERE g.written_in = here AND NOT EXISTS (SELECT FROM pg_roles r WHERE r.oid = g.role_id);
	UPDATE queen.queue_grants g SET role = r.rolname FROM pg_roles r WHERE g.written_in = here AND r.oid = g.role_id AND r.rolname <> g.role;

	-- aclexplode() would read a long list anew for each of its rows
	SELECT EXISTS (SELECT FROM aclexplode(t.typacl || '{}'::aclitem[]) a WHERE a.grantee = grantee_id)
		OR EXISTS (SELECT FROM queen.queue_grants g WHERE g.role_id = grantee_id AND g.written_in = here) INTO is_limited
	FROM pg_type t WHERE t.oid = here;
	-- what a role has that was not limited holds for all queues
	IF of_some AND NOT is_limited THEN
		WITH called AS (
			SELECT l.routine, l.right_of FROM pg_proc p JOIN queen.list_rights() l ON l.routine = p.proname, aclexplode(p.proacl || '{}'::aclitem[]) a
			WHERE p.oid = ANY (members) AND a.grantee = grantee_id AND l.right_of <> 'owner' AND l.routine NOT IN ('status', 'maintain', 'list_rights')),
		complete AS (
			SELECT l.right_of FROM queen.list_rights() l WHERE l.right_of <> 'owner' AND l.routine NOT IN ('status', 'maintain', 'list_rights')
			GROUP BY l.right_of HAVING bool_and(l.routine IN (SELECT routine FROM called)))
		INSERT INTO queen.queue_grants
		SELECT DISTINCT change_rights.role, grantee_id, here, CASE WHEN c.right_of IN (SELECT right_of FROM complete) THEN c.right_of ELSE c.routine END, '', true, ''
		FROM called c;
	END IF;
	IF of_some OR NOT give AND change_rights.right_of <> 'admin' THEN
		SELECT g.right_of, coalesce(l.right_of, g.right_of) INTO held, held_by FROM queen.queue_grants g LEFT JOIN queen.list_rights() l ON l.routine = g.right_of
		WHERE g.role_id = grantee_id AND g.written_in = here AND CASE
				-- to limit what holds for all queues
				WHEN of_some AND g.queue = '' AND g.consumer_group = '' THEN coalesce(l.right_of, g.right_of) IN (change_rights.right_of, 'admin') OR change_rights.right_of = 'admin'
				-- to take from an admin what makes it a producer or a consumer
				WHEN NOT give AND change_rights.right_of <> 'admin' THEN g.right_of = 'admin' AND (change_rights.queue IS NULL OR CASE WHEN g.is_prefix THEN starts_with(change_rights.queue, g.queue) ELSE change_rights.queue = g.queue END)
			END
		ORDER BY g.right_of LIMIT 1;
	END IF;
	IF held IS NOT NULL THEN
		RAISE EXCEPTION 'role "%" has %', change_rights.role,
			CASE held WHEN 'producer' THEN 'the rights of a producer' WHEN 'consumer' THEN 'the rights of a consumer' WHEN 'admin' THEN 'the rights of an admin' ELSE format('the right to call queen.%s()', held) END
			|| CASE WHEN give OR held <> 'admin' THEN ' for all queues' ELSE '' END
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = format('Revoke that first, with queen.revoke_%s(%L).', held_by, change_rights.role);
	END IF;

	IF NOT give THEN
		DELETE FROM queen.queue_grants g WHERE g.role_id = grantee_id AND g.written_in = here
			AND (g.right_of = change_rights.right_of OR NOT of_some AND (change_rights.right_of = 'admin' OR g.right_of IN (SELECT l.routine FROM queen.list_rights() l WHERE l.right_of = change_rights.right_of)))
			AND (coalesce(change_rights.queue, queue_prefix) IS NULL OR g.queue = coalesce(change_rights.queue, queue_prefix) AND g.is_prefix = (queue_prefix IS NOT NULL))
			AND (change_rights.consumer_group IS NULL OR g.consumer_group = change_rights.consumer_group);
	ELSIF of_some OR is_limited THEN
		DELETE FROM queen.queue_grants g WHERE g.role_id = grantee_id AND g.written_in = here AND NOT of_some AND g.right_of = change_rights.right_of;
		INSERT INTO queen.queue_grants
		SELECT change_rights.role, grantee_id, here, change_rights.right_of, coalesce(change_rights.queue, queue_prefix, ''), change_rights.queue IS NULL, coalesce(change_rights.consumer_group, '')
		EXCEPT SELECT * FROM queen.queue_grants;
	END IF;

	SELECT string_agg(p.oid::regprocedure::text, ', ') INTO changed
	FROM pg_proc p JOIN queen.list_rights() l ON l.routine = p.proname
	WHERE p.oid = ANY (members) AND (l.right_of = change_rights.right_of OR change_rights.right_of = 'admin' AND l.right_of <> 'owner')
		-- these are not about single queues
		AND NOT (of_some AND give AND l.routine IN ('status', 'maintain'))
		AND (give OR NOT of_some OR NOT EXISTS (SELECT FROM queen.queue_grants g
			WHERE g.role_id = grantee_id AND g.written_in = here AND g.right_of IN (l.right_of, l.routine, 'admin')));
	IF give THEN
		EXECUTE format('GRANT USAGE ON SCHEMA queen TO %I', change_rights.role);
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %I', changed, change_rights.role);
		IF change_rights.right_of <> 'producer' THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.message, queen.delivery TO %I', change_rights.role);
		END IF;
	ELSIF changed IS NOT NULL THEN
		EXECUTE format('REVOKE EXECUTE ON ROUTINE %s FROM %I', changed, change_rights.role);
		IF change_rights.right_of <> 'producer' AND NOT EXISTS (SELECT FROM queen.queue_grants g
			WHERE g.role_id = grantee_id AND g.written_in = here AND g.right_of IN ('consumer', 'admin'))
		THEN
			EXECUTE format('REVOKE USAGE ON TYPE queen.message, queen.delivery FROM %I', change_rights.role);
		END IF;
	END IF;

	-- a role is limited as long as it may call anything; granted again, that tells all sessions that the rows have changed
	IF of_some AND give OR is_limited THEN
		EXECUTE format('GRANT USAGE ON TYPE queen.queue_grant TO %I', change_rights.role);
	END IF;
	IF NOT give AND NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = ANY (members) AND a.grantee = grantee_id) THEN
		DELETE FROM queen.queue_grants g WHERE g.role_id = grantee_id AND g.written_in = here;
		EXECUTE format('REVOKE USAGE ON TYPE queen.queue_grant FROM %I', change_rights.role);
		EXECUTE format('REVOKE USAGE ON SCHEMA queen FROM %I', change_rights.role);
	END IF;
END
$$;
COMMENT ON FUNCTION queen.change_rights(text, text, boolean, text, text, text) IS
'Grants or revokes a right; queen.grant_producer and the others call it.';

CREATE FUNCTION queen.grant_producer(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL) RETURNS void LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp AS $$ SELECT queen.change_rights(role, 'producer', true, queue, queue_prefix) $$;
COMMENT ON FUNCTION queen.grant_producer(text, text, text) IS
'Lets a role push and enqueue: to all queues, to one, or to those whose names begin with queue_prefix. The role''s name is taken literally: no quotes, and case matters. Only the extension''s owner or a superuser may do that (42501). An unknown role is an error (42704).';

CREATE FUNCTION queen.grant_consumer(role text, queue text DEFAULT NULL, consumer_group text DEFAULT NULL, queue_prefix text DEFAULT NULL) RETURNS void LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp AS $$ SELECT queen.change_rights(role, 'consumer', true, queue, queue_prefix, consumer_group) $$;
COMMENT ON FUNCTION queen.grant_consumer(text, text, text, text) IS
'Lets a role take and complete messages. queue and queue_prefix limit the right as in queen.grant_producer, and consumer_group limits it to one group. These limits do not apply to completing messages: any consumer of the tenant that knows a lease or a receipt can use it.';

CREATE FUNCTION queen.grant_admin(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL) RETURNS void LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp AS $$ SELECT queen.change_rights(role, 'admin', true, queue, queue_prefix) $$;
COMMENT ON FUNCTION queen.grant_admin(text, text, text) IS
'Lets a role do everything within its tenant, and call queen.maintain(). With queue or queue_prefix, the right covers only the matching queues. Repeat it after an update of the extension that adds functions.';

CREATE FUNCTION queen.revoke_producer(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL) RETURNS void LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp AS $$ SELECT queen.change_rights(role, 'producer', false, queue, queue_prefix) $$;
COMMENT ON FUNCTION queen.revoke_producer(text, text, text) IS
'Revokes the producer right, even if it came from queen.grant_admin. To revoke a grant for some queues, pass the same queue or queue_prefix. The role keeps the rights that it has as a member of other roles.';

CREATE FUNCTION queen.revoke_consumer(role text, queue text DEFAULT NULL, consumer_group text DEFAULT NULL, queue_prefix text DEFAULT NULL) RETURNS void LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp AS $$ SELECT queen.change_rights(role, 'consumer', false, queue, queue_prefix, consumer_group) $$;
COMMENT ON FUNCTION queen.revoke_consumer(text, text, text, text) IS
'Like queen.revoke_producer, but revokes the consumer right.';

CREATE FUNCTION queen.revoke_admin(role text, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL) RETURNS void LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp AS $$ SELECT queen.change_rights(role, 'admin', false, queue, queue_prefix) $$;
COMMENT ON FUNCTION queen.revoke_admin(text, text, text) IS
'Revokes what queen.grant_admin grants, the rights of producers and consumers included.';

CREATE FUNCTION queen.list_grants() RETURNS SETOF queen.queue_grant LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 10
	SET search_path = pg_catalog, pg_temp AS $$
	WITH limited AS (
		SELECT r.rolname, g.* FROM queen.queue_grants g JOIN pg_roles r ON CASE g.written_in WHEN 'queen.queue_grant'::regtype THEN r.oid = g.role_id ELSE r.rolname = g.role END),
	called AS (
		SELECT r.rolname, l.right_of FROM pg_proc p JOIN queen.list_rights() l ON l.routine = p.proname, aclexplode(p.proacl || '{}'::aclitem[]) a JOIN pg_roles r ON r.oid = a.grantee
		WHERE p.pronamespace = 'queen'::regnamespace AND l.routine IN ('push', 'pop', 'create_queue') AND a.grantee <> p.proowner
			AND r.rolname NOT IN (SELECT rolname FROM limited)
			AND a.grantee NOT IN (SELECT m.grantee FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) m WHERE t.oid = 'queen.queue_grant'::regtype))
	SELECT DISTINCT g.rolname::text, g.right_of, CASE WHEN NOT g.is_prefix THEN g.queue END, CASE WHEN g.is_prefix THEN nullif(g.queue, '') END, nullif(g.consumer_group, '')
	FROM limited g
	UNION ALL
	SELECT c.rolname, c.right_of, NULL, NULL, NULL FROM called c
	WHERE c.right_of = 'admin' OR NOT EXISTS (SELECT FROM called b WHERE b.rolname = c.rolname AND b.right_of = 'admin')
	ORDER BY 1, 2, 3, 4, 5
$$;
COMMENT ON FUNCTION queen.list_grants() IS
'Returns the rights that roles have been granted themselves, not those that they have as members of other roles.';
