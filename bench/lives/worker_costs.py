"""What the libraries' workers cost on default settings, against durable Redis.

A stream counts the server's processor time, sending included. Beside it stands the median time from the return of
a send, which has then committed, to the start of its handler. Only 100 jobs a second of 100 ms get more handlers
than the default, on both sides, since they would not fit.
"""
import math
import statistics
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from . import applications as apps
from .applications import Application
from .harness import Figures, Meter, is_chosen, print_bar, print_table, setting, started
from .libraries import Makers, clean_up, paced_turns
from .servers import Failure
from .working_jobs import trickle

QUEEN, PACED, REDIS = "queen", "queen, `QUEEN_PACE=100`", "durable Redis"
TURN_SECONDS = 3

Bar = Callable[[], None]


class Stream(NamedTuple):
    name: str
    rate: int
    sides: Makers
    least_speeds: dict[str, float]  # by side, against Redis
    most_latency: float | None = None  # milliseconds, at the default pace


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


STREAMS = [
    Stream("Node, 100 a second of 0 ms", 100, node_sides(paced=True), {QUEEN: 1.5, PACED: 2}, 22),
    Stream("Node, 100 a second of 100 ms", 100, node_sides(paced=True, milliseconds=100, concurrency=100),
           {QUEEN: 1.5, PACED: 2}, 22),
    Stream("Node, 20 a second of 100 ms", 20, node_sides(milliseconds=100), {QUEEN: 1}),
    Stream("Node, a lone job", 5, node_sides(), {}, 2),
    Stream("Celery, 100 a second of 100 ms", 100, celery_sides(MILLISECONDS="100", PROCESSES="20"), {QUEEN: 0.8}),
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


def run() -> None:
    streams = [row for row in STREAMS if is_chosen("ROWS", row.name)]
    if not streams:
        raise Failure(f"ROWS matches none of: {'; '.join(row.name for row in STREAMS)}")
    bars: list[Bar] = []
    print_table(["jobs", "side", "server, µs a job", "speed against durable Redis", "commit to handler, ms"],
                (line for row in streams for line in measure_stream(row, bars)))
    for bar in bars:
        bar()
