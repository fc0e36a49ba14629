"""The Go library against River, by the processor time of all of the server's processes, sending included.

There is one server, with the settings of initdb, so commits are durable and autovacuum is on. Each turn has a database
of its own, so that no side pays for another's background work. A turn ends with a vacuum and a checkpoint, which
count. Deleting the jobs that are kept does not, which spares River a cost that queen has by default.

A stream's turn lasts as long as the period of queen's statistics, so that it includes them. Its latency is the median
time from the return of a send, which has then committed, to the start of its handler.

River's plans depend on statistics. It gets them for free, and for a stream also the table of a queue that has been
in use, since the planner would scan a small one.
"""
import math
import os
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from .applications import Application
from .harness import (Figures, Meter, Results, Sample, check_count, is_chosen, print_bar, print_table, scaled, setting,
                      take_turns)
from .servers import Failure, Postgres, process_time

QUEEN, PACED, RIVER = "queen", "queen, `Pace` of 100 ms", "River"
RATE = 100
TURN_SECONDS = 15
SETTLING = 0.4  # seconds in which both libraries store their last outcomes

Sides = dict[str, list[str]]  # the flags of bench/river

STREAM: Sides = {QUEEN: [], PACED: ["-pace=100ms"], RIVER: ["-river"]}
# River's settings are those of its own benchmark, "river bench". queen gets as many slots.
TUNED: Sides = {QUEEN: ["-keep", "-slots=2000"], RIVER: ["-river", "-slots=2000", "-pace=2ms", "-poll=20ms"]}
DEFAULTS: Sides = {QUEEN: [], RIVER: ["-river"]}

HISTORY = """INSERT INTO river_job (kind, args, max_attempts, attempt, state, finalized_at)
    SELECT 'earlier', '{}', 25, 1, 'completed', now() FROM generate_series(1, 20000)"""


class StockServer(Postgres):
    SETTINGS = ("listen_addresses = ''", "port = 5432")

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack)
        self.execute("DROP EXTENSION queen")  # or this database would have a keeper in River's turns too

    @contextmanager
    def new_database(self) -> Iterator[None]:
        self.execute("CREATE DATABASE turn")
        outer, self.db = self.db, self.connect("turn")
        self.environment["PGDATABASE"] = "turn"
        with self.db:
            yield
        self.db = outer
        self.execute("DROP DATABASE turn (FORCE)")


@contextmanager
def application(server: StockServer, flags: list[str]) -> Iterator[Application]:
    """Checks afterwards that each job has run once, and that the database says so."""
    with server.new_database(), ExitStack() as stack:
        if "-river" in flags:
            unfinished, kept = "river_job WHERE state <> 'completed'", "count(*) FROM river_job WHERE kind = 'empty'"
        else:
            unfinished, kept = "queen.messages", "sum(count) FROM queen.count_jobs('default', state => 'completed')"
            server.execute("CREATE EXTENSION queen")
        app = Application(stack, server, unfinished, [os.environ["RIVER_BENCH"], *flags])
        yield app
        if sorted(app.tell("runs")) != list(range(app.sent)):
            raise Failure("not every job ran exactly once")
        if "-river" in flags or "-keep" in flags:
            check_count(server.value(f"SELECT {kept}"), app.sent, "kept")


def clean_up(server: StockServer, app: Application, meter: Meter) -> Figures:
    if server.has(app.unfinished):
        raise Failure("some outcomes were not stored within the turn")
    meter.vacuum()
    with meter.step("clean up"):
        server.execute("CHECKPOINT")
    return meter.figures


def stream_turn(server: StockServer, flags: list[str]) -> Figures:
    with application(server, flags + ["-transaction"] * bool(os.environ.get("IN_TRANSACTION"))) as app:
        app.start()
        if "-river" in flags:
            server.execute(HISTORY, "VACUUM ANALYZE river_job")
        server.execute("CHECKPOINT")
        app.send(3 * RATE, 1 / RATE)  # River needs this long to open its connections and start its services
        time.sleep(SETTLING)
        meter = Meter(server, math.ceil(RATE * setting("SECONDS_EACH", TURN_SECONDS)))
        before = process_time(app.process.pid)
        with meter.step("run"):
            app.send(meter.count, 1 / RATE)
            app.tell("wait", app.sent)
            time.sleep(SETTLING)
        meter.figures["program"] = (process_time(app.process.pid) - before) / meter.count
        meter.figures["latency"] = statistics.median(app.tell("latencies", app.sent - meter.count, meter.count))
        return clean_up(server, app, meter)


def backlog_turn(server: StockServer, count: int, flags: list[str]) -> Figures:
    with application(server, flags) as app:
        app.fill(1)  # connects
        server.execute("CHECKPOINT")
        meter = Meter(server, count)
        with meter.step("add"):
            app.fill(count - 1)
        if "-river" in flags:
            server.analyze()
        before = process_time(app.process.pid)
        with meter.step("work"):
            app.start()
            app.tell("wait", count)
            app.tell("stop")
        meter.figures["program"] = (process_time(app.process.pid) - before) / count
        return clean_up(server, app, meter)


def speed(results: Results, side: str) -> Sample:
    return results["all"][RIVER] / results["all"][side]


def chosen(sides: Sides) -> Sides:
    return {name: flags for name, flags in sides.items() if is_chosen("ONLY", name)}


def compare_streams(server: StockServer) -> None:
    results = take_turns(sides := chosen(STREAM), partial(stream_turn, server), rounds=7)
    print_table([f"{RATE} single jobs a second", "server, µs a job", "speed against River", "commit to handler, ms",
                 "running; cleaning up, µs", "sender and worker, µs", "WAL, bytes"],
                ([side, results["all"][side], speed(results, side), results["latency"][side],
                  "; ".join(results[step][side].median for step in ("run", "clean up")),
                  results["program"][side].median, results["wal"][side].median] for side in sides))
    for side, least in (QUEEN, 1.6), (PACED, 1.8):
        delays = (results["latency"][side] / results["latency"][RIVER]).values
        print_bar(f"single jobs, {side}: speed", speed(results, side), at_least=least,
                  shortfall="its latency is above River's" if delays and statistics.median(delays) > 1 else "")
    print()


def compare_backlogs(server: StockServer, title: str, count: int, sides: Sides, rounds: int) -> Results:
    results = take_turns(sides := chosen(sides), partial(backlog_turn, server, count), rounds)
    print_table([f"a backlog of {count:,}, {title}", "server, µs a job", "speed against River",
                 "adding; working; cleaning up, µs", "added a second", "worked a second", "worker, µs a job"],
                ([side, results["all"][side], speed(results, side),
                  "; ".join(results[step][side].median for step in ("add", "work", "clean up")),
                  *(results[figure][side].median for figure in ("add rate", "work rate", "program"))]
                 for side in sides))
    return results


def run() -> None:
    if not any(is_chosen("ROWS", name) for name in ("single", "backlog", "defaults")):
        raise Failure("ROWS matches none of: single; backlog; defaults")
    with ExitStack() as stack:
        server = StockServer(stack)
        if is_chosen("ROWS", "single"):
            compare_streams(server)
        if is_chosen("ROWS", "backlog"):
            results = compare_backlogs(server, "kept when finished", scaled(50_000), TUNED, rounds=5)
            print_bar("backlog: speed", speed(results, QUEEN), at_least=3)
            print()
        if is_chosen("ROWS", "defaults"):
            # By default, River takes at most 100 jobs every 100 ms, so 50,000 would need 50 seconds.
            compare_backlogs(server, "on defaults", scaled(10_000), DEFAULTS, rounds=3)
