-- The shop's SQL handlers.
CREATE SCHEMA handlers;
GRANT USAGE ON SCHEMA handlers TO worker;
SELECT queen.grant_handlers('worker');

CREATE FUNCTION call("order" text, service text, detail text DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT call_service("order", service, detail) THEN RAISE '% is down', service USING ERRCODE = 'SH001'; END IF;
END $$;

CREATE FUNCTION act(job queen.delivery, what text, step text DEFAULT NULL) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    step := coalesce(step, what);
    IF NOT queen.save_step(job.message_id, job.receipt, step) THEN RETURN false; END IF;
    PERFORM book(job.message ->> 0, what);
    PERFORM call(job.message ->> 0, what, queen.step_key(queen.idempotency_key(job.message_id, job.headers), step)::text);
    RETURN true;
END $$;

CREATE FUNCTION cool_off(job queen.delivery) RETURNS text
RETURN (queen.await_step(job.message_id, job.receipt, 'cooling off', '1 day', '{"sleep": true}')).outcome;

CREATE FUNCTION handlers.credit(message jsonb) RETURNS void LANGUAGE sql AS $$
    SELECT book(message ->> 0, 'credit');
    SELECT call(message ->> 0, 'receipt');
$$;

CREATE FUNCTION handlers.checkout(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM act(job, 'charge');
    PERFORM act(job, 'ship');
END $$;

CREATE FUNCTION handlers.wait_in_step(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF queen.save_step(job.message_id, job.receipt, 'charge') THEN
        PERFORM book(job.message ->> 0, 'charge');
        PERFORM cool_off(job);
        PERFORM book(job.message ->> 0, 'receipt');
    END IF;
END $$;

CREATE FUNCTION handlers.caught_wait(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM cool_off(job);
    PERFORM act(job, 'ship');
END $$;

CREATE FUNCTION handlers.guard_clause(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF is_charged(job.message ->> 0) THEN RETURN; END IF;
    PERFORM act(job, 'charge');
    IF (queen.await_step(job.message_id, job.receipt, 'approval')).outcome = 'signalled' THEN PERFORM act(job, 'ship'); END IF;
END $$;

CREATE FUNCTION handlers.result_types(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    made jsonb := jsonb_build_array(clock_timestamp(), 9.90, gen_random_uuid());
BEGIN
    IF queen.save_step(job.message_id, job.receipt, 'quote', made) THEN PERFORM call(job.message ->> 0, 'made', made::text); END IF;
    PERFORM call(job.message ->> 0, 'seen', (queen.await_step(job.message_id, job.receipt, 'quote')).result::text);
    PERFORM cool_off(job);
END $$;

CREATE FUNCTION handlers.compensation(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM act(job, 'charge');
    BEGIN
        PERFORM act(job, 'ship');
    EXCEPTION WHEN SQLSTATE 'SH001' THEN
        PERFORM act(job, 'refund');
    END;
    PERFORM cool_off(job);
END $$;

CREATE FUNCTION handlers.three_tries(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    FOR n IN 1..3 LOOP
        BEGIN
            PERFORM act(job, 'ship');
            RETURN;
        EXCEPTION WHEN SQLSTATE 'SH001' THEN
            CONTINUE;
        END;
    END LOOP;
    PERFORM act(job, 'refund');
    PERFORM cool_off(job);
END $$;

CREATE FUNCTION handlers.alerting(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM act(job, 'ship');
EXCEPTION WHEN SQLSTATE 'SH001' THEN
    PERFORM act(job, 'alert');
    IF cool_off(job) = 'timed_out' THEN RAISE; END IF;
END $$;

CREATE FUNCTION act_with(job queen.delivery, what text, options jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    answer text := queen.begin_step(job.message_id, job.receipt, what, options);
BEGIN
    IF answer IN ('begun', 'last_attempt') THEN PERFORM act(job, what); END IF;
    RETURN answer;
END $$;

-- Returns whether it has met a cancellation.
CREATE FUNCTION handlers.no_cleanup(job queen.delivery) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    cancellable jsonb := '{"cancellable": true}';
    answer text := act_with(job, 'charge', cancellable);
BEGIN
    IF answer IN ('begun', 'saved') THEN
        answer := (queen.await_step(job.message_id, job.receipt, 'approval', NULL, cancellable)).outcome;
    END IF;
    IF answer = 'signalled' THEN answer := act_with(job, 'ship', cancellable); END IF;
    RETURN answer = 'cancelled';
END $$;

CREATE FUNCTION handlers.cleanup(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF handlers.no_cleanup(job) THEN PERFORM act(job, 'refund'); END IF;
END $$;

CREATE FUNCTION handlers.hasty(job queen.delivery) RETURNS text RETURN act_with(job, 'charge', '{"time_limit": "200 ms"}');

CREATE FUNCTION handlers.single_charge(job queen.delivery) RETURNS text RETURN act_with(job, 'charge', '{"max_attempts": 1}');

-- An error rolls back the whole call, so each page gets a call of its own.
CREATE FUNCTION handlers.pages(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    FOR page IN 0..5 LOOP
        IF act(job, 'page ' || page) THEN
            PERFORM queen.postpone(job.message_id, job.receipt, '0');
            RETURN;
        END IF;
    END LOOP;
END $$;

CREATE FUNCTION handlers.branches(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    branch record;
    waits jsonb := '[]';
BEGIN
    FOR branch IN SELECT * FROM (VALUES ('approval', 'ship', NULL), ('payment', 'receipt', NULL), ('patience', 'remind', '200 ms'))
        AS it (step, what, timeout)
    LOOP
        IF (queen.await_step(job.message_id, job.receipt, branch.step, NULL, '{"wait": false}')).outcome IN ('absent', 'pending') THEN
            waits := waits || jsonb_build_object('step', branch.step, 'timeout', branch.timeout, 'sleep', branch.timeout IS NOT NULL);
        ELSE
            PERFORM act(job, branch.what);
        END IF;
    END LOOP;
    IF waits = '[]' THEN RETURN; END IF;
    IF (queen.await_step(job.message_id, job.receipt, waits -> 0 ->> 'step', (waits -> 0 ->> 'timeout')::interval,
                         jsonb_build_object('sleep', waits -> 0 -> 'sleep', 'also', waits - 0))).outcome <> 'waiting' THEN
        PERFORM queen.postpone(job.message_id, job.receipt, '0');
    END IF;
END $$;

CREATE FUNCTION handlers.reminder(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    FOR round IN 1..10 LOOP
        CASE (queen.await_step(job.message_id, job.receipt, 'approval', '1 day', jsonb_build_object('round', round))).outcome
            WHEN 'signalled' THEN EXIT;
            WHEN 'timed_out' THEN PERFORM act(job, 'remind', 'remind ' || round);
            ELSE RETURN;
        END CASE;
    END LOOP;
    PERFORM act(job, 'ship');
END $$;

CREATE FUNCTION handlers.two_items(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    item record;
BEGIN
    item := queen.await_step(job.message_id, job.receipt, 'item');
    IF item.outcome <> 'signalled' THEN RETURN; END IF;
    PERFORM act(job, item.result ->> 0, 'first');
    IF cool_off(job) <> 'timed_out' THEN RETURN; END IF;
    item := queen.await_step(job.message_id, job.receipt, 'item', NULL, '{"round": 2}');
    IF item.outcome = 'signalled' THEN PERFORM act(job, item.result ->> 0, 'second'); END IF;
END $$;

CREATE FUNCTION handlers.approval(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    answer record := queen.await_step(job.message_id, job.receipt, (TABLE deployments));
BEGIN
    IF answer.outcome = 'signalled' THEN PERFORM act(job, concat('approved: ', answer.result)); END IF;
END $$;

CREATE FUNCTION handlers.split(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    children record;
BEGIN
    PERFORM queen.enqueue_children(job.message_id, job.receipt, 'parts',
        (SELECT coalesce(jsonb_agg(jsonb_build_object('queue', 'part', 'message', part)), '[]') FROM parts WHERE "order" = job.message ->> 0));
    children := queen.await_step(job.message_id, job.receipt, 'parts');
    IF children.outcome = 'ended' THEN
        PERFORM act(job, format('%s of %s parts', children.result -> 'completed', children.result -> 'total'));
    END IF;
END $$;

CREATE FUNCTION handlers.part(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF call_service(job.message ->> 0, 'part') THEN
        PERFORM book(job.message ->> 0, 'part');
    ELSE
        PERFORM queen.fail(job.message_id, job.receipt, 'a bad part');
    END IF;
END $$;

CREATE FUNCTION handlers.settle(job queen.delivery) RETURNS void LANGUAGE sql AS $$
    SELECT book(job.message ->> 0, 'settle'), queen.complete(job.message_id, job.receipt);
$$;

CREATE FUNCTION handlers.webhook(event jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    value jsonb := nullif(event -> 'value', 'null');
    options jsonb := jsonb_strip_nulls(jsonb_build_object('keep', event -> 'keep', 'missing_ok', nullif(event -> 'missing_ok', 'false')));
BEGIN
    RETURN CASE WHEN event ->> 'key' IS NULL THEN queen.signal_job(event ->> 'queue', (event ->> 'id')::uuid, event ->> 'name', value, options)
        ELSE queen.signal_by_key(event ->> 'queue', event ->> 'key', event ->> 'name', value, options) END;
EXCEPTION WHEN undefined_object THEN
    RETURN 'refused';
END $$;

CREATE FUNCTION handlers.forget(message jsonb) RETURNS integer
RETURN queen.forget_failure(message ->> 0, (message ->> 1)::uuid, message ->> 2);

CREATE FUNCTION handlers.count_steps(message jsonb) RETURNS bigint
RETURN (SELECT count(*) FROM queen.list_steps(message ->> 0, (message ->> 1)::uuid));

CREATE FUNCTION handlers.place_order(message jsonb) RETURNS uuid
RETURN queen.enqueue('approval', message, dedup_key => message ->> 0);

CREATE FUNCTION handlers.place_flow(message jsonb) RETURNS bigint
RETURN (SELECT count(*) FROM queen.enqueue_flow(jsonb_build_array(
    jsonb_build_object('queue', 'part', 'message', message, 'name', 'part'),
    jsonb_build_object('queue', 'checkout', 'message', message, 'needs', '["part"]'::jsonb, 'dedup_key', message))));

SELECT queen.declare_handler(proname, oid, options => '{"role": "worker"}')
FROM pg_proc WHERE pronamespace = 'handlers'::regnamespace;
SELECT queen.declare_handler('events', 'handlers.credit(jsonb)', 'billing', '{"role": "worker"}');
