"""Jobs that do nothing, through the libraries: at an ordinary rate, at one sender's full speed, and from a backlog."""
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial

from . import applications as apps
from .applications import Application
from .harness import Figures, Meter, Results, Sample, is_chosen, print_bar, print_table, scaled, started, take_turns
from .job_queues import INDEX_SCANS
from .servers import Postgres

Makers = Mapping[str, Callable[[ExitStack], Application]]


def clean_up(app: Application, meter: Meter) -> Figures:
    with meter.step("clean up"):
        app.delete()
    meter.vacuum()
    return meter.figures


def stream(app: Application, count: int, pause: float) -> Figures:
    meter = Meter(app.server, count)
    with meter.step("run"):
        app.send(count, pause)
        app.finish()
    return clean_up(app, meter)


def tune_plans(app: Application) -> None:
    """A stream's queue is nearly empty, so a peer on PostgreSQL gets the statistics of a backlog, and index scans."""
    if isinstance(app.server, Postgres) and not app.server.queen:
        app.server.execute(*(f"ALTER SYSTEM {statement}" for statement in INDEX_SCANS), "SELECT pg_reload_conf()")
        drain(app, 500)


def paced_turns(sides: Mapping[str, Application], rate: float, turn: Callable[[Application], Figures]) -> Results:
    """The keeper's periodic work falls into too few turns to reach a median, so each is charged its mean load."""
    servers = {name: app.server for name, app in sides.items() if isinstance(app.server, Postgres)}
    before, start = {name: server.keeper_time() for name, server in servers.items()}, time.monotonic()
    results = take_turns(sides, turn)
    seconds = time.monotonic() - start
    for name, server in servers.items():
        share = (server.keeper_time() - before[name]) / seconds / rate
        results["all"][name] = Sample(cost + share for cost in results["all"][name].values)
    return results


def compare_streams(title: str, rate: int, makers: Makers) -> dict[str, Sample]:
    """Prints a table, and returns each side's µs for a job at that rate."""
    with started(makers) as sides:
        for app in sides.values():
            tune_plans(app)
            app.tell("start")
            stream(app, scaled(100), 0)  # connects
            stream(app, scaled(20), 1 / rate)  # prepares what an idle worker calls
        paced = paced_turns(sides, rate, lambda app: stream(app, scaled(2 * rate), 1 / rate))
        fastest = take_turns(sides, lambda app: stream(app, scaled(10 * rate), 0), rounds=3)
    cost = paced["all"]
    print_table([title, f"µs a job at {rate} a second", "queen's speed against it", "WAL, bytes",
                 "one sender at full speed, jobs a second"],
                ([name, cost[name].median, cost[name] / cost["queen"],
                  paced["wal"][name].median, fastest["run rate"][name]] for name in sides))
    return cost


def single_jobs() -> None:
    rival = "BullMQ, durable Redis"
    cost = compare_streams("Node", 100, {
        "queen": apps.node,
        rival: partial(apps.bullmq_on_redis, durable=True),
        "BullMQ, default Redis": partial(apps.bullmq_on_redis, durable=False),
        "BullMQ, PostgreSQL": apps.bullmq_on_postgres,
        "pg-boss": partial(apps.PgBoss, concurrency=1, batchSize=10),  # each notification wakes all its workers
        "graphile-worker": partial(apps.graphile, prefetch=500),
        "queen, sending through your pool": partial(apps.node, ownPool=True),
    })
    print_bar(f"Node against {rival}", cost[rival] / cost["queen"], at_least=0.9)


def celery() -> None:
    compare_streams("Celery", 50, {
        "queen": partial(apps.python, library="celery"),
        "durable Redis": partial(apps.celery_on_redis, durable=True),
        "default Redis": partial(apps.celery_on_redis, durable=False),
    })


def python_and_ruby() -> None:
    if is_chosen("ROWS", "Python"):
        compare_streams("Python", 50, {"queen": partial(apps.python, library="pg_queen")})
    if is_chosen("ROWS", "Active Job"):
        compare_streams("Active Job", 50, {"queen": apps.rails})


def drain(app: Application, count: int) -> Figures:
    meter = Meter(app.server, count)
    with meter.step("add"):
        app.fill(count)
    if isinstance(app.server, Postgres):
        app.server.analyze()
    with meter.step("work"):
        app.tell("start")
        app.finish()
        seconds = app.tell("elapsed")
    meter.figures["work rate"] = count / seconds  # without the worker's start
    app.tell("stop")
    return clean_up(app, meter)


def backlog() -> None:
    """24 handlers and 500 jobs in hand are what graphile-worker's page on performance has."""
    queen, rival = "queen, `prefetch: 500`", "graphile-worker, local queue of 500"
    makers: Makers = {
        queen: partial(apps.node, concurrency=24, prefetch=500),
        rival: partial(apps.graphile, concurrency=24, prefetch=500),
        "queen, no prefetch": partial(apps.node, concurrency=24),
        "queen, batches of 500": partial(apps.node, concurrency=4, batchSize=500),
        "pg-boss, batches of 500": partial(apps.PgBoss, concurrency=4, batchSize=500),
        # BullMQ cannot prefetch, and is slower with 500 handlers.
        "BullMQ, durable Redis": partial(apps.bullmq_on_redis, durable=True, concurrency=24),
        "BullMQ, default Redis": partial(apps.bullmq_on_redis, durable=False, concurrency=24),
        "BullMQ, PostgreSQL": partial(apps.bullmq_on_postgres, concurrency=24),
    }
    with started(makers) as sides:
        for app in sides.values():
            drain(app, scaled(2000))  # warms up
        # The fast sides need many jobs for a time that can be measured. BullMQ would take minutes for those.
        jobs = {app: scaled(3000 if name.startswith("BullMQ") else 30_000) for name, app in sides.items()}
        results = take_turns(sides, lambda app: drain(app, jobs[app]))
    rate = results["work rate"]
    print_table(["Node", "added a second", "worked a second", "first row's speed against it", "whole life, µs"],
                ([name, results["add rate"][name].median, rate[name].median, rate[queen] / rate[name],
                  results["all"][name]] for name in sides))
    print_bar("a backlog with prefetching against graphile-worker, by the clock", rate[queen] / rate[rival], at_least=1)
