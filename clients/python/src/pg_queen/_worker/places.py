"""The places of a cluster's worker, which the engines of all nodes share.

An engine may hang at any moment. So a place is freed by its handler's thread, and one that is reserved does not stay so
for long. What an engine brings after that waits here for room.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from .._app import Handler
from ..errors import Error
from .crew import Crew
from .leases import Task, partition_of

RESERVATION_TIME = 1.0


class Taker(Protocol):
    def wake(self) -> None:
        ...

    def take_back(self, task: Task) -> None:
        """Its handler has ended."""


@dataclass(slots=True)
class _Reservation:
    handler: Handler
    count: int
    ends: float


class Places:
    """Any thread may call its methods."""

    def __init__(
        self,
        concurrency: int,
        loop: asyncio.AbstractEventLoop | None,
        is_stopping: Callable[[], bool],
        on_change: Callable[[], None],
        on_error: Callable[[Error], None],
    ) -> None:
        """on_change is called when the first task has come, or the last one has gone."""
        self._concurrency = concurrency
        self._on_change = on_change
        self._on_error = on_error
        self._crew = Crew(loop, self._finish, is_stopping)
        self._lock = threading.Lock()
        self._takers: dict[Task, Taker] = {}  # also of the tasks that are written off
        self._running: set[Task] = set()
        self._running_of: Counter[Handler] = Counter()
        self._partitions: set[tuple[Handler, str] | None] = set()
        self._waiting: list[Task] = []
        self._line: dict[Taker, Sequence[Handler]] = {}
        self._reserved: dict[Taker, _Reservation] = {}
        self._ended = 0
        self._suspect: Task | None = None
        self._quarantine_ends = 0.0
        self._is_closed = False

    def tasks(self) -> list[Task]:
        with self._lock:
            return [*self._running, *self._waiting]

    def rest(self) -> int | None:
        """Names the present spell without tasks, if this is one."""
        with self._lock:
            return None if self._running or self._waiting else self._ended

    def reserve(self, taker: Taker, handlers: Sequence[Handler], most: int) -> tuple[Handler | None, int]:
        """Returns places for the first of the handlers that has room. Otherwise the taker is woken at its turn."""
        with self._lock:
            now = time.monotonic()
            self._reserved = {other: kept for other, kept in self._reserved.items() if kept.ends > now}
            if taker in self._reserved and self._reserved[taker].handler not in handlers:
                del self._reserved[taker]
            if not handlers:
                self._line.pop(taker, None)
            elif taker not in self._reserved:
                self._line[taker] = handlers
            self._serve_line()
            if not (own := self._reserved.get(taker)):
                return None, 0
            own.count = min(own.count + self._room(own.handler), most)
            own.ends = now + RESERVATION_TIME
            return own.handler, own.count

    def release(self, taker: Taker) -> None:
        with self._lock:
            self._reserved.pop(taker, None)
            self._serve_line()

    def start(self, taker: Taker, tasks: list[Task]) -> None:
        with self._lock:
            was_empty = not (self._running or self._waiting)
            self._takers.update(dict.fromkeys(tasks, taker))
            self._waiting += tasks
            self._start_waiting()
        if was_empty:
            self._on_change()

    def isolate(self, task: Task, until: float) -> None:
        with self._lock:
            self._suspect, self._quarantine_ends = task, until

    def free(self, task: Task) -> None:
        with self._lock:
            if task not in self._running:
                return
            self._running.remove(task)
            self._running_of[task.handler] -= 1
            self._partitions.discard(partition_of(task))
            self._ended += 1
            self._start_waiting()
            self._serve_line()
            is_empty = not self._running
        if is_empty:
            self._on_change()

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
        for task in self.tasks():
            for lease in task.leases:
                task.interrupt(lease)
        self._crew.close()

    def _finish(self, task: Task) -> None:
        self.free(task)
        self._takers.pop(task).take_back(task)

    def _room(self, handler: Handler) -> int:
        if self._suspect in self._running and time.monotonic() < self._quarantine_ends:
            return 0
        promised = [(kept.handler, kept.count) for kept in self._reserved.values()]
        promised += [(task.handler, 1) for task in self._waiting]
        room = self._concurrency - len(self._running) - sum(count for _, count in promised)
        if handler.concurrency:
            used = self._running_of[handler] + sum(count for other, count in promised if other is handler)
            room = min(room, handler.concurrency - used)
        return max(room, 0)

    def _serve_line(self) -> None:
        for taker, handlers in list(self._line.items()):
            if handler := next(filter(self._room, handlers), None):
                del self._line[taker]
                self._reserved[taker] = _Reservation(handler, 1, time.monotonic() + RESERVATION_TIME)
                taker.wake()

    def _start_waiting(self) -> None:
        if self._is_closed or not self._waiting:
            return
        started = []
        for task in self._waiting:
            if len(self._running) == self._concurrency:
                break
            # After a move, a handler may still be at work on the partition with the lease of its old node.
            partition = partition_of(task)
            if self._running_of[task.handler] != task.handler.concurrency and partition not in self._partitions:
                started.append(task)
                self._running.add(task)
                self._running_of[task.handler] += 1
                if partition:
                    self._partitions.add(partition)
        self._waiting = [task for task in self._waiting if task not in self._running]
        try:
            self._crew.start(started, len(self._takers) - len(self._waiting))
        except RuntimeError as error:  # the application has closed its loop, or the system has no more threads
            self._on_error(Error(f"cannot start a handler: {error}"))
