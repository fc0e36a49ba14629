"""Scenarios for a worker that is told to stop."""
import signal

from handling import LIMITED
from holding import fill
from trial import EVENTS, GROUP, HOUR, JOBS, Trial, needs


def check_given_back(t: Trial, names: list[str], what: str) -> None:
    """Takes all that is left, which has to be exactly those, in their first attempt."""
    t.end_sessions()
    leased = t.leased()
    found = t.select_messages("attempt", "queen.dequeue(%s, 1000), queen.complete(message_id, receipt)", JOBS)
    found |= t.select_messages("attempt", "queen.pop(%s, %s, max_messages => 1000, auto_ack => true)", EVENTS, GROUP)
    t.check(not leased and found == dict.fromkeys(names, 1), what, f"still leased: {list(leased)}; attempts: {found}")


def answer_one(t: Trial) -> bool:
    t.service.allow(max(t.service.allowance, 1))
    return t.exited()


def stop(t: Trial) -> None:
    """Nothing tells when a worker has noticed the signal, so it gets one answer at a time, and has to leave some."""
    t.work()
    names, started = fill(t, "stop", 200)
    t.terminate()
    [(goal,)] = t.sql("SELECT now() + make_interval(secs => %s)", HOUR + 1)
    t.wait_for("the worker extends its leases after SIGTERM",
               lambda: t.exited() or all(t.leased().get(name, goal) >= goal for name in started))
    t.service.allow(0)
    t.service.release(*names)
    t.wait_for("the worker exits after SIGTERM", lambda: answer_one(t))
    t.await_exit()
    t.service.reset()
    left = [name for name in names if name not in t.service.succeeded]
    t.check(t.service.succeeded >= set(started) and not any(t.counts(left).values()),
            "after SIGTERM, the worker finishes what it has started, and exits with 0", t.counts(left))
    t.check({name.partition("-")[0] for name in left} == set(t.queues), "it takes no more")
    check_given_back(t, left, "what it has finished is completed, and the rest is ready, with no attempt used")


def cut_short(t: Trial) -> None:
    t.terminate(signal.SIGQUIT if t.lacks("a stop timeout") else signal.SIGTERM)
    t.await_exit()


@needs("ending work early")
def stop_timeout(t: Trial) -> None:
    t.work(**LIMITED)
    names, _ = fill(t, "unfinished", 8)
    cut_short(t)
    t.service.release(*names)
    check_given_back(t, names, "after the stop timeout, it gives all back with no attempt used, and exits with 0")


@needs("a stop timeout")
def stop_deaf(t: Trial) -> None:
    t.work(**LIMITED)
    names = t.occupy("jobs-overstaying-deaf")
    cut_short(t)
    t.wait_for("the handler has ended", lambda: not t.service.in_progress)
    t.service.release(*names)
    check_given_back(t, names, "a handler that ignores its signal ends with the worker that has given its job back")


@needs("being quiet")
def quiet(t: Trial) -> None:
    t.work(**LIMITED)
    names, [worker] = t.occupy("jobs-last"), t.workers
    t.settings = None
    worker.send_signal(signal.SIGTSTP)
    t.wait_for("the worker is quiet", lambda: t.shown(worker).get("state") == "stopping")
    t.send(later := [f"{queue}-unwanted" for queue in t.queues])
    t.let_pass(3)
    t.service.release(*names)
    t.wait_for("its job is completed", lambda: names[0] not in t.jobs("state"))
    t.let_pass(1)
    t.check(t.attempts(names) == {names[0]: ["1"]} and not any(t.counts(later).values()),
            "after SIGTSTP, a worker finishes its job beyond the stop timeout, takes no more, and stays",
            t.counts(names + later))
    t.terminate()
    t.await_exit()
    check_given_back(t, later, "SIGTERM then ends it")


@needs("ending work early")
def stop_once(t: Trial) -> None:
    t.work(**LIMITED)
    [name] = t.occupy("jobs-interrupted-once")
    cut_short(t)
    t.check(t.dead().get(name) and t.drained(),
            "a job with a single attempt that a stop cuts short is a dead letter with a reason", t.jobs("state"))


def stop_busy(t: Trial) -> None:
    """The signal meets jobs at each stage between their take and their report."""
    names = [f"jobs-rolling-{n}" + "-once" * (n % 2) for n in range(200)]
    t.work()
    t.service.allow(0)
    t.send(names)
    for _ in range(2):
        t.work()
        t.service.allow(70)
        t.wait_for("the jobs flow", lambda: t.service.allowance < 65 or t.drained(), pause=0.002)
        t.terminate()
        t.wait_for("the worker exits after SIGTERM", lambda: answer_one(t))
        t.await_exit()
    t.service.reset()
    t.work()
    t.finish_once(names, "SIGTERM in the midst of short jobs repeats and buries none")


def stop_cancelled(t: Trial) -> None:
    t.work()
    t.lease_as_by_default()
    [name], [worker] = t.occupy("jobs-withdrawn"), t.workers
    t.terminate()
    t.wait_for("the worker is stopping", lambda: t.shown(worker).get("state") == "stopping")
    t.sql("SELECT queen.cancel_job(%s, %s)", JOBS, t.jobs("message_id")[name])
    t.await_exit()
    t.check(t.drained() and not t.dead(), "a job can be cancelled while its worker stops", (t.jobs("state"), t.dead()))


def stop_in_outage(t: Trial) -> None:
    t.work()
    names = t.begin("parting")
    with t.outage():
        t.terminate()
        t.service.release(*names)
        t.let_pass(6)
    t.await_exit()
    t.check(t.drained() and t.once(names) and not t.dead(),
            "a worker that is stopped during an outage stays to record its outcomes", (t.jobs("state"), t.dead()))
