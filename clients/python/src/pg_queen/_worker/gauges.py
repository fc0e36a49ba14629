"""How far a job is. There is no lock: a handler's thread only leaves its latest reading for the next heartbeat."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import Generic, TypeVar

T = TypeVar("T")


class Gauge(Generic[T]):
    """The first reading is due after `delay`, so that shorter jobs cost no heartbeat.

    Later ones are due at the same moments for all jobs, so that they share a commit.
    """

    latest: T | None = None
    stored: T | None = None
    _sent: T | None = None
    _due_at = 0.0
    _has_hurried = False

    def __init__(self, hurry: Callable[[float], None], delay: float, interval: float) -> None:
        self._hurry, self._delay, self._interval = hurry, delay, interval

    def set(self, reading: T) -> None:
        self._due_at = self._due_at or monotonic() + self._delay
        self.latest = reading
        if not self._has_hurried:
            self._has_hurried = True
            self._hurry(self._due_at - monotonic())

    def offer(self) -> T | None:
        """Returns the reading for a heartbeat, if one is new and due."""
        self._has_hurried, self._sent = False, None
        if (latest := self.latest) is None or latest == self.stored:
            return None
        if (now := monotonic()) < self._due_at:
            self._has_hurried = True
            self._hurry(self._due_at - now)
        else:
            self._sent, self._due_at = latest, (now // self._interval + 1) * self._interval
        return self._sent

    def note_stored(self) -> None:
        """Until this is called, the reading is offered again."""
        self.stored = self._sent or self.stored
