"""The connections of a process to one broker. Celery opens many kombu connections; they all share these."""

from __future__ import annotations

import hashlib
import itertools
import json
import os
import re
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from time import monotonic
from typing import Any, TypeVar, cast
from weakref import WeakSet

import psycopg

from .. import _drivers
from .._calls import Call
from .._worker.connection import Connection
from ..errors import CannotConnect, Error, NotAllowed, translate
from . import _calls, _node
from ._log import logger, warn_later

T = TypeVar("T")

_MOST_CONNECTIONS = 10
# A worker's loop and its sends share one connection. A caller that a send blocks for longer than this opens another,
# which is kept until it has not been needed for a while.
_PATIENCE = 0.25
_KEEP_SPARE = 5.0
_NO_DEADLINE = 7 * 86400.0


class ConnectionLost(Error, ConnectionError):
    """The broker's database cannot be reached. Celery tries again."""


class Database:
    def __init__(self, conninfo: str, keywords: dict[str, Any]) -> None:
        self._conninfo, self._keywords = conninfo, keywords
        self.fingerprint = hashlib.sha256(ascii((conninfo, keywords)).encode()).hexdigest()[:16]
        self._declared: set[str] = set()
        self._warned: set[str] = set()
        # The logs that this worker may not use.
        self.refused: set[str] = set()
        self._users: WeakSet[object] = WeakSet()
        self.start()

    def start(self) -> None:
        """Also after a fork, when the connections and threads are the parent's."""
        self._free = threading.Condition()
        # With the time of their last use, the latest last.
        self._idle: list[tuple[Connection, float]] = []
        # The thread that has each of the other connections.
        self._holders: list[int] = []
        self._loops: set[int] = set()
        self._waiting_loops = 0
        self._limit = _MOST_CONNECTIONS
        # Replies that were fetched, but not yet handed out, by addressee. Any kombu connection may ask for them.
        self.replies: dict[str, deque[Any]] = {}

    def new_connection(self) -> Connection:
        return Connection(self._connect)

    def _connect(self) -> psycopg.Connection[Any]:
        name = {"fallback_application_name": it} if (it := _node.session_name()) else {}
        conn = _drivers.open_connection(self._conninfo, **name, **self._keywords)
        conn.add_notice_handler(_log_refused_option)
        return conn

    def attach(self, user: object, connect: bool) -> None:
        """Connections stay open for as long as somebody is attached."""
        with self.connection() if connect else self._free:
            self._users.add(user)

    def detach(self, user: object) -> None:
        with self._free:
            self._users.discard(user)
            self._trim()

    @contextmanager
    def precedence(self) -> Iterator[None]:
        """Attaches the thread of a loop, which gets the next free connection."""
        self.attach(user := threading.current_thread(), connect=False)
        self._loops.add(threading.get_ident())
        try:
            yield
        finally:
            self._loops.discard(threading.get_ident())
            self.detach(user)

    def share_one_connection(self) -> None:
        with self._free:
            self._limit = 1
            self._trim(keep=0)

    def close_spare_connections(self) -> None:
        if len(self._idle) > self._limit:
            with self._free:
                self._trim()

    def _trim(self, keep: float = _KEEP_SPARE) -> None:
        while self._idle:
            is_spare = len(self._idle) + len(self._holders) > self._limit and monotonic() >= self._idle[0][1] + keep
            if self._users and not is_spare:
                break
            self._idle.pop(0)[0].close()

    def _await_turn(self, thread: int) -> None:
        is_loop, patient_until = thread in self._loops, monotonic() + _PATIENCE
        self._waiting_loops += is_loop
        try:
            # Celery sends from signal handlers, which must not wait for the connection of the code they interrupt.
            while thread not in self._holders:
                free = max(len(self._idle), self._limit - len(self._holders))
                if free > (0 if is_loop else self._waiting_loops):
                    return
                # A loop's statements wait for no lock, so another connection would be no quicker.
                is_behind_send = self._limit == 1 and not self._loops.issuperset(self._holders)
                if is_behind_send and monotonic() >= patient_until:
                    if is_loop or len(self._holders) < _MOST_CONNECTIONS:
                        return
                self._free.wait(_PATIENCE)
        finally:
            self._waiting_loops -= is_loop

    @contextmanager
    def connection(self) -> Iterator[Connection]:
        thread = threading.get_ident()
        with (free := self._free):
            self._await_turn(thread)
            if free is not self._free:
                raise Error("this greenlet belongs to the parent of a forked process")
            self._holders.append(thread)
            conn = self._idle.pop()[0] if self._idle else self.new_connection()
        try:
            conn.open()
            yield conn
        except CannotConnect as error:
            raise ConnectionLost(str(error)) from None
        except psycopg.Error as error:
            if conn.is_open:
                raise
            raise ConnectionLost(str(error).strip()) from error
        finally:
            with self._free:
                self._holders.remove(thread)
                self._idle.append((conn, monotonic()))
                # After a restart of the server the others are broken, too, and would each use up a retry.
                while self._idle and (conn.is_busy or not conn.is_open):
                    self._idle.pop()[0].close()
                self._trim()
                self._free.notify_all()

    def execute(self, call: Call[T], patiently: bool = False) -> T:
        """Without a deadline if `patiently`: a send that is given up may yet commit, and Celery would repeat it."""
        params = cast("list[str | None]", call.params)
        if any(param and "\0" in param for param in params):
            raise psycopg.DataError("the names of queues and exchanges cannot contain NUL")
        has_rows = cast(object, call.parse) is not list
        with self.connection() as conn:
            try:
                text = conn.run(_statement(call.sql, has_rows), params, _NO_DEADLINE if patiently else 0)
            except psycopg.Error as error:
                if conn.is_open and (better := translate(error, conn.open().info.dbname)):
                    raise better from error
                raise
        return call.parse(_parse_rows(text) if has_rows and text else [])

    def declare_log(self, log: str) -> None:
        """Declares the options once. A role that may not do so, or may not create the queue, takes it as it is."""
        if log not in self._declared:
            try:
                self.execute(_calls.declare_log(log))
            except (NotAllowed, psycopg.errors.UndefinedObject) as error:
                logger.debug("Cannot declare the options of queue %r: %s", log, error)
            self._declared.add(log)

    def warn_once(self, what: str, why: object) -> None:
        if what not in self._warned:
            self._warned.add(what)
            warn = warn_later if threading.get_ident() in self._loops else logger.warning
            warn("%s: %s", what, why)


@cache
def _statement(sql: str, has_rows: bool) -> str:
    """A Connection takes numbered parameters, and returns a single value."""
    numbers = itertools.count(1)
    sql = re.sub("%s", lambda _: f"${next(numbers)}", sql)
    return f"SELECT json_agg(result) FROM ({sql}) result" if has_rows else sql


_parse_rows = json.JSONDecoder(object_pairs_hook=lambda columns: [value for _, value in columns]).decode


def _log_refused_option(notice: psycopg.errors.Diagnostic) -> None:
    """Without its retention, a log of the transport would grow unnoticed."""
    if notice.sqlstate == "01007":
        logger.warning("%s", ". ".join(filter(None, (notice.message_primary, notice.message_hint))))


_databases: dict[object, Database] = {}


def database_for(conninfo: str, keywords: dict[str, Any]) -> Database:
    key = (conninfo, *keywords.items())
    return _databases.get(key) or _databases.setdefault(key, Database(conninfo, keywords))


def _after_fork() -> None:
    for database in _databases.values():
        database.start()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
