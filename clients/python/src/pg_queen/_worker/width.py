"""How many threads work off a backlog of short handlers.

Threads that queue for the GIL get no more done, but each handler then costs the worker and the server up to twice as
much. So only as many run as nearly fill one processor.
"""

from __future__ import annotations

import math
from time import monotonic

# How long handlers that block can hold up the tasks behind them.
INTERVAL = 0.02

_SAMPLE = 20  # so many handlers end before the first review
_FEWEST = 5  # in an interval
_LOAD = 0.8
_AFTER_STALL = 0.5  # seconds without a limit, since more handlers may block
# Beyond these, a change of threads hardly counts, or handlers gain from several processors.
_MOST_SECONDS = 0.003
_MOST_THREADS = 16
_MOST_PROCESSORS = 1.3


class Width:
    """There is no lock, since a lost update only blurs an estimate."""

    def __init__(self) -> None:
        self.limit = self.review_at = math.inf
        self.began_at: dict[object, float] = {}
        """Of the handlers that count against the limit. The others have run since before the last review."""
        self._ended, self._seconds, self._used = 0, 0.0, 0.0
        self._since = self._wide_until = 0.0

    def note_end(self, task: object, began_at: float, used: float) -> bool:
        """The handler has used so much processor time. Returns whether that has made a review due."""
        self.began_at.pop(task, None)
        if began_at < self._wide_until:
            return False
        if not self._ended and self.limit == math.inf:
            self._since = began_at
        self._ended += 1
        self._used += used
        self._seconds += monotonic() - began_at
        if self.review_at != math.inf or self._ended < _SAMPLE:
            return False
        self.review_at = 0
        return True

    def review(self) -> None:
        now, running, self.began_at = monotonic(), self.began_at.copy().values(), {}
        if len(running) >= self.limit and now - max(running) > INTERVAL / 2:
            self.limit, self._wide_until = math.inf, now + _AFTER_STALL
        else:
            self.limit = limit_for(self._ended, self._seconds, self._used, now - self._since)
        self.review_at = now + INTERVAL if self.limit != math.inf else math.inf
        self._ended, self._seconds, self._used, self._since = 0, 0.0, 0.0, now


def limit_for(ended: int, seconds: float, used: float, elapsed: float) -> float:
    """So many handlers have run for so many seconds in all, and used so much processor time."""
    is_backlog = ended >= _FEWEST * elapsed / INTERVAL
    if not is_backlog or not seconds / _MOST_THREADS < used <= min(ended * _MOST_SECONDS, elapsed * _MOST_PROCESSORS):
        return math.inf
    # The wait for the GIL is part of the seconds, so the limit falls until there is little of it.
    return max(1, round(_LOAD * seconds / used))
