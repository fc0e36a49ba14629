"""Decides when a task that Celery wants to start is passed to the pool."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from time import monotonic
from typing import Protocol

from ._leases import TaskLease
from ._node import Node
from ._pool import Pool

# The solo pool runs tasks in the main thread, which must also get to commands and signals.
_LONGEST_TURN = 0.01


class _Task(Protocol):
    lease: TaskLease

    def dispatch(self) -> bool:
        ...

    def skip_task(self) -> None:
        ...


def call_later(seconds: float, call: Callable[[], object]) -> threading.Timer:
    """Celery's own timers stand still while a solo task runs, and during a shutdown."""
    timer = threading.Timer(seconds, call)
    timer.daemon = True
    with suppress(RuntimeError):  # the interpreter is exiting
        timer.start()
    return timer


class Slots:
    def __init__(self, node: Node) -> None:
        self.node = node
        self.pool = Pool(node.controller.pool, node.controller.hub)
        self.running: set[_Task] = set()
        self._waiting: deque[_Task] = deque()
        self._advancing = threading.Lock()
        self._is_called = False

    def add(self, task: _Task) -> None:
        self._waiting.append(task)
        self._advance()

    def refill(self) -> None:
        """A thread of the pool fetches its own next task, which saves two switches of threads."""
        if self.pool.has_threads and not self.pool.is_green:
            self._advance()
        else:
            self.advance_soon()

    def advance_soon(self) -> None:
        """For any thread."""
        if self._waiting and not self._is_called:
            self._is_called = True
            self.node.call_soon(self._advance)

    def _advance(self) -> None:
        self._is_called = False
        # Skipping a task makes Celery add the next one at once, which must not become a recursion.
        if not self._advancing.acquire(blocking=False):
            self.advance_soon()
            return
        try:
            deadline = monotonic() + _LONGEST_TURN
            while self._waiting and self._start_some():
                if monotonic() > deadline:
                    self.advance_soon()
                    break
        finally:
            self._advancing.release()

    def _start_some(self) -> bool:
        has_moved = False
        for task in list(islice(self._waiting, max(self.pool.size - len(self.running), 0))):
            lease = task.lease
            if lease.is_open and not self.node.is_stopping:
                # A greenlet may never let the loop record its start, and a redelivered task may have killed a worker.
                if lease.at_most_once and not lease.is_marked and (self.pool.is_green or lease.job.is_redelivery):
                    lease.must_ask = True
                if not lease.may_start():
                    continue
            self._waiting.remove(task)
            self._start(task)
            has_moved = True
        return has_moved

    def _start(self, task: _Task) -> None:
        if task.lease.is_open and not self.node.is_stopping:
            self.running.add(task)
            if task.dispatch():
                return
        task.skip_task()
        if semaphore := self.node.controller.semaphore:
            semaphore.release()
