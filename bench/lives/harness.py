"""Sides take turns, a meter adds up what each turn costs, and the results become Markdown."""
import math
import os
import re
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TypeVar

from .servers import Failure, Postgres, Redis

Side = TypeVar("Side")
Figures = dict[str, float]


def setting(name: str, default: float) -> float:
    text = os.environ.get(name) or str(default)
    if not re.fullmatch(r"\d*\.?\d+", text) or float(text) == 0:
        raise Failure(f"{name} must be a positive number, not {text!r}")
    return float(text)


def scaled(count: int, multiple: int = 1) -> int:
    return math.ceil(count * setting("SCALE", 1) / multiple) * multiple


def is_chosen(variable: str, name: str) -> bool:
    return re.search(os.environ.get(variable, ""), name) is not None


def check_count(found: int, expected: int, what: str) -> None:
    if found != expected:
        raise Failure(f"{found} messages were {what}, instead of {expected}")


class Meter:
    """The figures for one of `count` messages: µs under each step's name and under "all", and bytes under "wal".

    "STEP rate" is messages a second, by the clock.
    """

    def __init__(self, server: Postgres | Redis, count: int) -> None:
        self.server = server
        self.count = count
        self.figures: Figures = defaultdict(float)
        self._seconds: Figures = defaultdict(float)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        before, start = self.server.usage(), time.monotonic()
        yield
        self._seconds[name] += time.monotonic() - start
        microseconds, wal, _ = ((new - old) / self.count for old, new in zip(before, self.server.usage()))
        self.figures[name] += microseconds
        self.figures["all"] += microseconds
        self.figures[f"{name} rate"] = self.count / self._seconds[name]
        if isinstance(self.server, Postgres):
            self.figures["wal"] += wal

    def vacuum(self) -> None:
        if isinstance(self.server, Postgres):
            statements = [f"VACUUM (TRUNCATE off) {table}" for table in self.server.used_tables()]
            with self.step("clean up"):
                self.server.execute(*statements)


def number(value: float) -> str:
    digits = 0 if value >= 20 else 1 if value >= 5 else 2 if value >= 0.2 else 3
    return f"{value:,.{digits}f}"


class Sample:
    """One figure of one side, from each round. Empty if it was not measured."""

    def __init__(self, values: Iterable[float]) -> None:
        self.values = list(values)

    def __truediv__(self, other: "Sample") -> "Sample":
        """Pairs the turns of each round, which cancels the machine's drift."""
        return Sample(a / b for a, b in zip(self.values, other.values) if other is not self)

    @property
    def median(self) -> str:
        return number(statistics.median(self.values)) if self.values else ""

    def __str__(self) -> str:
        if len(self.values) < 2:
            return self.median
        return f"{self.median} ({number(min(self.values))} – {number(max(self.values))})"


Results = dict[str, dict[str, Sample]]  # by figure, then by side


@contextmanager
def started(makers: Mapping[str, Callable[[ExitStack], Side]]) -> Iterator[dict[str, Side]]:
    with ExitStack() as stack:
        yield {name: make(stack) for name, make in makers.items() if is_chosen("ONLY", name)}


def take_turns(sides: Mapping[str, Side], turn: Callable[[Side], Figures], rounds: int = 5) -> Results:
    results: Results = defaultdict(lambda: defaultdict(lambda: Sample([])))
    order = list(sides)
    for _ in range(math.ceil(setting("REPS", rounds))):
        for name in order:
            try:
                for figure, value in turn(sides[name]).items():
                    results[figure][name].values.append(value)
            except Failure as failure:
                raise Failure(f"{name}: {failure}") from None
        order.reverse()
    return results


def print_table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    print("|", " | ".join(head), "|")
    print("|---" * len(head) + "|")
    for row in rows:
        print("|", " | ".join(map(str, row)), "|")
    print(flush=True)


def print_bar(what: str, sample: Sample, at_least: float = -math.inf, at_most: float = math.inf,
              shortfall: str = "") -> None:
    """With a `shortfall`, the bar is missed whatever the sample."""
    limit = f"≥ {at_least}" if at_most == math.inf else f"≤ {at_most}"
    verdict = "not measured"
    if shortfall:
        verdict = f"{sample}, **missed**: {shortfall}"
    elif sample.values:
        verdict = f"{sample}, {'met' if at_least <= statistics.median(sample.values) <= at_most else '**missed**'}"
    print(f"- Bar: {what} {limit}: {verdict}", flush=True)
