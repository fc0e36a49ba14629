"""Refuses what Django's atomic() or using() would turn into a lost task, or into a wait without end."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from threading import get_ident
from typing import Any
from weakref import WeakValueDictionary

from celery._state import _get_active_apps
from celery.exceptions import TimeoutError
from psycopg.pq import TransactionStatus

from ..errors import Error
from . import _calls
from ._database import Database

_WAY_OUT = 'send it inside "with pg_queen.celery.using(None):", or set the transport option "join_atomic" to False'


class NotCommitted(Error, TimeoutError):
    """A wait for a task of the caller's open transaction could only time out."""


class _Uncommitted:
    """Django calls it after the commit. It has no hook for a rollback, but then drops this object."""

    def __init__(self, name: str) -> None:
        self.name, self.thread, self.is_committed = name, get_ident(), False

    def __call__(self) -> None:
        self.is_committed = True


@dataclass(slots=True)
class Sent:
    """A task that using() has sent. The drivers do not tell when a transaction ends, so the server is asked."""

    name: str
    task_id: str
    database: Database
    xid: str | None = None
    is_held_back: Callable[[], bool] = bool
    """Does the statement still wait for SQLAlchemy's commit?"""

    def is_uncommitted(self) -> bool:
        if not self.xid:
            return self.is_held_back()
        with suppress(Exception):  # the wait itself reports an outage
            return self.database.execute(_calls.is_in_progress(self.xid))
        return False


# The last ones of this thread or asyncio task. Others may wait for them, since they do not hold up the commit.
_sent: ContextVar[deque[Sent]] = ContextVar("pg_queen.celery.sent")
# By the task's id.
_uncommitted: WeakValueDictionary[str, _Uncommitted] = WeakValueDictionary()


def _refuse(what: str) -> None:
    raise sys.modules["django.db.transaction"].TransactionManagementError(f"a task cannot {what}: {_WAY_OUT}")


def refuse_if_aborted(conn: Any) -> None:
    status = conn.connection.info.transaction_status if conn.vendor == "postgresql" and conn.connection else None
    if conn.needs_rollback or status == TransactionStatus.INERROR:
        _refuse("be sent in a transaction that has failed")


def runs_hooks(conn: Any) -> bool:
    """With autocommit off, Django calls nothing at a commit."""
    return bool(conn.in_atomic_block and conn.commit_on_exit)


def refuse_without_hooks(conn: Any) -> None:
    if not runs_hooks(conn):
        _refuse(f"wait for the commit of database {conn.alias!r}, which is not the broker's, while autocommit is off")


def note_uncommitted(conn: Any, name: str, task_id: str) -> None:
    conn.on_commit(mark := _Uncommitted(name))
    # It goes first, since a hook that raises drops the later ones, and one may wait for the task.
    conn.run_on_commit.insert(0, conn.run_on_commit.pop())
    _uncommitted[task_id] = mark
    _guard_waits()


def begin_block() -> None:
    """It makes a copy, since asyncio tasks would share the one that they inherit."""
    _sent.set(deque(_sent.get(()), maxlen=1000))


def note_sent(sent: Sent) -> None:
    _sent.get().append(sent)
    _guard_waits()


def _guard_waits() -> None:
    """In any thread but the one that has created it, the sender is not Celery's current_app."""
    for app in [it for it in _get_active_apps() if it.configured]:
        with suppress(Exception):  # such as for a backend that is not installed
            for method in {"wait_for_pending", "iter_native"} - vars(backend := app.backend).keys():
                setattr(backend, method, partial(_wait, getattr(backend, method)))


def _ids(result: Any) -> Iterator[str]:
    while result is not None:
        yield str(getattr(result, "id", ""))
        for child in getattr(result, "results", None) or ():
            yield from _ids(child)
        result = getattr(result, "parent", None)


def _wait(original: Callable[..., Any], result: Any, *args: Any, **kwargs: Any) -> Any:
    for task_id in _ids(result) if _uncommitted else ():
        if (mark := _uncommitted.get(task_id)) and not mark.is_committed and mark.thread == get_ident():
            raise NotCommitted(f"task {mark.name} starts only when this transaction commits: {_WAY_OUT}")
    ids = set(_ids(result)) if _sent.get(None) else ()
    for sent in {it.xid: it for it in list(_sent.get(())) if it.task_id in ids}.values():  # other threads append
        if sent.is_uncommitted() and not result.ready():  # run_tasks runs it in a test's transaction
            way_out = "commit first, or send it inside using(None)"
            raise NotCommitted(f"task {sent.name} starts only when this transaction commits: {way_out}")
    return original(result, *args, **kwargs)
