"""Wakes a thread that waits for sockets. It has no lock, so a signal's handler may ring it."""

from __future__ import annotations

import socket
from contextlib import suppress

from .connection import Connection, await_sockets, close_after_fork


class Bell:
    is_sending = False

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._is_ringing = False
        close_after_fork(self)

    def fileno(self) -> int:
        return self._reader.fileno()

    def ring(self) -> None:
        if not self._is_ringing:
            self._is_ringing = True
            with suppress(OSError):
                self._writer.send(b"!")

    def wait(self, seconds: float, conn: Connection | None = None) -> bool:
        """Sleeps until it rings, or the connection's statement can go on. Returns whether the latter is so."""
        ready = await_sockets([self, conn] if conn else [self], seconds)
        if self in ready:
            self.clear()
        return conn in ready

    def clear(self) -> None:
        with suppress(BlockingIOError):
            self._reader.recv(4096)
        self._is_ringing = False

    def close(self) -> None:
        self._reader.close()
        self._writer.close()
