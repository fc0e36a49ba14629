"""Scenarios in which a living worker keeps its jobs, and a killed one loses them."""
import collections
import contextlib
import os
import signal
import time
from collections.abc import Iterator
from types import SimpleNamespace

from relay import Relay
from servers import PATIENCE, Pooler, until
from service import RAISE, RETRY
from trial import HOUR, JOBS, ROLES, SESSIONS, Each, Failure, Trial, needs
from versions import scratch_directory

LAPSE = 2.5     # seconds without a heartbeat, where visibility_timeout and lease_time are one
DEADLINE = 60   # of a statement that waits


def running_and_ending(t: Trial, label: str) -> tuple[list[str], list[str]]:
    """The names of held messages, and of those among them that are to end during the fault."""
    # last, because a Celery worker fetches ahead while it runs such a task
    names = t.occupy(*(f"{queue}-{label}" for queue in t.queues), f"jobs-{label}-once")
    return names, names[-1:]


def outlast_lease(t: Trial, names: list[str], seconds: float = LAPSE) -> None:
    t.let_pass(seconds)
    leased = t.leased()
    if lost := [name for name in names if name not in leased]:
        raise Failure(f"a living worker keeps its leases without heartbeats\n    {lost}")


def blocked(t: Trial) -> None:
    t.work_on(2)
    t.lease_as_by_default()
    names = t.begin("bystander") + t.occupy("jobs-blocking-once")
    # where no handler can block the worker, the harness does
    with t.workers[0].frozen() if t.lacks("own handlers") or t.lacks("a witness") else contextlib.nullcontext():
        t.send(arrivals := [f"jobs-meanwhile-{n}-once" for n in range(3)])
        outlast_lease(t, names)
    t.finish_once(names + arrivals, "code that blocks the whole worker for longer than a lease repeats nothing")


def outage(t: Trial) -> None:
    t.work_on(2)
    t.lease_as_by_default()
    names, ending = running_and_ending(t, "outage")
    backlog = [f"jobs-outage-{n}" for n in range(30)]
    t.service.hold(*backlog)
    t.send(backlog)
    with t.outage():
        t.service.release(*ending, *backlog)
        outlast_lease(t, names)
    t.wait_for("what has ended is recorded", lambda: ending[0] not in t.jobs("state"))
    t.finish_once(names + backlog, "an outage that is longer than a lease repeats and buries nothing")


def stalled_commit(trials: list[Trial], each: Each) -> None:
    """Commits wait for a synchronous standby that is not there. That is a setting of the whole server."""
    def begin(t: Trial) -> None:
        t.work_on(2)
        t.lease_as_by_default()
        held[t] = t.begin("stalled")

    def suffer(t: Trial) -> None:
        t.send(["jobs-stalled-once"])
        t.wait_for("a commit stalls", lambda: t.sql(f"SELECT 1 FROM {SESSIONS} AND wait_event = 'SyncRep'"))
        outlast_lease(t, held[t])

    def name_standby(name: str) -> None:
        trials[0].sql("ALTER SYSTEM SET synchronous_standby_names = %s", name)
        trials[0].sql("SELECT pg_reload_conf()")

    held: dict[Trial, list[str]] = {}
    ready = each(trials, begin)
    name_standby("absent")
    ready = each(ready, suffer)
    name_standby("")
    each(ready, lambda t: t.finish_once([*held[t], "jobs-stalled-once"],
                                        "commits that stall for longer than a lease repeat and bury nothing"))


@contextlib.contextmanager
def own_pooler(t: Trial, size: int = 20) -> Iterator[Pooler]:
    pooler = Pooler(scratch_directory(), SimpleNamespace(port=t.server_port), ROLES, size)
    try:
        yield pooler
    finally:
        t.kill()
        pooler.stop()


def paused_pooler(t: Trial) -> None:
    with own_pooler(t) as pooler:
        t.work_on(2, port=pooler.port)
        t.lease_as_by_default()
        names, ending = running_and_ending(t, "paused")
        with pooler.paused():
            t.wait_for("the pooler has let go of the server", lambda: not t.sql(f"SELECT 1 FROM {SESSIONS}"))
            t.service.release(*ending)
            outlast_lease(t, names)
        t.finish_once(names, "a pooler that is paused for longer than a lease repeats and buries nothing")


def small_pool(t: Trial) -> None:
    def waits() -> list[tuple[int, object]]:
        return t.sql(f"SELECT pid, query_start FROM {SESSIONS} AND state = 'active' AND query LIKE '%CALL queen.%'")

    def take_turns() -> bool:
        """A slow machine only delays this: it takes one good run of short waits."""
        now = time.monotonic()
        for pid, start in waits():
            seen[pid].setdefault(start, now)
        return sum(sum(at > now - 20 for at in starts.values()) >= 5 for starts in seen.values()) == 2

    with own_pooler(t, size=2) as pooler:
        t.work(processes=2, port=pooler.port)
        t.wait_for("the server knows that both workers are pooled, and so keeps their waits short",
                   lambda: all(t.shown(worker).get("pooled") for worker in t.workers))
        t.wait_for("their waits fill the pool", lambda: len(waits()) == 2)
        seen = collections.defaultdict(dict)
        t.wait_for("each connection of the pool has had five waits in 20 s", take_turns)
        with contextlib.closing(t.connect(host="127.0.0.1", port=pooler.port, user="worker")) as application:
            application.cursor().execute("SELECT")  # its transaction leaves the workers one connection
            t.finish_once(t.begin("crowded"), "two idle workers and the application share a pool of two")


def killed(t: Trial) -> None:
    """The worker is full, and its children live on. A pooler hides a death between two waits, so there are rounds."""
    for turn, patience in enumerate((6, 10, PATIENCE) if t.is_pooled else (PATIENCE,)):
        t.work()
        t.lease_as_by_default(HOUR // 2)
        t.wait_for("the worker has its connections, for a child to inherit", t.waits)
        queues = [JOBS] if t.lacks("concurrency") else [*t.queues, JOBS, JOBS, JOBS][:4]
        names = t.occupy(*(f"{queue}-killed{turn}-{n or 'forking'}" for n, queue in enumerate(queues)))
        t.wait_for("a full worker waits, too", t.waits)
        if t.is_pooled:
            t.wait_for("the pooler has a session that will outlast it",
                       lambda: len(t.sql(f"SELECT 1 FROM {SESSIONS}")) > 1)
        if is_cut(t, names):
            raise Failure(f"a living worker's leases last for worker_timeout\n    {t.leased()}")
        os.kill(t.workers[0].pid, signal.SIGKILL)
        cut = until(lambda: is_cut(t, names), patience)
        found = t.shown(t.workers[0]).get("state"), t.sql(f"SELECT state, left(query, 30) FROM {SESSIONS}")
        t.kill()
        t.end_sessions()
        t.purge()
        if cut:
            break
    t.check(cut, "a killed worker's leases are cut to visibility_timeout, although its children live", found)


def is_cut(t: Trial, names: list[str]) -> bool:
    """After lease_as_by_default(HOUR // 2)."""
    leased, [(limit,)] = t.leased(), t.sql("SELECT now() + make_interval(secs => %s)", HOUR / 2)
    return all(name in leased and leased[name] <= limit for name in names)


@needs("a witness")
def witnessed(t: Trial) -> None:
    """The worker stands still until its wait has ended, so that the pooler has no socket to close when it dies."""
    def testimonies() -> set[object]:
        seen.update(t.sql(f"SELECT query_start FROM {SESSIONS}"))
        return seen

    seen: set[object] = set()
    with own_pooler(t) as pooler:
        t.work(port=pooler.port)
        t.lease_as_by_default(HOUR // 2)
        names, [worker] = t.occupy("jobs-witnessed-forking"), t.workers
        t.wait_for("a pooled worker starts a witness", worker.witnesses)
        with worker.frozen():
            t.wait_for("the last wait has ended", lambda: not t.waits())
            before = len(testimonies())
            t.wait_for("the witness calls while the worker stands still", lambda: len(testimonies()) > before + 3)
            t.check(not is_cut(t, names), "a pooled worker that stands still keeps its leases", t.leased())
            os.kill(worker.pid, signal.SIGKILL)
        t.check(until(lambda: is_cut(t, names)), "its death between two calls cuts them", t.leased())
        t.check(until(lambda: not worker.witnesses()), "and its witness ends")
    t.end_sessions()
    t.purge()


@contextlib.contextmanager
def own_relay(t: Trial) -> Iterator[Relay]:
    with Relay(t.port) as relay:
        t.work_on(2, port=relay.port)
        t.lease_as_by_default(HOUR)
        yield relay
        t.kill()


def silence(t: Trial) -> None:
    with own_relay(t) as relay:
        names = t.begin("silent")
        t.wait_for("all workers wait", lambda: t.waits() == len(t.workers))
        relay.fall_silent()
        t.service.release(*names)
        t.send(later := [f"{queue}-silent-later" for queue in t.queues])
        t.wait_for("the worker has replaced its silent connections", t.drained, PATIENCE + 2 * DEADLINE)
        t.finish_once(names + later, "connections that fall silent are replaced, and cost no attempt")


def lost_answer(t: Trial) -> None:
    with own_relay(t) as relay:
        names = t.occupy("jobs-answered")
        for name in (f"{queue}-unanswered-once" for queue in t.queues):
            relay.fatal = name.encode()
            t.send([name])
            t.wait_for("the answer to a take is lost", lambda: not relay.fatal)
            t.wait_for("what it has taken is delivered again", lambda: name in t.service.succeeded)
            names.append(name)
        t.finish_once(names, "a take whose answer is lost costs no attempt, and disturbs no running job")


def lease_runs_out(t: Trial) -> None:
    t.work()
    t.configure(lease=2)
    names = t.begin("expired")
    with t.outage():
        t.wait_for("the handlers are signalled", lambda: not any(map(t.service.busy_with, names)))
        t.configure()
    t.service.release(*names)
    t.drain()
    t.check(t.service.succeeded >= set(names), "a handler is told when its lease runs out unanswered, and runs again",
            t.dead())


def retry_in_outage(t: Trial) -> None:
    t.work_on(2)
    retried, chain = names = t.occupy("jobs-away-framework", "jobs-away-chain")
    t.service.answers[retried] = RETRY
    with t.outage():
        t.service.release(*names)
        t.wait_for("the handlers have ended", lambda: not t.service.in_progress)
        t.service.reset()
        t.let_pass(2 * LAPSE)   # beyond Celery's own retries of a send
    t.drain()
    wanted = {retried: 2, chain: 1} | ({} if t.lacks("sending") else {f"{chain}-next": 1})
    t.check(t.counts(wanted) == wanted and not t.dead(), "a retry, and what a job's end sends, outlast an outage",
            (t.counts(wanted), t.dead()))


def await_heartbeats(t: Trial, name: str, what: str) -> None:
    for _ in range(5):
        before = t.leased()[name]
        t.wait_for(what, lambda: t.leased()[name] > before)
    t.say("ok", what)


@needs("sending")
def waiting_send(t: Trial) -> None:
    t.work_on(2)
    t.lease_as_by_default()
    names = t.occupy("jobs-unrelated")
    with t.uncommitted("SELECT queen.enqueue(%s, '0', dedup_key => 'contested')", JOBS):
        t.send(["jobs-sending"])
        t.wait_for("the send waits", lambda: t.sql(f"SELECT 1 FROM {SESSIONS} AND wait_event_type = 'Lock'"))
        for name in (*names, "jobs-sending"):
            await_heartbeats(t, name, f"heartbeats of {name} go on while a send waits")
    t.finish_once([*names, "jobs-sending", "jobs-sent"], "then the send goes through")


@needs("a blocked log")
def blocked_log(t: Trial) -> None:
    """Nobody reads the worker's output."""
    t.work(processes=0)
    t.lease_as_by_default(retry_delay=HOUR)
    os.mkfifo(path := f"{scratch_directory()}/output")
    with open(path, "r+b", buffering=0) as pipe, open(path, "wb") as output:
        t.add_worker(stdout=output.fileno(), stderr=output.fileno())
        quiet, *noisy = t.occupy("jobs-quiet", *([] if t.lacks("concurrency") else ["jobs-noisy", "jobs-noisy-once"]))
        os.set_blocking(pipe.fileno(), False)
        while pipe.write(b"\n" * 4096) or pipe.write(b"\n"):
            pass
        t.service.answers.update(dict.fromkeys(noisy, RAISE))
        t.service.release(*noisy)
        await_heartbeats(t, quiet, "heartbeats go on while a failure cannot be logged")
        t.sql(f"SELECT pg_terminate_backend(pid) FROM {SESSIONS}")
        await_heartbeats(t, quiet, "and while a broken connection cannot be logged")
        t.kill()
    t.end_sessions()
    t.purge()
