"""The scenarios: one for each kind of slip. A job runs the handler of that name in programs/."""
import contextlib
import json
import subprocess

from declaring import await_health, start_with_health
from generated import generated
from languages import PROGRAMS
from shop import ATTEMPTS, Job, Shop
from trial import EVENTS, GROUP, HOUR, SESSIONS, needs

WARNING = "without coming back to"
PAGES = 2 * ATTEMPTS
STEPS, WAITS = 300, 30
NO_JOB = "01a22986-7a10-7c42-8f6e-a3d9e1c24715"


def has_used_attempts(t: Shop, order: str, service: str) -> bool:
    """Before the server buries a message, it may call the function once more, in a new session."""
    return ATTEMPTS <= len(t.calls(order, service)) <= ATTEMPTS + bool(t.lacks("a worker"))


# ---- a step owns its transaction ----

@needs("own transactions")
def commit_in_step(t: Shop) -> None:
    job = t.start("commit_in_step", failing=("receipt",))
    t.reaches(job, "retrying")
    t.check(not t.bookings(job.order), "a commit inside a step does not outlast the step's failure")
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["charge"], "the retry books once")


@needs("own transactions")
def step_in_transaction(t: Shop) -> None:
    job = t.start("step_in_transaction")
    t.is_refused(job, "a step inside an open transaction makes a dead letter at the first attempt")
    t.check(not t.calls(job.order, "charge"), "it is refused before its work")
    error = t.row(job)["last_error"]
    t.check("charge" in error and "transaction" in error, "the error names the step and the transaction", error)


def check_audit(t: Shop, order: str) -> None:
    if not t.lacks("own transactions"):
        unfinished = t.calls(order, "audit")
        t.check(unfinished == ["0"], "its writes and its completion commit together", unfinished)


def job_transaction(t: Shop) -> None:
    job = t.start("credit", failing=("receipt",))
    t.reaches(job, "retrying")
    t.check(not t.bookings(job.order), "an error undoes the writes of a job with a transaction, even after a commit")
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["credit"], "the retry books once")
    check_audit(t, job.order)


@needs("logs")
def event_transaction(t: Shop) -> None:
    failing, order = t.new_order(), t.new_order()
    t.outages(failing, "receipt")
    t.sql("SELECT queen.push(%s, %s)", EVENTS, json.dumps(failing))
    t.drain()
    t.check(has_used_attempts(t, failing, "receipt") and not t.bookings(failing),
            "an error undoes the writes of an event with a transaction, even after a commit", t.bookings(failing))
    t.sql("SELECT queen.push(%s, %s)", EVENTS, json.dumps(order))
    t.drain()
    t.check(t.bookings(order) == ["credit"], "the next event books once", t.bookings(order))
    check_audit(t, order)


@needs("own transactions")
def step_in_job_transaction(t: Shop) -> None:
    job = t.start("credit_in_step")
    t.is_refused(job, "a step in a job with a transaction makes a dead letter at the first attempt")
    t.check(not t.calls(job.order, "receipt"), "it is refused before its work")


def step_keys(t: Shop) -> None:
    job = t.start("checkout", failing=("ship",))
    t.reaches(job, "retrying")
    t.outages(job.order)
    t.run_now(job)
    t.reaches(job, "completed")
    [(charge, ship)] = t.sql("SELECT queen.step_key(%s, 'charge')::text, queen.step_key(%s, 'ship')::text",
                             job.id, job.id)
    charges, shipments = t.calls(job.order, "charge"), t.calls(job.order, "ship")
    t.check(charge != ship and set(charges) == {charge} and shipments == [ship, ship],
            "each step has the key that queen.step_key gives it, in every attempt", (charges, shipments))


# ---- only its own commit completes a job ----

def settle_late(t: Shop, meanwhile: str) -> Job:
    """Ends the lease and runs the statement. Both commit once the completion has begun, ahead of a heartbeat.

    The handler catches the completion's error, commits all the same, and then raises.
    """
    order = t.new_order()
    with contextlib.ExitStack() as stack:
        rival = stack.enter_context(contextlib.closing(t.connect()))
        with t.holding(order, "work"):
            job = t.start("settle_late", order, failing=("outcome",))
            if t.lacks("a worker"):
                psql = subprocess.Popen(["psql", "-XqU", "worker", "-f", f"{PROGRAMS}/settle_late.sql"],
                                        env=t.environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
                stack.callback(lambda: (psql.kill(), psql.wait()))
            t.reach_service(order, "work")
            rival.cursor().execute(f"""SELECT queen.change_visibility(message_id, receipt, '1 ms')
                FROM queen.messages WHERE message_id = %s; SELECT pg_sleep(0.002); {meanwhile}""", [job.id])
        t.wait_for("the completion has begun", lambda: t.sql(f"""SELECT 1 FROM {SESSIONS}
            AND query ~ 'queen.(complete|worker_report)'
            AND pid IN (SELECT pid FROM pg_locks WHERE relation = 'bookings'::regclass)"""))
        rival.commit()
        t.reach_service(order, "outcome")
    return job


def late_completion(t: Shop) -> None:
    job = settle_late(t, "SELECT queen.pause('settle_late')")
    t.sql("SELECT queen.resume('settle_late')")
    row = t.row(job)
    found = t.calls(job.order, "outcome"), t.bookings(job.order), row["state"], row["result"]
    t.check(found == (["completed"], ["settle"], "completed", "settled"), "a completion counts after its lease", found)
    job = settle_late(t, "SELECT queen.dequeue('settle_late')")
    row = t.row(job)
    found = t.calls(job.order, "outcome"), t.bookings(job.order), row["state"], row["attempts"]
    t.check(found == (["lost"], [], "running", 2), "after the next delivery it raises, and its writes roll back", found)


def failed_commit(t: Shop) -> None:
    job = t.start("settle", failing=("commit",))
    row = t.reaches(job, "retrying")
    t.check(row["attempts"] == 1 and not t.bookings(job.order)
            and ("check_violation" if t.lacks("a worker") else "did not commit") in row["last_error"],
            "if the commit of a completion fails, so does the attempt, although the handler returns", row)
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["settle"], "the retry books once")


# ---- nothing passes a wait ----

def wait_in_step(t: Shop) -> None:
    t.is_refused(t.start("wait_in_step"), "a wait inside a step rolls it back, and makes a dead letter at once")


def caught_wait(t: Shop) -> None:
    job = t.start("caught_wait")
    t.reaches(job, "waiting", "cooling off")
    t.check(not t.calls(job.order, "ship"), "no step runs after a wait that the code has ignored")
    t.run_now(job)
    t.finishes(job, ["ship"], "it runs when the wait is over")


@needs("exceptions for waits")
def polling(t: Shop) -> None:
    job = t.start("polling", failing=("export",))
    t.reaches(job, "waiting", "nap 0")
    t.finishes(t.start("checkout"), ["charge", "ship"], "the worker outlives a loop that catches its waits")
    t.check(len(t.calls(job.order, "export")) == 1, "the loop asks once before its wait", t.calls(job.order, "export"))
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["download"], "it goes on when the wait is over")


def guard_clause(t: Shop) -> None:
    for handler in "approval", "guard_clause":
        job = t.start(handler)
        t.reaches(job, "waiting", "approval")
        t.signal(job, "approval")
        t.reaches(job, "completed")
    t.wait_for("the warning is logged", lambda: WARNING in t.log())
    warnings = [line for line in t.log().splitlines() if WARNING in line]
    t.check(len(warnings) == 1 and "approval" in warnings[0] and job.id in warnings[0],
            "a job that ends without coming back to its wait is reported, and no other", warnings)


# ---- what the code has seen stays true ----

def result_types(t: Shop) -> None:
    job = t.start("result_types")
    t.reaches(job, "waiting", "cooling off")
    t.run_now(job)
    t.reaches(job, "completed")
    [made], seen = t.calls(job.order, "made"), t.calls(job.order, "seen")
    t.check(len(seen) == 2 and seen[0] == seen[1], "a replay gets the result that the first run got", seen)
    if not t.lacks("typed results"):
        t.check(seen[0] == made, "dates, times and decimals keep their types", f"{made} became {seen[0]}")


def caught_failure(t: Shop) -> None:
    job = t.start("compensation", failing=("ship",))
    t.reaches(job, "waiting", "cooling off")
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["charge", "refund"], "an order that was refunded is not shipped after a later wait")
    t.check(len(t.calls(job.order, "ship")) == 1, "the failed step does not run again", t.calls(job.order, "ship"))


@needs("a worker")
def unsaved_failure(t: Shop) -> None:
    """Another delivery takes the job. That commits once the failure is being saved, so no heartbeat tells of it."""
    order = t.new_order()
    with contextlib.closing(t.connect()) as rival, rival.cursor() as cursor:
        with t.holding(order, "ship"):
            job = t.start("plain_refund", order, failing=("ship",))
            t.reach_service(order, "ship")
            cursor.execute("""SELECT queen.change_visibility(message_id, receipt, '1 ms')
                FROM queen.messages WHERE message_id = %s; SELECT pg_sleep(0.002);
                SELECT receipt::text FROM queen.dequeue('plain_refund')""", [job.id])
            [(receipt,)] = cursor.fetchall()
        t.wait_for("the failure is being saved", lambda: t.sql(
            f"SELECT 1 FROM {SESSIONS} AND query ~ 'queen.save_step' AND wait_event_type = 'Lock'"))
        rival.commit()
    t.reach_service(order, "unwinding")
    t.check(not t.calls(order, "refund"), "no step makes up for a failure that a lost job could not save")
    t.outages(order)
    t.sql("SELECT queen.postpone(%s, %s, '0')", job.id, receipt)
    t.finishes(job, ["ship"], "the next delivery runs the failed step again")


def repeated_failure(t: Shop) -> None:
    job = t.start("three_tries", failing=("ship",))
    t.reaches(job, "waiting", "cooling off")
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["refund"], "a replay meets each failure of a step that the code has tried three times")
    t.check(len(t.calls(job.order, "ship")) == 3, "there is no fourth try", t.calls(job.order, "ship"))


def uncaught_failure(t: Shop) -> None:
    job = t.start("checkout", failing=("ship",))
    t.reaches(job, "retrying")
    t.outages(job.order)
    t.run_now(job)
    t.finishes(job, ["charge", "ship"], "a step whose failure was not caught is tried again")


def escaped_failure(t: Shop) -> None:
    job = t.start("alerting", failing=("ship",))
    t.reaches(job, "waiting", "cooling off")
    t.outages(job.order)
    t.run_now(job)
    error = t.reaches(job, "dead")["last_error"]
    t.check("ship" in error and "forget" in error,
            "a saved failure that escapes makes a dead letter at once, which names the step and the way out", error)
    t.run_now(job)
    t.reaches(job, "dead")
    t.check(len(t.calls(job.order, "ship")) == 1, "a plain retry keeps the failure", t.calls(job.order, "ship"))
    t.sql("SELECT queen.grant_admin('worker', %s)", job.queue)
    t.reaches(Job("forget", t.enqueue("forget", [job.queue, job.id, None]), ""), "retrying")
    forgotten = t.ask("forget", [job.queue, job.id, "ship"])
    t.sql("SELECT queen.revoke_admin('worker', %s)", job.queue)
    t.check(forgotten == 1, "a null for the step's name is refused, and forgets nothing", forgotten)
    t.run_now(job)
    t.finishes(job, ["alert", "ship"], "a retry that forgets the failure finishes the job")


# ---- a saved step is progress ----

def progress(t: Shop) -> None:
    job, delays = t.start("pages", failing=("page 0",)), []
    for page in range(PAGES):
        t.reaches(job, "retrying")
        delays.append(t.value("SELECT extract(epoch FROM run_at - now())::int FROM queen.get_job(%s, %s)",
                              job.queue, job.id))
        t.outages(job.order, f"page {page + 1}")
        t.run_now(job)
    t.finishes(job, [f"page {page}" for page in range(PAGES)], "more steps can fail once than the job has attempts")
    t.check(max(delays) <= HOUR, "the backoff does not grow from step to step", delays)


def no_progress(t: Shop) -> None:
    job = t.start("pages", failing=("page 1",))
    for _ in range(ATTEMPTS - 1):
        t.reaches(job, "retrying")
        t.run_now(job)
    t.reaches(job, "dead")
    t.check(has_used_attempts(t, job.order, "page 1"), "a step that keeps failing uses up the attempts",
            t.calls(job.order, "page 1"))


@needs("steps side by side")
def failing_sibling(t: Shop) -> None:
    order = t.new_order()
    with t.holding(order, "charge"):
        job = t.start("siblings", order, failing=("ship",))
        t.reach_service(order, "charge")
        t.reach_service(order, "unwinding")
    t.reaches(job, "retrying")
    t.check(t.bookings(order) == ["charge"], "a step beside a failing one is saved before the job is given back")
    t.outages(order)
    t.run_now(job)
    t.finishes(job, ["charge", "ship"], "the retry runs the other")
    t.check(len(t.calls(order, "charge")) == 1, "and only that", t.calls(order, "charge"))


@needs("a worker")
def stop(t: Shop) -> None:
    t.work(processes=0)
    order, port = t.new_order(), start_with_health(t)
    with t.holding(order, "charge"):
        job = t.start("checkout", order)
        t.reach_service(order, "charge")
        t.terminate()
        await_health(t, port, False, "the worker notices SIGTERM during a step")
    t.await_exit()
    t.check(t.bookings(order) == ["charge"] and not t.calls(order, "ship"),
            "it saves the step under way, and begins no other", t.bookings(order))
    row = t.row(job)
    t.check((row["state"], row["attempts"]) == ("ready", 0), "the job is ready, with no attempt used", row)
    t.work()
    t.finishes(job, ["charge", "ship"], "the next worker goes on from there")
    t.check(len(t.calls(order, "charge")) == 1, "no step is repeated", t.calls(order, "charge"))


@needs("a worker")
def long_replay(t: Shop) -> None:
    def count_calls() -> int:
        t.kill()
        t.end_sessions()    # a session reports its calls when it ends
        return t.value("""SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions
            WHERE funcname IN ('load_steps', 'await_step', 'save_step')""")

    before = count_calls()
    t.work()
    job = t.start("long_replay")
    for wait in range(WAITS):
        t.reaches(job, "waiting", f"nap {wait}")
        t.run_now(job)
    t.reaches(job, "completed")
    calls = count_calls() - before
    # For each wait, a library may look, wait, read all steps, and look again.
    t.check(STEPS + WAITS <= calls <= STEPS + 4 * WAITS,
            f"{STEPS} steps with {WAITS} waits take a call for each step, and a few for each wait", calls)


# ---- a step has limits of its own ----

def step_time_limit(t: Shop) -> None:
    order = t.new_order()
    with t.holding(order, "charge"):
        error = t.reaches(t.start("hasty", order), "retrying")["last_error"]
    t.check("charge" in error, "a step's time limit fails the attempt, with an error that names the step", error)


def single_attempt(t: Shop) -> None:
    order = t.new_order()
    with t.holding(order, "charge"):
        job = t.start("single_charge", order)
        t.reach_service(order, "charge")
        if t.lacks("a worker"):
            t.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE relation = 'bookings'::regclass"
                  " AND database = (SELECT oid FROM pg_database WHERE datname = current_database())")
        else:
            t.crash()
            t.work()
    t.wait_for("the job has ended", lambda: t.row(job)["state"] in ("dead", "completed")
               or t.row(job)["state"] == "retrying" and t.run_now(job))
    found = t.row(job)["state"], len(t.calls(order, "charge")), t.bookings(order)
    t.check(found == ("dead", 1, []), "a step with one attempt is not repeated after a kill", found)


# ---- a cancelled job cleans up ----

def forced_cancellation(t: Shop) -> None:
    job = t.start("cleanup")
    t.reaches(job, "waiting", "approval")
    t.cancel(job, force=True)
    t.finishes(job, ["charge"], "force skips the cleanup", "cancelled")
    job = t.start("cleanup", failing=("refund",))
    t.reaches(job, "waiting", "approval")
    t.cancel(job)
    t.reaches(job, "retrying")
    t.cancel(job, force=True)
    t.finishes(job, ["charge"], "it also ends a cleanup that keeps failing", "cancelled")


def cancelled_in_step(t: Shop) -> None:
    for step in "charge", "refund":
        order = t.new_order()
        with t.holding(order, step):
            job = t.start("cleanup", order)
            if step == "refund":
                t.reaches(job, "waiting", "approval")
                t.cancel(job)
            t.reach_service(order, step)
            t.cancel(job)
            t.reaches(t.start("checkout"), "completed")     # the worker has had the chance to hear of it
        t.finishes(job, ["charge", "refund"], f"a cancellation lets the {step} finish and be saved", "cancelled")
        t.check(len(t.calls(order, step)) == 1, "the step is not repeated", t.calls(order, step))


def cancelled_dead_letter(t: Shop) -> None:
    job = t.start("cleanup", failing=("ship",))
    t.reaches(job, "waiting", "approval")
    t.signal(job, "approval")
    for _ in range(ATTEMPTS - 1):
        t.reaches(job, "retrying")
        t.run_now(job)
    t.reaches(job, "dead")
    t.outages(job.order)
    t.cancel(job)
    t.wait_for("the job is revived", lambda: t.row(job)["state"] != "dead")
    t.finishes(job, ["charge", "refund"], "a dead letter that is cancelled cleans up", "cancelled")


def uncaught_cancellation(t: Shop) -> None:
    job = t.start("no_cleanup")
    t.reaches(job, "waiting", "approval")
    t.cancel(job)
    t.finishes(job, ["charge"], "a cancellation that the code does not catch ends the job as cancelled", "cancelled")
    t.reaches(t.start("checkout"), "completed")
    t.check(not t.row(job)["last_error"] and "Cancelled" not in t.log(), "it is no error", (t.row(job), t.log()))


# ---- each wait gets its signal ----

@needs("waits side by side")
def several_waits(t: Shop) -> None:
    job = t.start("branches")
    t.wait_for("the branch that sleeps goes on", lambda: t.bookings(job.order))
    t.reaches(job, "waiting", "approval", "payment")
    t.signal(job, "payment")
    t.wait_for("the second branch goes on", lambda: "receipt" in t.bookings(job.order))
    t.reaches(job, "waiting", "approval")
    t.signal(job, "approval")
    t.finishes(job, ["remind", "receipt", "ship"], "each branch goes on when its own wait ends")


@needs("goroutines")
def first_signal(t: Shop) -> None:
    def await_race(number: int) -> None:
        t.wait_for(f"race {number} begins", lambda: f"yes or no ({number})" in t.open_waits(job))

    t.sql("SELECT queen.pause('race')")
    job = t.start("race")
    t.signal(job, "no", "ann")
    t.sql("SELECT queen.resume('race')")
    await_race(2)
    t.run_now(job)
    await_race(3)
    t.sql("""SELECT queen.signal_job('race', %s, 'no', '"bob"', '{"keep": true}'),
        queen.signal_job('race', %s, 'yes', '"cid"')""", job.id, job.id)
    await_race(5)
    t.cancel(job)
    t.finishes(job, ["no ann", " ", "no bob", "yes cid", "refund"],
               "each race gets the earliest signal that is left, unless it times out or is cancelled", "cancelled")


@needs("goroutines")
def shared_name(t: Shop) -> None:
    t.is_refused(t.start("shared_name"), "two branches that wait for one name make a dead letter at once")


def waiting_again(t: Shop) -> None:
    job = t.start("reminder")
    for wait in "approval", "approval#2":
        t.reaches(job, "waiting", wait)
        t.run_now(job)
    t.reaches(job, "waiting", "approval#3")
    answer = t.signal(job, "approval")
    t.check(answer == "signalled", "after a timeout, a job can wait for the same name again", answer)
    t.finishes(job, ["remind", "remind", "ship"], "the signal ends its latest wait")


def kept_signal(t: Shop) -> None:
    job = t.start("two_items")
    t.reaches(job, "waiting", "item")
    answers = [t.signal(job, "item", "book")]
    t.reaches(job, "waiting", "cooling off")
    answers += [t.signal(job, "item", "book"), t.signal(job, "item", "lamp", keep=True)]
    t.check(answers == ["signalled", "too_late", "kept"], "a second signal is too late, unless it is to be kept",
            answers)
    # Any signal wakes the job, so it may be running when its sleep is to end.
    t.wait_for("the sleep is over", lambda: "cooling off" not in t.open_waits(job) or t.run_now(job))
    t.finishes(job, ["book", "lamp"], "the next wait gets the kept signal")


def signal_by_key(t: Shop) -> None:
    order = t.new_order()
    t.ask("place_order", order)
    [job] = t.find("approval", order)
    t.reaches(job, "waiting", "approval")
    answers = [t.signal(job, "approval", "ann", key=key, missing_ok=True) for key in (t.new_order(), order)]
    t.check(answers == ["absent", "signalled"], "a signal finds its job by the dedup key", answers)
    t.finishes(job, ['approved: "ann"'], "the job gets its value")


def missed_signal(t: Shop) -> None:
    malformed = [] if t.lacks("ids of any form") else [{"id": "x"}, {"id": None}]
    for miss in {}, {"key": "nobody"}, *malformed:
        answers = [t.signal(Job("approval", NO_JOB, ""), "approval", missing_ok=it, **miss) for it in (False, True)]
        t.check(answers == ["refused", "absent"], f"a signal for no job raises, unless it may miss: {miss}", answers)


@needs("a signal's default value")
def plain_signal(t: Shop) -> None:
    for value, seen in (None, "true"), (False, "false"):
        job = t.start("approval")
        t.reaches(job, "waiting", "approval")
        t.signal(job, "approval", value)
        t.finishes(job, [f"approved: {seen}"], f"a signal with the value {json.dumps(value)} arrives as {seen}")


def renamed_signal(t: Shop) -> None:
    job = t.start("approval")
    t.reaches(job, "waiting", "approval")
    t.sql("UPDATE deployments SET signal_name = 'sign-off'")
    try:
        t.signal(job, "sign-off", "ann")
        t.finishes(job, ['approved: "ann"'], "a signal that a deployment has renamed wakes a job that was waiting")
    finally:
        t.sql("UPDATE deployments SET signal_name = 'approval'")


# ---- a flow is one thing ----

def duplicate_flow(t: Shop) -> None:
    order = t.new_order()
    t.outages(order, "part")
    for _ in range(2):
        t.ask("place_flow", order)
    parts, lasts = t.find("part", order), t.find("checkout", order)
    t.check(len(parts) == len(lasts) == 1, "a duplicate flow adds nothing", parts + lasts)
    t.reaches(parts[0], "dead")
    t.outages(order)
    t.run_now(parts[0])
    t.finishes(lasts[0], ["part", "charge", "ship"], "the first runs once")


def retried_child(t: Shop) -> None:
    order = t.new_order()
    t.sql("INSERT INTO parts VALUES (%s, %s), (%s, %s)", order, f"{order}-a", order, f"{order}-b")
    t.outages(f"{order}-b", "part")
    job = t.start("split", order)
    t.wait_for("the parent has seen its child die",
               lambda: (row := t.row(job))["wait_reason"] == "needs_dead_job" or row["state"] == "completed")
    t.outages(f"{order}-b")
    t.run_now(*t.find("part", f"{order}-b"))
    t.finishes(job, ["2 of 2 parts"], "a parent waits for its dead child, and finishes when that is retried")


def no_children(t: Shop) -> None:
    t.finishes(t.start("split"), ["0 of 0 parts"], "a job whose list of children is empty goes on")


def long_list(t: Shop) -> None:
    flow = [{"name": "first", "delay": "1 day"}, *[{"needs": ["first"]}] * 1001]
    flow = [{"queue": "checkout", "message": t.subject.message("checkout", ""), **job} for job in flow]
    first = t.sql("SELECT message_id::text FROM queen.enqueue_flow(%s)", json.dumps(flow))[0][0]
    count = t.ask("count_steps", ["checkout", first])
    t.sql("SELECT queen.purge_queue('checkout')")
    t.check(count == 1001, "a list without a limit is complete", count)


@needs("logs")
def named_group(t: Shop) -> None:
    t.work(processes=0)
    t.sql("SELECT queen.subscribe(%s, 'other'), queen.unsubscribe(%s, %s)", EVENTS, EVENTS, GROUP)
    if t.lacks("a worker"):
        t.sql("""SELECT queen.declare_handler(%s, 'handlers.credit(jsonb)', %s, '{"role": "worker"}')""", EVENTS, GROUP)
    else:
        t.work()
    t.wait_for("the group exists", lambda: (GROUP,) in t.sql("SELECT consumer_group FROM queen.list_groups('events')"))
    t.sql("SELECT queen.unsubscribe(%s, 'other')", EVENTS)
    t.say("ok", "a consumer creates the group that it names, although the log has another")


# Those from single_attempt on replace the worker, and named_group delivers old events again.
# generated makes the server's log long, which the others search.
SCENARIOS = {scenario.__name__: scenario for scenario in (
    commit_in_step, step_in_transaction, job_transaction, event_transaction, step_in_job_transaction, step_keys,
    late_completion, failed_commit, wait_in_step, caught_wait, polling, guard_clause,
    result_types, caught_failure, unsaved_failure, repeated_failure, uncaught_failure, escaped_failure,
    several_waits, first_signal, shared_name, waiting_again, kept_signal, signal_by_key, missed_signal,
    plain_signal, renamed_signal,
    duplicate_flow, retried_child, no_children, long_list, progress, no_progress, failing_sibling,
    forced_cancellation, cancelled_in_step, cancelled_dead_letter, uncaught_cancellation, step_time_limit,
    single_attempt, stop, long_replay, named_group, generated)}
