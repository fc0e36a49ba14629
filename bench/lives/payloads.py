"""Jobs in batches of 100 from one client, by their size, and with retries or a delay."""
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from . import messages
from .harness import Figures, Meter, check_count, is_chosen, print_table, scaled, started, take_turns
from .job_queues import HAS_PGMQ, JobQueue, Jobs, Pgmq, Queen, Table
from .servers import wait_until

BATCH = 100


class Shape(NamedTuple):
    make: Callable[[int], list[str]]
    jobs: int
    retries: int = 0
    delay: int = 0


SHAPES = {
    "200 bytes": Shape(messages.orders, 5000),
    "1.5 kB": Shape(messages.records, 3000),
    "webhooks, 8 kB": Shape(messages.webhooks, 1000),
    "1.5 kB, two retries": Shape(messages.records, 2000, retries=2),
    "1.5 kB, delayed": Shape(messages.records, 3000, delay=1),
}


def work(queue: JobQueue, count: int, retries: int) -> None:
    attempts: Counter[object] = Counter()

    def drain() -> bool:
        done: Jobs = []
        while jobs := queue.take(BATCH, done):
            attempts.update(job[0] for job in jobs)
            done = [job for job in jobs if attempts[job[0]] > retries]
            if failed := [job for job in jobs if attempts[job[0]] <= retries]:
                queue.fail(failed)
        return attempts.total() >= count * (retries + 1)

    wait_until(drain, "all jobs")
    check_count(len(attempts), count, "taken")
    check_count(list(attempts.values()).count(retries + 1), count, f"taken {retries + 1} times")


def life(shape: Shape, jobs: list[str], queue: JobQueue) -> Figures:
    meter = Meter(queue.server, len(jobs))
    with meter.step("add"):
        for first in range(0, len(jobs), BATCH):
            queue.add(jobs[first:first + BATCH], shape.delay)
        time.sleep(shape.delay)
    if isinstance(queue, Pgmq):  # the others' plans are fixed, and queen's timers may still be firing
        queue.server.analyze()
    with meter.step("work"):
        work(queue, len(jobs), shape.retries)
    meter.vacuum()
    check_count(queue.server.value(f"SELECT count(*) FROM {queue.table}"), 0, "left")
    return meter.figures


def run() -> None:
    makers: dict[str, Callable[[ExitStack], JobQueue]] = {
        "queen": Queen,
        "a table": partial(Table, compression="pglz"),
        "a table with lz4": Table,
    }
    if HAS_PGMQ:
        makers["pgmq with lz4"] = Pgmq
    speeds, wal = [], []
    with started(makers) as sides:
        others = [name for name in sides if name != "queen"]
        for title, shape in SHAPES.items():
            if not is_chosen("ROWS", title):
                continue
            turn = partial(life, shape, shape.make(scaled(shape.jobs, BATCH)))
            for side in sides.values():
                turn(side)  # warms up
            results = take_turns(sides, turn)
            cost = results["all"]
            speeds.append([title, cost["queen"].median, *(cost[name] / cost["queen"] for name in others)])
            wal.append([title, *(results["wal"][name].median for name in sides)])
    print_table(["job", "queen, µs", *(f"speed against {name}" for name in others)], speeds)
    print_table(["WAL for a job, bytes", *sides], wal)
