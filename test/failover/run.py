#!/usr/bin/python3 -B
"""Fails over to a standby that has each handler's lease, but only some of the handlers' commits, with each library.
Inside tools/with_server.sh; prints "ok …" and "not ok …".

run.py [--pooled] [--synchronous] [LANGUAGE…]

--synchronous  the deliveries wait for another standby than the one that is promoted, so their leases survive

A handler in programs/ calls the harness before and after its first commit, and is held up at both points.
"""
import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).absolute().parents[1] / "conformance"))
from servers import AS_USER, TOP, Pooler, Postgres  # noqa: E402
from subjects import (DEBIAN_PYTHON, GO_VARIABLES, SUBJECTS, Settings, Start, Subject, available,  # noqa: E402
                      conda_python, go_program)
from trial import EVENTS, HOUR, JOBS, ROLES, Trial  # noqa: E402
from versions import CURRENT  # noqa: E402

PROGRAMS = f"{TOP}/test/failover/programs"
PYTHON_PATH = {"PYTHONPATH": f"{TOP}/clients/python/src:{PROGRAMS}"}
WHOLE = "whole"     # the queue of the jobs that are one transaction
SLOTS = 16

# What a handler does, and what it books. The first booking is the commit that the standby may lack.
CASES = {
    "whole": ("a job that is one transaction", ["charge"]),
    "last_step": ("a job's last step", ["charge"]),
    "next_step": ("a step before another", ["charge", "ship"]),
    "completion": ("a step before the job's own completion", ["charge", "ship"]),
    "completion_result": ("a step before a completion with a result", ["charge", "ship"]),
    "last_event": ("a lease's last event", ["charge"]),
    "next_event": ("an event before another", ["charge", "ship"]),
}
# Only Rails stores a result by another call.
ONLY_IN = {"completion_result": "activejob"}


class Language(Subject):
    def missing(self) -> str | None:
        return SUBJECTS[self.name].missing()

    def cases(self) -> list[str]:
        return [case for case in CASES
                if ("event" not in case or self.has("logs")) and ONLY_IN.get(case, self.name) == self.name]

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        if self.name == "python":
            return [DEBIAN_PYTHON, "-B", "-m", "pg_queen", "work", "python_app", *settings.options()], PYTHON_PATH
        if self.name == "django":
            return ([conda_python(), "-B", "-m", "django", "queen_worker", *settings.options()],
                    {**PYTHON_PATH, "DJANGO_SETTINGS_MODULE": "django_ledger.settings"})
        if self.name == "node":
            return (["node", f"{CURRENT.node_package()}/dist/cli.js", "work", f"{PROGRAMS}/node_worker.js",
                     *settings.options()], {"NODE_PATH": f"{TOP}/build/npm/node_modules"})
        if self.name == "go":
            return [go_program(f"{PROGRAMS}/go_ledger")], GO_VARIABLES
        return ["/usr/bin/ruby", "-I", f"{TOP}/clients/ruby/lib", f"{PROGRAMS}/rails_app.rb", EVENTS, JOBS, WHOLE,
                *settings.options()], {}

    def message(self, order: str) -> object:
        handler = "whole" if "whole" in order else "stepped"
        return {"django": {"task": f"django_ledger.tasks.{handler}", "args": [order]},
                "activejob": {"job_class": f"{handler.title()}Job", "arguments": [order]}}.get(self.name, order)


LANGUAGES = {name: Language(name, name) for name in ("python", "django", "node", "go", "activejob")}
for language in LANGUAGES.values():
    language.in_debian = SUBJECTS[language.name].in_debian


def orders(t: Trial, *fates: str) -> list[str]:
    return [f"{fate}-{case}" for fate in fates for case in t.subject.cases()]


def begin(t: Trial) -> None:
    t.prepare()
    t.configure(attempts=2)
    t.sql("SELECT queen.create_queue(%s, 'work', %s)", WHOLE,
          json.dumps({"max_delivery_attempts": 2, "visibility_timeout": HOUR}))
    t.sql('CREATE TABLE bookings (id serial, "order" text, what text)')
    t.sql("GRANT ALL ON bookings, bookings_id_seq TO worker")
    t.work(concurrency=SLOTS)
    if t.subject.name == "go":  # its leases have several events only after a quick one
        t.sql("SELECT queen.push(%s, %s)", EVENTS, json.dumps({"order": "first", "what": "charge"}))
        t.drain()
    for order in orders(t, "kept", "lost"):
        t.service.hold(f"{order} before", f"{order} after")
        if "event" in order:
            events = [{"order": order, "what": what} for what in CASES[order.partition("-")[2]][1]]
            t.sql("SELECT queen.push(%s, event, %s) FROM jsonb_array_elements(%s) event", EVENTS, order,
                  json.dumps(events))
        else:
            t.sql("SELECT queen.enqueue(%s, %s)", WHOLE if WHOLE in order else JOBS,
                  json.dumps(t.subject.message(order)))
        t.reach(f"{order} before")  # one by one, or they might form a batch
    commit(t, "kept")


def commit(t: Trial, fate: str) -> None:
    t.service.release(*(f"{order} before" for order in orders(t, fate)))
    t.reach(*(f"{order} after" for order in orders(t, fate)))


def lets_workers_in(t: Trial) -> bool:
    """A pooler refuses them for a moment after the server is back."""
    command = ["psql", "-X", "-U", "worker", "-c", "SELECT"]
    return subprocess.run(command, env=t.environment, capture_output=True).returncode == 0


def finish(t: Trial, keeps_leases: bool) -> None:
    t.disconnect()
    t.wait_for("the handlers can connect", lambda: lets_workers_in(t))
    t.check(not t.sql("""SELECT 1 FROM bookings WHERE "order" LIKE 'lost%'"""), "the standby lacks the last commits")
    t.service.reset()
    t.drain()
    t.wait_for("the last queue is empty", lambda: not t.jobs("state", WHOLE))
    for order in orders(t, "kept", "lost"):
        fate, _, case = order.partition("-")
        title, expected = CASES[case]
        booked = [what for what, in t.sql('SELECT what FROM bookings WHERE "order" = %s ORDER BY id', order)]
        attempts = t.attempts([f"{order} before"]).popitem()[1]
        if keeps_leases:    # a second commit is refused, which the handler may meet as an error
            allowed = [["1"]] if fate == "kept" else [["1", "1"], ["1", "2"]][:len(expected)]
        else:               # a replay may skip the step that calls the harness
            allowed = [["1", "1"], ["1"]] if fate == "kept" else [["1", "1"]]
        is_right = booked == expected and attempts in allowed
        t.failures += not is_right
        t.say("ok" if is_right else "not ok", f"{title} takes effect once if its commit is {fate}"
              + ("" if is_right else f"\n    bookings: {booked}; attempts: {attempts}"))
    dead = t.dead() | t.dead_jobs(WHOLE)
    t.check(not dead, "nothing is a dead letter", dead)


def fail_over(server: Postgres, lose: Callable[[], object]) -> None:
    """The standby gets nothing after its base backup, and takes the primary's place."""
    standby = f"{server.data}.standby"
    subprocess.run([AS_USER, "pg_basebackup", "-h", os.environ["PGHOST"], "-p", str(server.port), "-U", "postgres",
                    "-D", standby, "--checkpoint=fast", "--no-sync"], cwd="/", check=True)
    subprocess.run([AS_USER, "touch", f"{standby}/standby.signal"], cwd="/", check=True)
    lose()
    server.stop("immediate")
    os.rename(server.data, f"{server.data}.old")
    os.rename(standby, server.data)
    server.start()
    server.pg_ctl("promote")


@contextlib.contextmanager
def synchronous_standby(server: Postgres) -> Iterator[None]:
    def name_standby(name: str) -> None:
        subprocess.run(["psql", "-Xqo", os.devnull, *address,
                        "-c", f"ALTER SYSTEM SET synchronous_standby_names = '{name}'",
                        "-c", "SELECT pg_reload_conf()"], check=True)

    address = ["-h", os.environ["PGHOST"], "-p", str(server.port), "-U", "postgres"]
    subprocess.run([AS_USER, "mkdir", wal := f"{server.data}.wal"], cwd="/", check=True)
    receiver = subprocess.Popen([AS_USER, "pg_receivewal", *address, "-D", wal, "--synchronous"], cwd="/")
    name_standby("pg_receivewal")
    try:
        yield
    finally:
        name_standby("")
        receiver.kill()


def main() -> None:
    def interrupt(*_: object) -> None:
        for trial in trials:
            trial.interrupted = True
        sys.exit("interrupted")

    def each(step: Callable[[Trial], None]) -> None:
        with ThreadPoolExecutor(len(LANGUAGES)) as threads:
            list(threads.map(lambda t: t.failures or t.run(step), trials))

    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--pooled", action="store_true")
    parser.add_argument("--synchronous", action="store_true")
    parser.add_argument("languages", nargs="*", default=list(LANGUAGES))
    arguments = parser.parse_args()
    if {*arguments.languages} - {*LANGUAGES} or "QUEEN_SERVER_DATA" not in os.environ:
        parser.error(f"it needs a server of its own, and knows only {', '.join(LANGUAGES)}")
    trials: list[Trial] = []
    for number in (signal.SIGINT, signal.SIGTERM):  # the workers have sessions of their own, and get no Ctrl-C
        signal.signal(number, interrupt)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        server = Postgres(f"max_worker_processes={16 + 2 * len(LANGUAGES)}", "queen.flush_timeout=10min")
        server.create_roles(ROLES)
        port = server.port
        if arguments.pooled:
            pooler = Pooler(directory, server, ROLES, 2 * SLOTS)
            cleanup.callback(pooler.stop)
            port = pooler.port
        for subject in available(arguments.languages, LANGUAGES):
            trials.append(Trial(subject, Path(directory), server.port, port))
            trials[-1].scenario = " ".join(flag for flag in ("pooled", "synchronous") if getattr(arguments, flag))
            cleanup.callback(trials[-1].close)
        with synchronous_standby(server) if arguments.synchronous else contextlib.nullcontext():
            each(begin)
        fail_over(server, lambda: each(lambda t: commit(t, "lost")))
        each(lambda t: finish(t, arguments.synchronous))
    sys.exit(any(trial.failures for trial in trials))


main()
