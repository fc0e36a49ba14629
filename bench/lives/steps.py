"""Steps in the Python library.

PARTS=regex picks from "cost" and "calls".
"""
import re
import sys
from contextlib import ExitStack
from pathlib import Path

from .applications import PROGRAMS, Application
from .flows import maintain
from .harness import Figures, Meter, Sample, is_chosen, print_bar, print_table, scaled, take_turns
from .servers import PYTHON_PACKAGES, Postgres, family_time, process_time


class Stepper(Application):
    def __init__(self, stack: ExitStack, steps: int, waits: int = 0, logs_calls: bool = False) -> None:
        self.postgres = Postgres(stack, *(["log_statement = all"] if logs_calls else []))
        self.postgres.execute("SET log_statement = none")
        super().__init__(stack, self.postgres, "queen.messages",
                         [sys.executable, str(PROGRAMS / "python_app.py"), "pg_queen", str(steps), str(waits)],
                         PYTHONPATH=PYTHON_PACKAGES)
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
        return meter.figures

    def calls_of_a_job(self) -> int:
        """All statements, from its enqueueing to its completion."""
        log = Path(self.postgres.dir, "log")
        start = log.stat().st_size
        self.send(1, 0)
        self.finish()
        return len(re.findall(rb"LOG:  (?:statement|execute [^:]*):", log.read_bytes()[start:]))


def measure_costs() -> None:
    with ExitStack() as stack:
        stepper = Stepper(stack, steps=5)
        stepper.turn(scaled(100))  # warms up
        results = take_turns({"queen": stepper}, lambda side: side.turn(scaled(500)), rounds=9)
    print_table(["a job of five steps", "server, µs", "worker, µs", "WAL, bytes"],
                [["queen", *(results[figure]["queen"].median for figure in ("all", "worker", "wal"))]])


def count_calls(steps: int, waits: int) -> int:
    with ExitStack() as stack:
        side = Stepper(stack, steps, waits, logs_calls=True)
        side.calls_of_a_job()  # connects
        calls = side.calls_of_a_job()
    return calls


def compare_calls() -> None:
    shapes = [(10 * waits, waits) for waits in (scaled(10), 3 * scaled(10))]
    small, large = (count_calls(*shape) for shape in shapes)
    growth = Sample([large / small])
    print_table(["calls of a job", *(f"{steps} steps, {waits} waits" for steps, waits in shapes), "growth"],
                [["queen", f"{small:,}", f"{large:,}", growth]])
    # In proportion is 3. How often the worker waits in vain depends on the machine.
    print_bar("calls for three times the steps and waits", growth, at_most=3.3)


def run() -> None:
    if is_chosen("PARTS", "cost"):
        measure_costs()
    if is_chosen("PARTS", "calls"):
        compare_calls()
