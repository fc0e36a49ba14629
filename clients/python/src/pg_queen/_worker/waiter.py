"""The thread that sleeps in queen.wait_any, on a connection of its own."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, NamedTuple

import psycopg

from .._app import Conninfo, Handler
from .._calls import Call
from .._drivers import connect, execute
from .._threads import start_thread
from . import calls

# Behind a pooler, the wait of a worker that was killed keeps a server connection for up to this long.
_LONGEST_WAIT = 30


class News(NamedTuple):
    ready: Sequence[Handler] = ()
    error: Exception | None = None


class Waiter:
    def __init__(self, conninfo: Conninfo, handlers: Sequence[Handler], on_news: Callable[[News], None]) -> None:
        self._conninfo = conninfo
        self._call = calls.wait(handlers, _LONGEST_WAIT)
        self._on_news = on_news
        self._requests: SimpleQueue[Call[list[Handler]] | None] = SimpleQueue()
        self._lock = threading.Lock()
        self._conn: psycopg.Connection[Any] | None = None
        self._socket: socket.socket | None = None
        self._is_interrupted = False
        self._thread = start_thread("waiter", self._serve)

    def ask(self, only: Sequence[Handler]) -> None:
        """Waits once, for those handlers or else for all, and then reports."""
        self._requests.put(calls.wait(only, _LONGEST_WAIT) if only else self._call)

    def close(self) -> None:
        self._requests.put(None)
        self.interrupt()

    def interrupt(self) -> None:
        """Ends a wait by shutting down its socket. Unlike a cancel request, that cannot come too early, or hang."""
        with self._lock, suppress(OSError):
            self._is_interrupted = True
            if self._socket:
                self._socket.shutdown(socket.SHUT_RDWR)

    def join(self) -> None:
        self._thread.join(1)

    def _serve(self) -> None:
        while call := self._requests.get():
            self._on_news(self._wait(call))
        self._disconnect()

    def _wait(self, call: Call[list[Handler]]) -> News:
        news = News()
        try:
            if self._conn is None:
                self._conn = connect(self._conninfo)
                with self._lock:
                    self._socket = socket.socket(fileno=socket.dup(self._conn.fileno()))
            if not self._is_interrupted:
                return News(execute(self._conn, call))
        except psycopg.errors.QueryCanceled:  # the role's statement_timeout is shorter than the wait
            return news
        except Exception as error:
            if not self._is_interrupted:
                news = News(error=error)
        self._disconnect()
        return news

    def _disconnect(self) -> None:
        with self._lock:
            for opened in (self._socket, self._conn):
                if opened is not None:
                    opened.close()
            self._socket = self._conn = None
            self._is_interrupted = False
