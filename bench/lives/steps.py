"""Steps in the Python library, against the last release's library and server.

PARTS=regex picks from "cost" and "calls". docs/benchmarks.md has the method.
"""
import re
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from .applications import PROGRAMS, Application
from .flows import maintain
from .harness import Figures, Meter, Sample, is_chosen, print_bar, print_table, scaled, started, take_turns
from .servers import CURRENT, RELEASED, Postgres, Version, family_time, process_time

SIDES = {"queen": CURRENT, RELEASED.name: RELEASED}


class Stepper(Application):
    def __init__(self, stack: ExitStack, version: Version, steps: int, waits: int = 0,
                 logs_calls: bool = False) -> None:
        self.postgres = Postgres(stack, version, *(["log_statement = all"] if logs_calls else []))
        self.postgres.execute("SET log_statement = none")
        super().__init__(stack, self.postgres, "queen.messages",
                         [sys.executable, str(PROGRAMS / "python_app.py"), "pg_queen", str(steps), str(waits)],
                         PYTHONPATH=f"{version.tree}/clients/python/src")
        self.tell("start")

    def worker_time(self) -> float:
        return family_time(self.process.pid) - process_time(self.process.pid)

    def turn(self, jobs: int) -> Figures:
        meter, before = Meter(self.postgres, jobs), self.worker_time()
        with meter.step("run"):
            self.send(jobs, 0)
            self.finish()
        meter.figures["worker"] = (self.worker_time() - before) / jobs
        maintain(self.postgres, meter)
        meter.vacuum()
        meter.figures["both"] = meter.figures["all"] + meter.figures["worker"]
        return meter.figures

    def calls_of_a_job(self) -> int:
        """All statements, from its enqueueing to its completion."""
        log = Path(self.postgres.dir, "log")
        start = log.stat().st_size
        self.send(1, 0)
        self.finish()
        return len(re.findall(rb"LOG:  (?:statement|execute [^:]*):", log.read_bytes()[start:]))


def compare_costs() -> None:
    makers = {name: partial(Stepper, version=version, steps=5) for name, version in SIDES.items()}
    with started(makers) as sides:
        for side in sides.values():
            side.turn(scaled(100))  # warms up
        results = take_turns(sides, lambda side: side.turn(scaled(500)), rounds=9)

    def ratio(figure: str, name: str) -> Sample:
        return results[figure][name] / results[figure][RELEASED.name]

    print_table(["a job of five steps", "server, µs", f"against {RELEASED.name}", "worker, µs",
                 f"against {RELEASED.name}", "WAL, bytes"],
                ([name, results["all"][name].median, ratio("all", name), results["worker"][name].median,
                  ratio("worker", name), results["wal"][name].median] for name in sides))
    print_bar(f"five steps against {RELEASED.name}, server and worker", ratio("both", "queen"), at_most=1)
    print()


def count_calls(version: Version, steps: int, waits: int) -> int:
    with ExitStack() as stack:
        side = Stepper(stack, version, steps, waits, logs_calls=True)
        side.calls_of_a_job()  # connects
        calls = side.calls_of_a_job()
    return calls


def compare_calls() -> None:
    shapes = [(10 * waits, waits) for waits in (scaled(10), 3 * scaled(10))]
    calls = {name: [count_calls(version, *shape) for shape in shapes]
             for name, version in SIDES.items() if is_chosen("ONLY", name)}
    growth = {name: Sample([large / small]) for name, (small, large) in calls.items()}
    print_table(["calls of a job", *(f"{steps} steps, {waits} waits" for steps, waits in shapes), "growth"],
                ([name, *(f"{count:,}" for count in calls[name]), growth[name]] for name in calls))
    # In proportion is 3. How often the worker waits in vain depends on the machine.
    print_bar("calls for three times the steps and waits", growth.get("queen", Sample([])), at_most=3.3)


def run() -> None:
    if is_chosen("PARTS", "cost"):
        compare_costs()
    if is_chosen("PARTS", "calls"):
        compare_calls()
