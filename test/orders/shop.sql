-- The application's side of the guide's order. Its functions in all languages call act().

CREATE TABLE orders (
	id int PRIMARY KEY,
	job_id uuid,
	holds_reminder boolean NOT NULL DEFAULT false	-- its reminder fails meanwhile
);
INSERT INTO orders VALUES (17), (18), (19);

CREATE TABLE order_events (id serial, order_id int, step text);

-- How the first calls of a step end. A sequence counts them, since it outlasts a rollback.
CREATE TABLE troubles (order_id int, step text, outcomes text[], calls regclass, PRIMARY KEY (order_id, step));

-- Returns "ok", "error", "declined" or "out of stock". `status` is the payment service's answer, if the step has called it.
-- It writes its event in any case, so a failure has to be rolled back. The server's log keeps the calls that are rolled back, too.
CREATE FUNCTION act(id int, step text, key uuid DEFAULT NULL, status int DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	outcome text := coalesce(
		CASE status WHEN 200 THEN 'ok' WHEN 402 THEN 'declined' WHEN 503 THEN 'error' END,
		(SELECT 'error' FROM orders o WHERE o.id = act.id AND holds_reminder AND step = 'remind'),
		(SELECT outcomes[n] FROM troubles t, nextval(calls) n WHERE (order_id, t.step) = (act.id, act.step)),
		'ok');
BEGIN
	RAISE LOG 'shop: %', json_build_array(id, step, outcome, key, pg_current_xact_id(), current_setting('application_name'));
	INSERT INTO order_events (order_id, step) VALUES (id, step);
	PERFORM pg_advisory_lock_shared(1), pg_advisory_unlock_shared(1);	-- a gate, at which the test can hold the step
	RETURN outcome;
END $$;

CREATE FUNCTION events(id int) RETURNS text[]
	RETURN array(SELECT step FROM order_events e WHERE order_id = events.id ORDER BY e.id);
CREATE FUNCTION shipped(id int) RETURNS boolean RETURN array_remove(events(id), 'fraud') = '{charge,ship}';
CREATE FUNCTION refunded(id int) RETURNS boolean RETURN events(id) = '{charge,fraud,refund}';

-- The shop of the SQL handler. Two constraints stand in for the payment service's 402 and 503.
CREATE TABLE charges (
	outcome text CONSTRAINT credit_limit CHECK (outcome <> 'declined') CONSTRAINT service_is_up CHECK (outcome <> 'error')
);
CREATE FUNCTION insist(outcome text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	CASE outcome
		WHEN 'out of stock' THEN RAISE check_violation USING MESSAGE = outcome;
		WHEN 'error' THEN RAISE 'a passing error';
		ELSE NULL;
	END CASE;
END $$;
CREATE FUNCTION charge(id int, key uuid) RETURNS void LANGUAGE sql AS $$ INSERT INTO charges VALUES (act(id, 'charge', key)) $$;
CREATE FUNCTION invoice(id int) RETURNS void RETURN insist(act(id, 'invoice'));
CREATE FUNCTION check_fraud(id int) RETURNS void RETURN insist(act(id, 'fraud'));
CREATE FUNCTION remind(id int) RETURNS void RETURN insist(act(id, 'remind'));
CREATE FUNCTION ship(id int) RETURNS void RETURN insist(act(id, 'ship'));
CREATE FUNCTION refund(id int, key uuid) RETURNS void RETURN insist(act(id, 'refund', key));
