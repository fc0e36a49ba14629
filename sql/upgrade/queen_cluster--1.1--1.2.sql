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

-- ---- filters, queen.skip and lists ----

CREATE FUNCTION queen_cluster.idempotency_key(message_id uuid, headers jsonb)
RETURNS uuid LANGUAGE C IMMUTABLE PARALLEL SAFE AS '$libdir/queen', 'queen_idempotency_key';
COMMENT ON FUNCTION queen_cluster.idempotency_key IS 'The same as queen.idempotency_key. It calls no node.';

-- Is row n of a merged list within max_rows? For the default, 100, the nodes are asked for one more, which is reported.
CREATE FUNCTION queen_proxy.is_listed(n bigint, max_rows integer)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF max_rows = 100 AND n = 101 THEN
		RAISE NOTICE 'the list stopped after 100 rows, the default of max_rows' USING HINT = 'A WHERE clause sees only these. Pass a larger max_rows.';
	END IF;
	RETURN n <= max_rows;
END
$$;

-- What 40_functions.sql generates for queen.skip, and for the lists.
CREATE TYPE queen_proxy.skip_row AS (node integer, result bigint);

CREATE FUNCTION queen_node.call_skip(a1 text, a2 text, a3 text, a4 bigint, node integer, epoch bigint, tenant uuid, traceparent text)
 RETURNS TABLE(failure text[], c1 bigint)
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
		DECLARE
			detail text;
			hint text;
		BEGIN
			PERFORM queen_node.enter(node, epoch, tenant, traceparent);
			RETURN QUERY SELECT NULL::text[], r.c1::bigint FROM queen.skip($1, $2, $3, $4) r (c1);
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
			failure := ARRAY[SQLSTATE, SQLERRM, detail, hint];
			RETURN NEXT;
		END
		$function$;

CREATE FUNCTION queen_proxy.send_skip(a1 text, a2 text, a3 text, a4 bigint, node integer, epoch bigint, tenant uuid, traceparent text)
 RETURNS TABLE(failure text[], c1 bigint)
 LANGUAGE plproxy
AS $function$
			CLUSTER 'queen_cluster'; RUN ON node; TARGET queen_node.call_skip;
		$function$;

CREATE FUNCTION queen_proxy.skip(node integer, text, text, text, bigint, epoch bigint DEFAULT NULL::bigint)
 RETURNS SETOF queen_proxy.skip_row
 LANGUAGE plpgsql
AS $function$
		DECLARE
			began timestamptz := clock_timestamp();
		BEGIN
			RETURN QUERY SELECT node, r.c1::bigint FROM queen_proxy.send_skip($2, $3, $4, $5,  node, epoch, queen_proxy.tenant(true), nullif(current_setting('queen.traceparent', true), '')) r
			WHERE CASE WHEN r.failure IS NULL THEN true ELSE queen_proxy.raise_failure(r.failure) END;
		EXCEPTION WHEN internal_error OR admin_shutdown OR crash_shutdown OR idle_session_timeout THEN
			PERFORM queen_proxy.raise_if_away(node, SQLSTATE, SQLERRM, began);
			RAISE;
		END
		$function$;

CREATE FUNCTION queen_cluster.skip(queue text, consumer_group text, partition text, msg_offset bigint DEFAULT NULL::bigint)
 RETURNS bigint
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
				DECLARE
					began timestamptz := clock_timestamp();
					n integer;
				BEGIN
					LOOP
						n := queen_cluster.node_of(queue, partition);
						BEGIN
							RETURN (SELECT r.result FROM queen_proxy.skip(n, $1, $2, $3, $4, queen_proxy.recall('epoch', n)) r);
						EXCEPTION
							WHEN SQLSTATE 'QN005' THEN
								PERFORM queen_proxy.await_move(began);
							WHEN sqlclient_unable_to_establish_sqlconnection THEN
								-- nothing was sent, and another node may be the right one
								IF clock_timestamp() > began + interval '30 s' THEN
									RAISE;
								END IF;
						END;
					END LOOP;
				END$function$;

CREATE OR REPLACE FUNCTION queen_cluster.list_dead(queue text, consumer_group text DEFAULT NULL::text, after_id bigint DEFAULT NULL::bigint, max_rows integer DEFAULT 100, OUT dead_id bigint, OUT partition text, OUT consumer_group text, OUT msg_offset bigint, OUT message_id uuid, OUT message jsonb, OUT payload bytea, OUT headers jsonb, OUT attempts integer, OUT error text, OUT enqueued_at timestamp with time zone, OUT dead_at timestamp with time zone, OUT timer_key text, OUT priority text)
 RETURNS SETOF record
 LANGUAGE sql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$SELECT r.dead_id * 256 + r.node, r.partition, r.consumer_group, r.msg_offset, r.message_id, r.message, r.payload, r.headers, r.attempts, r.error, r.enqueued_at, r.dead_at, r.timer_key, r.priority FROM (SELECT *, row_number() OVER (ORDER BY dead_id, node) AS n FROM queen_proxy.all_list_dead($1, $2, $3, $4 + (max_rows = 100)::integer)) r WHERE queen_proxy.is_listed(n, max_rows) ORDER BY n$function$;

CREATE OR REPLACE FUNCTION queen_cluster.list_timers(queue text, after_key text DEFAULT NULL::text, max_rows integer DEFAULT 100, OUT timer_key text, OUT partition text, OUT deliver_at timestamp with time zone, OUT retry_at timestamp with time zone, OUT message_id uuid, OUT attempts integer, OUT last_error text, OUT created_at timestamp with time zone, OUT updated_at timestamp with time zone)
 RETURNS SETOF record
 LANGUAGE sql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$SELECT r.timer_key, r.partition, r.deliver_at, r.retry_at, r.message_id, r.attempts, r.last_error, r.created_at, r.updated_at FROM (SELECT *, row_number() OVER (ORDER BY timer_key COLLATE "C") AS n FROM queen_proxy.all_list_timers($1, $2, $3 + (max_rows = 100)::integer)) r WHERE queen_proxy.is_listed(n, max_rows) ORDER BY n$function$;

CREATE OR REPLACE FUNCTION queen_cluster.list_crons(queue text, after_key text DEFAULT NULL::text, max_rows integer DEFAULT 100, OUT timer_key text, OUT cron text, OUT timezone text, OUT misfire text, OUT partition text, OUT next_at timestamp with time zone, OUT last_at timestamp with time zone, OUT message_id uuid, OUT retry_at timestamp with time zone, OUT attempts integer, OUT last_error text, OUT created_at timestamp with time zone, OUT updated_at timestamp with time zone, OUT message jsonb, OUT headers jsonb)
 RETURNS SETOF record
 LANGUAGE sql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$SELECT r.timer_key, r.cron, r.timezone, r.misfire, r.partition, r.next_at, r.last_at, r.message_id, r.retry_at, r.attempts, r.last_error, r.created_at, r.updated_at, r.message, r.headers FROM (SELECT *, row_number() OVER (ORDER BY timer_key COLLATE "C") AS n FROM queen_proxy.all_list_crons($1, $2, $3 + (max_rows = 100)::integer)) r WHERE queen_proxy.is_listed(n, max_rows) ORDER BY n$function$;

COMMENT ON FUNCTION queen_cluster.skip IS 'Calls queen.skip on the node of the partition, in a transaction of its own.';

-- Routed functions in which a null argument means "all" begin in src/filters.cpp, which refuses a null that a query left.
-- Their bodies become queen_proxy.route_NAME.
DO $install$
DECLARE
	f record;
BEGIN
	FOR f IN
		SELECT oid, proname FROM pg_proc
		WHERE pronamespace = 'queen_cluster'::regnamespace
			AND proname = ANY ('{ack, nack, purge_dead, redrive, seek, seek_to_end, seek_to_time, skip, unsubscribe}')
	LOOP
		EXECUTE regexp_replace(pg_get_functiondef(f.oid), 'queen_cluster\.', 'queen_proxy.route_');
		EXECUTE format('CREATE OR REPLACE FUNCTION queen_cluster.%s(%s) RETURNS %s LANGUAGE C AS %L, %L',
			f.proname, pg_get_function_arguments(f.oid), pg_get_function_result(f.oid), 'MODULE_PATHNAME', 'queen_cluster_check_filters');
	END LOOP;
END
$install$;

-- ---- dumps and statistics ----

-- As for queen's tables (88_all_tables.sql): a dump fails if a table was rewritten after its snapshot, and ANALYZE samples no content.
DO $$
DECLARE
	dumped text;
BEGIN
	FOR dumped IN
		SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname) FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
		WHERE e.extname = 'queen_cluster' AND c.relkind = 'r'
	LOOP
		PERFORM pg_extension_config_dump(dumped::regclass, format(
			'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
			'true', format('table %s was rewritten during the dump, as by pg_repack: dump again', dumped), dumped));
	END LOOP;
END
$$;

ALTER TABLE queen_cluster.outbox ALTER message SET STATISTICS 0, ALTER headers SET STATISTICS 0, ALTER last_error SET STATISTICS 0;

-- ALTER TYPE discards the samples that exist, and rewrites nothing.
DO $$
BEGIN
	IF EXISTS (SELECT FROM pg_stats WHERE (schemaname, tablename) = ('queen_cluster', 'outbox')) THEN
		ALTER TABLE queen_cluster.outbox ALTER message TYPE jsonb, ALTER headers TYPE jsonb, ALTER last_error TYPE text;
	END IF;
EXCEPTION WHEN feature_not_supported THEN
	RAISE WARNING 'pg_stats still shows samples of table queen_cluster.outbox' USING DETAIL = format('They could not be discarded: %s.', SQLERRM),
		HINT = 'Remove what uses the columns, run ALTER TABLE queen_cluster.outbox ALTER message TYPE jsonb, ALTER headers TYPE jsonb, ALTER last_error TYPE text, and put it back.';
END
$$;

-- This stays last.
SELECT queen_proxy.settle_rights(current_setting('queen_update.members')::oid[]);
