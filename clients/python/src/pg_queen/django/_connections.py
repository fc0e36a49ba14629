"""Gives each task what Django gives a request, but without a new backend for each.

With CONN_MAX_AGE = 0, Django closes a connection after its use. Here the session is reset instead, and the next
connect() of any thread gets it. Django then sets it up and sends connection_created, as for one from its own pool.
"""

import contextlib
import dataclasses
import os
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from time import monotonic
from typing import Any

import psycopg
from django.core.cache import close_caches
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from psycopg.adapt import AdaptersMap
from psycopg.pq import TransactionStatus

from pg_queen._psycopg import run_script
from pg_queen._worker.connection import is_readable

# This is DISCARD ALL, except that the plans of functions and triggers stay.
_RESET = (
    "RESET ALL; SET SESSION AUTHORIZATION DEFAULT; RESET ROLE; CLOSE ALL; DEALLOCATE ALL; UNLISTEN *;"
    " SELECT pg_catalog.pg_advisory_unlock_all(); DISCARD TEMP; DISCARD SEQUENCES"
)
# A task can change these in the driver, which a reset does not reach.
_DRIVER_SETTINGS = ("isolation_level", "read_only", "readonly", "deferrable", "row_factory", "cursor_factory")
# In seconds. After that, tasks see a changed ALTER ROLE … SET, or a host name that leads elsewhere.
_LONGEST_LIFE = 60
# In seconds. A session that has been idle for longer may have lost its server without any sign.
_TRUSTED_FOR = 1
# In seconds. An idle worker must not keep a backend for each of its threads.
_LONGEST_IDLE = 5


@dataclasses.dataclass(slots=True)
class _Session:
    raw: Any
    """The driver's connection."""
    params: dict[str, Any]
    isolation_level: Any
    driver_settings: list[Any]
    expires_at: float
    idle_since: float | None = None
    """None during its first task."""
    hooks: tuple[AdaptersMap, list[Any], list[Any]] | None = None

    def restore_hooks(self) -> None:
        """Gives psycopg 3 the adapters and handlers that it had after connecting."""
        if hasattr(raw := self.raw, "_notice_handlers"):
            self.hooks = self.hooks or (raw.adapters, raw._notice_handlers, raw._notify_handlers)
            adapters, *handlers = self.hooks
            raw._adapters = AdaptersMap(adapters)
            raw._notice_handlers, raw._notify_handlers = map(list, handlers)

    def is_usable(self, params: dict[str, Any]) -> bool:
        now = monotonic()
        if now >= self.expires_at or params != self.params or self.raw.closed or _has_input(self.raw):
            return False
        if now - (self.idle_since or 0) > _TRUSTED_FOR:
            try:
                _execute(self.raw, "SELECT")
            except Exception:
                return False
        return True


class TaskConnections:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._idle: defaultdict[str, list[_Session]] = defaultdict(list)  # by alias; the last was used last
        self._behind_pooler: set[str] = set()
        self._is_closed = False
        self._sweep: threading.Timer | None = None
        self._pid = os.getpid()
        self._thread = threading.local()

    @contextlib.contextmanager
    def around_task(self, jobs: Sequence[object]) -> Iterator[None]:
        if not hasattr(self._thread, "sessions"):
            self._adopt_thread()
        for conn in connections.all(initialized_only=True):
            conn.queries_log.clear()
            _close_if_ended(conn)
            conn.close_if_unusable_or_obsolete()
        try:
            yield
        finally:
            for conn in connections.all(initialized_only=True):
                if session := self._thread.sessions.pop(conn.alias, None):
                    self._keep(conn, session)
                conn.close_if_unusable_or_obsolete()
            with contextlib.suppress(Exception):  # the task's work is done, and must not be repeated for this
                close_caches()

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for sessions in self._idle.values():
                while sessions:
                    sessions.pop().raw.close()

    def _adopt_thread(self) -> None:
        self._thread.sessions = {}  # by alias: those that the running task has
        for alias in connections:
            with contextlib.suppress(ImproperlyConfigured):  # it lacks its driver
                conn = connections[alias]
                settings = conn.settings_dict
                is_kept_by_django = settings["CONN_MAX_AGE"] != 0 or settings["OPTIONS"].get("pool")
                if conn.vendor == "postgresql" and not is_kept_by_django:
                    conn.get_new_connection = partial(self._lend, conn, conn.get_new_connection, self._thread.sessions)

    def _lend(self, conn: Any, connect: Callable[..., Any], lent: dict[str, _Session], params: dict[str, Any]) -> Any:
        if os.getpid() != self._pid:  # a task has forked, and the idle sessions are the parent's
            return connect(params)
        while (session := self._take_idle(conn.alias)) and not session.is_usable(params):
            session.raw.close()
        if session:
            conn.isolation_level = session.isolation_level  # as Django's own method does
        else:
            raw, level = connect(params), getattr(conn, "isolation_level", None)
            session = _Session(raw, params, level, _driver_settings(raw), monotonic() + _LONGEST_LIFE)
        session.restore_hooks()
        lent[conn.alias] = session
        return session.raw

    def _take_idle(self, alias: str) -> _Session | None:
        with self._lock:
            return self._idle[alias].pop() if self._idle[alias] else None

    def _keep(self, conn: Any, session: _Session) -> None:
        """Takes the session from Django if it can be made like new. Otherwise Django closes it."""
        # An unfinished iterator() sends CLOSE whenever it is collected, which would abort another task's transaction.
        if conn._named_cursor_idx:
            conn._named_cursor_idx = 0
            return
        try:
            if not (_is_at_rest(conn, session) and self._is_direct(conn.alias, session) and _reset(conn)):
                return
        except Exception:
            return
        conn.connection = None
        conn.close()  # a backend for tenants forgets its search_path there
        session.idle_since = monotonic()
        with self._lock:
            idle = self._idle[conn.alias]
            idle.append(session)
            while idle and (self._is_closed or idle[0].expires_at <= session.idle_since):
                idle.pop(0).raw.close()
            self._plan_sweep()

    def _plan_sweep(self) -> None:
        if not self._sweep and any(self._idle.values()):
            self._sweep = threading.Timer(_LONGEST_IDLE / 2, self._close_unused)
            self._sweep.daemon = True
            self._sweep.start()

    def _close_unused(self) -> None:
        with self._lock:
            for idle in self._idle.values():
                while idle and (idle[0].idle_since or 0) <= monotonic() - _LONGEST_IDLE:
                    idle.pop(0).raw.close()
            self._sweep = None
            self._plan_sweep()

    def _is_direct(self, alias: str, session: _Session) -> bool:
        """Behind a pooler, connecting starts no backend, and a reset could hit a session that others share."""
        if session.idle_since is None and alias not in self._behind_pooler:
            with session.raw.cursor() as cursor:
                cursor.execute("SELECT pg_catalog.pg_backend_pid()")
                if cursor.fetchone()[0] != session.raw.info.backend_pid:
                    self._behind_pooler.add(alias)
        return alias not in self._behind_pooler


def _driver_settings(raw: Any) -> list[Any]:
    return [getattr(raw, name, None) for name in _DRIVER_SETTINGS]


def _is_at_rest(conn: Any, session: _Session) -> bool:
    raw = session.raw
    return bool(
        conn.connection is raw
        and not conn.in_atomic_block
        and raw.autocommit
        and raw.info.transaction_status == TransactionStatus.IDLE
        and _driver_settings(raw) == session.driver_settings
    )


def _reset(conn: Any) -> bool:
    """Runs right after a task, since others may wait for its advisory locks. Returns whether nothing is left."""
    raw, zone = conn.connection, conn.timezone_name
    # Django would spend a round trip on the time zone.
    script = "{}; SET TIME ZONE '{}'".format(_RESET, zone.replace("'", "''")) if zone else _RESET
    # psycopg must forget its prepared statements, and only a cursor sends the DEALLOCATE that it then plans.
    if isinstance(raw, psycopg.Connection) and not raw._prepared.clear():
        run_script(raw, script)
    else:
        _execute(raw, script)
    notifications = getattr(raw, "_notifies_backlog", None) or (isinstance(raw.notifies, list) and raw.notifies)
    return not notifications


def _execute(raw: Any, sql: str) -> None:
    with raw.cursor() as cursor:
        cursor.execute(sql)


def _has_input(raw: Any) -> bool:
    """An idle connection that has something to read was probably ended by its server."""
    return is_readable(raw.fileno())


def _close_if_ended(conn: Any) -> None:
    """For one that Django keeps. Its end would otherwise cost the task an attempt."""
    is_open = conn.vendor == "postgresql" and conn.connection is not None and not conn.connection.closed
    if is_open and _has_input(conn.connection) and not conn.is_usable():
        conn.close()
