#!/usr/bin/python3 -B
"""Measures how each worker, with its default settings, comes through the troubles that a day's journal cannot judge.
Inside tools/with_program.sh and tools/with_server.sh; prints "ok …" and "not ok …". README.md has the bars.
"""
import argparse
import contextlib
import os
import random
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).absolute().parents[1] / "conformance"))
from database import OUTAGE, Standby, query  # noqa: E402
from declaring import status_of  # noqa: E402
from processes import Process  # noqa: E402
from servers import Postgres, free_port, until  # noqa: E402
from subjects import SHIPPED, SUBJECTS, Settings, available  # noqa: E402
from surviving import own_pooler  # noqa: E402
from trial import JOBS, ROLES, SESSIONS, WAITING, Step, Trial  # noqa: E402
from versions import CURRENT  # noqa: E402

KILLS, RATE, STALL = 30, 50, 300
UNTUNED = Settings(untuned=True, program_slots=4)


def each(trials: list[Trial], step: Step, threads: int = len(SUBJECTS)) -> None:
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(lambda t: t.run(step), trials))


def prepare(t: Trial) -> None:
    """Without a time limit, `queen work` would give a URL only a minute."""
    t.prepare()
    t.sql("SELECT queen.declare_queue(name, 'work') FROM unnest('{idle5, idle6}'::text[]) name")
    t.sql("""SELECT queen.configure(name, '{"time_limit": "1 hour"}') FROM queen.queues""")


@contextlib.contextmanager
def trickle(t: Trial) -> Iterator[None]:
    """Copies of one of the library's jobs. Its producer, which connects for each, would be too slow."""
    def send() -> None:
        with contextlib.closing(t.connect()) as conn:
            conn.autocommit, due = True, time.monotonic()
            while not over.wait(max((due := due + random.expovariate(RATE)) - time.monotonic(), 0)):
                conn.cursor().execute("SELECT queen.enqueue(%s, %s, headers => %s)", (JOBS, message, headers))

    t.send(["jobs-short"])
    [(message, headers)] = t.sql("SELECT message::text, headers::text FROM queen.list_jobs(%s)", JOBS)
    over = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(send)
        try:
            yield
        finally:
            over.set()
        sending.result()


def start_peer(t: Trial, port: int) -> None:
    """It only waits behind the same pooler, as another of the application's workers would."""
    t.workers.append(Process([CURRENT.program(), "work", "idle0", "--", "true"],
                             t.environment | {"PGUSER": "worker", "PGPORT": str(port)}, t.directory / "peer.log"))


def kills(t: Trial) -> None:
    """In turn, only the worker's process dies, or its container with its witness."""
    def note_returns() -> bool:
        for queue in killed_at.keys() - back_after.keys():
            if not t.sql("SELECT 1 FROM queen.list_jobs(%s, 'running')", queue):
                back_after[queue] = time.monotonic() - killed_at[queue]
        return len(back_after) == KILLS

    killed_at: dict[str, float] = {}
    back_after: dict[str, float] = {}
    with own_pooler(t) as pooler:
        start_peer(t, pooler.port)
        with trickle(t):
            for n in range(KILLS):
                queue = f"idle{10 + n}"
                t.service.hold(name := f"{queue}-long")
                t.send([name])
                worker = t.spawn(UNTUNED._replace(extra_queue=queue, port=pooler.port))
                t.wait_for("the long job runs", lambda: note_returns() or t.service.busy_with(name), pause=0.2)
                time.sleep(random.uniform(0, 1))
                worker.kill() if n % 2 else os.killpg(worker.pid, signal.SIGKILL)
                killed_at[queue] = time.monotonic()
                worker.wait()
                time.sleep(1.5)   # deaths that coincide are taken for an outage
        until(note_returns, 65, pause=0.5)
    times = [seconds for seconds in back_after.values() if seconds <= 60]
    holders = t.sql("SELECT to_jsonb(w) - 'queues' FROM queen.pg_stat_queen_app_workers w WHERE held > 0")
    t.purge()   # also after a failure, or the next trouble would wait behind the backlog
    t.check(len(times) == KILLS, f"{len(times)} of {KILLS} killed pooled workers' jobs are back within a minute, "
            f"the last after {max(times, default=0):.0f} s", (sorted(killed_at.keys() - back_after.keys()), holders))


def pooler_away(t: Trial) -> None:
    """Another worker is back some seconds before the busy one."""
    with own_pooler(t) as pooler:
        busy = t.add_worker(UNTUNED._replace(port=pooler.port))
        names = t.occupy(*(f"{queue}-away" for queue in t.queues[1:]), "jobs-away", "jobs-away-once")
        t.add_worker(UNTUNED._replace(port=pooler.port))
        t.wait_for("both workers wait", lambda: t.waits() == 2)
        pooler.stop()
        t.let_pass(OUTAGE)
        with busy.frozen():
            pooler.start()
            t.let_pass(10)
        t.let_pass(35)
        t.finish_once(names, f"a pooler that is away for {OUTAGE} s repeats and buries nothing")


def blocked(t: Trial) -> None:
    """A handler that cannot block its worker is only slow. Such a worker counts as crashed if it stands still."""
    with own_pooler(t) as pooler:
        t.add_worker(UNTUNED._replace(port=pooler.port))
        names = t.occupy("jobs-bystander", "jobs-blocking-once")
        t.add_worker(UNTUNED._replace(port=pooler.port))
        t.let_pass(OUTAGE)
        t.finish_once(names, f"a handler that blocks a pooled worker for {OUTAGE} s repeats and buries nothing")


def password(t: Trial) -> None:
    role, port = f"rotated_{t.subject.name}", free_port()
    t.sql(f"CREATE ROLE {role} LOGIN PASSWORD 'one' IN ROLE worker")
    t.add_worker(UNTUNED._replace(role=role), {"PGPASSWORD": "one", "QUEEN_HEALTH": f"127.0.0.1:{port}"})
    t.wait_for("it waits", lambda: t.sql(f"SELECT 1 FROM pg_stat_activity WHERE usename = '{role}' AND {WAITING}"))
    t.sql(f"ALTER ROLE {role} PASSWORD 'two'")
    t.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", role)
    began = time.monotonic()
    t.wait_for("an outdated password fails /live", lambda: status_of(port, "/live") == 503, 100, pause=1)
    t.check((took := time.monotonic() - began) > 45, f"an outdated password fails /live after {took:.0f} s")
    t.sql(f"ALTER ROLE {role} PASSWORD 'one'")
    t.wait_for("the worker recovers if the password is valid again", lambda: status_of(port, "/live") == 200)
    t.kill()


def stalled(trials: list[Trial], server: Postgres) -> None:
    """A direct and a pooled worker have a role each, a long job, and a backlog."""
    def suffer(t: Trial) -> None:
        def sessions() -> list[int]:
            return [len(t.sql(f"SELECT 1 FROM {SESSIONS} AND usename = %s", role)) for role in ("worker", "consumer")]

        with own_pooler(t) as pooler:
            names = []
            for queue, settings in (("idle5", UNTUNED), ("idle6", UNTUNED._replace(role="consumer", port=pooler.port))):
                t.add_worker(settings._replace(extra_queue=queue))
                names += t.occupy(f"{queue}-stalled")
            together.wait()
            t.send(backlog := [f"jobs-stalled-{n}" for n in range(20)])
            most, end = [0, 0], time.monotonic() + STALL
            while time.monotonic() < end:
                time.sleep(1)
                most = list(map(max, most, now := sessions()))
            together.wait()
            t.check(max(now) <= 4, f"after {STALL} s of stalled commits, a direct and a pooled worker have {now} "
                    f"sessions, and have had at most {most}")
            t.service.release(*names)
            t.drain()
            t.check(t.service.succeeded >= set(backlog) and t.once(backlog), "then each job of the backlog runs once",
                    t.counts(backlog))

    def switch() -> None:
        name = next(standbys)
        query(server.port, f"ALTER SYSTEM SET synchronous_standby_names = '{name}'", "SELECT pg_reload_conf()")
        time.sleep(1)

    standbys = iter(("absent", ""))
    together = threading.Barrier(len(trials), switch, STALL + 180)
    each(trials, suffer)


def failover(trials: list[Trial], server: Postgres) -> None:
    """An asynchronous standby has the deliveries, but not their outcomes."""
    def begin(t: Trial) -> None:
        t.add_worker(UNTUNED, {"PGPORT": str(server.port)})
        held[t] = t.begin("forgotten")

    def finish(t: Trial) -> None:
        t.service.release(*held[t])
        t.drain()
        t.let_pass(3)
        t.service.hold(*held[t])
        t.disconnect()

    def recover(t: Trial) -> None:
        t.wait_for("the worker is back", lambda: t.sql("SELECT 1 FROM queen.pg_stat_queen_app_workers"))
        began = time.monotonic()
        t.wait_for("its forgotten leases are free", lambda: min(t.counts(held[t]).values()) == 2, 60)
        t.check((took := time.monotonic() - began) <= 35, f"forgotten leases are free after {took:.0f} s")

    held: dict[Trial, list[str]] = {}
    each(trials, begin)
    standby = Standby(server)
    standby.stop()
    each(trials, finish)
    server.stop("immediate")
    standby.port = server.port
    standby.start()
    try:
        standby.pg_ctl("promote")
        each(trials, recover)
    finally:
        standby.stop("immediate")


APART = {trouble.__name__: trouble for trouble in (kills, pooler_away, blocked, password)}
TOGETHER = {trouble.__name__: trouble for trouble in (stalled, failover)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=[*APART, *TOGETHER])
    parser.add_argument("subjects", nargs="*")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("interrupted"))
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        rules = Path(os.environ["QUEEN_SERVER_DATA"], "pg_hba.conf")
        rules.write_text("".join(f"host all rotated_{name} 127.0.0.1/32 scram-sha-256\n" for name in SUBJECTS)
                         + rules.read_text())
        server = Postgres("max_worker_processes=40", "max_connections=200", "synchronous_commit=local")
        server.create_roles(ROLES)
        query(server.port, *(f"ALTER ROLE {role} SET synchronous_commit = on" for role in ("worker", "consumer")))
        trials = [Trial(subject, Path(directory), server.port, server.port)
                  for subject in available(arguments.subjects or SHIPPED)]
        for trial in trials:
            cleanup.callback(trial.close)
        each(trials, prepare)
        for name in [*APART, *TOGETHER]:
            if name not in (arguments.only or [name]):
                continue
            for trial in trials:
                trial.scenario = name
                trial.kill()
                trial.service.reset()
            if name in APART:
                # more would measure how fast two cores start workers
                each(trials, APART[name], 2 if name == "kills" else len(trials))
            else:
                TOGETHER[name](trials, server)
    sys.exit(any(trial.failures for trial in trials))


main()
