-- Granting and revoking the rights of 85_rights.sql.

CREATE FUNCTION queen_internal.change_statistics_right(role_id oid, give boolean)
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- each of these shows an admin or reader only its own tenant and queues
	routines regprocedure[] := '{queen_internal.stat_blocked(), queen_internal.stat_limits(),
		queen_internal.stat_queue_states(), queen.stat_group_states(text), queen.stat_consumers(text), "queen.throughput(text, text, interval, interval, timestamptz, uuid)",
		"queen.list_problems(text, integer, uuid)", "queen.list_queue_stats(text, text, text, boolean, text, integer)", queen.sum_queue_stats(),
		"queen.list_limit_stats(text, integer)", queen_internal.stat_app_workers(), "queen.stat_job_types(text, jsonb)",
		"queen.stat_history(text, text, text, interval, timestamptz, uuid, jsonb)", "queen.stat_problems(text, integer, uuid, jsonb)",
		"queen.demand(text, text, jsonb)", queen.stat_demand(jsonb)}';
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
		routines := routines || 'queen_internal.stat_handlers(jsonb)'::regprocedure;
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
COMMENT ON FUNCTION queen_internal.change_statistics_right(oid, boolean) IS
'Lets an admin or reader read the statistics of its own queues, or revokes that.';

CREATE FUNCTION queen_internal.change_rights(role text, right_of text, give boolean, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL, consumer_group text DEFAULT NULL)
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
	ELSIF right_of NOT IN ('reader', 'producer', 'consumer', 'admin', 'handlers', 'backup') THEN
		RAISE EXCEPTION 'there is no right of "%"', right_of USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Rights are those of reader, producer, consumer, admin, handlers, and backup.';
	ELSIF right_of = 'backup' AND of_some THEN
		RAISE EXCEPTION 'the right to backups cannot be limited' USING ERRCODE = 'invalid_parameter_value';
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
		RAISE EXCEPTION 'role "%" does not exist', left(role, 100) USING ERRCODE = 'undefined_object',
			HINT = CASE WHEN role = 'public' THEN 'Nothing of queen is for PUBLIC: name roles.'
				ELSE 'The name is taken as it is: no quotes, upper and lower case differ.' END;
	END IF;
	IF right_of = 'backup' THEN
		FOR other IN
			SELECT c.oid::regclass AS name, c.relnamespace::regnamespace AS schema FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
			WHERE e.extname IN ('queen', 'queen_cluster') AND (give OR c.relkind = 'r' OR role <> 'pg_database_owner')
		LOOP
			EXECUTE format(CASE WHEN give THEN 'GRANT SELECT ON %s TO %I; GRANT USAGE ON SCHEMA %s TO %2$I' ELSE 'REVOKE SELECT ON %s FROM %I' END,
				other.name, role, other.schema);
		END LOOP;
		-- other rights need the schemas, too: on a proxy, those show by its foreign server
		IF NOT give AND role <> 'pg_database_owner' AND NOT EXISTS (
			SELECT FROM (
				SELECT proacl FROM pg_proc WHERE pronamespace IN ('queen'::regnamespace, 'queen_internal'::regnamespace)
				UNION ALL SELECT srvacl FROM pg_foreign_server WHERE srvname = 'queen_cluster') o (acl),
				aclexplode(o.acl || makeaclitem(0, 0, 'EXECUTE', false)) a
			WHERE a.grantee = grantee_id)
		THEN
			EXECUTE format('REVOKE USAGE ON SCHEMA %s FROM %I',
				(SELECT string_agg(nspname, ', ') FROM pg_namespace WHERE nspname IN ('queen', 'queen_cluster', 'queen_proxy', 'queen_node')), role);
		END IF;
		RETURN;
	END IF;
	PERFORM queen_internal.adopt_grants();

	SELECT array_agg(d.objid::regprocedure) INTO members
	FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
	WHERE e.extname = 'queen' AND d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass;
	SELECT '{"reader": "reader", "producer": "producer", "consumer": "consumer", "admin": "admin"}' || jsonb_object_agg(l.routine, l.right_of)
	INTO right_by_routine FROM queen.list_rights() l;
	reading := ARRAY(SELECT r FROM queen.list_reader_rights() r WHERE right_by_routine ->> r <> 'owner');
	held := ARRAY(SELECT g FROM queen_internal.held_grants(grantee_id) g WHERE coalesce(right_by_routine ->> g.right_of, g.right_of) <> 'handlers');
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
		AND (right_by_routine ->> g.right_of IN (asked.right_of, 'admin') OR asked.right_of = 'admin' AND kept = held AND g.right_of <> 'reader'
			AND NOT (give AND g.right_of IN ('producer', 'consumer')))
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
		PERFORM queen_internal.store_grants(grantee_id, CASE WHEN give THEN kept || asked ELSE kept END);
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
		PERFORM queen_internal.change_statistics_right(grantee_id, give);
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
			WHERE p.oid = ANY (members) AND p.proname IN ('declare_handler', 'drop_queue', 'stat_queue_states') AND a.grantee = grantee_id);
		EXECUTE format(CASE WHEN callable && '{declare_handler, drop_queue}' THEN 'GRANT %s TO %I' ELSE 'REVOKE %s FROM %I' END,
			'EXECUTE ON FUNCTION queen.drop_handler(text, text, jsonb)', role);
		IF right_of = 'handlers' AND (give OR 'stat_queue_states' <> ALL (callable)) THEN
			EXECUTE format('%1$s EXECUTE ON FUNCTION queen_internal.stat_handlers(jsonb) %2$s %3$I; %1$s SELECT ON queen.pg_stat_queen_handlers %2$s %3$I',
				CASE WHEN give THEN 'GRANT' ELSE 'REVOKE' END, CASE WHEN give THEN 'TO' ELSE 'FROM' END, role);
		END IF;
	END IF;

	IF EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
		WHERE p.oid = ANY (members) AND p.pronamespace = 'queen_internal'::regnamespace AND a.grantee = grantee_id) = give
	THEN
		EXECUTE format(CASE WHEN give THEN 'GRANT %s TO %I' ELSE 'REVOKE %s FROM %I' END, 'USAGE ON SCHEMA queen_internal', role);
	END IF;

	-- a role is limited as long as it may call anything
	IF NOT give AND NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = ANY (members) AND a.grantee = grantee_id) THEN
		EXECUTE format('REVOKE USAGE ON TYPE queen.queue_grant FROM %I', role);
		-- pg_dump needs that
		IF role <> 'pg_database_owner' AND NOT EXISTS (
			SELECT FROM pg_class c, aclexplode(c.relacl) a WHERE c.oid = 'queen.queue_grants'::regclass AND a.grantee = grantee_id)
		THEN
			EXECUTE format('REVOKE USAGE ON SCHEMA queen FROM %I', role);
		END IF;
	END IF;
END
$$;
COMMENT ON FUNCTION queen_internal.change_rights(text, text, boolean, text, text, text) IS
'Grants or revokes a right; queen.grant_producer and the others call it.';

-- These are written in C, which can tell a null that was passed from an omitted argument.
CREATE FUNCTION queen.grant_producer(role text, queue text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_producer(text, text, text) IS
'Lets a role send messages to all queues, to one, or to those whose names begin with queue_prefix. Pass the role''s exact name, without double quotes (42704 if unknown).';

CREATE FUNCTION queen.grant_consumer(role text, queue text DEFAULT queen.optional(NULL::text),
	consumer_group text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_consumer(text, text, text, text) IS
'Lets a role take and complete messages. The arguments are those of queen.grant_producer, and consumer_group limits the privilege to one group.';

CREATE FUNCTION queen.grant_admin(role text, queue text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_admin(text, text, text) IS
'Lets a role do everything with the queues of its tenant, except declare handlers.';

CREATE FUNCTION queen.grant_reader(role text, queue text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_reader(text, text, text) IS
'Lets a role list, search and export messages, jobs, dead letters and timers, and read the options and statistics of their queues.';

CREATE FUNCTION queen.grant_handlers(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_handlers(text, jsonb) IS
'Lets a role declare, run, see and drop its handlers, for the queues that it may consume.';

CREATE FUNCTION queen.grant_backup(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.grant_backup(text, jsonb) IS
'Lets a role run pg_dump with the queues of this database. It can then read the messages of all tenants from the tables.';

CREATE FUNCTION queen.revoke_producer(role text, queue text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_producer(text, text, text) IS
'Revokes the producer privilege, even if it came from queen.grant_admin for all queues. To revoke a limited grant, pass the same arguments. Privileges inherited from other roles stay.';

CREATE FUNCTION queen.revoke_consumer(role text, queue text DEFAULT queen.optional(NULL::text),
	consumer_group text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_consumer(text, text, text, text) IS
'Like queen.revoke_producer, for consumers.';

CREATE FUNCTION queen.revoke_admin(role text, queue text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_admin(text, text, text) IS
'Revokes the admin, reader, producer and consumer privileges.';

CREATE FUNCTION queen.revoke_reader(role text, queue text DEFAULT queen.optional(NULL::text), queue_prefix text DEFAULT queen.optional(NULL::text))
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_reader(text, text, text) IS
'Revokes the reader privilege. The role keeps what it may read as a producer or consumer. Fails for an admin of the same queues (55000).';

CREATE FUNCTION queen.revoke_handlers(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_handlers(text, jsonb) IS
'Revokes the handlers privilege. The role''s handlers stay declared, but are blocked.';

CREATE FUNCTION queen.revoke_backup(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
COMMENT ON FUNCTION queen.revoke_backup(text, jsonb) IS
'Revokes what queen.grant_backup has given.';

CREATE FUNCTION queen.list_grants() RETURNS SETOF queen.queue_grant LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 10
	SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT * FROM queen_internal.held_grants(NULL)
	ORDER BY role COLLATE "C", right_of COLLATE "C", queue COLLATE "C", queue_prefix COLLATE "C", consumer_group COLLATE "C"
$$;
COMMENT ON FUNCTION queen.list_grants() IS
'Returns the privileges granted directly to each role.';
