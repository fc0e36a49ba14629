"""What the libraries' workers cost on default settings: against durable Redis, and against a loop by hand.

A stream counts the server's processor time, sending included. Beside it stands the median time from the return of
a send, which has then committed, to the start of its handler. Only 100 jobs a second of 100 ms get more handlers
than the default, on both sides, since they would not fit.

A backlog counts the processor time of worker and server. It is sent to a paused queue, so neither the sending nor
the worker's start counts. The loop by hand has the same framework and handler. On one connection, it takes ten jobs
(Rails: five) and completes them with the next take. For exactly once, it gives each job a transaction, with the
handler's INSERT and queen.complete.
"""
import math
import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from . import applications as apps
from .applications import Application
from .harness import (Figures, Meter, Sample, check_count, is_chosen, print_bar, print_table, setting, started,
                      take_turns)
from .libraries import Makers, clean_up, paced_turns
from .servers import Failure, Postgres, family_time
from .working_jobs import trickle

QUEEN, PACED, REDIS, FLOOR = "queen", "queen, `QUEEN_PACE=100`", "durable Redis", "by hand"
TURN_SECONDS = 3

Bar = Callable[[], None]


class Stream(NamedTuple):
    name: str
    rate: int
    sides: Makers
    least_speeds: dict[str, float]  # by side, against Redis
    most_latency: float | None = None  # milliseconds, at the default pace


class Backlog(NamedTuple):
    name: str
    make: Callable[..., Application]
    jobs: int  # for each of SECONDS_EACH
    most_cost: float
    queue: str = "q"
    inserts: bool = False


def node_sides(paced: bool = False, **options: int) -> Makers:
    return {
        QUEEN: lambda stack: apps.node(stack, **options),
        **({PACED: lambda stack: apps.node(stack, pace=100, **options)} if paced else {}),
        REDIS: lambda stack: apps.bullmq_on_redis(stack, True, **options),
    }


def celery_sides(**environment: str) -> Makers:
    return {
        QUEEN: lambda stack: apps.python(stack, "celery", **environment),
        REDIS: lambda stack: apps.celery_on_redis(stack, True, **environment),
    }


def node_backlog(stack: ExitStack, by_hand: bool, once: bool = False) -> Application:
    return apps.node(stack, byHand=by_hand, exactlyOnce=once)


def python_backlog(stack: ExitStack, by_hand: bool, library: str = "pg_queen") -> Application:
    return apps.python(stack, library, BY_HAND="1" * by_hand)


def rails_backlog(stack: ExitStack, by_hand: bool, once: bool = False) -> Application:
    return apps.rails(stack, BY_HAND="1" * by_hand, EXACTLY_ONCE="1" * once)


STREAMS = [
    Stream("Node, 100 a second of 0 ms", 100, node_sides(paced=True), {QUEEN: 1.5, PACED: 2}, 22),
    Stream("Node, 100 a second of 100 ms", 100, node_sides(paced=True, milliseconds=100, concurrency=100),
           {QUEEN: 1.5, PACED: 2}, 22),
    Stream("Node, 20 a second of 100 ms", 20, node_sides(milliseconds=100), {QUEEN: 1}),
    Stream("Node, a lone job", 5, node_sides(), {}, 2),
    Stream("Celery, 100 a second of 100 ms", 100, celery_sides(MILLISECONDS="100", PROCESSES="20"), {QUEEN: 0.8}),
]
BACKLOGS = [
    Backlog("Node, backlog", node_backlog, 3000, 1.5),
    Backlog("Python, backlog", python_backlog, 1500, 2),
    Backlog("Rails, backlog", rails_backlog, 400, 2, "default"),
    Backlog("Node, exactly once", partial(node_backlog, once=True), 300, 1.8, inserts=True),
    Backlog("psycopg, exactly once", partial(python_backlog, library="psycopg"), 300, 1.8, inserts=True),
    Backlog("SQLAlchemy, exactly once", partial(python_backlog, library="sqlalchemy"), 200, 1.8, inserts=True),
    Backlog("Django, exactly once", partial(python_backlog, library="django"), 200, 1.8, "default", inserts=True),
    Backlog("Rails, exactly once", partial(rails_backlog, once=True), 150, 1.8, "default", inserts=True),
]


def for_a_turn(each_second: int) -> int:
    return math.ceil(each_second * setting("SECONDS_EACH", TURN_SECONDS))


def stream_turn(app: Application, rate: int) -> Figures:
    meter = Meter(app.server, for_a_turn(rate))
    with meter.step("run"):
        trickle(app, meter.count, rate)
    meter.figures["latency"] = statistics.median(app.tell("latencies", app.sent - meter.count, meter.count))
    return clean_up(app, meter)


def measure_stream(row: Stream, bars: list[Bar]) -> list[list[object]]:
    with started(row.sides) as sides:
        for app in sides.values():
            app.tell("start")
            app.send(40, 0)  # connects
            app.finish()
            trickle(app, math.ceil(row.rate / 2), row.rate)  # prepares what a worker with free slots calls
        results = paced_turns(sides, row.rate, partial(stream_turn, rate=row.rate))
    cost, latency = results["all"], results["latency"]
    for side, least in row.least_speeds.items():
        bars.append(partial(print_bar, f"{row.name}, {side}: speed", cost[REDIS] / cost[side], at_least=least))
    if row.most_latency:
        bars.append(partial(print_bar, f"{row.name}: ms to the handler", latency[QUEEN], at_most=row.most_latency))
    return [[row.name, side, cost[side].median, cost[REDIS] / cost[side], latency[side]] for side in sides]


def backlog_turn(app: Application, row: Backlog, count: int) -> Figures:
    assert isinstance(server := app.server, Postgres)
    server.call("SELECT queen.pause(%s)", row.queue)
    app.fill(count)
    time.sleep(0.1)  # the worker has then found nothing, and sleeps
    meter, before = Meter(server, count), family_time(app.worker_pid)
    with meter.step("work"):
        server.call("SELECT queen.resume(%s)", row.queue)
        app.finish()
    meter.figures["worker"] = (family_time(app.worker_pid) - before) / count
    meter.figures["both"] = meter.figures["worker"] + meter.figures["work"]
    if row.inserts:
        check_count(server.value("SELECT count(*) FROM effects"), app.sent, "inserted")
    return clean_up(app, meter)


def measure_backlog(row: Backlog, bars: list[Bar]) -> list[list[object]]:
    count = for_a_turn(row.jobs)
    with started({QUEEN: partial(row.make, by_hand=False), FLOOR: partial(row.make, by_hand=True)}) as sides:
        for app in sides.values():
            assert isinstance(app.server, Postgres)
            app.server.execute("CREATE TABLE effects (n integer)")
            app.start()
            app.fill(1)  # creates the queue
            app.finish()
            backlog_turn(app, row, count)  # warms up
        results = take_turns(sides, lambda app: backlog_turn(app, row, count))
    ratios: dict[str, Sample] = {side: results["both"][side] / results["both"][FLOOR] for side in (QUEEN, FLOOR)}
    bars.append(partial(print_bar, f"{row.name}: cost", ratios[QUEEN], at_most=row.most_cost))
    return [[row.name, side, results["worker"][side].median, results["work"][side].median, ratios[side],
             results["work rate"][side].median] for side in sides]


def run() -> None:
    streams = [row for row in STREAMS if is_chosen("ROWS", row.name)]
    backlogs = [row for row in BACKLOGS if is_chosen("ROWS", row.name)]
    if not streams and not backlogs:
        names = [row.name for row in STREAMS] + [row.name for row in BACKLOGS]
        raise Failure(f"ROWS matches none of: {'; '.join(names)}")
    bars: list[Bar] = []
    if streams:
        print_table(["jobs", "side", "server, µs a job", "speed against durable Redis", "commit to handler, ms"],
                    (line for row in streams for line in measure_stream(row, bars)))
    if backlogs:
        print_table(["jobs", "side", "worker, µs a job", "server, µs", "cost against by hand", "jobs a second"],
                    (line for row in backlogs for line in measure_backlog(row, bars)))
    for bar in bars:
        bar()
