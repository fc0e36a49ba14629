"""How other threads reach the loop while it waits for its sockets."""

from __future__ import annotations

import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress


class Inbox:
    is_sending = False

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._calls: deque[Callable[[], object]] = deque()
        self._is_woken = False
        self._lock = threading.RLock()  # a signal's handler may interrupt its holder

    def fileno(self) -> int:
        return self._reader.fileno()

    def post(self, call: Callable[[], object]) -> None:
        self._calls.append(call)
        self.wake()

    def wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            with self._lock, suppress(OSError):
                self._writer.send(b".")

    def run(self, is_readable: bool) -> None:
        """Makes the calls that were posted."""
        if is_readable:
            self._reader.recv(4096)
            self._is_woken = False
        while self._calls:
            self._calls.popleft()()

    def close(self) -> None:
        with self._lock:
            self._writer.close()
            self._reader.close()
