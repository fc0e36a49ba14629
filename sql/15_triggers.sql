-- When a restore or a superuser writes to the tables, what the server has cached about them may become
-- stale. The code itself writes without SQL and fires none of these.

CREATE FUNCTION queen_internal.loaded()
RETURNS trigger LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_loaded';
COMMENT ON FUNCTION queen_internal.loaded() IS
'Trigger of the extension''s tables: makes the server forget what it remembers of them when SQL writes them, as pg_restore does.';

-- Not for DELETE and TRUNCATE of segments: offsets go on behind what was there, and so behind all cursors.
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE ON queen.log_segments FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE ON queen.log_starts FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.queues FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.log_partitions FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.log_groups FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.log_cursors FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.log_txns FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.job_keys FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT ON queen.log_timers FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE ON queen.messages FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
-- sets expires_by_id to null, so that the new expiry is found
CREATE TRIGGER expiry_changed BEFORE UPDATE ON queen.messages FOR EACH ROW
	WHEN (NEW.expires_by_id IS NOT NULL AND (NEW.expires_at <> OLD.expires_at OR NEW.message_id <> OLD.message_id)) EXECUTE FUNCTION queen_internal.loaded();
ALTER TABLE queen.messages ENABLE ALWAYS TRIGGER expiry_changed;

CREATE FUNCTION queen_internal.counted()
RETURNS trigger LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_counted';
COMMENT ON FUNCTION queen_internal.counted() IS
'Trigger of queen.messages: counts what SQL does to messages of work queues, when the transaction commits. Changes that a replica applies are counted row by row.';

CREATE TRIGGER counted_insert AFTER INSERT ON queen.messages REFERENCING NEW TABLE AS added
	FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.counted();
CREATE TRIGGER counted_update AFTER UPDATE ON queen.messages REFERENCING OLD TABLE AS was NEW TABLE AS added
	FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.counted();
CREATE TRIGGER counted_delete AFTER DELETE ON queen.messages REFERENCING OLD TABLE AS was
	FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.counted();
CREATE TRIGGER counted_truncate AFTER TRUNCATE ON queen.messages FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.counted();
ALTER TABLE queen.messages ENABLE ALWAYS TRIGGER counted_truncate;
-- where session_replication_role is replica, this one in the place of the three: an apply worker fires none for statements
CREATE TRIGGER counted_row AFTER INSERT OR UPDATE OR DELETE ON queen.messages FOR EACH ROW EXECUTE FUNCTION queen_internal.counted();
ALTER TABLE queen.messages ENABLE REPLICA TRIGGER counted_row;

-- also where session_replication_role keeps other triggers from running
ALTER TABLE queen.log_segments ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.log_starts ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.queues ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.log_partitions ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.log_groups ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.log_cursors ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.messages ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.log_txns ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.job_keys ENABLE ALWAYS TRIGGER loaded;
ALTER TABLE queen.log_timers ENABLE ALWAYS TRIGGER loaded;

-- Another server's queues have ids and names of their own: a row of theirs that met one of this server's would stop the subscription, with all other
-- tables in it. A subscription to single tables, without those of counts, is meant. Tables that are being copied keep their row, which knows of a slot
-- on the publisher.
CREATE FUNCTION queen_internal.leave_subscription()
RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	subscriptions text;
BEGIN
	WITH left_out AS (
		DELETE FROM pg_subscription_rel r USING pg_class c
		WHERE c.oid = r.srrelid AND c.relnamespace = 'queen'::regnamespace AND r.srsubstate IN ('i', 'r')
			AND r.srsubid IN (SELECT a.srsubid FROM pg_subscription_rel a WHERE a.srrelid = 'queen.queue_priority_shards'::regclass)
		RETURNING r.srsubid)
	SELECT string_agg(DISTINCT quote_ident(s.subname), ', ') INTO subscriptions FROM left_out l JOIN pg_subscription s ON s.oid = l.srsubid;
	IF subscriptions IS NOT NULL THEN
		RAISE NOTICE 'the tables of extension queen are left out of subscription %', subscriptions
			USING HINT = 'To move queues to this server, restore a dump of schema queen.';
	END IF;
END
$$;
COMMENT ON FUNCTION queen_internal.leave_subscription() IS
'Event trigger: takes the extension''s tables out of subscriptions to all of them that are created or altered.';
CREATE EVENT TRIGGER queen_leave_subscription ON ddl_command_end WHEN TAG IN ('CREATE SUBSCRIPTION', 'ALTER SUBSCRIPTION')
	EXECUTE FUNCTION queen_internal.leave_subscription();

-- The publisher's side of it. src/admin/statements.cpp warns of publications that are created later.
DO $$
DECLARE
	publication name;
BEGIN
	FOR publication IN
		SELECT pubname FROM pg_publication WHERE puballtables OR oid IN (SELECT pnpubid FROM pg_publication_namespace WHERE pnnspid = 'queen'::regnamespace) ORDER BY 1
	LOOP
		RAISE WARNING 'publication "%" includes the tables of queen', publication
			USING DETAIL = 'A subscriber that lacks them stops for all tables at the first message, and its slot retains WAL.',
				HINT = 'Create the extension on each subscriber, or publish only your own tables or schemas.';
	END LOOP;
END
$$;
