"""Finds uncommitted writes around a step. It would stay saved when a wait or an error rolls them back."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import lru_cache, partial
from types import FrameType, FunctionType, MethodType, ModuleType
from typing import Any

from psycopg.pq import TransactionStatus

from .. import _sqlalchemy
from .._calls import Call
from .._drivers import Connection, execute, execute_async, is_async_connection, is_connection_class, is_of_sqlalchemy
from .branches import Branch

# SELECT FOR UPDATE also gives a transaction an id, but takes no stronger lock on its table.
_STATE: Call[tuple[int | None, bool]] = Call(
    "SELECT id::text, CASE WHEN id IS NOT NULL THEN (SELECT bool_or(mode <> 'RowShareLock') IS NOT FALSE FROM pg_locks"
    " WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock') END"
    " FROM txid_current_if_assigned() id",
    [],
    lambda rows: (rows[0][0] and int(rows[0][0]), bool(rows[0][1])),
)
_MOST_ATTRIBUTES = 50
# At least so many lie between a handler and _variables. To look at a frame is to make an object of it.
_OWN_FRAMES = 7


def connections_near(function: object, root: Branch) -> list[Connection]:
    """Those that the function or the handler's frames refer to: directly, by an attribute, or through functions."""
    found, seen = [], set()
    values = [function, *_variables(root)]
    attributes: list[object] = []  # of which no further attributes are read
    for level in values, attributes:
        for value in level:
            kind: Any = type(value)  # isinstance would wake lazy objects
            if not (role := _role(kind)) or id(value) in seen:
                continue
            seen.add(id(value))
            if role == "connection":
                found.append(value)
            elif role == "function":
                level += _captured(value)
            elif level is values and len(members := object.__getattribute__(value, "__dict__")) <= _MOST_ATTRIBUTES:
                attributes += members.values()
                if state := members.get("_sa_instance_state"):  # an object of SQLAlchemy's ORM
                    attributes.append(state.session)
    return found


@lru_cache(maxsize=1000)
def _role(kind: type) -> str | None:
    if is_connection_class(kind):
        return "connection"
    if kind in (FunctionType, MethodType, partial):
        return "function"
    is_foreign = issubclass(kind, (type, ModuleType)) or str(kind.__module__).startswith("pg_queen.")
    return "object" if not is_foreign and any("__dict__" in vars(base) for base in kind.__mro__) else None


def _captured(function: Any) -> list[object]:
    if type(function) is partial:
        return [function.func, *function.args, *function.keywords.values()]
    if type(function) is MethodType:
        return [function.__self__]
    values = [*(function.__defaults__ or ())]
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # not yet assigned
            values.append(cell.cell_contents)
    # Of the globals, only a scoped session is sure to be this handler's alone. Flask has it in db.session.
    if orm := sys.modules.get("sqlalchemy.orm"):
        for value in map(function.__globals__.get, function.__code__.co_names):
            kind: Any = type(value)
            if _role(kind) == "object":
                value = object.__getattribute__(value, "__dict__").get("session")
            if issubclass(type(value), orm.scoped_session):
                values.append(value)
    return values


@lru_cache(maxsize=1000)
def _owner(module: str) -> str:
    if module.startswith(("pg_queen._worker.", "pg_queen.django._runner", "asyncio.")):
        return "worker"
    return "steps" if module.startswith("pg_queen.") else "handler"


def _variables(root: Branch) -> list[object]:
    values: list[object] = []
    frame: FrameType | None = sys._getframe(_OWN_FRAMES)
    while frame and (owner := _owner(frame.f_globals.get("__name__", ""))) != "worker":
        if owner == "handler":
            values += frame.f_locals.values()
        frame = frame.f_back
    coroutine: Any = root and root.get_coro()  # a branch's stack does not reach the handler
    while frame := getattr(coroutine, "cr_frame", None):
        if _owner(frame.f_globals.get("__name__", "")) == "handler":
            values += frame.f_locals.values()
        coroutine = coroutine.cr_await
    return values


async def has_writes(conn: Connection, is_async: bool, ignored: int | None) -> bool:
    """Asks the server only about an open transaction. ignored is the id of one that does not count."""
    with suppress(Exception):  # it is broken or busy, which is for its own user to find out
        if not is_async and is_async_connection(conn):
            return False
        if is_of_sqlalchemy(conn):
            conn = conn() if callable(conn) else conn
            states = await conn.run_sync(_ask_sqlalchemy) if is_async_connection(conn) else _ask_sqlalchemy(conn)
        elif not _is_open(conn):
            return False
        elif is_async_connection(conn):
            states = [await execute_async(conn, _STATE, may_route=False)]
        else:
            states = [execute(conn, _STATE, may_route=False)]
        return any(has for _, has in states) and not (ignored and ignored in dict(states))
    return False


def _is_open(conn: Any) -> bool:
    """On an older server, or one that only speaks the protocol, the query would abort the transaction."""
    if hasattr(conn, "is_in_transaction"):  # asyncpg
        return bool(conn.is_in_transaction() and conn.get_server_version().major >= 10)
    is_postgresql = conn.info.server_version >= 100000 and not conn.info.parameter_status("crdb_version")
    return bool(is_postgresql and conn.info.transaction_status == TransactionStatus.INTRANS)


def _ask_sqlalchemy(conn: Any) -> list[tuple[int | None, bool]]:
    conns = [it for it in _sqlalchemy.open_transactions(conn) if it.dialect.name == "postgresql"]
    states = [_STATE.parse(_sqlalchemy.run(it, _STATE)) for it in conns if it.dialect.server_version_info >= (10,)]
    is_unflushed = hasattr(conn, "dirty") and (conn.new or conn.deleted or any(map(conn.is_modified, conn.dirty)))
    return [*states, (None, bool(is_unflushed))]
