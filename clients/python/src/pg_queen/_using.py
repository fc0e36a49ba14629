"""The transaction that queen opens for a function, and commits together with a step or a completion."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from typing import Any, TypeAlias

import psycopg

from . import _django, _psycopg, _sqlalchemy
from ._blocks import Blocks
from ._drivers import (
    Connection,
    Router,
    begin,
    is_async_connection,
    is_connection_class,
    is_django,
    is_of_sqlalchemy,
    is_psycopg2,
    savepoint,
)
from .errors import Error

# A sessionmaker, an Engine, a pool, a Cluster, a connection, or a function that opens a connection or session.
Using: TypeAlias = Any


class Transaction:
    conn: Connection
    """For queen's own statement."""
    has_joined: bool
    """It is only a savepoint in a transaction of the caller."""
    saved: Any = None
    """Once a step is saved in it: the result and the transaction's id."""

    def __init__(self, using: Using, delivery: object = None) -> None:
        """Without a delivery, using must be a connection, which the function has already."""
        is_connection = (is_connection_class(type(using)) and not callable(using)) or is_django(using)
        self.is_borrowed = delivery is not None and not is_connection
        self.using, self.conn, self._delivery = using, using, delivery
        self._session: Any = None
        self._is_outermost = False

    @property
    def may_commit(self) -> bool:
        """Can queen's last statement take the COMMIT along? Other drivers send one regardless.

        Django's proxy may choose another alias for the statement.
        """
        conn = self.conn
        if is_django(conn) and not _django.is_proxy(conn):
            return self._is_outermost and not conn.savepoint_ids and _psycopg.may_commit(conn.connection)
        return self._is_outermost and _psycopg.may_commit(conn) and conn._num_transactions == 1

    async def open(self, stack: Blocks, is_async: bool, is_test: bool) -> None:
        """The transaction ends with the stack."""
        if self.is_borrowed:
            self.conn = await _borrow(stack, self.using, self._delivery, is_async)
        lent, outer = self.conn if self.is_borrowed else None, len(stack)
        was_open = await self._begin(stack, is_async)
        self.has_joined, self._is_outermost = was_open and self.conn is not lent, not was_open

        async def commit(error: BaseException | None) -> None:
            if error is None and not getattr(lent, "_num_transactions", 0):  # psycopg ends these
                await called(self.conn.commit, is_async)

        # A lender that has begun the transaction, if only with a SET, may close it without a commit.
        if was_open and hasattr(lent, "commit") and not (self.has_joined or is_test):
            stack.on_exit(commit, is_async=True, depth=outer)

    async def _begin(self, stack: Blocks, is_async: bool) -> bool:
        if not (self._delivery and is_of_sqlalchemy(self.conn)):
            return await begin(stack, self.conn, is_async)
        is_session, is_lent = self.is_borrowed and hasattr(self.conn, "flush"), False
        if is_session and is_async_connection(self.conn) == is_async and not self.conn.in_transaction():
            self._session, bind = self.conn, _sqlalchemy.bind_of(self.conn)
            is_lent = hasattr(bind, "dispose")
            self.conn = await _enter(stack, bind.connect(), is_async) if is_lent else bind
        if _sqlalchemy.is_autocommit(self.conn):
            raise TypeError("an Engine with the isolation level AUTOCOMMIT has no transactions: pass another one")
        if self.is_borrowed:
            _sqlalchemy.keep_connections(self.conn)
        was_open = await begin(stack, self.conn, is_async)
        if self._session:
            await _enter(stack, self._session, is_async)  # so that it closes before the transaction ends
            if is_async:
                await self._session.run_sync(_sqlalchemy.confine, self.conn.sync_connection, is_lent)
            else:
                _sqlalchemy.confine(self._session, self.conn, is_lent)
        return was_open

    async def call(self, function: Callable[..., Any], is_async: bool) -> Any:
        """A commit() of the function takes effect only with the whole transaction."""
        conn, members = (_Psycopg2Connection(self.conn), {}) if is_psycopg2(self.conn) else _hide_commit(self.conn)
        try:
            value = function(self._session or conn) if self._delivery else function()
            if is_async and inspect.isawaitable(value):
                value = await value
            while self._session and self._session.in_transaction():  # version 1.4 ends one savepoint at a time
                await called(self._session.commit, is_async)
        finally:
            members.pop("commit", None)
        return value


async def called(function: Callable[[], Any], is_async: bool) -> Any:
    value = function()
    return await value if is_async and inspect.isawaitable(value) else value


async def _enter(stack: Blocks, block: Any, is_async: bool) -> Any:
    if not hasattr(block, "__aenter__" if is_async else "__enter__"):
        wanted = "an asynchronous" if is_async else "a synchronous"
        raise TypeError(f"this transaction needs {wanted} connection or session, not a {type(block).__name__}")
    return await stack.enter_async(block) if is_async else stack.enter(block)


async def _borrow(stack: Blocks, using: Any, delivery: object, is_async: bool) -> Connection:
    if isinstance(using, Router):
        cluster: Any = using
        return await _enter(stack, (cluster.transaction_async if is_async else cluster.transaction)(delivery), is_async)
    if is_of_sqlalchemy(using):  # a scoped session
        return await _enter(stack, stack.enter(_sqlalchemy.new_session(using.registry)), is_async)
    if hasattr(using, "getconn") and not hasattr(using, "connection"):  # a pool of psycopg2
        conn = using.getconn()
        stack.on_exit(lambda _: using.putconn(conn))
        return conn
    # These are of an Engine, and of the pools of psycopg and asyncpg.
    lend = getattr(using, "connect", None) or getattr(using, "connection", None) or getattr(using, "acquire", using)
    if not callable(lend):
        raise TypeError(f"expected a sessionmaker, an Engine, a pool or a function, not a {type(using).__name__}")
    block = lend()
    if is_async and inspect.iscoroutine(block):
        block = await block
    if is_async and hasattr(block, "is_in_transaction"):  # a connection of asyncpg is no context manager
        stack.on_exit(lambda _: block.close(), is_async=True)
        return block
    return await _enter(stack, closing(block) if is_psycopg2(block) else block, is_async)


async def _nothing_async() -> None:
    pass


def _hide_commit(conn: Connection) -> tuple[Connection, dict[str, Any]]:
    """On the object itself, since the function may have that from its closure. Also returns where the stand-in is."""
    target = conn
    if is_django(conn):
        target = _django.connection_named(conn.alias) if _django.is_proxy(conn) else conn
    elif is_of_sqlalchemy(conn):
        target = _sqlalchemy.synchronous(conn)
    if not hasattr(target, "commit") or "commit" in vars(target):
        return conn, {}
    is_async = isinstance(target, psycopg.AsyncConnection)
    members: Any = vars(target)
    members["commit"] = _nothing_async if is_async else getattr(target, "flush", lambda: None)
    return conn, members


class _Psycopg2Connection:
    """Stands for one, whose own methods cannot be hidden."""

    def __init__(self, conn: Connection) -> None:
        self._conn = conn
        self._blocks: list[AbstractContextManager[None]] = []

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._conn)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._conn, name)

    def commit(self) -> None:
        pass

    def rollback(self) -> None:
        raise Error("queen ends this transaction: raise an exception to roll it back")

    def __enter__(self) -> Connection:
        self._blocks.append(savepoint(self._conn))
        self._blocks[-1].__enter__()
        return self

    def __exit__(self, *exception: Any) -> None:
        self._blocks.pop().__exit__(*exception)
