"""A connection as the loop uses it: nothing blocks, and results come to callbacks in the loop's thread."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import TypeVar

from .._app import Conninfo
from .._threads import start_thread
from ..errors import CannotConnect
from .connection import Connection
from .inbox import Inbox
from .protocol import Result, Session

T = TypeVar("T")

# The application's own function for connecting may have no timeout.
_LONGEST_LOAN = 120.0


class Channel:
    def __init__(
        self, conninfo: Conninfo, session: Session, inbox: Inbox, on_error: Callable[[Exception], None]
    ) -> None:
        self.conn = Connection(conninfo)
        self._conninfo = conninfo
        self._session = session
        self._inbox = inbox
        self._on_error = on_error
        self._on_result: Callable[[Result], None] | None = None
        self._lent_until = math.inf
        self._has_returned = False
        self._lock = threading.Lock()

    @property
    def is_calling(self) -> bool:
        return self._on_result is not None

    @property
    def is_free(self) -> bool:
        return self._on_result is None and self._lent_until == math.inf

    @property
    def overdue_at(self) -> float:
        return self.conn.overdue_at if self._on_result else self._lent_until

    def call(self, start: Callable[[Connection], None], on_result: Callable[[Result], None]) -> None:
        """The connection must be open."""
        try:
            start(self.conn)
        except Exception as error:
            self._on_error(error)
            self._inbox.wake()
        else:
            self._on_result = on_result

    def lend(self, work: Callable[[Connection], T], on_result: Callable[[T], None] = lambda result: None) -> None:
        """Runs what blocks, such as connecting, in a thread of its own."""
        conn = self.conn

        def conclude(callback: Callable[[], None]) -> None:
            if conn is self.conn:
                self._lent_until = math.inf
                callback()

        def run() -> None:
            try:
                callback = partial(on_result, work(conn))
            except Exception as error:
                callback = partial(self._on_error, error)
            with self._lock:
                if conn is self.conn:
                    self._has_returned = True
                else:
                    conn.close()
            self._inbox.post(partial(conclude, callback))
            del callback  # an error refers to this frame, and that cycle would keep a refused connection's socket open

        self._lent_until, self._has_returned = monotonic() + _LONGEST_LOAN, False
        try:
            start_thread("connect", run)
        except RuntimeError as error:  # the system has no more threads
            self._inbox.post(partial(conclude, partial(self._on_error, error)))

    def poll(self) -> None:
        """To be called when the socket of a call is ready, and at overdue_at."""
        on_result, self._on_result = self._on_result, None
        if on_result is None:
            self.close()
            self._on_error(CannotConnect(f"cannot connect to the database within {_LONGEST_LOAN:g} seconds"))
            return
        try:
            result = self._session.poll(self.conn)
        except Exception as error:
            self._on_error(error)
            return
        if result is None:
            self._on_result = on_result
        else:
            on_result(result)

    def close(self) -> None:
        """What is in progress gets no callback. The channel can be used again."""
        with self._lock:
            if self._lent_until == math.inf or self._has_returned:
                self._session.abandon(self.conn)
            self.conn, self._on_result, self._lent_until = Connection(self._conninfo), None, math.inf
