"""What reports say of a job's handler: for how long it has run, and how far it is. Also for the Celery transport.

There is no lock. A handler's thread only leaves its latest reading, and the loop looks at all of them once a second.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from time import monotonic
from typing import Protocol, TypeVar

from .._progress import Reading
from ..errors import storable
from .protocol import Report, encode

_INTERVAL = 1.0
# Shorter jobs cost no heartbeat.
_FIRST_AFTER = 0.1
# After a shorter wait, the delivery counts as the start, and reports stay as small as they can be.
_SHORTEST_WAIT = 0.01


class Gauge:
    latest: Reading | None = None
    _offered: Reading | None = None
    _sent: Reading | None = None
    _stored: Reading | None = None
    _started_at: float | None = None

    def __init__(self, rounds: Rounds) -> None:
        self._rounds, self._received_at = rounds, monotonic()

    def start(self, at: float) -> None:
        if at - self._received_at >= _SHORTEST_WAIT:
            self._started_at = at

    def set(self, reading: Reading) -> None:
        is_first, self.latest = self.latest is None, reading
        if is_first:
            self._rounds.begin()

    def offer(self) -> bool:
        """Returns whether there is news for the next heartbeat."""
        self._offered = None if self.latest == self._stored else self.latest
        return self._offered is not None

    def add_to(self, report: Report) -> None:
        if self._started_at is not None:
            report["ran_us"] = round((monotonic() - self._started_at) * 1e6)
        if report["outcome"] == "extend":
            self._sent, self._offered = self._offered, None
            if self._sent:
                done, total, text = self._sent
                fields = {"done": done, "total": total, "text": text and storable(text)}
                report["progress"] = encode({name: value for name, value in fields.items() if value is not None})

    def note_held(self) -> None:
        """Without this answer to its heartbeat, the next round offers a reading again."""
        self._stored = self._sent or self._stored


class _Gauged(Protocol):
    @property
    def gauge(self) -> Gauge | None: ...


L = TypeVar("L", bound=_Gauged)


class Rounds:
    """When the loop looks at the readings. It does so for all jobs at once, so that they share a commit."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.due_at = inf
        self._wake = wake

    def begin(self) -> None:
        if self.due_at == inf:
            self.due_at = monotonic() + _FIRST_AFTER
            self._wake()

    def make(self, leases: Iterable[L], now: float) -> list[L]:
        """Returns those that need a heartbeat."""
        self.due_at = inf  # before the search, so that a first reading that it misses begins the rounds again
        reading = [(lease, lease.gauge) for lease in leases if lease.gauge and lease.gauge.latest]
        if reading:
            self.due_at = now + _INTERVAL
        return [lease for lease, gauge in reading if gauge.offer()]
