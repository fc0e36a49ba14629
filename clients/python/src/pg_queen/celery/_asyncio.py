"""Sends tasks in the transaction of an asynchronous connection, although Celery's calls cannot be awaited.

A call in another thread waits while the event loop runs its statement. A call in the loop's own thread cannot wait.
With SQLAlchemy it leaves its statement to an event that precedes the commit; with other drivers it is refused.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from typing import Any
from weakref import WeakKeyDictionary

from .. import _drivers
from .._calls import Call
from .._drivers import _is_instance
from .._sqlalchemy import _may_have_several_binds
from ..errors import Error
from ._later import autocommits, execute_unless_apart
from ._log import logger

_SQLALCHEMY = "sqlalchemy.ext.asyncio"
_ADVICE = "send it with `await asyncio.to_thread(task.delay, …)`"

# By Session or Connection. They always belong to its innermost transaction, since a savepoint sends them first.
_pending: WeakKeyDictionary[Any, deque[Call[Any]]] = WeakKeyDictionary()


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class AsyncSender:
    def __init__(self, conn: Any) -> None:
        if (loop := _running_loop()) is None:
            raise TypeError("with an asynchronous connection, using() must be entered in a coroutine")
        self._loop = loop
        # Its scope is usually the current asyncio task, which is not the one that runs a thread's statement.
        self._conn = conn() if _is_instance(conn, _SQLALCHEMY, "async_scoped_session") else conn
        self.sync = getattr(self._conn, "sync_session", None) or getattr(self._conn, "sync_connection", None)
        self._turn = asyncio.Lock()
        self.is_closed = False

    def send(self, call: Call[Any]) -> None:
        self._check_open()
        if _running_loop() is not self._loop:
            asyncio.run_coroutine_threadsafe(self._send_for_thread(call), self._loop).result()
        elif self.sync is None:
            raise TypeError(f"Celery cannot await this asynchronous connection, so the task was not sent: {_ADVICE}")
        elif type(sys.modules["greenlet"].getcurrent()).__module__.startswith("sqlalchemy."):
            # In run_sync and in event handlers, SQLAlchemy does the awaiting.
            _send_now(self.sync, call)
        else:
            _defer(self.sync, call)

    def _check_open(self) -> None:
        """A thread goes on when its request is cancelled, and an asyncio task inherits the block that started it."""
        if self.is_closed:
            raise Error("the block of using() has ended, and maybe its transaction: enter using() again to send a task")

    async def _send_for_thread(self, call: Call[Any]) -> None:
        async with self._turn:
            self._check_open()
            if self.sync is None:
                await _drivers.execute_async(self._conn, call)
            else:
                await self._conn.run_sync(_send_now, call)


def _send_now(owner: Any, call: Call[Any]) -> None:
    _flush(owner)
    execute_unless_apart(owner, call)


def _defer(owner: Any, call: Call[Any]) -> None:
    is_session = not hasattr(owner, "exec_driver_sql")
    if _commits_unseen(owner) if is_session else autocommits(owner):
        raise TypeError(
            "a task can wait for the commit only of a session that is bound to one engine, or of a connection, and not"
            f" with AUTOCOMMIT: {_ADVICE}"
        )
    if not owner.in_transaction():
        owner.begin()  # without a transaction, there are no events
    if owner not in _pending:
        _pending[owner] = deque()
        for name, listener in (_SESSION_EVENTS if is_session else _CONNECTION_EVENTS).items():
            sys.modules["sqlalchemy.event"].listen(owner, name, listener)
    _pending[owner].append(call)


def _commits_unseen(session: Any) -> bool:
    """Might the session's data be committed without a commit of the session?"""
    if not _is_instance(session.bind, "sqlalchemy.engine", "Engine") or _may_have_several_binds(session):
        return True
    return any(map(autocommits, [session.bind, *getattr(session.get_transaction(), "_connections", ())]))


def _flush(owner: Any, conn: Any = None) -> None:
    if not (calls := _pending.get(owner)):
        return
    _pending[owner] = deque()  # these statements fire events, too
    try:
        while calls:
            execute_unless_apart(owner, calls[0], conn)
            calls.popleft()
    finally:
        _pending[owner] = calls  # after an error, another commit must fail as well


def _discard(owner: Any, *_: Any) -> None:
    _pending[owner].clear()


def _before_savepoint(session: Any, transaction: Any) -> None:
    if transaction.nested and _pending[session]:
        _flush(session, transaction.parent.connection(None))


def _after_transaction(session: Any, transaction: Any) -> None:
    if transaction.parent is None and _pending[session] and not transaction._connections:
        logger.warning("A task was not sent, because its session was closed without a commit after it")
    if transaction.nested or transaction.parent is None:  # a flush has a transaction of its own
        _discard(session)


def _before_commit(conn: Any, *_: Any) -> None:
    try:
        _flush(conn)
    except BaseException:
        # SQLAlchemy takes a failed commit for a rollback, and would return the open transaction to its pool.
        _discard(conn)
        conn.invalidate()
        raise


_SESSION_EVENTS = {
    "after_rollback": _discard,
    "after_transaction_create": _before_savepoint,
    "after_transaction_end": _after_transaction,
    "before_commit": _flush,
}
_CONNECTION_EVENTS = {
    "before_cursor_execute": lambda conn, *_: _flush(conn),
    "commit": _before_commit,
    "rollback": _discard,
    "rollback_savepoint": _discard,
}
