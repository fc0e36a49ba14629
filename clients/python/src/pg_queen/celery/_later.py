"""Sends a task after the commit of a transaction that it cannot join, because the broker is in another database."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet, ref

from .. import _drivers, _sqlalchemy
from .._calls import Call

Send = Callable[[], object]

_HAS_QUEEN = Call("SELECT 1 FROM pg_extension WHERE extname = 'queen'", [], bool)

# By SQLAlchemy's engine.
_has_queen: WeakKeyDictionary[Any, bool] = WeakKeyDictionary()
# By a session's transaction or savepoint.
_waiting: WeakKeyDictionary[Any, list[Send]] = WeakKeyDictionary()
_committed: WeakSet[Any] = WeakSet()


class Atomics(NamedTuple):
    """Django's connections that are in atomic()."""

    conns: list[Any]

    def follow(self, send: Send) -> None:
        left = {conn.alias for conn in self.conns}

        def on_commit(alias: str) -> None:
            left.discard(alias)
            if not left:
                send()

        for conn in self.conns:
            conn.on_commit(partial(on_commit, conn.alias))


def _engine_of(owner: Any) -> Any:
    """Only a session on an engine tells when its data has been committed."""
    if not _drivers._is_instance(owner, "sqlalchemy.orm", "Session"):
        return None
    bind = _sqlalchemy.bind_of(owner)
    return bind if hasattr(bind, "dispose") else None


def execute_unless_apart(owner: Any, call: Call[Any], conn: Any = None) -> None:
    """Leaves the call to follow_if_apart if the owner is a session whose database lacks the extension."""
    if (engine := _engine_of(owner)) and engine not in _has_queen:
        _has_queen[engine] = _sqlalchemy._is_postgresql(engine) and _drivers.execute(conn or owner, _HAS_QUEEN)
    if not engine or _has_queen[engine]:
        _drivers.execute(conn or owner, call)


def follow_if_apart(owner: Any, send: Send) -> None:
    """Of an asynchronous session, that may be known only at its commit."""
    if not (engine := _engine_of(owner)) or _has_queen.get(engine):
        return
    if autocommits(engine):
        send()
        return
    if not owner.in_transaction():
        owner.begin()  # without a transaction, there are no events
    if _after_end not in owner.dispatch.after_transaction_end:
        listen = sys.modules["sqlalchemy.event"].listen
        listen(owner, "after_commit", lambda session: _committed.add(_innermost(session)))
        listen(owner, "after_transaction_end", _after_end)
    _waiting.setdefault(_innermost(owner), []).append(lambda: _has_queen.get(engine) or send())


def watch(owner: Any) -> Callable[[], bool]:
    """Returns a test of whether a send still waits for the owner's commit. It keeps no connection alive."""
    if not (engine := _engine_of(owner)):
        return lambda: True  # the commit runs its statement
    if autocommits(engine) or not owner.in_transaction():
        return lambda: False
    transaction = ref(owner.get_transaction())
    return lambda: getattr(transaction(), "is_active", False)


def autocommits(bind: Any) -> bool:
    """Takes an engine or a connection. Versions 1.4 and 2 keep the argument of create_engine in different places."""
    default = getattr(bind.dialect, "_on_connect_isolation_level", None) or getattr(bind.dialect, "isolation_level", "")
    return str(bind.get_execution_options().get("isolation_level", default)).upper() == "AUTOCOMMIT"


def _innermost(session: Any) -> Any:
    return session.get_nested_transaction() or session.get_transaction()


def _after_end(session: Any, transaction: Any) -> None:
    sends = _waiting.pop(transaction, [])
    if transaction in _committed and transaction.nested:
        _waiting.setdefault(_innermost(session), []).extend(sends)
    elif transaction in _committed:
        for send in sends:
            send()
