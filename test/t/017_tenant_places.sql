-- For 017_tenant_places.pl: three tenants with queues of the same names, and probe(), which finds out whose queues the code around it reaches.
CREATE TABLE tenants (name text, tenant uuid, lease uuid, pushed uuid, message_id uuid, receipt uuid);
INSERT INTO tenants VALUES ('A', 'aaaaaaaa-aaaa-4aaa-aaaa-aaaaaaaaaaaa'), ('B', 'bbbbbbbb-bbbb-4bbb-bbbb-bbbbbbbbbbbb'), ('nil', '00000000-0000-0000-0000-000000000000');
CREATE ROLE ta LOGIN;
CREATE ROLE tb LOGIN;
CREATE ROLE tnil LOGIN;
CREATE ROLE api LOGIN;
CREATE ROLE dba LOGIN SUPERUSER;
ALTER ROLE ta SET queen.tenant = 'aaaaaaaa-aaaa-4aaa-aaaa-aaaaaaaaaaaa';
ALTER ROLE tb SET queen.tenant = 'bbbbbbbb-bbbb-4bbb-bbbb-bbbbbbbbbbbb';
GRANT SET ON PARAMETER queen.tenant TO api;
-- for REFRESH, REINDEX and SET ROLE
GRANT ta TO tb, tnil, api;
SELECT queen.grant_admin('ta');
GRANT ALL ON SCHEMA public TO PUBLIC;

-- Messages and some names say whose they are ("of A"). Counts and times differ, too.
DO $$
DECLARE
	t record;
BEGIN
	FOR t IN SELECT tenant, 'of ' || name AS mark, row_number() OVER () AS n FROM tenants LOOP
		PERFORM set_config('queen.tenant', t.tenant::text, false);
		PERFORM queen.create_queue(t.mark), queen.create_queue('paused'), queen.pause('paused'), queen.create_queue('pushed'),
			queen.create_queue('shared', 'log', '{"retry_delay": 0, "max_deliveries": 100, "lease_time": "1 h"}'),
			queen.create_queue('jobs', 'work', '{"retry_delay": 0, "max_delivery_attempts": 100}');
		PERFORM queen.subscribe('shared', g) FROM unnest(ARRAY['g', 'default', t.mark]) g;
		PERFORM queen.push('shared', to_jsonb(t.mark)), queen.enqueue('jobs', to_jsonb(t.mark)) FROM generate_series(1, 5 + t.n);
		PERFORM queen.schedule('shared', 'key' || i, to_jsonb(t.mark), now() - t.n * interval '1 h') FROM generate_series(1, t.n) i;
		PERFORM queen.schedule_cron('shared', 'key1', '@hourly', to_jsonb(t.mark));
		COMMIT;
		PERFORM queen.nack(m.lease, dead => true) FROM queen.pop('shared', t.mark) m;
		UPDATE tenants SET (lease, pushed) = (SELECT m.lease, m.message_id FROM queen.pop('shared', 'g') m),
			(message_id, receipt) = (SELECT d.message_id, d.receipt FROM queen.dequeue('jobs', visibility => '1 h') d)
		WHERE tenant = t.tenant;
		PERFORM queen.push('shared', to_jsonb(t.mark), t.mark);
		COMMIT;
	END LOOP;
END
$$;

CREATE FUNCTION argument(name text, routine text, t tenants) RETURNS text RETURN
	CASE name
		WHEN 'queue' THEN CASE WHEN routine ~ '^(enqueue|dequeue|count_messages)' THEN 'jobs' WHEN routine ~ '^push' THEN 'pushed'
			WHEN routine = 'resume' THEN 'paused' WHEN routine = 'create_queue' THEN 'new' ELSE 'shared' END
		WHEN 'consumer_group' THEN CASE routine WHEN 'subscribe' THEN 'new' ELSE 'g' END
		WHEN 'message' THEN '1'
		WHEN 'messages' THEN '[1]'
		WHEN 'payload' THEN 'x'
		WHEN 'options' THEN '{"dead_retention": 1}'
		WHEN 'timer_key' THEN 'key1'
		WHEN 'prefix' THEN 'k'
		WHEN 'cron' THEN '@daily'
		WHEN 'msg_offset' THEN '0'
		WHEN 'at' THEN 'yesterday'
		WHEN 'visibility' THEN '1 h'
		WHEN 'lease' THEN t.lease::text
		WHEN 'leases' THEN ARRAY[t.lease]::text
		WHEN 'message_id' THEN CASE routine WHEN 'find' THEN t.pushed ELSE t.message_id END::text
		WHEN 'message_ids' THEN ARRAY[t.message_id]::text
		WHEN 'receipt' THEN t.receipt::text
		WHEN 'receipts' THEN ARRAY[t.receipt]::text
	END;

-- A call of each routine that a role can be granted; if it takes ids, one with those of each tenant.
CREATE TABLE calls AS
SELECT DISTINCT p.proname::text AS routine,
	format(CASE p.prokind WHEN 'p' THEN 'CALL queen.%I(%s)' ELSE 'SELECT string_agg(r::text, '' '') FROM queen.%I(%s) r' END, p.proname,
		concat_ws(', ', string_agg(quote_nullable(argument(a.name, p.proname, t)), ', ' ORDER BY a.i) FILTER (WHERE a.i > 0),
			CASE p.proname WHEN 'schedule' THEN 'delay => ''1 h''' END)) AS call
FROM tenants t, pg_proc p LEFT JOIN LATERAL unnest(p.proargnames) WITH ORDINALITY a (name, i) ON a.i <= p.pronargs - p.pronargdefaults
WHERE p.pronamespace = 'queen'::regnamespace AND has_function_privilege('ta', p.oid, 'EXECUTE')
GROUP BY t.name, p.oid;

-- Results that carry no mark are recognized by what each tenant gets itself.
CREATE TABLE results (name text, call text, result text);
DO $$
DECLARE
	c record;
	result text;
BEGIN
	FOR c IN SELECT * FROM tenants, calls WHERE routine IN ('count_messages', 'count_timers', 'list_timers', 'next_timer', 'notify_channel') LOOP
		PERFORM set_config('queen.tenant', c.tenant::text, false);
		EXECUTE c.call INTO result;
		INSERT INTO results VALUES (c.name, c.call, result);
	END LOOP;
END
$$;
GRANT SELECT ON tenants, calls, results TO PUBLIC;

-- A checksum of each tenant's rows.
CREATE FUNCTION state() RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	RETURN (SELECT jsonb_object_agg(tenant, sum) FROM (SELECT tenant, sum(hashtid(ctid)) FROM (
		SELECT tenant, ctid FROM queen.queues
		UNION ALL SELECT q.tenant, g.ctid FROM queen.log_groups g JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT q.tenant, c.ctid FROM queen.log_cursors c JOIN queen.log_groups USING (group_id) JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT q.tenant, m.ctid FROM queen.messages m JOIN queen.queues q USING (log_id)
		UNION ALL SELECT tenant, ctid FROM queen.dead_letters
		UNION ALL SELECT tenant, ctid FROM queen.log_timers
		UNION ALL SELECT tenant, ctid FROM queen.log_timer_rules) r GROUP BY tenant) s);
END
$$;

-- Makes all calls and logs "routine:tenant" for each tenant that one has changed, read, or named in an error. Calls are rolled back, except
-- pushes, which write nothing before the commit: they go to a partition named after the probe. Does nothing until test.probe is set.
CREATE FUNCTION probe() RETURNS boolean LANGUAGE plpgsql SET search_path = public AS $$
DECLARE
	label text := current_setting('test.probe', true);
	before jsonb := state();
	after jsonb;
	c record;
	said text;
	detail text;
	hint text;
	reached text[];
BEGIN
	IF coalesce(label, '') = '' THEN
		RETURN true;
	END IF;
	-- hotlist_reseed first: after a restart hotlist_candidates has nothing to show without it
	FOR c IN SELECT * FROM calls ORDER BY routine DESC LOOP
		after := before;
		BEGIN
			IF c.routine ~ '^push' THEN
				EXECUTE replace(c.call, ') r', format(', partition => %L) r', label || ' ' || c.routine));
				CONTINUE;
			END IF;
			EXECUTE c.call INTO said;
			after := state();
			RAISE '%', said;
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS said = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
		END;
		reached := reached || ARRAY(SELECT c.routine || ':' || name FROM tenants t
			WHERE before -> tenant::text IS DISTINCT FROM after -> tenant::text OR concat(said, detail, hint) ~ format('of %s|%s', name, tenant)
				OR (name, c.call, said) IN (TABLE results));
	END LOOP;
	RAISE LOG 'probe % reached [%]', label, array_to_string(reached, ' ');
	RETURN true;
END
$$;

-- The places. All belong to ta.
CREATE TABLE customers (id int PRIMARY KEY);
ALTER TABLE customers OWNER TO tb;
GRANT ALL ON customers TO PUBLIC;
SET ROLE ta;
CREATE FUNCTION definer() RETURNS boolean SECURITY DEFINER RETURN probe();
CREATE FUNCTION immutable(int) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN public.probe(); END';
CREATE FUNCTION on_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM probe(); RETURN OLD; END';
CREATE FUNCTION on_row_definer() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN PERFORM probe(); RETURN OLD; END';
CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM probe(); END';
CREATE FUNCTION on_ddl_definer() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN PERFORM probe(); END';
CREATE VIEW plain AS SELECT probe();
CREATE MATERIALIZED VIEW materialized AS SELECT probe();
CREATE TABLE indexed AS SELECT 1 AS id;
CREATE INDEX ON indexed (immutable(id));
CREATE TABLE inserted (id int);
CREATE INDEX ON inserted (immutable(id));
CREATE TABLE secured AS SELECT 1 AS id;
ALTER TABLE secured ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY probe ON secured USING (probe());
CREATE TABLE triggered (id int);
CREATE TRIGGER invoker AFTER INSERT ON triggered FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION on_row();
CREATE CONSTRAINT TRIGGER definer AFTER INSERT ON triggered INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id = 2) EXECUTE FUNCTION on_row_definer();
CREATE TABLE cascaded (id int REFERENCES customers ON DELETE CASCADE);
CREATE TRIGGER before BEFORE DELETE ON cascaded FOR EACH ROW WHEN (OLD.id = 1) EXECUTE FUNCTION on_row();
CREATE TRIGGER after AFTER DELETE ON cascaded FOR EACH ROW WHEN (OLD.id = 2) EXECUTE FUNCTION on_row();
-- a superuser bypasses policies, except through the view of another role
CREATE VIEW secured_rows AS TABLE secured;
RESET ROLE;
CREATE EVENT TRIGGER invoker ON ddl_command_start WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION on_ddl();
CREATE EVENT TRIGGER definer ON ddl_command_start WHEN TAG IN ('DROP VIEW') EXECUTE FUNCTION on_ddl_definer();
