"""SQL functions as consumers: their cost against a Python worker, their latency, idle load and memory.

PARTS=regex picks from "cost", "latency", "idle" and "memory". docs/benchmarks.md has the method.
"""
import json
import os
import statistics
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from . import messages
from .applications import PROGRAMS
from .harness import (Figures, Meter, Sample, check_count, is_chosen, number, print_bar, print_table, scaled, started,
                      take_turns)
from .servers import PYTHON_PACKAGES, Failure, Postgres, Usage, family_time, process_time, spawn, wait_until

SCHEMA = """
    CREATE TABLE effects (message jsonb);
    CREATE TABLE starts (at timestamptz);
    CREATE FUNCTION store(m jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO effects VALUES (m); END';
    CREATE FUNCTION store(ms jsonb[]) RETURNS void LANGUAGE plpgsql AS
        'BEGIN INSERT INTO effects SELECT unnest(ms); END';
    CREATE FUNCTION note_start() RETURNS void LANGUAGE plpgsql AS
        'DECLARE at timestamptz = clock_timestamp(); BEGIN INSERT INTO starts VALUES (at); END'"""
FAILS_ONCE = """
    CREATE FUNCTION fail_once(m queen.{}) RETURNS void LANGUAGE plpgsql AS
        'BEGIN INSERT INTO effects VALUES (m.message); PERFORM 1 / (m.attempt - 1); END'"""
HANDLERS = "pg_stat_activity WHERE backend_type = 'queen handler'"
KINDS = {"work": "jobs", "log": "events"}
SEND = {"work": "queen.enqueue", "log": "queen.push"}


class Load(NamedTuple):
    kind: str
    batch: int
    size: int  # in messages
    pause: float = 0  # between them; 0 for a backlog
    fails: bool = False
    queues: int = 1  # each message of a load with pauses goes to one at random


COSTS = {
    "single jobs, 100 a second": Load("work", 1, 100, pause=0.01),
    "single jobs, 20 a second, 4 handlers": Load("work", 1, 60, pause=0.05, queues=4),
    "single jobs, 20 a second, 20 handlers": Load("work", 1, 60, pause=0.05, queues=20),
    "single jobs, a backlog": Load("work", 1, 600),
    "jobs in batches of 100": Load("work", 100, 4000),
    "events in batches of 1,000": Load("log", 1000, 30_000),
}
MEMORY = {
    "jobs in batches of 100": Load("work", 100, 1_000_000),
    "events in batches of 100": Load("log", 100, 1_000_000),
    "single jobs": Load("work", 1, 20_000),
    "single events": Load("log", 1, 20_000),
    "jobs that fail once": Load("work", 1, 5000, fails=True),
    "events that fail once": Load("log", 1, 5000, fails=True),
}


class Machine(Postgres):
    """A server with the queue "q". Its usage includes the worker, but not the session that watches for the effects."""

    def __init__(self, stack: ExitStack, kind: str, *settings: str) -> None:
        super().__init__(stack, *settings)
        self.kind = kind
        self.queues = ["q"]
        self.workers: list[int] = []
        self.watcher = self.connect()
        stack.callback(self.watcher.close)
        self.execute(SCHEMA, f"""SELECT queen.create_queue('q', '{kind}', '{{"retry_delay": 0}}')""")

    def usage(self) -> Usage:
        server = super().usage()
        return server._replace(microseconds=server.microseconds + sum(map(family_time, self.workers))
                               - process_time(self.watcher.info.backend_pid))

    def create_queues(self, count: int) -> list[str]:
        self.queues += [f"q{number}" for number in range(1, count)]
        self.execute(*(f"SELECT queen.create_queue('{name}', '{self.kind}')" for name in self.queues[1:]))
        return self.queues

    def send(self, message: str, queue: str = "q") -> None:
        self.call(f"SELECT {SEND[self.kind]}(%s, %s::jsonb)", queue, message)

    def fill(self, texts: list[str]) -> None:
        with self.db.transaction():
            for first in range(0, len(texts), 1000):
                batch = texts[first:first + 1000]
                if self.kind == "work":
                    self.call("SELECT queen.enqueue_array('q', %b::text[])", batch)
                else:
                    self.call("SELECT queen.push_many('q', %b::text[], partition => %s)", batch, str(first % 10_000))

    def finish(self, count: int) -> None:
        def effects() -> int:
            return int(self.watcher.execute("SELECT count(*) FROM effects").fetchall()[0][0])

        wait_until(lambda: effects() >= count, "the effects", 0.03)
        check_count(effects(), count, "inserted")
        self.watcher.execute("TRUNCATE effects")

    def processes(self) -> list[int]:
        return [pid for pid, in self.call(f"SELECT pid FROM {HANDLERS}")]


def with_handler(load: Load, stack: ExitStack, *settings: str) -> Machine:
    machine = Machine(stack, load.kind, *settings)
    function, options = ("store(jsonb)", {}) if load.batch == 1 else ("store(jsonb[])", {"max_messages": load.batch})
    if load.fails:
        argument = "delivery" if load.kind == "work" else "message"
        machine.execute(FAILS_ONCE.format(argument))
        function = f"fail_once(queen.{argument})"
    for queue in machine.create_queues(load.queues):
        machine.execute(f"SELECT queen.declare_handler('{queue}', '{function}', options => '{json.dumps(options)}')")
    return machine


def with_python(load: Load, completion: str, stack: ExitStack) -> Machine:
    machine = Machine(stack, load.kind)
    environment = {**os.environ, **machine.environment, "PYTHONPATH": PYTHON_PACKAGES}
    machine.workers.append(spawn(stack, sys.executable, str(PROGRAMS / "inserting_worker.py"), load.kind,
                                 str(load.batch), "0" if load.pause else "500", completion,
                                 *machine.create_queues(load.queues), env=environment).pid)
    return machine


def life(load: Load, texts: list[str], machine: Machine) -> Figures:
    meter = Meter(machine, len(texts))
    sender = machine.db.info.backend_pid
    with meter.step("run"):
        before = process_time(sender)
        if load.pause:
            for text in texts:
                due = time.monotonic() + load.pause
                machine.send(text, messages.draw.choice(machine.queues))
                time.sleep(max(0, due - time.monotonic()))
        else:
            machine.fill(texts)
        machine.finish(len(texts))
    meter.figures["work"] = meter.figures["run"] - (process_time(sender) - before) / len(texts)
    meter.vacuum()
    return meter.figures


def cost() -> None:
    rows, bars = [], {}
    for title, load in COSTS.items():
        if not is_chosen("ROWS", title):
            continue
        makers = {"handler": partial(with_handler, load), "Python": partial(with_python, load, "library")}
        if load.kind == "work":
            makers["Python, one statement"] = partial(with_python, load, "statement")
        texts = messages.orders(scaled(load.size, load.batch))
        with started(makers) as sides:
            for machine in sides.values():
                life(load, texts[:10 * load.batch], machine)  # connects and prepares
            results = take_turns(sides, partial(life, load, texts))
        whole, work = results["all"], results["work"]
        rows += [[title, name, whole[name].median, whole["handler"] / whole[name],
                  work[name].median, work["handler"] / work[name]] for name in sides]
        if rivals := [whole[name] for name in sides if name != "handler"]:
            bars[title] = whole["handler"] / min(rivals, key=lambda rival: statistics.median(rival.values))
    print_table(["messages", "consumer", "µs a message", "handler's cost against it", "consuming alone, µs",
                 "handler's cost against it"], rows)
    for title, ratio in bars.items():
        print_bar(f"{title}: the cost against the best Python worker", ratio, at_most=0.5)
    print()


def time_start(machine: Machine, absent: str) -> tuple[float, float]:
    """Milliseconds from sending COMMIT to the function's start, and to the end of a commit that wakes nobody."""
    def commit(queue: str) -> float:
        time.sleep(messages.draw.uniform(0.01, 0.03))  # out of step with the server's timers
        with machine.db.transaction():
            machine.send("1", queue)
            return time.time()

    began = commit("unhandled")
    bare = time.time() - began
    if absent:
        machine.execute(f"SELECT pg_terminate_backend(pid) FROM {HANDLERS}")  # it would stay for 15 seconds
        wait_until(lambda: not machine.has(f"pg_stat_activity WHERE backend_type ~ '^queen ({absent})'"),
                   "the processes to leave")
    began = commit("q")
    time.sleep(0.01)
    wait_until(lambda: machine.has("starts"), "the handler", 0.02)
    return (machine.value("DELETE FROM starts RETURNING at").timestamp() - began) * 1000, bare * 1000


def latency() -> None:
    rows, bars = [], []
    for kind, noun in KINDS.items():
        with ExitStack() as stack:
            machine = Machine(stack, kind)
            machine.execute("SELECT queen.declare_handler('q', 'note_start()')")
            time_start(machine, "")
            for title, absent, count, limit in (("a running process", "", 100, 2), ("no process", "handler", 20, 50),
                                                ("a sleeping database", "handler|pulse|keeper", 5, 50)):
                if "keeper" in absent:
                    machine.execute("ALTER SYSTEM SET queen.sleep_after = 0", "SELECT pg_reload_conf()")
                starts, bare = zip(*(time_start(machine, absent) for _ in range(scaled(count))))
                delay = Sample(start - statistics.median(bare) for start in starts)
                rows.append([f"{noun}, {title}", delay, Sample(bare).median])
                bars.append((f"{noun}, {title}: ms to the start", delay, limit))
    print_table(["handler of", "from the commit to the start, ms", "the commit itself, ms"], rows)
    for what, delay, limit in bars:
        print_bar(what, delay, at_most=limit)
    print()


@contextmanager
def idling() -> Iterator[None]:
    """Takes a minute, to include a clean-up. The body may use that time for light work."""
    count = scaled(1000)
    with ExitStack() as stack:
        machines = {noun: Machine(stack, kind, "queen.handlers = off") for kind, noun in KINDS.items()}
        for machine in machines.values():
            each = f"FROM generate_series(1, {count}) n"
            machine.execute(f"SELECT queen.create_queue('q' || n, '{machine.kind}') {each}",
                            f"SELECT queen.declare_handler('q' || n, 'store(jsonb)') {each}",
                            f"SELECT {SEND[machine.kind]}('q' || n, '1') {each}", "CALL queen.run_handlers()",
                            "ALTER SYSTEM SET queen.handlers = on",
                            "ALTER SYSTEM SET log_min_messages = debug1",  # logs each start of a process
                            "SELECT pg_reload_conf()")
            machine.finish(count)
        time.sleep(1)
        wait_until(lambda: not any(machine.processes() for machine in machines.values()), "the processes to leave")
        for machine in machines.values():
            os.truncate(f"{machine.dir}/log", 0)
        before, start = {noun: family_time(machine.pid) for noun, machine in machines.items()}, time.monotonic()
        yield
        time.sleep(max(0, start + scaled(60) - time.monotonic()))
        rows = [(noun, Sample([(family_time(machine.pid) - before[noun]) / (time.monotonic() - start) / 1e4]),
                 processes_started(machine)) for noun, machine in machines.items()]
        for machine in machines.values():
            machine.send("1", f"q{count}")
            machine.finish(1)
            if not processes_started(machine):
                raise Failure("the server's log does not show the start of a handler's process")
    print_table([f"{count:,} idle handlers of", "the whole server, % of a core", "processes started"], rows)
    for noun, share, processes in rows:
        print_bar(f"idle handlers of {noun}: no process, and % of a core", share, at_most=1,
                  shortfall=f"{processes} processes were started" if processes else "")
    print()


def processes_started(machine: Machine) -> int:
    return Path(machine.dir, "log").read_text().count('starting background worker process "queen handler')


def private_sizes(load: Load) -> list[int]:
    """Kilobytes of the longest-lived process after each fiftieth of the messages, including what malloc holds."""
    texts = messages.orders(scaled(load.size // 50))
    sizes: dict[int, list[int]] = {}
    with ExitStack() as stack:
        machine = with_handler(load, stack, "fsync = off")
        for _ in range(50):
            machine.fill(texts)
            machine.finish(len(texts))
            for pid in machine.processes():
                with suppress(FileNotFoundError, IndexError):  # a process retires after a minute
                    size = int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0])
                    sizes.setdefault(pid, []).append(size)
    longest = max(sizes.values(), key=len)
    if len(longest) < 10:
        raise Failure("no process has lasted for a fifth of the messages")
    return longest


def memory() -> None:
    found = {f"{scaled(load.size):,} {title}": private_sizes(load)
             for title, load in MEMORY.items() if is_chosen("ROWS", title)}
    # malloc gives memory back and takes it again, so peaks are compared
    peaks = {title: [max(sizes[:len(sizes) // part]) for part in (5, 2, 1)] for title, sizes in found.items()}
    print_table(["a process's private memory, kB", "after a fifth", "after half", "at the end"],
                ([title, *map(number, sizes)] for title, sizes in peaks.items()))
    for title, sizes in peaks.items():
        print_bar(f"{title}: memory at the end against after a fifth", Sample([sizes[-1] / sizes[0]]), at_most=1.05)


def run() -> None:
    if is_chosen("PARTS", "cost"):
        cost()
    with idling() if is_chosen("PARTS", "idle") else nullcontext():
        if is_chosen("PARTS", "latency"):
            latency()
    if is_chosen("PARTS", "memory"):
        memory()
