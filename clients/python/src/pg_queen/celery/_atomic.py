"""Refuses what Django's atomic() would turn into a lost task, or into a wait without end."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from threading import get_ident
from typing import Any
from weakref import WeakValueDictionary

from celery import current_app
from celery.exceptions import TimeoutError
from psycopg.pq import TransactionStatus

from ..errors import Error

_WAY_OUT = 'send it inside "with pg_queen.celery.using(None):", or set the transport option "join_atomic" to False'


class NotCommitted(Error, TimeoutError):
    """A wait for a task of the caller's open transaction could only time out."""


class _Uncommitted:
    """Django calls it after the commit. It has no hook for a rollback, but then drops this object."""

    def __init__(self, name: str) -> None:
        self.name, self.thread, self.is_committed = name, get_ident(), False

    def __call__(self) -> None:
        self.is_committed = True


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
    with suppress(Exception):  # such as for a backend that is not installed
        backend = current_app.backend
        for method in {"wait_for_pending", "iter_native"} - vars(backend).keys():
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
    return original(result, *args, **kwargs)
