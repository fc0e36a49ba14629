"""Times the features of features.py, and prints the table.

The cost is the processor time of the client and the server. The library and the loop by hand have a server each,
and take turns. A backlog is sent to a paused queue, so neither the sending nor the worker's start counts.
"""
import json
import math
import random
import statistics
import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ..applications import Application
from ..harness import Figures, Meter, Sample, check_count, is_chosen, print_bar, print_table, setting, take_turns
from ..servers import Failure, Postgres, family_time, wait_until
from . import go, node, program, python, rails
from .features import FEATURES, GROUP, LARGE, LOG, SMALL, Feature, Interface

INTERFACES = [interface for module in (python, node, rails, go, program) for interface in module.INTERFACES]
LIBRARY, BY_HAND = "library", "by hand"
TURN_SECONDS = 0.5  # of the library's processor time
MOST_COST = 2


class Cell(NamedTuple):
    cost: Sample
    details: list[object]


def items(size: int) -> str:
    """The lines of an order, in about `size` bytes of JSON."""
    pick = random.Random(size)
    return json.dumps([{"sku": pick.randbytes(6).hex(), "name": pick.randbytes(10).hex(), "count": pick.randint(1, 20),
                        "price": pick.randint(100, 99_999) / 100, "gift": pick.random() < 0.1}
                       for _ in range(size // 100)])


class Side(Application):
    def __init__(self, stack: ExitStack, server: Postgres, interface: Interface, feature: Feature,
                 by_hand: bool) -> None:
        self.postgres, self.feature = server, feature
        self.queue = LOG if feature.uses_log else interface.queue
        server.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
                       " WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
                       "DROP EXTENSION queen CASCADE", "CREATE EXTENSION queen",
                       "DROP TABLE IF EXISTS effects", "CREATE TABLE effects (n integer)")
        if feature.uses_log:
            server.execute(f"SELECT queen.create_queue('{LOG}')", f"SELECT queen.subscribe('{LOG}', '{GROUP}')")
        # Asking for a log's lag reads each partition, so check() does that, outside the measurement.
        unfinished = "effects" if feature.uses_log else "queen.messages"
        super().__init__(stack, server, unfinished, interface.command(), **interface.environment(),
                         FEATURE=feature.key, BYTES=str(feature.size), BY_HAND="1" * by_hand)
        self.worker_pid = self.process.pid
        if not feature.sends:
            self.start()
        self.fill(feature.unit)  # connects, and creates the queue
        if not feature.sends:
            self.finish()

    def turn(self, count: int) -> Figures:
        server = self.postgres
        if not self.feature.sends:
            server.call("SELECT queen.pause(%s)", self.queue)
            self.fill(count)
            time.sleep(0.1)  # the worker has then found nothing, and sleeps
        meter, before = Meter(server, count), family_time(self.worker_pid)
        with meter.step("server"):
            if self.feature.sends:
                self.fill(count)
            else:
                server.call("SELECT queen.resume(%s)", self.queue)
                self.finish()
        client = (family_time(self.worker_pid) - before) / count
        self.check()
        meter.vacuum()
        return {"client": client, "server": meter.figures["server"], "both": client + meter.figures["server"]}

    def check(self) -> None:
        query = ("SELECT lag FROM queen.list_groups(%s)" if self.feature.uses_log
                 else "SELECT sum(count) FROM queen.count_jobs(%s)")
        if self.feature.sends:
            check_count(self.postgres.value(query, self.queue), self.sent, "sent")
        elif self.feature.uses_log:
            wait_until(lambda: self.postgres.value(query, self.queue) == 0, "the last acknowledgements")
        check_count(self.postgres.value("SELECT count(*) FROM effects"), self.sent * self.feature.inserts, "inserted")


def measure(servers: dict[str, Postgres], interface: Interface, feature: Feature) -> Cell:
    with ExitStack() as stack:
        sides = {name: Side(stack, server, interface, feature, name == BY_HAND) for name, server in servers.items()}
        warm = {name: side.turn(feature.first) for name, side in sides.items()}
        fitting = setting("SECONDS_EACH", TURN_SECONDS) * 1e6 / warm[LIBRARY]["both"]
        count = math.ceil(fitting / feature.unit) * feature.unit
        results = take_turns(sides, partial(Side.turn, count=count))
    cost = results["both"][LIBRARY] / results["both"][BY_HAND]
    cell = Cell(cost, [feature.name, interface.name, cost,
                       *(results[part][name].median for name in sides for part in ("client", "server"))])
    print(*cell.details, sep="; ", file=sys.stderr)  # the whole table takes minutes
    return cell


def run() -> None:
    interfaces = [interface for interface in INTERFACES if is_chosen("ONLY", interface.name)]
    features = [feature for feature in FEATURES if is_chosen("ROWS", feature.name)]
    cells: dict[tuple[str, str], Cell] = {}
    with ExitStack() as stack:
        servers = {name: Postgres(stack) for name in (LIBRARY, BY_HAND)}
        for server in servers.values():
            for size in (SMALL, LARGE):
                Path(server.dir, f"{size}.json").write_text(items(size))
        for feature in features:
            for interface in interfaces:
                if feature.key in interface.features:
                    try:
                        cells[feature.name, interface.name] = measure(servers, interface, feature)
                    except Failure as failure:
                        raise Failure(f"{feature.name}, {interface.name}: {failure}") from None
    if not cells:
        raise Failure("no interface that matches ONLY has a feature that matches ROWS")
    medians = {place: cell.cost.median for place, cell in cells.items()}
    print_table(["cost against by hand", *(interface.name for interface in interfaces)],
                ([feature.name, *(medians.get((feature.name, interface.name), "") for interface in interfaces)]
                 for feature in features))
    print_table(["feature", "interface", "cost", "client, µs a message", "server", "by hand: client", "server"],
                (cell.details for cell in cells.values()))
    for interface in interfaces:
        if costs := {row: cell.cost for (row, column), cell in cells.items() if column == interface.name}:
            worst = max(costs, key=lambda row: statistics.median(costs[row].values))
            print_bar(f"{interface.name}, its highest cost ({worst})", costs[worst], at_most=MOST_COST)
