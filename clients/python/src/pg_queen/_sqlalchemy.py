"""Runs a Call on SQLAlchemy's connections and sessions. A session has a transaction for each of its binds."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from typing import Any
from weakref import WeakKeyDictionary

from psycopg.pq import TransactionStatus

from ._calls import Call, Rows
from ._transactions import Candidate, choose, examine

_NAME_THE_BIND = 'session.connection(bind_arguments={"mapper": Model})'
_DEFAULT_POOL_SIZE, _DEFAULT_OVERFLOW = 5, 10

# For each transaction of a session with several binds, the connection that its calls use.
_joined: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()
# The connection of each session that is confined to one.
_confined: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()
# The sessions of new_session: by their registries and threads, and by their scopes.
_of_call: ContextVar[dict[tuple[object, int], Any]] = ContextVar("pg_queen_sessions")
_in_force: dict[tuple[object, object], Any] = {}


def run(conn: Any, call: Call[Any]) -> Rows:
    if not hasattr(conn, "exec_driver_sql"):
        is_scoped = isinstance(conn, sys.modules["sqlalchemy.orm"].scoped_session)
        conn = _connection_of(conn() if is_scoped else conn, call.only_looks)
    if not _is_postgresql(conn):
        raise TypeError(f"queen needs PostgreSQL, and this SQLAlchemy connection is to {conn.dialect.name}")
    sql = call.numbered_sql() if conn.dialect.paramstyle == "numeric_dollar" else call.sql
    # Outside a transaction, SQLAlchemy 1.4 would take the statement for a query and never commit it.
    options = {"autocommit": True} if sys.modules["sqlalchemy"].__version__.startswith("1.") else {}
    result = conn.exec_driver_sql(sql, tuple(call.params), options)
    return result.fetchall() if call.has_rows else []


def synchronous(conn: Any) -> Any:
    """Returns the Session or Connection behind a scoped or asynchronous one."""
    conn = conn() if callable(conn) else conn
    return getattr(conn, "sync_session", getattr(conn, "sync_connection", conn))


def open_transactions(conn: Any) -> list[Any]:
    """Returns the connections on which a Session or Connection has a transaction with PostgreSQL."""
    if not conn.in_transaction():
        return []
    return list(filter(_is_postgresql, [conn] if hasattr(conn, "exec_driver_sql") else _enlisted(conn)))


def is_autocommit(conn: Any) -> bool:
    conn = synchronous(conn)
    return hasattr(conn, "exec_driver_sql") and getattr(conn.connection, "autocommit", False) is True


def bind_of(session: Any) -> Any:
    """Returns the Engine or Connection on which a session that has not begun would call queen."""
    bind = _default_bind(synchronous(session))
    if session is synchronous(session):
        return bind
    return sys.modules["sqlalchemy.ext.asyncio"].AsyncEngine(bind) if hasattr(bind, "dispose") else session.bind


@contextmanager
def new_session(registry: Any) -> Iterator[Any]:
    """In the current scope, a scoped session refers to it for so long, even after a remove()."""
    if getattr(registry.createfunc, "func", None) is not _session_for:
        registry.createfunc = partial(_session_for, registry, registry.createfunc)
    outer, scope = registry(), _scope(registry)
    _in_force.pop(scope, None)
    registry.clear()
    session = _in_force[scope] = registry()
    outer_sessions = _of_call.get({})
    _of_call.set({**outer_sessions, (registry, threading.get_ident()): session})
    try:
        yield session
    finally:
        _of_call.set(outer_sessions)
        _in_force.pop(scope, None)
        registry.set(outer)


def _scope(registry: Any) -> tuple[object, object]:
    return registry, getattr(registry, "scopefunc", threading.get_ident)()


def _session_for(registry: Any, create: Callable[[], Any]) -> Any:
    """Another scope in the same call, such as a new context of Flask, gets its own session in the same transaction."""
    if session := _in_force.get(_scope(registry)):
        return session
    session, first = create(), _of_call.get({}).get((registry, threading.get_ident()))
    if first is not None and (conn := _confined.get(first)) and not conn.closed:
        confine(session, conn)
    return session


def keep_connections(conn: Any) -> None:
    """A default pool opens up to 15 connections but keeps five, so a worker's ten handlers would keep reconnecting.

    This lets it keep all that it opens, for which SQLAlchemy has no public way. Other sizes are the user's choice.
    """
    conn = synchronous(conn)
    engine = getattr(getattr(conn, "bind", conn), "engine", None)
    pool: Any = getattr(engine, "pool", None)
    if getattr(pool, "_max_overflow", None) != _DEFAULT_OVERFLOW:
        return
    with pool._overflow_lock:
        if pool.size() == _DEFAULT_POOL_SIZE:
            pool._pool.maxsize += _DEFAULT_OVERFLOW
            if of_asyncio := vars(pool._pool).get("_queue"):
                of_asyncio._maxsize = pool._pool.maxsize
            pool._overflow -= _DEFAULT_OVERFLOW
            pool._max_overflow = 0


def confine(session: Any, conn: Any, is_lent: bool = False) -> None:
    """Makes the session work in savepoints of the connection's transaction, whatever it commits or rolls back.

    is_lent says that the connection closes with that transaction.
    """

    def get_bind(*args: Any, **kwargs: Any) -> Any:
        bind = type(session).get_bind(session, *args, **kwargs)
        return conn if bind is conn.engine else bind

    def renew_savepoint(*_: object) -> None:
        if conn.in_transaction() and conn.get_nested_transaction() is outer:
            conn.begin_nested()

    session.get_bind, _confined[session] = get_bind, conn
    if hasattr(session, "join_transaction_mode"):
        session.join_transaction_mode = "create_savepoint"
        if is_lent:
            conn.begin_nested = partial(_first_savepoint, conn)
    else:  # version 1.4
        from sqlalchemy import event

        outer = conn.get_nested_transaction()
        renew_savepoint()
        event.listen(session, "after_transaction_end", renew_savepoint)


def _first_savepoint(conn: Any) -> Any:
    """Saves two round trips, unless something has run that a rollback must keep, such as a listener's SET."""
    del conn.begin_nested
    driver = conn.connection.driver_connection
    if hasattr(driver, "is_in_transaction"):  # asyncpg
        is_empty = not driver.is_in_transaction()
    else:
        is_empty = getattr(getattr(driver, "info", None), "transaction_status", None) == TransactionStatus.IDLE
    return _TransactionStart(conn) if is_empty else conn.begin_nested()


class _TransactionStart:
    """Stands for a savepoint before the first statement. After a rollback, the driver begins anew by itself."""

    def __init__(self, conn: Any) -> None:
        self._conn, self.is_active = conn, True

    def commit(self) -> None:
        self.is_active = False

    def rollback(self) -> None:
        was_active, self.is_active = self.is_active, False
        if was_active and not (self._conn.closed or self._conn.invalidated):
            self._conn.dialect.do_rollback(self._conn.connection)

    close = rollback


def _enlisted(session: Any) -> list[Any]:
    """SQLAlchemy has no public list of these."""
    return list(dict.fromkeys(entry[0] for entry in session.get_transaction()._connections.values()))


def _connection_of(session: Any, only_looks: bool) -> Any:
    from sqlalchemy import event

    if not _may_have_several_binds(session):
        return session.connection()
    if (transaction := session.get_transaction()) and transaction in _joined:
        return _enlist(session, _joined[transaction])
    conn = _enlist(session, _default_bind(session))
    if only_looks or not session.in_transaction() or not _is_postgresql(conn):
        return conn
    if candidates := _candidates(session, conn):
        conn = choose(next(it for it in candidates if it.conn is conn), candidates).conn
    _joined[session.get_transaction()] = conn
    _commit_last(session)
    if _commit_last not in session.dispatch.after_begin:
        event.listen(session, "after_begin", _commit_last)
    return _enlist(session, conn)


def _is_postgresql(conn: Any) -> bool:
    from sqlalchemy.dialects.postgresql.base import PGDialect

    return isinstance(conn.dialect, PGDialect)


def _enlist(session: Any, bind: Any) -> Any:
    """Also sets the savepoints of begin_nested, which a connection gets only when the session hands it out."""
    return session.connection(bind_arguments={"bind": bind})


def _binds(session: Any) -> set[Any]:
    binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})  # private before 2.1
    return set(binds.values())


def _may_have_several_binds(session: Any) -> bool:
    routes = type(session).get_bind is not sys.modules["sqlalchemy.orm"].Session.get_bind
    if routes or session.bind is None or _binds(session):
        return True
    # A single statement can name another bind.
    return bool(session.in_transaction()) and any(it.engine is not session.bind.engine for it in _enlisted(session))


@cache
def _any_write() -> Any:
    """Makes a session that sends reads to a replica choose its primary."""
    from sqlalchemy import MetaData, Table

    return Table("queen", MetaData()).update()


def _default_bind(session: Any) -> Any:
    from sqlalchemy.exc import UnboundExecutionError

    try:
        return session.get_bind(mapper=None, clause=_any_write())
    except UnboundExecutionError:
        if len(binds := _binds(session)) == 1:
            return binds.pop()
        raise UnboundExecutionError(f"the session has no default bind for queen: pass {_NAME_THE_BIND}") from None


def _candidates(session: Any, own: Any) -> list[Candidate]:
    """Returns the session's transactions, with those that its next flush would begin, if there are several."""
    from sqlalchemy import inspect

    is_sharded = session.connection_callable is not None  # then a model alone has no bind
    models = set() if is_sharded else {type(it) for it in (*session.new, *session.dirty, *session.deleted)}
    unflushed = {_enlist(session, session.get_bind(inspect(model), clause=_any_write())) for model in models}
    conns = _enlisted(session)
    if len(conns) == 1:
        return []
    candidates = [examine(conn, run) if _can_ask(conn, own) else Candidate(conn) for conn in conns]
    for candidate in candidates:
        candidate.has_written |= candidate.conn in unflushed
    return candidates


def _can_ask(conn: Any, own: Any) -> bool:
    """Another version is another server, on which the query might fail and abort the transaction."""
    return _is_postgresql(conn) and conn.dialect.server_version_info == own.dialect.server_version_info


def _commit_last(session: Any, *_: object) -> None:
    """A session commits its binds in any order. A job must neither start before its data, nor outlive a failure."""
    if not (last := _joined.get(transaction := session.get_transaction())):
        return
    entries, pending = transaction._connections, []
    for conn, own, should_commit, autoclose in sorted(set(entries.values()), key=lambda entry: entry[0] is last):
        own = own.inner if isinstance(own, _InOrder) else own
        if should_commit:
            pending.append(own)
            entry = conn, _InOrder(own, pending), should_commit, autoclose
            entries.update({key: entry for key, old in entries.items() if old[0] is conn})


class _InOrder:
    """Stands for one of a session's transactions. The first that is told to commit does that for all."""

    def __init__(self, inner: Any, pending: list[Any]) -> None:
        self.inner, self._pending = inner, pending

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def commit(self) -> None:
        while self._pending:
            self._pending.pop(0).commit()
