-- Runs a generated handler. Each function takes the state of the run, and returns it changed.
CREATE TYPE run AS (
    job queen.delivery, world jsonb, seen jsonb, ran text[], waits text[],
    blocks integer, has_reported boolean,
    leaving text    -- 'return' or 'cancelled'; an exception would undo the steps
);

CREATE FUNCTION report(r run) RETURNS text
RETURN CASE WHEN NOT r.has_reported THEN
    report_run((r).job.message ->> 0, jsonb_build_object('turn', r.world -> 'turn', 'seen', r.seen, 'ran', r.ran)::text) END;

CREATE FUNCTION see(INOUT r run, what jsonb) LANGUAGE plpgsql AS $$
BEGIN
    IF r.leaving IS NOT NULL THEN RETURN; END IF;
    r.seen := r.seen || jsonb_build_array(what);
    IF to_jsonb(jsonb_array_length(r.seen)) = r.world -> 'stop' THEN
        PERFORM queen.postpone((r.job).message_id, (r.job).receipt, '1 hour');
        r.leaving := 'return';
    END IF;
END $$;

CREATE FUNCTION heed(INOUT r run, outcome text) LANGUAGE plpgsql AS $$
BEGIN
    r.leaving := CASE WHEN outcome IN ('waiting', 'lost') THEN 'return' WHEN outcome = 'cancelled' THEN outcome END;
END $$;

-- The status is in the name of the error's constraint or, if it is hidden, only in a variable.
CREATE FUNCTION try_step(INOUT r run, it jsonb, OUT value jsonb, OUT status text) LANGUAGE plpgsql AS $$
DECLARE
    job queen.delivery := r.job;
    name text := it ->> 'name';
    answer jsonb := coalesce(r.world -> 'answers' -> name -> cardinality(array_positions(r.ran, name)), '{"value": "unexpected"}');
    options jsonb := jsonb_strip_nulls(jsonb_build_object('cancellable', nullif(r.blocks > 0, false), 'max_attempts', it -> 'attempts'));
    begun text := CASE WHEN options <> '{}' THEN queen.begin_step(job.message_id, job.receipt, name, options) END;
    is_new boolean;
BEGIN
    r := heed(r, coalesce(begun, 'begun'));
    IF r.leaving IS NOT NULL THEN RETURN; END IF;
    BEGIN
        -- A step is saved ahead of its work, or it is looked up first and saved afterwards.
        is_new := CASE WHEN it -> 'atomic' = 'true' THEN queen.save_step(job.message_id, job.receipt, name, answer -> 'value')
            ELSE (queen.await_step(job.message_id, job.receipt, name, NULL, '{"wait": false}')).outcome = 'absent' END;
        IF is_new THEN
            r.ran := r.ran || name;
            PERFORM book(job.message ->> 0, name);
            status := answer ->> 'error';
            IF status = 'outage' THEN
                PERFORM report(r);
                RAISE 'an outage';
            ELSIF status IS NOT NULL THEN
                RAISE check_violation USING MESSAGE = 'declined', CONSTRAINT = status;
            END IF;
            IF it -> 'atomic' <> 'true' THEN PERFORM queen.save_step(job.message_id, job.receipt, name, answer -> 'value'); END IF;
        END IF;
        value := (queen.await_step(job.message_id, job.receipt, name, NULL, '{"wait": false}')).result;
    EXCEPTION WHEN check_violation THEN
        -- Before the last attempt, the server must fail the call although this catches the error.
        IF it -> 'branches' = 'null' OR (is_new AND options ? 'max_attempts' AND begun = 'begun') THEN
            PERFORM report(r);
            r.has_reported := true;
        END IF;
        IF it -> 'branches' = 'null' THEN RAISE; END IF;
        IF it -> 'hidden' <> 'true' THEN GET STACKED DIAGNOSTICS status = CONSTRAINT_NAME; END IF;
        status := CASE status WHEN '402' THEN status ELSE 'other' END;
    END;
END $$;

CREATE FUNCTION op_step(r run, it jsonb) RETURNS run LANGUAGE plpgsql AS $$
DECLARE
    tried record;
BEGIN
    FOR n IN 1..(it -> 'tries')::int LOOP
        tried := try_step(r, it);
        r := tried.r;
        IF r.leaving = 'cancelled' AND it -> 'catches_cancelled' = 'true' THEN
            r.leaving := NULL;
            tried.status := 'other';
        END IF;
        IF tried.status IS NULL THEN RETURN see(r, jsonb_build_array(it -> 'name', tried.value)); END IF;
    END LOOP;
    RETURN interpret(see(r, jsonb_build_array(it -> 'name', 'failed', tried.status)), it -> 'branches' -> tried.status);
END $$;

CREATE FUNCTION do_or_replace(INOUT r run, names jsonb, OUT results jsonb) LANGUAGE plpgsql AS $$
DECLARE
    name text;
    tried record;
BEGIN
    results := '[]';
    FOR name IN SELECT jsonb_array_elements_text(names) LOOP
        FOR n IN 1..2 LOOP
            tried := try_step(r, jsonb_build_object('name', name, 'atomic', true, 'hidden', false));
            r := tried.r;
            EXIT WHEN tried.status IS NULL;
            name := 'instead of ' || name;
        END LOOP;
        EXIT WHEN r.leaving IS NOT NULL;
        results := results || jsonb_build_array(jsonb_build_array(name, tried.value));
    END LOOP;
END $$;

CREATE FUNCTION op_nested(r run, it jsonb) RETURNS run LANGUAGE plpgsql AS $$
DECLARE
    job queen.delivery := r.job;
    name text := it ->> 'name';
    blocks integer := r.blocks;
    answer jsonb := r.world -> 'answers' -> name -> 0;
    done record;
BEGIN
    IF r.blocks > 0 THEN r := heed(r, queen.begin_step(job.message_id, job.receipt, name, '{"cancellable": true}')); END IF;
    IF r.leaving IS NOT NULL THEN RETURN r; END IF;
    IF (queen.await_step(job.message_id, job.receipt, name, NULL, '{"wait": false}')).outcome = 'absent' THEN
        r.blocks := 0;
        done := do_or_replace(r, it -> 'names');
        r := done.r;
        r.blocks := blocks;
        r.ran := r.ran || name;
        PERFORM book(job.message ->> 0, name);
        IF answer ? 'error' THEN
            PERFORM report(r);
            RAISE 'an outage';
        END IF;
        PERFORM queen.save_step(job.message_id, job.receipt, name, jsonb_build_array(done.results, answer -> 'value'));
    END IF;
    RETURN see(r, jsonb_build_array(name, (queen.await_step(job.message_id, job.receipt, name, NULL, '{"wait": false}')).result));
END $$;

CREATE FUNCTION op_wait(r run, it jsonb) RETURNS run LANGUAGE plpgsql AS $$
DECLARE
    job queen.delivery := r.job;
    name text := it ->> 'name';
    options jsonb := CASE WHEN r.blocks > 0 THEN '{"cancellable": true}' ELSE '{}' END;
    answer record;
BEGIN
    IF it ->> 'op' = 'children' THEN
        PERFORM queen.enqueue_children(job.message_id, job.receipt, name,
            (SELECT jsonb_agg('{"queue": "pieces", "message": 0}'::jsonb) FROM generate_series(1, (it -> 'count')::int)),
            options || jsonb_build_object('on_failure', it -> 'on_failure'));
    END IF;
    r.waits := r.waits || name;
    answer := queen.await_step(job.message_id, job.receipt, name, '1 day',
        options || jsonb_build_object('sleep', it ->> 'op' = 'sleep', 'round', cardinality(array_positions(r.waits, name))));
    RETURN see(heed(r, answer.outcome), CASE it ->> 'op'
        WHEN 'sleep' THEN jsonb_build_array(name)
        WHEN 'signal' THEN jsonb_build_array(name, answer.result)
        ELSE (SELECT jsonb_build_array(name, jsonb_agg(jsonb_build_array(child -> 'state', child -> 'result')))
              FROM jsonb_array_elements(answer.result -> 'jobs') child) END);
END $$;

CREATE FUNCTION interpret(INOUT r run, statements jsonb) LANGUAGE plpgsql AS $$
DECLARE
    it jsonb;
    has_passed boolean;
BEGIN
    FOR it IN SELECT jsonb_array_elements(statements) LOOP
        EXIT WHEN r.leaving IS NOT NULL;
        CASE it ->> 'op'
            WHEN 'step' THEN r := op_step(r, it);
            WHEN 'side by side' THEN r := (SELECT see(done.r, done.results) FROM do_or_replace(r, it -> 'names') done);
            WHEN 'nested' THEN r := op_nested(r, it);
            WHEN 'sleep', 'signal', 'children' THEN r := op_wait(r, it);
            WHEN 'gate' THEN
                has_passed := true;
                IF r.world -> 'deployed' THEN has_passed := queen.had_passed((r.job).message_id, (r.job).receipt, it ->> 'name'); END IF;
                r.seen := r.seen || jsonb_build_array(jsonb_build_array(it -> 'name', has_passed));
                r := interpret(r, it -> CASE WHEN has_passed THEN 'old' ELSE 'new' END);
            WHEN 'cancellable' THEN
                r.blocks := r.blocks + 1;
                r := interpret(r, it -> 'body');
                r.blocks := r.blocks - 1;
            WHEN 'try' THEN
                r := interpret(r, it -> 'body');
                IF r.leaving = 'cancelled' THEN
                    r.leaving := NULL;
                    r := interpret(see(r, jsonb_build_array(it -> 'name', 'cancelled')), it -> 'cleanup');
                END IF;
            WHEN 'return' THEN r.leaving := 'return';
        END CASE;
    END LOOP;
END $$;

CREATE FUNCTION handlers.generated(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    world jsonb := world_of(job.message ->> 0);
BEGIN
    PERFORM report(interpret((job, world, '[]', '{}', '{}', 0, false, NULL)::run, world -> 'handler'));
END $$;

SELECT queen.declare_handler('generated', 'handlers.generated(queen.delivery)', options => '{"role": "worker"}');
