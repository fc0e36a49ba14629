"""Scenarios in which one job's or queue's trouble must stay its own."""
import json

from service import POSTPONE, RAISE
from trial import EVENTS, GROUP, HOUR, JOBS, Failure, Trial, needs


def crash_beside(t: Trial) -> None:
    """Healthy jobs last for as long as the deadly one might join them. No pooler hides the deaths."""
    def decided() -> bool:
        if running := [name for name in healthy if t.service.busy_with(name)]:
            t.let_pass(0.5)
            if not t.service.busy_with(deadly):
                t.service.release(*running)
        return t.service.busy_with(deadly) or t.drained()

    t.work(processes=0)
    t.lease_as_by_default(attempts=4)
    deadly, *healthy = names = ["jobs-killer", *(f"jobs-healthy-{n}" for n in range(3))]
    t.service.hold(*names)
    t.send(names)
    fail_once(t, len(names))
    while not t.drained():
        t.work(port=t.server_port)
        t.wait_for("the worker is killed or done", decided)
        if t.service.busy_with(deadly):
            t.let_pass(0.5)
            t.kill()
            t.wait_for("the handlers are dead", lambda: not t.service.in_progress)
        if len(t.service.deliveries(deadly)) > 3:
            raise Failure(f"a job that kills the process uses up its attempts\n    {t.attempts(names)}")
    t.check(set(t.dead_jobs()) == {deadly} and t.service.succeeded >= set(healthy),
            "a job that kills the process buries no neighbour, although all have failed before",
            (t.dead_jobs(), t.attempts(names)))


def fail_once(t: Trial, count: int) -> None:
    """In one transaction, so that no lease can run out."""
    t.sql("""SELECT queen.worker_report(NULL, json_agg(d::jsonb || %s))
        FROM json_array_elements(queen.worker_take(NULL, %s, slots => %s) -> 'deliveries') delivery,
            json_build_object('id', delivery -> 'id', 'lease', delivery -> 'lease') d""",
          json.dumps({"outcome": "retry", "error": "the bank is down"}), [JOBS], count)


def locked(t: Trial) -> None:
    t.work_on(3)
    t.lease_as_by_default()
    ending, running, *others = names = t.occupy("jobs-locked-ending", "jobs-locked-running", "jobs-unlocked")
    ids = t.jobs("message_id")
    with t.uncommitted("SELECT FROM queen.messages WHERE message_id IN (%s, %s) FOR UPDATE", ids[ending], ids[running]):
        t.service.release(ending, *others)
        t.send(later := [f"jobs-unlocked-{n}" for n in range(10)])
        t.wait_for("all jobs but the locked ones are completed", lambda: set(t.jobs("state")) == {ending, running})
    t.finish_once(names + later, "jobs whose rows are locked hold up no others, and are recorded afterwards")


def bad_jobs(t: Trial) -> None:
    t.work()
    t.configure(retry_delay=HOUR)
    bad, good = ([f"jobs-{label}-{n}" for n in range(40)] for label in ("bad", "good"))
    t.service.answers.update(dict.fromkeys(bad, RAISE))
    if not t.lacks("postponing"):
        t.service.answers[bad[0]] = POSTPONE._replace(retry_after=HOUR)
    t.send(bad + good, key=lambda name: name)
    t.wait_for("the good jobs are done", lambda: t.service.succeeded >= set(good))
    t.wait_for("the bad ones wait or are dead", lambda: not {"ready", "running"} & set(t.jobs("state").values()))
    t.check(t.once(good), "jobs that fail or are put off hold up no others", t.counts(good))
    reasons = t.jobs("last_error") | t.dead_jobs()
    t.check(all(map(reasons.get, bad)), "each failure and postponement has left its reason",
            [name for name in bad if not reasons.get(name)])
    t.purge()


def bad_queue(t: Trial) -> None:
    t.work()
    names = t.begin("before-revoke")
    t.sql("""SELECT queen.revoke_consumer('worker');
        SELECT queen.grant_consumer('worker', queue) FROM unnest(%s) queue;
        SELECT queen.grant_consumer('worker', queue_prefix => 'celery')""", [JOBS, EVENTS])
    try:
        t.service.release(*names)
        t.finish_once(names + t.begin("after-revoke"), "queues that the worker may no longer read hold up no others")
        t.wait_for("its log names one of them", lambda: "idle" in t.log() or "defaults" in t.log())
    finally:
        t.sql("SELECT queen.grant_consumer('worker')")


@needs("own handlers")
def context(t: Trial) -> None:
    t.work()
    names = [f"{queue}-context-{n}" for n in range(12) for queue in t.queues]
    t.send(names)
    t.drain()
    found = {name: d.inherited for name in names for d in t.service.deliveries(name) if d.inherited}
    t.check(t.once(names) and not found, "no handler finds what another has left in its context", found)


def hang(t: Trial, label: str) -> list[str]:
    """Fills all slots with handlers that ignore their signal, as far as the worker can leave such handlers behind."""
    manner = "stuck" if t.lacks("abandoning a handler") else "deaf"
    names = [f"jobs-{label}-{manner}-{n}" for n in range(1 if t.lacks("concurrency") else t.settings.concurrency)]
    t.service.hold(*names)
    for name in names:
        t.send([name])
        t.wait_for(f"{name} has begun", lambda: t.service.deliveries(name) or failures(t).get(name))
    return names


def failures(t: Trial) -> dict[str, str | None]:
    return t.jobs("last_error") | t.dead_jobs()


def refill(t: Trial, hung: list[str], label: str, what: str) -> None:
    t.configure()
    names = t.occupy(*(f"jobs-after-{label}-{n}" for n in range(len(hung))))
    t.say("ok", what)
    t.service.release(*hung, *names)
    t.wait_for("the next jobs are completed", lambda: not set(names) & set(t.jobs("state")))


def time_limit(t: Trial) -> None:
    t.work()
    t.configure(time_limit=1, retry_delay=HOUR)
    names = hang(t, "overlong")
    t.wait_for("the jobs have failed", lambda: all(map(failures(t).get, names)))
    refill(t, names, "overlong", "handlers that hang beyond the queue's time_limit lose their slots")
    t.check(all("time" in (failures(t).get(name) or "").lower() for name in names),
            "their jobs have failed for that reason, whatever they return later", failures(t))
    t.purge()


def hung_cancelled(t: Trial) -> None:
    t.work()
    t.lease_as_by_default()
    names = hang(t, "hung")
    for n, job in enumerate(t.jobs("message_id").values()):     # by force, the job is lost to the worker
        t.sql("SELECT queen.cancel_job(%s, %s, force => %s)", JOBS, job, n % 2 == 1)
    refill(t, names, "hung", "handlers that hang lose their slots when their jobs are cancelled or lost")
    t.drain()
    t.check(t.once(names) and not t.dead(), "those jobs are neither repeated nor dead", (t.counts(names), t.dead()))


@needs("logs")
def postponed_partition(t: Trial) -> None:
    t.work()
    t.service.answers["events-tomorrow"] = POSTPONE._replace(retry_after=HOUR)
    t.send(["events-tomorrow"], partition=lambda name: name)
    t.wait_for("it is postponed", lambda: t.service.deliveries("events-tomorrow") and not t.service.in_progress)
    t.send(["events-today"])
    t.wait_for("another partition goes on", lambda: "events-today" in t.service.succeeded)
    t.terminate()
    t.await_exit()
    found = t.select_messages("attempt", "queen.pop(%s, %s)", EVENTS, GROUP)
    t.check(not found and not t.leased(), "the postponement of a log's message outlasts its worker", found)
    t.purge()
