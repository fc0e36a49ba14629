"""The tasks that were taken ahead of free slots. There may be thousands, so a turn of the loop must not scan them."""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, islice
from time import monotonic

from .._app import Handler
from .task import Task

MOST_PREFETCHED = 10_000

# Short leases lower the limit, so that heartbeats take only a small part of their interval.
_HEARTBEATS_PER_SECOND = 2000

# For one call, since the heartbeats and outcomes of running handlers wait for it.
_LARGEST_REFILL = 500

# Slow handlers take long to free a whole batch, while urgent jobs and other queues wait in the server.
_REFILL_INTERVAL = 0.1

_LOOKAHEAD = 0.25
_RANKS = {"high": 0, "medium": 1, "low": 2}


class Prefetched:
    """Its length is the number of messages."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._lines: dict[Handler, list[deque[Task]]] = {}  # one for each priority; the longest unserved handler first
        self._sizes: Counter[Handler | None] = Counter()
        self._size = 0
        self._capacity = limit
        self._filled_at = -math.inf
        self._popped_at: deque[float] = deque(maxlen=_LARGEST_REFILL)

    def __len__(self) -> int:
        return self._size

    @property
    def room(self) -> int:
        return min(max(self._capacity - self._size, 0), _LARGEST_REFILL)

    @property
    def refill_at(self) -> float:
        """When the room is worth a call of its own."""
        return 0 if self.room >= min(self._capacity / 2, _LARGEST_REFILL) else self._filled_at + _REFILL_INTERVAL

    def used_by(self, handler: Handler) -> int:
        return self._sizes[None if handler.shares_takes else handler]

    def add(self, tasks: list[Task]) -> None:
        interval = min(task.leases[0].heartbeat_interval for task in tasks)
        self._capacity = min(self._capacity if self else self.limit, math.ceil(interval * _HEARTBEATS_PER_SECOND))
        self._filled_at = monotonic()
        for task in tasks:
            self._append(task)

    def pop(self, busy: Mapping[Handler, int]) -> Task | None:
        """Returns the next task of the handler that has the fewest slots, among those that may have another."""
        allowed = (it for it in self._lines if it.concurrency is None or busy[it] < it.concurrency)
        if (handler := min(allowed, key=busy.__getitem__, default=None)) is None:
            return None
        lines = self._lines.pop(handler)
        task = next(filter(None, lines)).popleft()
        if any(lines):
            self._lines[handler] = lines
        self._count(task, -1)
        self._popped_at.append(monotonic())
        return task

    def upcoming(self, handler: Handler) -> Iterator[Task]:
        """Returns the handler's tasks that will start in a moment, at the recent pace."""
        since = monotonic() - _LOOKAHEAD
        while self._popped_at and self._popped_at[0] < since:
            self._popped_at.popleft()
        count = max(len(self._popped_at) - 1, 0) // max(len(self._lines), 1)
        return islice(chain(*self._lines.get(handler, ())), count)

    def remove(
        self, handlers: Iterable[Handler] | None = None, condition: Callable[[Task], bool] = lambda task: True
    ) -> list[Task]:
        removed: list[Task] = []
        for handler in list(self._lines if handlers is None else handlers):
            for task in chain(*self._lines.pop(handler, ())):
                self._count(task, -1)
                if condition(task):
                    removed.append(task)
                else:
                    self._append(task)
        return removed

    def _append(self, task: Task) -> None:
        if task.handler not in self._lines:
            self._lines[task.handler] = [deque() for _ in _RANKS]
        self._lines[task.handler][_RANKS[task.leases[0].taken.get("priority", "medium")]].append(task)
        self._count(task, 1)

    def _count(self, task: Task, sign: int) -> None:
        for lease in task.leases:
            self._size += sign * len(lease.contents)
            self._sizes[None if task.handler.shares_takes else task.handler] += sign * len(lease.contents)
