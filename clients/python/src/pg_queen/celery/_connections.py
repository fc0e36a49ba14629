"""The pool of one process's connections to one broker.

psycopg_pool does not fit: its threads and connections do not survive a fork, it reports a failure to connect only as a
timeout, and it can neither put heartbeats first nor serve a signal handler that has interrupted a send.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sized
from contextlib import contextmanager, suppress
from math import inf
from time import monotonic

import psycopg

from .._threads import start_thread
from .._worker.connection import Connection
from ..errors import Error
from . import _node

DEFAULT_SIZE = 10
DEFAULT_IDLE_TIMEOUT = 10.0
# The processes of a pool are many, and tend to send at the same time. Only one that sends so often stays connected.
_FREQUENT = 1.0
# A worker's loop and its sends share one connection. A caller that a send blocks for longer than this opens another,
# which is kept until it has not been needed for a while.
_PATIENCE = 0.25
_KEEP_SPARE = 5.0


class Connections:
    def __init__(self, create: Callable[[], Connection], size: int, idle_timeout: float, users: Sized) -> None:
        """Idle connections stay open for so long, and only while there are users."""
        # The threads of loops, which get the next free connection.
        self.loops: set[int] = set()
        self._create, self._size, self._users = create, size, users
        self._pid = os.getpid()
        self._free = threading.Condition()
        # With the time of their last use, the latest last.
        self._idle: list[tuple[Connection, float]] = []
        # The thread that has each of the other connections.
        self._holders: list[int] = []
        self._waiting_loops = 0
        self._limit = size
        self._idle_timeout = idle_timeout
        self._used_at = -inf
        self._has_reaper = False

    def share_one(self) -> None:
        self._limit = 1
        self.trim(keep=0)

    def close_spares(self) -> None:
        if len(self._idle) > self._limit:
            self.trim()

    def trim(self, keep: float = _KEEP_SPARE) -> None:
        with self._free:
            while self._idle:
                is_spare = len(self._idle) + len(self._holders) > self._limit and monotonic() >= self._idle[0][1] + keep
                is_stale = not self.loops and monotonic() >= self._idle[0][1] + self._idle_timeout
                if self._users and not (is_spare or is_stale):
                    break
                self._idle.pop(0)[0].close()
            needs_reaper = self._idle and not (self._has_reaper or self.loops or self._idle_timeout == inf)
            if needs_reaper and not _will_fork_unsafely():
                self._has_reaper = True
                with suppress(RuntimeError):  # the interpreter is exiting
                    start_thread("idle", self._reap)

    def _reap(self) -> None:
        while self._pid == os.getpid():  # unlike a thread, a greenlet lives on after a fork
            with self._free:
                self.trim()
                if not self._idle or self.loops:
                    self._has_reaper = False
                    return
                left = self._idle[0][1] + self._idle_timeout - monotonic()
            time.sleep(min(max(left, 0.01), 3600))

    def _is_worth_keeping(self) -> bool:
        is_in_pool = _node.in_worker() and not _node.in_main_process() and self._idle_timeout != inf
        before, self._used_at = self._used_at, monotonic()
        return (not is_in_pool or self._used_at < before + _FREQUENT) and not _will_fork_unsafely()

    def _await_turn(self, thread: int) -> None:
        is_loop, patient_until = thread in self.loops, monotonic() + _PATIENCE
        self._waiting_loops += is_loop
        try:
            # Celery sends from signal handlers, which must not wait for the connection of the code they interrupt.
            while thread not in self._holders:
                free = max(len(self._idle), self._limit - len(self._holders))
                if free > (0 if is_loop else self._waiting_loops):
                    return
                # A loop's statements wait for no lock, so another connection would be no quicker.
                is_behind_send = self._limit == 1 and not self.loops.issuperset(self._holders)
                if is_behind_send and monotonic() >= patient_until:
                    if is_loop or len(self._holders) < self._size:
                        return
                self._free.wait(_PATIENCE)
                if self._pid != os.getpid():
                    raise Error("this greenlet belongs to the parent of a forked process")
        finally:
            self._waiting_loops -= is_loop

    @contextmanager
    def borrow(self, is_use: bool = True) -> Iterator[Connection]:
        """Merely connecting is no use, and a use follows it."""
        thread = threading.get_ident()
        with self._free:
            self._await_turn(thread)
            self._holders.append(thread)
            conn = self._idle.pop()[0] if self._idle else self._create()
        try:
            # A loop repeats its own calls, and must learn of an outage.
            if conn.is_open and thread not in self.loops and _has_hung_up(conn):
                conn.close()
            yield conn
        finally:
            with self._free:
                self._holders.remove(thread)
                if conn.is_open and not conn.is_busy and is_use and not self._is_worth_keeping():
                    conn.close()
                self._idle.append((conn, monotonic()))
                # If the server has gone silent, so have the others, and each would use up a retry.
                while self._idle and (conn.is_busy or not conn.is_open):
                    self._idle.pop()[0].close()
                self.trim()
                self._free.notify_all()


def _will_fork_unsafely() -> bool:
    """uWSGI's master forks without Python's hooks. If a thread is waiting for the GIL just then, the child hangs."""
    uwsgi = sys.modules.get("uwsgi")
    return uwsgi is not None and uwsgi.worker_id() == 0 == uwsgi.mule_id()


def _has_hung_up(conn: Connection) -> bool:
    """Needs no round trip. Before the end of the stream come the server's reason and, after a crash, a warning."""
    try:
        for _ in range(3):
            conn.open().pgconn.consume_input()
    except psycopg.OperationalError:
        return True
    return False
