"""Single jobs whose handlers take 100 ms, through the libraries, and the bare commits that no queue can do without.

Such a job costs more than an empty one, since its outcome does not share a statement with the next take.
docs/benchmarks.md has the method.
"""
import math
import random
import re
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from . import applications as apps
from .applications import Application
from .harness import Figures, Meter, print_table, scaled, setting, started
from .libraries import clean_up, paced_turns, tune_plans
from .servers import Postgres

MILLISECONDS = 100
HANDLERS = 10  # the default of queen's workers for Node and Python
TURN_SECONDS = 3
COUNTING_SECONDS = 5
FLOOR = "three bare commits"

Maker = Callable[[ExitStack], Application]
STATEMENT = re.compile(r"LOG:  (?:statement|execute [^:]*): ")


def node_sides() -> dict[str, Maker]:
    options = {"milliseconds": MILLISECONDS, "concurrency": HANDLERS}
    return {
        "queen, Node": partial(apps.node, milliseconds=MILLISECONDS),
        "BullMQ, durable Redis": lambda stack: apps.bullmq_on_redis(stack, True, **options),
        "BullMQ, default Redis": lambda stack: apps.bullmq_on_redis(stack, False, **options),
        "BullMQ, PostgreSQL": partial(apps.bullmq_on_postgres, **options),
        "graphile-worker": partial(apps.graphile, prefetch=500, **options),
        "pg-boss": partial(apps.PgBoss, batchSize=1, **options),
        # Cheaper, since a notification wakes only one worker. But a job waits until the batch before it has ended.
        "pg-boss, one batch at a time": partial(apps.PgBoss, concurrency=1, batchSize=HANDLERS,
                                                milliseconds=MILLISECONDS),
    }


def python_sides() -> dict[str, Maker]:
    early = {"MILLISECONDS": str(MILLISECONDS), "PROCESSES": str(HANDLERS)}
    late = {**early, "ACKS_LATE": "1"}
    return {
        "queen, Python": lambda stack: apps.python(stack, "pg_queen", **early),
        "queen, Celery": lambda stack: apps.python(stack, "celery", **early),
        "queen, Celery with `acks_late`": lambda stack: apps.python(stack, "celery", **late),
        "Celery, durable Redis": lambda stack: apps.celery_on_redis(stack, True, **early),
        "Celery with `acks_late`, durable Redis": lambda stack: apps.celery_on_redis(stack, True, **late),
        "Celery, default Redis": lambda stack: apps.celery_on_redis(stack, False, **early),
    }


def trickle(app: Application, count: int, rate: float) -> None:
    """With equal gaps, each job would end just as another arrives. All sides get the same gaps."""
    gaps, due = random.Random(app.sent), time.monotonic()
    for _ in range(count):
        app.send(1, 0)
        gap = gaps.uniform(0.5, 1.5) / rate
        due = max(due + gap, time.monotonic())  # a stall is not made up for, since that would form a batch
        time.sleep(max(0, due - time.monotonic()))
    time.sleep(3 * MILLISECONDS / 1000)  # so that finish need not poll the server
    app.finish()


def turn(app: Application, rate: float) -> Figures:
    meter = Meter(app.server, scaled(math.ceil(TURN_SECONDS * rate)))
    with meter.step("run"):
        trickle(app, meter.count, rate)
    return clean_up(app, meter)


def settled_flushes(app: Application, server: Postgres) -> int:
    """A session hands in its statistics after a statement, at most once a second. So this takes one more job."""
    time.sleep(1.1)
    app.send(1, 0.5)
    app.finish()
    return server.flushes()


def count_work(app: Application, rate: float) -> list[str]:
    """Statements, flushes and transaction ids for a job. It has a turn of its own, because logging takes time."""
    if not isinstance(server := app.server, Postgres):
        return ["", "", ""]
    count = scaled(math.ceil(COUNTING_SECONDS * rate))
    server.execute("SET log_statement = none", "ALTER SYSTEM SET log_statement = 'all'", "SELECT pg_reload_conf()")
    flushes = settled_flushes(app, server)
    with Path(server.dir, "log").open() as log:
        log.read()
        before = server.usage()
        trickle(app, count, rate)
        ids, statements = server.usage().commits - before.commits, len(STATEMENT.findall(log.read()))
    flushes = settled_flushes(app, server) - flushes
    return [f"{figure:.1f}" for figure in (statements / count, flushes / (count + 1), ids / count)]


def run() -> None:
    rate = setting("RATE", 20)
    floor: Maker = partial(apps.bare_commits, MILLISECONDS=str(MILLISECONDS))
    with started({FLOOR: floor, **node_sides(), **python_sides()}) as sides:
        for name, app in sides.items():
            if name != FLOOR:
                tune_plans(app)
            app.tell("start")
            app.send(4 * HANDLERS, 0)  # connects
            app.finish()
            trickle(app, 2 * HANDLERS, rate)  # prepares what a worker with free slots calls
        results = paced_turns(sides, rate, partial(turn, rate=rate))
        counts = {name: count_work(app, rate) for name, app in sides.items()}
    cost = results["all"]
    print_table([f"for a job, at {rate:g} a second", "server, µs", "against bare commits", "statements", "flushes",
                 "transaction ids", "WAL, bytes"],
                ([name, cost[name].median, cost[name] / cost[FLOOR], *counts[name], results["wal"][name].median]
                 for name in sides))
    print(f"Each of the {sum(app.done for app in sides.values()):,} jobs ran exactly once.")
