"""Events of 100,000 customers, in batches of 100 random ones. Three groups catch up after every 2,000."""
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from . import messages
from .harness import Figures, Meter, print_bar, print_table, scaled, started, take_turns
from .job_queues import HAS_PGMQ
from .logs import SHARED_PARTITIONS, Log, Pgmq, PgQ, Queen, SharedQueen

BATCH = 100
BURST = 2000
OWN = "a partition for each customer"
SHARED = f"{SHARED_PARTITIONS} shared partitions"


def life(customers: int, log: Log) -> Figures:
    meter = Meter(log.server, scaled(50_000, BURST))
    for _ in range(meter.count // BURST):
        with meter.step("add"):
            for _ in range(BURST // BATCH):
                ids = messages.customers(BATCH, customers)
                log.add(messages.orders_of(ids), ids)
        log.prepare_to_consume()
        with meter.step("consume"):
            log.consume(BURST)
    with meter.step("clean up"):
        log.delete()
    meter.vacuum()
    return meter.figures


def run() -> None:
    customers = scaled(100_000)
    makers: dict[str, Callable[[ExitStack], Log]] = {
        f"queen, {SHARED}": SharedQueen,
        "PgQ": PgQ,
        f"queen, {OWN}": partial(Queen, partitions=customers),
    }
    if HAS_PGMQ:
        makers["pgmq, a queue for each group"] = Pgmq
    with started(makers) as sides:
        results = take_turns(sides, partial(life, customers), rounds=3)
    cost = results["all"]
    print_table(["µs for an event", "add", "consume", "delete, vacuum", "all", "speed against PgQ", "WAL, bytes"],
                ([name, *(results[step][name].median for step in ("add", "consume", "clean up", "all")),
                  cost["PgQ"] / cost[name], results["wal"][name].median] for name in sides))
    print_bar(f"{OWN} against PgQ", cost["PgQ"] / cost[f"queen, {OWN}"], at_least=0.12)
    print_bar(f"{SHARED} against PgQ", cost["PgQ"] / cost[f"queen, {SHARED}"], at_least=2)
