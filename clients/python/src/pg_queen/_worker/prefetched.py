"""The leases taken ahead of free slots. There may be thousands, so the start of one must not scan them."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, islice
from time import monotonic

from .._app import Handler
from .handler_lease import HandlerLease

MOST_PREFETCHED = 10_000

# Short leases lower the limit, so that heartbeats take only a small part of their interval.
_HEARTBEATS_PER_SECOND = 2000

# For one call, since the heartbeats and outcomes of running handlers wait for it.
_LARGEST_REFILL = 1000

# Slow handlers take long to free a whole batch, while urgent jobs and other queues wait in the server.
_REFILL_INTERVAL = 0.1

_LOOKAHEAD = 0.25
_RANKS = {"high": 0, "medium": 1, "low": 2}


class Prefetched:
    """Its length is the number of messages."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        # One for each priority. The handler that has been unserved for longest comes first.
        self._lines: dict[Handler, list[deque[HandlerLease]]] = {}
        self._size = 0
        self._capacity = limit
        self._popped_at: deque[float] = deque(maxlen=_LARGEST_REFILL)

    def __len__(self) -> int:
        return self._size

    @property
    def room(self) -> int:
        return min(max(self._capacity - self._size, 0), _LARGEST_REFILL)

    @property
    def refill_in(self) -> float:
        """After how many seconds the room is worth a call of its own."""
        return 0 if self.room >= min(self._capacity / 2, _LARGEST_REFILL) else _REFILL_INTERVAL

    def add(self, leases: list[HandlerLease]) -> None:
        interval = min(lease.heartbeat_interval for lease in leases)
        self._capacity = min(self._capacity if self else self.limit, math.ceil(interval * _HEARTBEATS_PER_SECOND))
        for lease in leases:
            self._append(lease)

    def pop(self, busy: Mapping[Handler, int]) -> list[HandlerLease]:
        """Returns the next batch of the handler that has the fewest slots, among those that may have another."""
        allowed = (it for it in self._lines if it.concurrency is None or busy[it] < it.concurrency)
        if (handler := min(allowed, key=busy.__getitem__, default=None)) is None:
            return []
        lines = self._lines.pop(handler)
        batch = _pop_batch(handler, lines)
        if any(lines):
            self._lines[handler] = lines
        for lease in batch:
            self._size -= lease.size
        self._popped_at.append(monotonic())
        return batch

    def upcoming(self, handler: Handler, per_batch: int) -> Iterator[HandlerLease]:
        """Returns the handler's leases that will start in a moment, at the recent pace."""
        since = monotonic() - _LOOKAHEAD
        while self._popped_at and self._popped_at[0] < since:
            self._popped_at.popleft()
        batches = max(len(self._popped_at) - 1, 0) // max(len(self._lines), 1)
        return islice(chain(*self._lines.get(handler, ())), batches * per_batch)

    def remove(
        self, handlers: Iterable[Handler] | None = None, condition: Callable[[HandlerLease], bool] = lambda lease: True
    ) -> list[HandlerLease]:
        removed: list[HandlerLease] = []
        for handler in list(self._lines if handlers is None else handlers):
            for lease in chain(*self._lines.pop(handler, ())):
                self._size -= lease.size
                if condition(lease):
                    removed.append(lease)
                else:
                    self._append(lease)
        return removed

    def _append(self, lease: HandlerLease) -> None:
        if lease.handler not in self._lines:
            self._lines[lease.handler] = [deque() for _ in _RANKS]
        self._lines[lease.handler][_RANKS[lease.taken.get("priority", "medium")]].append(lease)
        self._size += lease.size


def _pop_batch(handler: Handler, lines: list[deque[HandlerLease]]) -> list[HandlerLease]:
    """A batch is formed only when it gets a slot, so messages that arrived one by one share it. It has one node."""
    batch = [next(filter(None, lines)).popleft()]
    if handler.leases_per_task == 1:
        return batch
    room = (handler.batch_size or 1) - batch[0].size
    for line in lines:
        of_other_nodes = []
        while line and len(batch) < handler.leases_per_task and line[0].size <= room:
            if (lease := line.popleft()).node == batch[0].node:
                batch.append(lease)
                room -= lease.size
            else:
                of_other_nodes.append(lease)
        line.extendleft(reversed(of_other_nodes))
    return batch
