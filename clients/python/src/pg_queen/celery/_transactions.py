"""Finds the application's transaction that a task is to commit with, and sends it there."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, TypeVar

from psycopg.pq import TransactionStatus

from .. import _django, _drivers
from .._calls import Call
from . import _atomic, _calls, _later
from ._asyncio import AsyncSender
from ._database import ConnectionLost, Database, retrying
from ._settings import Settings

_Function = TypeVar("_Function", bound=Callable[..., Any])

UNCHOSEN = object()
chosen_connection: ContextVar[Any] = ContextVar("pg_queen.celery.connection", default=UNCHOSEN)
# The connection of the test that is running tasks. Not even a retry may outlive its transaction.
test_connection: ContextVar[Any] = ContextVar("pg_queen.celery.test_connection", default=None)
_is_broker: dict[tuple[object, ...], bool] = {}
_compared: set[tuple[Database, _calls.Identity]] = set()


def using(conn: _drivers.Connection | None) -> _Block:
    """Sends the tasks of this block in the transaction of a psycopg, SQLAlchemy or Django connection or session.

    If a session's database lacks the extension, they are sent after its commit. With None, they are sent at once,
    even inside Django's atomic(). With an asynchronous connection of psycopg or asyncpg, send them with
    `await asyncio.to_thread(task.delay, …)`.
    """
    return _Block(conn)


class _Block:
    def __init__(self, conn: Any) -> None:
        self._choice = _choose(conn)
        self._is_used = False

    def __call__(self, func: _Function) -> _Function:
        self._is_used = True
        return self._choice(func)

    def __enter__(self) -> None:
        self._is_used = True
        self._choice.__enter__()

    def __exit__(self, *error: Any) -> None:
        self._choice.__exit__(*error)

    async def __aenter__(self) -> None:
        self.__enter__()

    async def __aexit__(self, *error: Any) -> None:
        self.__exit__(*error)

    def __del__(self) -> None:
        if not self._is_used:
            warnings.warn("using() has no effect outside a with statement", RuntimeWarning, stacklevel=2)


@contextmanager
def _choose(conn: Any) -> Iterator[None]:
    sender = AsyncSender(conn) if _drivers.is_async_connection(conn) else None
    token = chosen_connection.set(sender or conn)
    _atomic.begin_block()
    try:
        yield
    finally:
        if sender:
            sender.is_closed = True
        chosen_connection.reset(token)


def send_in(conn: Any, database: Database, call: Call[Any], sent: _atomic.Sent | None = None) -> None:
    if conn is None:
        database.execute(call, patiently=True)
        return
    apart = partial(retrying, partial(database.execute, call, patiently=True))
    if isinstance(conn, _later.Atomics):
        conn.follow(apart)
        return
    if chosen_connection.get() is conn or test_connection.get() is conn:  # that of Django has been compared
        call = _calls.with_identity(call, partial(_notice, database, sent))
    if isinstance(conn, AsyncSender):
        conn.send(call)
        owner = conn.sync
    else:
        owner = conn() if _drivers._is_instance(conn, "sqlalchemy.orm", "scoped_session") else conn
        _later.execute_unless_apart(owner, call)
    _later.follow_if_apart(owner, apart)
    if sent:
        if not sent.xid and _drivers.is_of_sqlalchemy(owner):
            sent.is_held_back = _later.watch(owner)
        _atomic.note_sent(sent)


def _notice(database: Database, sent: _atomic.Sent | None, identity: _calls.Identity, xid: str) -> None:
    if sent:
        sent.xid = xid
    _warn_if_elsewhere(database, identity)


def _warn_if_elsewhere(database: Database, identity: _calls.Identity) -> None:
    """Tests keep their tasks from the workers in this way, so it cannot be refused."""
    name = identity.database
    if (database, identity) in _compared or name.startswith("test_") or name.endswith("_test"):
        return
    with suppress(ConnectionLost):
        if database.execute(_calls.identity()) != identity:
            database.warn_once(
                f"The broker's workers do not get the tasks that using() sends to database {name!r}",
                "broker_url names another server, database or tenant",
            )
        _compared.add((database, identity))


def transaction_for(database: Database, settings: Settings) -> Any:
    """Returns the connection that a send of the caller's joins, or the Atomics that it follows, if any."""
    if (conn := test_connection.get()) is not None:
        return conn
    if (conn := chosen_connection.get()) is not UNCHOSEN:
        return conn
    return _django_transaction(database) if settings.joins_atomic else None


def may_join(settings: Settings) -> bool:
    """A guess that needs no statement."""
    if test_connection.get() is not None or chosen_connection.get() not in (None, UNCHOSEN):
        return True
    joins = settings.joins_atomic and chosen_connection.get() is UNCHOSEN
    return joins and any(conn.in_atomic_block for conn in _django_connections())


def _django_connections() -> list[Any]:
    db = sys.modules.get("django.db")
    return db.connections.all() if db and sys.modules["django.conf"].settings.configured else []


def _django_transaction(database: Database) -> Any:
    """Returns the Django connection that is in a transaction on the broker's database, or else those to wait for."""
    active = [conn for conn in _django_connections() if conn.in_atomic_block or _has_uncommitted_writes(conn)]
    for conn in active:
        _atomic.refuse_if_aborted(conn)
    if joined := next((conn for conn in active if _reaches_broker(conn, database)), None):
        joined, others = _django.destination(joined.alias)  # of several, the one that has the data
        if not others:
            return joined
    for conn in active:
        _atomic.refuse_without_hooks(conn)
    return _later.Atomics(active) if active else None


def _has_uncommitted_writes(conn: Any) -> bool:
    """With autocommit off, a transaction that has only read may never be committed, and would lose the task."""
    if conn.vendor != "postgresql" or conn.connection is None or conn.autocommit:
        return False
    is_open = conn.connection.info.transaction_status == TransactionStatus.INTRANS
    return is_open and _drivers.execute(conn, _calls.has_written())


def _reaches_broker(conn: Any, database: Database) -> bool:
    if conn.vendor != "postgresql":
        return False
    key = (database, conn.alias, *(conn.settings_dict[name] for name in ("HOST", "PORT", "NAME")))
    if key not in _is_broker:
        own = _drivers.execute(conn, identity := _calls.identity())
        has_default_host = conn.get_connection_params().keys().isdisjoint(("host", "hostaddr", "service"))
        if not own.tenant and database.is_at(conn.connection.info, has_default_host):
            _is_broker[key] = True
        else:
            # Twice, because a restart between the two statements would make one server look like two.
            _is_broker[key] = any(_drivers.execute(conn, identity) == database.execute(identity) for _ in range(2))
    return _is_broker[key]
