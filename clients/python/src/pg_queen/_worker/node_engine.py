"""The engine for one node of a cluster. It has its own thread, connections and leases, and shares the places."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence

from .._app import Handler
from .._cluster.links import Node
from .._retries import backoff
from ..errors import sqlstate
from .engine import Engine, Source
from .leases import Task
from .places import RESERVATION_TIME, Places


class NodeEngine(Engine):
    def __init__(
        self,
        node: Node,
        places: Places,
        handlers: Sequence[Handler],
        concurrency: int,
        burst: bool,
        on_change: Callable[[], None],
        subscribe: Callable[[Handler], None],
    ) -> None:
        super().__init__(node.connect_for_worker, handlers, {}, concurrency, burst, None, on_change, node.number)
        self.has_ended = False
        self.drained_in: int | None = None
        """The worker's latest rest in which this node had nothing ready."""
        self._link = node
        self._epoch = node.epoch
        self._places = places
        self._subscribe = subscribe
        self._has_reserved = False

    @property
    def has_leases(self) -> bool:
        return len(self._ledger) > 0

    def wake(self) -> None:
        self._bell.ring()

    def take_back(self, task: Task) -> None:
        self._post(task)

    def run(self) -> None:
        try:
            super().run()
        finally:
            self.has_ended = True
            self._on_change()

    def _set_up(self) -> None:
        """The fleet has done that, through the proxy."""

    def _use_database(self) -> None:
        if self._epoch != self._link.epoch:  # after a failover, the connections may still lead to the old primary
            self._epoch = self._link.epoch
            self._database.close()
            self._waiter.interrupt()
        super()._use_database()
        if self._has_reserved:
            self._has_reserved = False
            self._places.release(self)

    def _room(self) -> int:
        return 0 if self._link.absence else super()._room()

    def _choose(self, ready: list[Source], room: int) -> tuple[Source | None, int]:
        most = math.ceil(room / (len(ready) or 1))
        handler, count = self._places.reserve(self, [source.first for source in ready], most)
        self._has_reserved = handler is not None
        if ready:  # nobody wakes it when the reservation of an engine that hangs runs out
            self._is_due(time.monotonic() + RESERVATION_TIME)
        return (self._source_of[handler] if handler else None), count

    def _look_out(self, is_idle: bool) -> None:
        # A handler of any node may send to this one, so only a look while none runs can end a burst.
        rest = self._places.rest() if self._may_be_drained(is_idle) else None
        if rest is None or rest == self.drained_in:
            self._ask_waiter(is_idle)
        elif self._is_drained():
            self.drained_in = rest
            self._on_change()

    def _set_aside(self, source: Source, error: Exception) -> None:
        if sqlstate(error) != "QN006":
            super()._set_aside(source, error)
            return
        self._subscribe(source.first)
        source.failures += 1
        source.resume_at = time.monotonic() + backoff(source.failures)

    def _hand_over(self, tasks: list[Task]) -> None:
        for task in tasks:
            for lease in task.leases:
                lease.node = self._node
        self._places.start(self, tasks)

    def _isolate_if_suspect(self, task: Task) -> None:
        super()._isolate_if_suspect(task)
        if task is self._suspect:
            self._places.isolate(task, self._quarantine_ends)
