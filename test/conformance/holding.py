"""Scenarios for how a worker holds messages."""
from collections.abc import Callable

from handling import surround
from servers import PATIENCE
from service import RAISE
from trial import EVENTS, GROUP, JOBS, SESSIONS, WAITING, Failure, Trial


def fill(t: Trial, label: str, backlog: int) -> tuple[list[str], list[str]]:
    """Keeps the handlers busy, with more messages than they can start, which a worker may prefetch.

    Returns the names of all, and of those that the handlers have for sure.
    """
    names, started = [], []
    for queue in reversed(t.queues):    # the log first: jobs take all slots that are left
        batch = [f"{queue}-{label}-{n}" for n in range(backlog)]
        t.service.hold(*batch)
        t.send(batch)
        t.wait_for(f"the handler has one of {queue}", lambda: any(map(t.service.busy_with, batch)))
        names += batch
        started += filter(t.service.busy_with, batch)
    return names, started


def with_short_lease(t: Trial, lease: int, succeeds: Callable[[Trial, int], bool], what: str) -> None:
    """A stall may cost a worker its lease whatever it does, so one round must succeed, each with a longer lease."""
    t.work()
    while not succeeds(t, lease):
        lease *= 2
        if lease > PATIENCE / 4:
            raise Failure(what)
    t.say("ok", what)


def long_work(t: Trial) -> None:
    with_short_lease(t, 1, keeps_leases,
                     "work that takes longer than its lease is done once, and so is what waits behind it")


def keeps_leases(t: Trial, lease: int) -> bool:
    def decided() -> bool:
        now = t.leased()
        return any(name not in now for name in started) or all(now[name] > goal for name in started)

    t.configure(lease=lease)
    names, started = fill(t, f"long{lease}", 8)
    before = t.leased()
    [(goal,)] = t.sql("SELECT now() + make_interval(secs => %s)", 2.2 * lease)
    if any(until > goal for until in before.values()):
        raise Failure(f"the worker takes the queue's lease time of {lease} s\n    {before}")
    t.wait_for("the leases are extended after their first end, or lost", decided)
    kept = all(t.leased().get(name, goal) > goal for name in started)
    t.configure()
    t.service.release(*names)
    t.drain()
    return kept and all([delivery.attempt for delivery in t.service.deliveries(name)] == ["1"] for name in names)


def cancel(t: Trial) -> None:
    with_short_lease(t, 3, cancels, "a cancelled job is not retried")


def cancels(t: Trial, lease: int) -> bool:
    t.configure(lease=lease)    # for early heartbeats
    names = t.begin(f"cancelled{lease}")
    t.service.answers.update(dict.fromkeys(names, RAISE))
    t.sql("SELECT queen.cancel_job(%s, %s)", JOBS, t.jobs("message_id")[names[0]])
    t.sql("SELECT queen.skip(%s, %s, partition) FROM queen.lag(%s, %s) WHERE lag > 0", EVENTS, GROUP, EVENTS, GROUP)
    t.wait_for("the handlers are signalled", lambda: not any(map(t.service.busy_with, names)))
    t.say("ok", "the handler is signalled when its message is cancelled or skipped")
    t.configure()
    t.service.release(*names)
    after = [f"{queue}-cancelled{lease}-after" for queue in t.queues]
    t.send(after)
    t.drain()
    t.check(names[0] not in t.dead() and t.service.succeeded >= set(after),
            "a cancelled job is no dead letter, and the worker goes on", t.dead())
    return t.once(names[:1])


def most_connections(t: Trial) -> int:
    return 3 if t.lacks("one broker connection") else 2


def connections(t: Trial) -> None:
    t.work()
    names, _ = fill(t, "busy", 8)
    held = t.workers[0].connections(t.port)
    t.service.release(*names)
    t.drain()
    most = most_connections(t)
    t.check(1 <= held <= most, f"a busy worker on 100 queues holds at most {most} connections", held)


def idle(t: Trial) -> None:
    # Behind a pooler, each connection and the witness begin a wait every second, and they may happen to spread evenly.
    quiet = round(1 / (most_connections(t) * len(t.workers) + 1), 2) if t.is_pooled else 2
    t.wait_for(f"all workers wait, and have started no statement for {quiet} s", lambda: t.sql(f"""
        SELECT 1 FROM {SESSIONS} HAVING max(query_start) < now() - interval '{quiet} s'
            AND count(*) FILTER (WHERE {WAITING}) = {len(t.workers)}"""))
    most = most_connections(t)
    what = f"idle workers do not poll, and come to hold at most {most} connections"
    t.wait_for(what, lambda: all(1 <= worker.connections(t.port) <= most for worker in t.workers))
    t.say("ok", what)
    t.terminate()
    t.await_exit()
    t.say("ok", "an idle worker exits with 0 after SIGTERM")


def crash(t: Trial) -> None:
    """The harness does the killing. The neighbours are those that the worker has fetched and not yet started."""
    t.work(processes=0)
    t.configure(attempts=2)
    bad, names = surround(t, "deadly")
    t.service.hold(*bad)
    for queue, deadly in zip(t.queues, bad):    # one by one, or a worker might prefetch from the other instead
        t.send(name for name in names if name.startswith(queue))
        while not t.drained():
            if len(t.service.deliveries(deadly)) > 3:
                raise Failure(f"a message that kills the process uses up its attempts\n    {t.counts(bad)}")
            t.work(concurrency=1)
            t.wait_for("the worker is killed or done", lambda: t.drained() or t.service.busy_with(deadly))
            if t.service.busy_with(deadly):
                t.crash()
    dead = {*t.dead(), *t.dead_jobs()}
    t.check(dead == set(bad) and t.service.succeeded >= set(names) - dead,
            "a message that kills the process becomes a dead letter, and none of its batch does",
            (dead, t.counts(names)))
