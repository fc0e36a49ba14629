"""Hears of new rpc:// results, so that any number of threads can wait for theirs on one connection."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from time import monotonic

from psycopg.sql import Identifier

from .._threads import start_thread
from .._worker.connection import Connection, await_sockets
from . import _calls
from ._database import Database
from ._log import logger

# The option may be changed, the connection may go silent, and a crash of the notifying process loses notifications.
_RECHECK = 10.0


class Listener:
    def __init__(self, database: Database, is_needed: Callable[[], bool], on_news: Callable[[], None]) -> None:
        # Is replaced whenever a result may have come. None while nothing can be heard.
        self.news: object | None = None
        self._database, self._is_needed, self._on_news = database, is_needed, on_news
        self._next_start = 0.0

    def start(self) -> None:
        if monotonic() >= self._next_start:
            self._next_start = inf
            start_thread("listener", self._run)

    def _run(self) -> None:
        try:
            self._database.declare_log(_calls.REPLIES)
            with self._database.connection() as conn:
                self._listen(conn)
        except Exception as error:  # the fetches that take over report it
            logger.debug("Cannot listen for results: %s", error)
        finally:
            self._next_start = monotonic() + _RECHECK if self._is_needed() else 0
            self._tell(None)

    def _listen(self, conn: Connection) -> None:
        while channel := conn.run(_calls.REPLY_CHANNEL, [str(conn.backend_pid)]):
            conn.run(f"LISTEN {Identifier(channel).as_string(conn.open())}")
            self._tell(object())
            pgconn, recheck_at = conn.open().pgconn, monotonic() + _RECHECK
            try:
                while self._is_needed() and monotonic() < recheck_at:
                    pgconn.consume_input()
                    if list(iter(pgconn.notifies, None)):
                        self._tell(object())
                    await_sockets([conn], 1)
            except BaseException:
                conn.close()
                raise
            conn.run("UNLISTEN *")
            if not self._is_needed():
                return

    def _tell(self, news: object | None) -> None:
        self.news = news
        self._on_news()
