"""What retention costs the keeper while events arrive at a steady rate.

A pause would end the steady state, so each workload has its rounds in a row, after a warm-up. Costs are for an event
that was deleted in the round. A bar is met only at the offered rate, and if the keeper keeps up. In the end, all events
must be gone.
"""
import json
import statistics
import time
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from . import messages
from .harness import Figures, Sample, is_chosen, print_bar, print_table, scaled, setting, take_turns
from .logs import GROUPS, Queen
from .servers import wait_until

MIN_RATE = 0.95  # of the offered one


class Shape(NamedTuple):
    option: str
    rate: int
    batch: int
    partitions: int
    groups: int
    pushes_per_pop: int
    # Seconds' worth of events that may be due and still stored. The keeper leaves a partition alone for 5 seconds
    # after a deletion, so few busy partitions need more.
    max_lag: int = 4


SHAPES = {
    "200 single pushes a second, 10 partitions, 3 groups": Shape("completed_retention", 200, 1, 10, 3, 1, 8),
    "10,000 a second, 100,000 partitions, by age": Shape("retention", 10_000, 100, 100_000, 0, 10),
    "10,000 a second, 100,000 partitions, by completion": Shape("completed_retention", 10_000, 100, 100_000, 1, 10),
}


def offer(shape: Shape, log: Queen) -> int:
    """Pushes and consumes for a while, and returns the number of events."""
    pushes = scaled(int(setting("SECONDS_EACH", 5) * shape.rate / shape.batch), shape.pushes_per_pop)
    start = time.monotonic()
    for push in range(1, pushes + 1):
        ids = messages.customers(shape.batch, scaled(shape.partitions))
        log.add(messages.orders_of(ids), ids)
        if push % shape.pushes_per_pop == 0:
            log.consume(shape.pushes_per_pop * shape.batch)
        time.sleep(max(0, start + push * shape.batch / shape.rate - time.monotonic()))
    return pushes * shape.batch


def turn(shape: Shape, log: Queen) -> Figures:
    """Lasts until the keeper has deleted something."""
    pushed = deleted = 0

    def stored() -> int:
        return int(log.server.value("SELECT coalesce(sum(end_offset - base_offset + 1), 0) FROM queen.log_segments"))

    def background_commits() -> int:
        return log.server.usage().commits - log.commits

    def go_on() -> int:
        nonlocal pushed, deleted
        pushed += offer(shape, log)
        deleted = before + pushed - stored()
        return deleted

    before, microseconds, commits, start = stored(), log.server.keeper_time(), background_commits(), time.monotonic()
    wait_until(go_on, "the keeper to delete", 0)
    return {
        "rate": pushed / (time.monotonic() - start),
        "cores": (log.server.keeper_time() - microseconds) / deleted * shape.rate / 1e6,
        "transactions": (background_commits() - commits) / deleted,
        "stored": before + pushed - deleted,
    }


def measure(shape: Shape) -> dict[str, Sample]:
    with ExitStack() as stack:
        log = Queen(stack, scaled(shape.partitions), GROUPS[:shape.groups],
                    json.dumps({shape.option: setting("AGE", 5)}))
        log.set_keeper(on=True)
        turn(shape, log)
        offer(shape, log)
        results = take_turns({"queen": log}, partial(turn, shape), rounds=3)
        log.wait_until_empty()
    return {figure: sides["queen"] for figure, sides in results.items()}


def shortfall(shape: Shape, found: dict[str, Sample]) -> str:
    """Why the rounds were no steady state at the offered rate, or nothing."""
    reasons = []
    if (rate := statistics.harmonic_mean(found["rate"].values)) < MIN_RATE * shape.rate:
        reasons.append(f"only {rate:,.0f} events a second arrived")
    if (lag := max((found["stored"] / found["rate"]).values) - setting("AGE", 5)) > shape.max_lag:
        reasons.append(f"the keeper was {lag:.1f} s behind")
    return ", and ".join(reasons)


def run() -> None:
    rows, bars = [], []
    for title, shape in SHAPES.items():
        if not is_chosen("ROWS", title):
            continue
        found = measure(shape)
        rows.append([title, found["cores"], *(found[figure].median for figure in ("transactions", "rate", "stored"))])
        figure, limit = ("transactions", 0.05) if shape.batch == 1 else ("cores", 0.3)
        bars.append((f"{title}: the keeper's {figure}", found[figure], limit, shortfall(shape, found)))
    print_table(["events", "keeper's cores", "its transactions for an event", "rate reached", "events stored"], rows)
    for what, sample, limit, reason in bars:
        print_bar(what, sample, at_most=limit, shortfall=reason)
