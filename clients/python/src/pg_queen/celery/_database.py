"""The connections of a process to one broker. Celery opens many kombu connections; they all share these."""

from __future__ import annotations

import hashlib
import json
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import cache
from typing import Any, TypeVar, cast
from weakref import WeakSet

import psycopg
from kombu.exceptions import OperationalError
from psycopg.conninfo import conninfo_to_dict

from .. import _drivers
from .._calls import Call
from .._worker.connection import Connection
from ..errors import CannotConnect, Error, NotAllowed, NotInstalled, Outdated, sqlstate, translate
from . import _calls, _node
from ._connections import Connections
from ._log import logger, warn_later

T = TypeVar("T")

_NO_DEADLINE = 7 * 86400.0
# As long as Celery tries a send again by default.
_PAUSES = 0.0, 0.2, 0.2, 0.2


class ConnectionLost(Error, ConnectionError):
    """The broker's database cannot be reached. Celery tries again."""


def is_permanent(error: Exception) -> bool:
    return isinstance(error, NotAllowed | NotInstalled | Outdated) or (sqlstate(error) or "")[:2] in ("22", "42")


def retrying(call: Callable[[], T], may_repeat: bool = True) -> T:
    """For a statement that Celery does not try again itself."""
    for pause in _PAUSES if may_repeat else _PAUSES[:1]:
        if pause:
            time.sleep(pause)
        try:
            return call()
        except ConnectionLost as error:
            lost = error
    raise OperationalError(str(lost)) from lost


class Database:
    def __init__(self, conninfo: str, keywords: dict[str, Any], pool_size: int, idle_timeout: float) -> None:
        self._conninfo, self._keywords, self.pool_size = conninfo, keywords, pool_size
        self._idle_timeout = idle_timeout
        place = conninfo, [item for item in keywords.items() if item[0] != "connect_timeout"]
        self.fingerprint = hashlib.sha256(ascii(place).encode()).hexdigest()[:16]
        self._declared: set[str] = set()
        self._warned: set[str] = set()
        # The logs that this worker may not use.
        self.refused: set[str] = set()
        self._users: WeakSet[object] = WeakSet()
        self._pools: dict[int, Connections] = {}

    @property
    def pool(self) -> Connections:
        """Goes by the process id, because servers such as uWSGI fork without Python's hooks."""
        if (pid := os.getpid()) not in self._pools:
            pool = Connections(self.new_connection, self.pool_size, self._idle_timeout, self._users)
            self._pools.setdefault(pid, pool)
            _inherited.extend(self._pools.pop(other, None) for other in list(self._pools) if other != pid)
        return self._pools[pid]

    def apart(self) -> Database:
        """Returns the same with a connection of its own."""
        return Database(self._conninfo, self._keywords, 1, self._idle_timeout)

    def is_at(self, info: Any, has_default_host: bool) -> bool:
        """Does a driver's connection have the same address and role? That can be told without connecting."""
        given = {**conninfo_to_dict(self._conninfo), **self._keywords}
        defaults = {it.keyword.decode(): it.val and it.val.decode() for it in psycopg.pq.Conninfo.get_defaults()}
        own = {name: str(given.get(name) or value or "") for name, value in defaults.items()}
        if own["service"] or own["options"] or own["hostaddr"]:
            return False
        is_same_host = own["host"] == info.host or (not own["host"] and has_default_host)
        return is_same_host and (own["port"], own["dbname"], own["user"]) == (str(info.port), info.dbname, info.user)

    def new_connection(self) -> Connection:
        return Connection(self._connect)

    def _connect(self) -> psycopg.Connection[Any]:
        name = {"fallback_application_name": it} if (it := _node.session_name()) else {}
        conn = _drivers.open_connection(self._conninfo, **name, **self._keywords)
        conn.add_notice_handler(_log_refused_option)
        if "sslmode" in self._keywords and not conn.pgconn.ssl_in_use:
            self.warn_ignored([("broker_use_ssl", "libpq uses no TLS on a Unix socket, or beside GSSAPI encryption")])
        return conn

    def attach(self, user: object, connect: bool) -> None:
        """Connections stay open for as long as somebody is attached."""
        with self.connection(is_use=False) if connect else nullcontext():
            self._users.add(user)

    def detach(self, user: object) -> None:
        self._users.discard(user)
        self.pool.trim()

    @contextmanager
    def precedence(self) -> Iterator[None]:
        """Attaches the thread of a loop, which gets the next free connection."""
        self.attach(user := threading.current_thread(), connect=False)
        self.pool.loops.add(threading.get_ident())
        try:
            yield
        finally:
            self.pool.loops.discard(threading.get_ident())
            self.detach(user)

    @contextmanager
    def connection(self, is_use: bool = True) -> Iterator[Connection]:
        with self.pool.borrow(is_use) as conn:
            try:
                conn.open()
                yield conn
            except CannotConnect as error:
                raise ConnectionLost(str(error)) from None
            except psycopg.Error as error:
                if conn.is_open:
                    raise
                raise ConnectionLost(str(error).strip()) from error

    def run(self, sql: str, params: Sequence[str | None], sleep: float) -> str:
        with self.connection() as conn:
            try:
                return conn.run(sql, params, sleep)
            except psycopg.Error as error:
                if conn.is_open and (better := translate(error, conn.open().info.dbname)):
                    raise better from error
                raise

    def execute(self, call: Call[T], patiently: bool = False) -> T:
        """Without a deadline if `patiently`: a send that is given up may yet commit, and Celery would repeat it."""
        params = cast("list[str | None]", call.params)
        if any(param and "\0" in param for param in params):
            raise psycopg.DataError("the names of queues and exchanges cannot contain NUL")
        has_rows = cast(object, call.parse) is not list
        text = self.run(_statement(call.sql, has_rows), params, _NO_DEADLINE if patiently else 0)
        return call.parse(_parse_rows(text) if has_rows and text else [])

    def pop_replies(self, log: str, call: Call[T]) -> T:
        """A pop creates its group only if the log has no other, such as that of a monitor."""
        with suppress(psycopg.errors.UndefinedObject):
            return self.execute(call)
        self.execute(_calls.subscribe_to_replies(log))
        return self.execute(call)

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
            warn = warn_later if threading.get_ident() in self.pool.loops else logger.warning
            warn("%s: %s", what, why)

    def warn_ignored(self, findings: Iterable[tuple[str, str]]) -> None:
        for what, hint in findings:
            self.warn_once(f"queen ignores {what}", hint)


@cache
def _statement(sql: str, has_rows: bool) -> str:
    """A Connection takes numbered parameters, and returns a single value."""
    sql = Call(sql, ()).numbered_sql()
    return f"SELECT json_agg(result) FROM ({sql}) result" if has_rows else sql


_parse_rows = json.JSONDecoder(object_pairs_hook=lambda columns: [value for _, value in columns]).decode


def _log_refused_option(notice: psycopg.errors.Diagnostic) -> None:
    """Without its retention, a log of the transport would grow unnoticed."""
    if notice.sqlstate == "01007":
        logger.warning("%s", ". ".join(filter(None, (notice.message_primary, notice.message_hint))))


_databases: dict[object, Database] = {}
# The parent's pools. Closing their connections would end its sessions, and psycopg would warn if they were collected.
_inherited: list[object] = []


def database_for(conninfo: str, keywords: dict[str, Any], pool_size: int, idle_timeout: float) -> Database:
    key = (conninfo, pool_size, idle_timeout, *keywords.items())
    return _databases.get(key) or _databases.setdefault(key, Database(conninfo, keywords, pool_size, idle_timeout))
