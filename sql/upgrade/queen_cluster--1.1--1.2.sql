-- queen_cluster--1.1--1.2.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.1. It must end in what a fresh install of 1.2 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.2'" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

DO $$
BEGIN
	IF to_regproc('queen.update_grants') IS NULL THEN
		RAISE EXCEPTION 'queen_cluster needs version 1.2 of queen' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Run ALTER EXTENSION queen UPDATE.';
	END IF;
END
$$;

-- The last statement tells new objects from these.
SELECT set_config('queen_update.members', array_agg(oid)::text, true) FROM (
	SELECT oid, oid AS schema FROM pg_namespace UNION ALL SELECT oid, relnamespace FROM pg_class UNION ALL SELECT oid, pronamespace FROM pg_proc) o
WHERE schema = ANY ('{queen_cluster, queen_proxy, queen_node}'::regnamespace[]::oid[]);

-- ---- tracing ----

-- queen.tracestate travels with queen.traceparent.
CREATE OR REPLACE FUNCTION queen_cluster.push_outbox(queue text, message jsonb, partition text DEFAULT 'Default', headers jsonb DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	-- checks the names
	PERFORM queen_cluster.bucket(queue, partition);
	IF message IS NULL THEN
		RAISE EXCEPTION 'message must not be null' USING ERRCODE = 'null_value_not_allowed';
	ELSIF jsonb_typeof(headers) <> 'object' THEN
		RAISE EXCEPTION 'headers must be a JSON object, not %', jsonb_typeof(headers) USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Pass names with values, or null.';
	ELSIF current_setting('queen.traceparent') <> '' AND headers -> 'traceparent' IS NULL THEN
		headers := jsonb_strip_nulls(jsonb_build_object('traceparent', current_setting('queen.traceparent'),
			'tracestate', nullif(current_setting('queen.tracestate'), ''))) || coalesce(headers, '{}');
	END IF;
	INSERT INTO queen_cluster.outbox (queue, partition, message, headers) VALUES (queue, partition, message, headers);
	PERFORM queen_proxy.wake_forwarder();
END
$$;

DO $update$
DECLARE
	old constant text := $$nullif(current_setting('queen.traceparent', true), '')$$;
	definition text;
BEGIN
	FOR definition IN
		SELECT pg_catalog.pg_get_functiondef(p.oid) FROM pg_catalog.pg_proc p
		WHERE p.pronamespace = 'queen_proxy'::pg_catalog.regnamespace AND pg_catalog.strpos(p.prosrc, old) > 0
	LOOP
		EXECUTE pg_catalog.replace(definition, old, old || $$ || coalesce(chr(10) || nullif(current_setting('queen.tracestate', true), ''), '')$$);
	END LOOP;
END
$update$;

-- ---- rights ----

CREATE OR REPLACE FUNCTION queen_node.summary(OUT buckets bigint, OUT moving bigint, OUT lag bigint, OUT dead bigint, OUT timers bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	-- these are the sums of all tenants, which an admin may not see
	SELECT queen_node.check_right(CASE WHEN has_type_privilege(session_user, 'queen.own_statistics', 'USAGE') THEN 'queen.stat_collector' ELSE 'queen.stat_queues' END::regproc);
	SELECT (SELECT count(*) FROM queen_node.buckets), (SELECT count(*) FROM queen_node.departure d, unnest(d.buckets)),
		coalesce((SELECT sum(g.ready + g.in_flight + g.blocked) FROM queen.stat_groups() g), 0)
			+ coalesce(sum(q.ready + q.in_flight) FILTER (WHERE q.kind = 'work'), 0),
		coalesce(sum(q.dead), 0), coalesce(sum(q.timers), 0)
	FROM queen.stat_queues() q
$$;

CREATE OR REPLACE FUNCTION queen_proxy.copy_rights(source integer, target integer)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	g record;
BEGIN
	-- another proxy has added it long ago
	IF (SELECT buckets <> '{}' FROM queen_proxy.read_map(target)) THEN
		RETURN;
	END IF;
	FOR g IN SELECT * FROM queen_proxy.list_grants(source) WHERE right_of IN ('producer', 'consumer', 'admin') ORDER BY coalesce(queue, queue_prefix, consumer_group) IS NULL LOOP
		CONTINUE WHEN EXISTS (SELECT FROM queen_proxy.list_grants(target) t WHERE to_jsonb(t) - 'node' = to_jsonb(g) - 'node');
		PERFORM queen_proxy.change_rights(target, g.role, g.right_of, true, g.queue, g.queue_prefix, g.consumer_group);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(source) WHERE right_of NOT IN ('producer', 'consumer', 'admin') ORDER BY role LOOP
		RAISE WARNING 'the rights of role "%" on single functions were not copied to node %', g.role, target USING ERRCODE = '01007',
			HINT = format('queen.list_grants() shows them on node %s.', source);
	END LOOP;
	FOR g IN SELECT DISTINCT role FROM queen_proxy.list_grants(target) LOOP
		PERFORM queen_proxy.admit(target, g.role);
	END LOOP;
EXCEPTION WHEN undefined_object THEN
	RAISE EXCEPTION 'role "%" does not exist on node %', g.role, target USING ERRCODE = 'undefined_object',
		DETAIL = format('It has rights on node %s.', source), HINT = 'Create it there, with its settings; pg_dumpall --roles-only writes the commands.';
END
$$;

DO $update$
DECLARE
	r record;
BEGIN
	FOR r IN SELECT oid, proname FROM pg_proc WHERE pronamespace = 'queen_cluster'::regnamespace AND proname ~ '^(grant|revoke)_(producer|consumer|admin)$' LOOP
		EXECUTE format($$CREATE OR REPLACE FUNCTION queen_cluster.%s(%s) RETURNS void LANGUAGE C AS '$libdir/queen', 'queen_change_right_everywhere'$$,
			r.proname, pg_get_function_arguments(r.oid));
	END LOOP;
END
$update$;

CREATE OR REPLACE FUNCTION queen_proxy.settle_rights(known oid[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	owned_by regrole := (SELECT extowner FROM pg_extension WHERE extname = 'queen_cluster');
	made record;
	stranger oid;
BEGIN
	FOR made IN
		WITH schemas AS (SELECT * FROM pg_namespace WHERE nspname IN ('queen_cluster', 'queen_proxy', 'queen_node')),
		objects (oid, kind, name, acl, is_open) AS (
			SELECT oid, 'SCHEMA', nspname::text, nspacl, false FROM schemas
			UNION ALL
			SELECT c.oid, CASE c.relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW' WHEN 'c' THEN 'TYPE' ELSE 'TABLE' END, c.oid::regclass::text, c.relacl, false
			FROM pg_class c JOIN schemas s ON s.oid = c.relnamespace WHERE c.relkind IN ('r', 'S', 'v', 'c')
			UNION ALL
			SELECT p.oid, 'ROUTINE', p.oid::regprocedure::text, coalesce(p.proacl, acldefault('f', p.proowner)), CASE s.nspname
				WHEN 'queen_node' THEN p.proname ~ '^call_' OR p.proname = ANY (
					'{enter, has_work, read_map, read_group, subscribe, note_latest, confirm_group, confirmed_group, take_tokens, push_once, summary, own_dead_ids}')
				ELSE p.proname !~ '^(grant|revoke)_' AND p.proname <> ALL (
					'{add_node, remove_node, give_up_nodes, rebalance, forward_outbox, forward_batch, listener_connections, change_rights_everywhere, settle_rights}') END
			FROM pg_proc p JOIN schemas s ON s.oid = p.pronamespace)
		-- a sequence of a column can change its owner only with its table
		SELECT * FROM objects WHERE oid <> ALL (known) ORDER BY kind = 'SEQUENCE', oid
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.name, owned_by);
		FOR stranger IN SELECT DISTINCT a.grantee FROM aclexplode(made.acl) a WHERE a.grantee <> owned_by AND (a.grantee <> 0 OR NOT made.is_open) LOOP
			EXECUTE format('REVOKE ALL ON %s %s FROM %s', replace(made.kind, 'VIEW', 'TABLE'), made.name, CASE stranger WHEN 0 THEN 'PUBLIC' ELSE stranger::regrole::text END);
		END LOOP;
		IF made.is_open AND NOT EXISTS (SELECT FROM aclexplode(made.acl) a WHERE a.grantee = 0) THEN
			EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', made.name);
		ELSIF made.kind = 'VIEW' THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', made.name);
		ELSIF made.kind IN ('TABLE', 'SEQUENCE') THEN
			PERFORM pg_extension_config_dump(made.oid, '');
		END IF;
	END LOOP;
END
$$;

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
