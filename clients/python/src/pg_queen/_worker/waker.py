"""Ends the loop's call from a second connection. It has a thread, since connecting can take long."""

from __future__ import annotations

import math
import os
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from time import monotonic
from typing import TypeAlias

from .._threads import join_thread, start_thread
from .connection import Connection

Borrow: TypeAlias = Callable[[], AbstractContextManager[Connection]]

_WAKE = """SELECT queen.worker_report($1, NULL, '{"wake": true}')"""


class Waker:
    def __init__(self, worker: str, borrow: Borrow, on_end: Callable[[], None] = lambda: None) -> None:
        self.answered_at = -math.inf
        self._worker, self._borrow, self._on_end = worker, borrow, on_end
        self._wanted = threading.Event()
        self._thread: threading.Thread | None = None
        self._is_closed = False

    def wake(self) -> None:
        """Returns at once. If it fails, the call ends at the next heartbeat."""
        self._wanted.set()
        if self._thread is None:
            with suppress(RuntimeError):  # the system has no more threads
                self._thread = start_thread("waker", self._serve)

    def close(self, patience: float = 0) -> None:
        self._is_closed = True
        self._wanted.set()
        if self._thread and patience:
            join_thread(self._thread, patience)

    def _serve(self) -> None:
        pid = os.getpid()  # unlike a thread, a greenlet lives on after a fork
        while self._wanted.wait() and pid == os.getpid():
            self._wanted.clear()
            if self._is_closed:
                return self._on_end()
            # Only the first try finds out that an idle connection has broken.
            for _ in range(2):
                with suppress(Exception), self._borrow() as conn:
                    conn.run(_WAKE, [self._worker])
                    self.answered_at = monotonic()
                    break
