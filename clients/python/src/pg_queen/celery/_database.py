"""The connections of a process to one broker. Celery opens many kombu connections; they all share these."""

from __future__ import annotations

import logging
import os
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TypeVar
from weakref import WeakSet

import psycopg
from psycopg.pq import TransactionStatus

from .. import _drivers
from .._calls import Call
from ..errors import CannotConnect, Error, NotAllowed
from . import _calls, _tasks

T = TypeVar("T")

logger = logging.getLogger("pg_queen.celery")

_PRODUCER_CONNECTIONS = 10


class ConnectionLost(Error, ConnectionError):
    """The broker's database cannot be reached. Celery tries again."""


class Database:
    def __init__(self, conninfo: str, keywords: dict[str, Any]) -> None:
        self._conninfo, self._keywords = conninfo, keywords
        self._declared: set[str] = set()
        self._warned: set[str] = set()
        # The logs that this worker may not push to.
        self.refused: set[str] = set()
        self._users: WeakSet[object] = WeakSet()
        self._start()

    def _start(self) -> None:
        self._free = threading.Condition()
        self._idle: list[psycopg.Connection[Any]] = []
        # The thread that has each of the other connections.
        self._holders: list[int] = []
        self._limit = _PRODUCER_CONNECTIONS
        # Replies that were fetched, but not yet handed out, by addressee. Any kombu connection may ask for them.
        self.replies: dict[str, deque[Any]] = {}

    def after_fork(self) -> None:
        # The sockets are the parent's. psycopg leaves them alone, but would warn if they were collected.
        _inherited.extend(self._idle)
        self._start()

    def connect(self) -> psycopg.Connection[Any]:
        name = {"fallback_application_name": it} if (it := _tasks.session_name()) else {}
        try:
            conn = _drivers.connect(self._conninfo, **name, **self._keywords)
        except (CannotConnect, psycopg.OperationalError) as error:
            raise ConnectionLost(str(error)) from None
        conn.add_notice_handler(_log_refused_option)
        return conn

    def attach(self, user: object, connect: bool) -> None:
        """Connections stay open for as long as somebody is attached."""
        with self._connection() if connect else self._free:
            self._users.add(user)

    def detach(self, user: object) -> None:
        with self._free:
            self._users.discard(user)
            self._trim()

    def share_one_connection(self) -> None:
        with self._free:
            self._limit = 1
            self._trim()

    def _trim(self) -> None:
        while self._idle and (not self._users or len(self._idle) + len(self._holders) > self._limit):
            self._idle.pop().close()

    @contextmanager
    def _connection(self) -> Iterator[psycopg.Connection[Any]]:
        thread = threading.get_ident()
        with self._free:
            # Celery sends from signal handlers, which must not wait for the connection of the code they interrupt.
            while len(self._holders) >= self._limit and thread not in self._holders:
                self._free.wait()
            self._holders.append(thread)
            conn = self._idle.pop() if self._idle else None
        try:
            conn = conn or self.connect()
            yield conn
        finally:
            usable = conn is not None and conn.pgconn.transaction_status == TransactionStatus.IDLE
            with self._free:
                self._holders.remove(thread)
                if conn is not None:
                    self._idle.append(conn)
                # After a restart of the server the others are broken, too, and would each use up a retry.
                while self._idle and not usable:
                    self._idle.pop().close()
                self._trim()
                self._free.notify_all()

    def execute(self, call: Call[T]) -> T:
        with self._connection() as conn:
            try:
                return _drivers.execute(conn, call)
            except psycopg.Error as error:
                # A server that only reads has been replaced by another, which a new connection may find.
                if conn.broken or isinstance(error, psycopg.errors.ReadOnlySqlTransaction):
                    conn.close()
                    raise ConnectionLost(str(error).strip()) from error
                raise

    def declare(self, queue: str, kind: str, options: object) -> None:
        """Declares the options once. A role that may not do so, or may not create the queue, takes it as it is."""
        if queue not in self._declared:
            try:
                self.execute(_calls.declare(queue, kind, options))
            except (NotAllowed, psycopg.errors.UndefinedObject) as error:
                logger.debug("Cannot declare the options of queue %r: %s", queue, error)
            self._declared.add(queue)

    def declare_log(self, log: str) -> None:
        self.declare(log, "log", _calls.log_options(log))

    def warn_once(self, what: str, why: object) -> None:
        if what not in self._warned:
            self._warned.add(what)
            logger.warning("%s: %s", what, why)


def _log_refused_option(notice: psycopg.errors.Diagnostic) -> None:
    """Without its retention, a log of the transport would grow unnoticed."""
    if notice.sqlstate == "01007":
        logger.warning("%s", ". ".join(filter(None, (notice.message_primary, notice.message_hint))))


_databases: dict[object, Database] = {}
_inherited: list[object] = []


def database_for(conninfo: str, keywords: dict[str, Any]) -> Database:
    key = (conninfo, *keywords.items())
    return _databases.get(key) or _databases.setdefault(key, Database(conninfo, keywords))


def _after_fork() -> None:
    for database in _databases.values():
        database.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
