"""The connection that sleeps in the server until there is a message, without blocking its thread."""

from __future__ import annotations

import selectors
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf
from time import monotonic

from psycopg.errors import QueryCanceled

from .._worker.connection import close_after_fork
from .._worker.protocol import NO_SOURCES, Report, Result, Sources
from ._database import Database
from ._protocol import Protocol
from ._sources import Target

# A connection whose wait goes on for this long after it was woken has gone silent.
_WAKE_TIMEOUT = 5.0

_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class Bell:
    """Wakes a thread that waits for sockets."""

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

    def clear(self) -> None:
        with suppress(BlockingIOError):
            self._reader.recv(4096)
        self._is_ringing = False

    def close(self) -> None:
        self._reader.close()
        self._writer.close()


class Waiter:
    """A worker uses worker_wait. A process that only waits for events is no worker, and uses wait_any."""

    def __init__(self, database: Database, protocol: Protocol, on_end: Callable[[Result | None], None]) -> None:
        """on_end gets the result of each worker_wait, or None if there will be none."""
        self._on_end = on_end
        self._conn = database.new_connection()
        self._protocol = protocol
        self._targets: frozenset[Target] = frozenset()
        self._sources = NO_SOURCES
        self._is_worker = False
        self._ends_at = 0.0
        self._give_up_at = inf

    @property
    def is_waiting(self) -> bool:
        return self._conn.is_busy

    @property
    def can_carry(self) -> bool:
        """Behind a pooler, a death shows only during a wait, so one must go on while a task starts."""
        return self._conn.is_direct and not self.is_waiting

    def covers(self, targets: frozenset[Target]) -> bool:
        return self.is_waiting and targets <= self._targets

    def start(self, targets: frozenset[Target], seconds: float, slots: int = 0, reports: Sequence[Report] = ()) -> None:
        if not self._protocol.is_spoken:
            self._conn.open()
            # As in worker_wait, so that the pool's other clients get a turn.
            seconds = seconds if self._conn.is_direct else min(seconds, 1)
        self._is_worker, self._ends_at, self._give_up_at = self._protocol.is_spoken, monotonic() + seconds, inf
        if targets != self._targets:
            self._targets, self._sources = targets, Sources((it.queue, it.group or None) for it in sorted(targets))
        if self._is_worker:
            with self._noting_failure():
                self._protocol.session.start_wait(self._conn, self._sources, slots, reports, seconds)
        else:
            self._conn.send("CALL queen.wait_any($1, $2, $3)", [*self._sources.arrays, f"{seconds} s"], seconds)

    def end_soon(self) -> None:
        if not self.is_waiting or self._give_up_at != inf:
            return
        if self._is_worker:
            self._protocol.report(wake=True)
            self._give_up_at = monotonic() + _WAKE_TIMEOUT
        elif self._ends_at > monotonic() + 1:
            # A cancel request would block this thread, and some versions of pgbouncer crash on one.
            self.close()

    def sleep(self, bell: Bell, until: float) -> frozenset[Target]:
        """Returns the targets that are worth a look, if the wait ends before the bell rings or the time has come."""
        conn = self._conn
        overdue_at = min(conn.overdue_at, self._give_up_at) if conn.is_busy else inf
        with _Selector() as selector:
            selector.register(bell.fileno(), selectors.EVENT_READ, bell)
            if conn.is_busy:
                events = selectors.EVENT_READ | (selectors.EVENT_WRITE if conn.is_sending else 0)
                selector.register(conn.fileno(), events, conn)
            woken = [key.data for key, _ in selector.select(max(min(until, overdue_at) - monotonic(), 0))]
        if bell in woken:
            bell.clear()
        ready: frozenset[Target] = frozenset()
        if conn in woken or monotonic() >= overdue_at:
            with suppress(QueryCanceled):  # the role's statement_timeout is shorter than the wait
                ready = self._poll()
            if conn.is_busy and monotonic() >= self._give_up_at:
                self.close()
        return ready

    def _poll(self) -> frozenset[Target]:
        if not self._is_worker:
            return frozenset() if self._conn.poll() in (None, "", "{}") else self._targets
        with self._noting_failure():
            result = self._protocol.session.poll(self._conn)
        if result is None:
            return frozenset()
        self._on_end(result)
        self._protocol.log_problems(result)
        # A group that has expired is created again by its next fetch.
        found = result.get("ready", []) + [problem for problem in result.get("problems", ()) if "group" in problem]
        return frozenset(Target(it["queue"], it.get("group", "")) for it in found)

    @contextmanager
    def _noting_failure(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self._on_end(None)
            raise

    def finish(self, bell: Bell) -> None:
        """A worker's last report has ended its wait. The server would log a connection that is closed before that."""
        deadline = monotonic() + 0.5
        while self._is_worker and self.is_waiting and monotonic() < deadline:
            self.sleep(bell, deadline)

    def close(self) -> None:
        self._protocol.session.abandon(self._conn)
        self._on_end(None)
