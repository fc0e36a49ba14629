"""Says so when joining Django's atomic() makes a task behave differently than with another broker."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from threading import get_ident
from typing import Any
from weakref import WeakValueDictionary

from celery import current_app
from psycopg.pq import TransactionStatus

from .._django import is_in_test_case
from ..errors import Error
from ._database import Database

_WAY_OUT = 'send it inside "with pg_queen.celery.using(None):", or set the transport option "join_atomic" to False'


class _Uncommitted:
    """Django calls it after the commit. It has no hook for a rollback, but then drops this object."""

    def __init__(self, database: Database, name: str, is_expected: bool) -> None:
        self.database, self.name, self.is_expected, self.thread = database, name, is_expected, get_ident()
        self.is_committed = False

    def __call__(self) -> None:
        self.is_committed = True

    def __del__(self) -> None:
        if not (self.is_committed or self.is_expected):
            hint = f'to keep such a task, {_WAY_OUT}. If this is what you want, set "join_atomic" to True'
            self.database.warn_once(f"Task {self.name} will not run, because its transaction has rolled back", hint)


# By the task's id.
_uncommitted: WeakValueDictionary[str, _Uncommitted] = WeakValueDictionary()


def warn_if_aborted(conn: Any, database: Database) -> None:
    status = conn.connection.info.transaction_status if conn.vendor == "postgresql" and conn.connection else None
    if conn.vendor == "postgresql" and (conn.needs_rollback or status == TransactionStatus.INERROR):
        database.warn_once("A task cannot be sent in a transaction that has failed", _WAY_OUT)


def note_joined(conn: Any, database: Database, name: str, task_id: str, expects_rollbacks: bool) -> None:
    # With autocommit off, the hooks do not run at a commit.
    if not (conn.in_atomic_block and conn.commit_on_exit) or is_in_test_case(conn):
        return
    conn.on_commit(mark := _Uncommitted(database, name, expects_rollbacks))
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
            what = f"Task {mark.name} starts only when this transaction commits, so get() waits in vain"
            database, mark = mark.database, None  # a traceback must not keep it from telling of the rollback
            if not args and kwargs.get("timeout") is None:
                raise Error(f"{what}: {_WAY_OUT}")
            database.warn_once(what, _WAY_OUT)
            break
    return original(result, *args, **kwargs)
