-- Cancels the orders' jobs. day.py fills in the queue, and the expression that finds the order in a job.

CREATE EXTENSION dblink;

-- The orders that are to be cancelled. `step` cancels its order while it runs, and `answer` is that of cancel_job.
CREATE TABLE cancellations (order_id int PRIMARY KEY, step text, answer text);

CREATE FUNCTION cancel(id int, states text DEFAULT 'scheduled, ready, running, retrying, waiting') RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE cancellations SET answer = queen.cancel_job(queue, message_id)
	FROM queen.list_jobs('{queue}', states, max_rows => 10000)
	WHERE order_id = id AND ({order})::int = id AND answer IS NULL;
	IF FOUND THEN
		RAISE LOG 'shop: %', json_build_array(id, 'cancel', 'ok', NULL, pg_current_xact_id(), 'test');
	END IF;
END $$;

-- The step has written, and waits while another session cancels its job and commits.
CREATE FUNCTION cancel_in_step() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	PERFORM FROM cancellations WHERE (order_id, step) = (NEW.order_id, NEW.step) AND answer IS NULL;
	IF FOUND THEN
		PERFORM dblink_exec(
			format('dbname=app user=%s host=%s port=%s', current_user, current_setting('unix_socket_directories'), current_setting('port')),
			format('DO $do$ BEGIN PERFORM cancel(%s); END $do$', NEW.order_id));
	END IF;
	RETURN NULL;
END $$;
CREATE TRIGGER cancel_in_step AFTER INSERT ON order_events FOR EACH ROW EXECUTE FUNCTION cancel_in_step();
