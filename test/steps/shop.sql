-- The application's database, which is the same in all languages.
CREATE TABLE bookings (id serial, "order" text, what text);
CREATE TABLE parts ("order" text, part text);
CREATE TABLE outages ("order" text, service text);
CREATE TABLE deployments (signal_name text);
INSERT INTO deployments VALUES ('approval');
GRANT ALL ON bookings, bookings_id_seq, parts, outages, deployments TO worker;

CREATE FUNCTION book("order" text, what text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO bookings ("order", what) VALUES ($1, $2)
$$;

CREATE FUNCTION is_charged("order" text) RETURNS boolean LANGUAGE sql AS $$
    SELECT EXISTS (SELECT FROM bookings WHERE bookings."order" = $1 AND what = 'charge')
$$;

-- Stands for a service outside the database, and returns whether that is up. The call is recorded in the server's log,
-- where no rollback undoes it. The test holds it up by taking the lock.
CREATE FUNCTION call_service("order" text, service text, detail text DEFAULT NULL) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RAISE LOG 'service call %', json_build_array($1, $2, $3);
    PERFORM pg_advisory_lock_shared(hashtext($1), hashtext($2));
    PERFORM pg_advisory_unlock_shared(hashtext($1), hashtext($2));
    RETURN NOT EXISTS (SELECT FROM outages o WHERE o."order" = $1 AND o.service = $2);
END $$;

-- Tells how many messages are unfinished in the eyes of the transaction that commits a credit.
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    PERFORM call_service(NEW."order", 'audit', (
        (SELECT count(*) FROM queen.list_jobs('credit', 'running') WHERE message::text LIKE '%' || NEW."order" || '%')
        + (SELECT lag FROM queen.list_groups('events')))::text);
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON bookings INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.what = 'credit') EXECUTE FUNCTION audit();

-- Makes the commit of a settlement fail while the service "commit" is down.
CREATE FUNCTION veto() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT call_service(NEW."order", 'commit') THEN RAISE check_violation; END IF;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER veto AFTER INSERT ON bookings INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.what = 'settle') EXECUTE FUNCTION veto();

-- A generated handler reads its statements here, and what its steps' work is to answer in this turn.
CREATE TABLE worlds ("order" text PRIMARY KEY, world jsonb);
GRANT SELECT ON worlds TO worker;

CREATE FUNCTION world_of("order" text) RETURNS text RETURN (SELECT world::text FROM worlds w WHERE w."order" = $1);

CREATE FUNCTION cancel_generated(id text) RETURNS text LANGUAGE sql AS $$ SELECT queen.cancel_job('generated', id::uuid) $$;

CREATE FUNCTION report_run("order" text, run text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RAISE LOG 'run of % %', $1, $2;
    RETURN NULL;
END $$;
