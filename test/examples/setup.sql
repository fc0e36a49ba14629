-- Added to examples/schema.sql: the order of bookings, and a way to hold up a worker in the middle of its transaction.
ALTER TABLE bookings ADD COLUMN position serial;
CREATE TABLE held (payment bigint PRIMARY KEY);

CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	WHILE EXISTS (SELECT FROM held WHERE payment = NEW.payment) LOOP
		PERFORM pg_advisory_xact_lock_shared(NEW.payment), pg_sleep(0.05); -- the lock shows in pg_locks
	END LOOP;
	RETURN NEW;
END $$;
CREATE TRIGGER hold BEFORE INSERT ON bookings FOR EACH ROW EXECUTE FUNCTION hold();

CREATE VIEW holding AS
	SELECT objid::bigint AS payment FROM pg_locks JOIN pg_database d ON d.oid = database
	WHERE locktype = 'advisory' AND classid = 0 AND objsubid = 1 AND datname = current_database();

-- No wait ends by its timeout, which would make up for a worker that is deaf to SIGTERM while it waits.
DO $$
BEGIN
	EXECUTE replace(pg_get_functiondef('queen.wait'::regproc), '00:00:30', '01:00:00');
	ASSERT pg_get_function_arguments('queen.wait'::regproc) LIKE '%01:00:00%';
END $$;
