"""Runs a Call on whichever kind of connection the application has, and opens the connections of workers."""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import socket
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache, wraps
from typing import Any, Concatenate, NoReturn, ParamSpec, TypeAlias, TypeVar, cast
from weakref import WeakKeyDictionary

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import tuple_row

from . import _django, _psycopg, _sqlalchemy
from ._blocks import Blocks
from ._calls import Call, Rows
from ._codec import DEFAULT, CodecOption, defaulting_to
from ._running import note_sent
from ._threads import run_now
from .errors import CannotConnect, translate

P = ParamSpec("P")
T = TypeVar("T")

# Most of the classes that are accepted belong to packages that need not be installed.
Connection: TypeAlias = Any

# A name for the driver, a module, and its classes of connections.
_CLASSES = (
    ("psycopg", "psycopg", "Connection", "AsyncConnection"),
    ("psycopg2", "psycopg2.extensions", "connection"),
    ("asyncpg", "asyncpg", "Connection"),
    ("asyncpg", "asyncpg.pool", "PoolConnectionProxy"),
    ("sqlalchemy", "sqlalchemy.engine", "Connection"),
    ("sqlalchemy", "sqlalchemy.orm", "Session", "scoped_session"),
    ("async sqlalchemy", "sqlalchemy.ext.asyncio", "AsyncConnection", "AsyncSession", "async_scoped_session"),
)

_IDLE = psycopg.pq.TransactionStatus.IDLE

# A server that has vanished is noticed within half a minute, instead of after hours.
_CONNECTION_DEFAULTS = {
    "connect_timeout": 10,
    "keepalives_idle": 15,
    "keepalives_interval": 5,
    "keepalives_count": 3,
    "tcp_user_timeout": 30000,
    "client_encoding": "utf8",
}

_parameters: WeakKeyDictionary[psycopg.Connection[Any], dict[str, Any]] = WeakKeyDictionary()


class Router:
    """Stands where a connection does, and decides where in a cluster a call runs."""

    _codec: CodecOption = DEFAULT

    async def _route(self, call: Call[T], is_async: bool) -> T:
        """Never suspends unless is_async."""
        raise NotImplementedError


def _is_instance(conn: object, module: str, *names: str) -> bool:
    return _is_subclass(conn.__class__, module, *names)


def _is_subclass(kind: type, module: str, *names: str) -> bool:
    """Imports nothing: a subclass can only exist if the application has imported the module."""
    found = sys.modules.get(module)
    return issubclass(kind, tuple(getattr(found, name, ()) for name in names))


@lru_cache(maxsize=1000)
def _driver_of(kind: type) -> str:
    """A job that runs exactly once asks a dozen times."""
    return next((driver for driver, *classes in _CLASSES if _is_subclass(kind, *classes)), "")


def is_psycopg2(conn: Connection) -> bool:
    return _driver_of(conn.__class__) == "psycopg2"


def _is_asyncpg(conn: Connection) -> bool:
    return _driver_of(conn.__class__) == "asyncpg"


def is_django(conn: object) -> bool:
    """django.db.connection is a proxy, so its class says nothing."""
    return bool(getattr(conn, "vendor", None))


def _is_sqlalchemy(conn: Connection) -> bool:
    return _driver_of(conn.__class__) == "sqlalchemy"


def _is_async_sqlalchemy(conn: Connection) -> bool:
    return _driver_of(conn.__class__) == "async sqlalchemy"


def is_of_sqlalchemy(conn: Connection) -> bool:
    return _driver_of(conn.__class__) in ("sqlalchemy", "async sqlalchemy")


def is_async_connection(conn: Connection) -> bool:
    return isinstance(conn, psycopg.AsyncConnection) or _driver_of(conn.__class__) in ("async sqlalchemy", "asyncpg")


def is_connection_class(kind: Any) -> bool:
    """Of a driver or SQLAlchemy. Unlike isinstance, this runs no code of any object."""
    return bool(_driver_of(kind))


def nesting(conn: Connection) -> tuple[object, object]:
    """Returns what identifies the connection, and something that changes with each transaction block on it."""
    if is_django(conn):
        return conn.alias, len(conn.savepoint_ids)
    if is_of_sqlalchemy(conn):
        conn = _sqlalchemy.synchronous(conn)
        return id(conn), conn and conn.get_nested_transaction()
    return id(conn), getattr(conn, "_num_transactions", None)


def _with_binary_arrays(call: Call[Any]) -> str:
    """In the text format, psycopg would escape every quote of every element."""
    if "[]" in call.sql and any(isinstance(param, list) for param in call.params):
        return call.sql.replace("%s::text[]", "%b::text[]").replace("%s::bytea[]", "%b::bytea[]")
    return call.sql


def _on_cursor(cursor: Any, sql: str, call: Call[Any]) -> Rows:
    with cursor:
        cursor.execute(sql, call.params)
        return cursor.fetchall() if call.has_rows else []


def _rows(conn: Connection, call: Call[Any]) -> Rows:
    if isinstance(conn, psycopg.Connection):
        if call.commits:
            return _psycopg.run_script(conn, call.sql)
        return _on_cursor(psycopg.Cursor(conn, row_factory=tuple_row), _with_binary_arrays(call), call)
    if is_psycopg2(conn):
        return _on_cursor(conn.cursor(cursor_factory=sys.modules["psycopg2.extensions"].cursor), call.sql, call)
    if _is_sqlalchemy(conn):
        return _sqlalchemy.run(conn, call)
    if not is_django(conn):
        raise _refusal(conn)
    if _django.is_proxy(conn):
        conn = _django.connection_for(conn.alias, only_looks=call.only_looks)
    return _django.run(conn, call)


async def _rows_async(conn: Connection, call: Call[Any]) -> Rows:
    rows: Rows
    if isinstance(conn, psycopg.AsyncConnection):
        async with psycopg.AsyncCursor(conn, row_factory=tuple_row) as cursor:
            await cursor.execute(_with_binary_arrays(call), call.params)
            rows = await cursor.fetchall() if call.has_rows else []
    elif _is_async_sqlalchemy(conn):
        rows = await (conn if hasattr(conn, "run_sync") else conn()).run_sync(_sqlalchemy.run, call)
    elif _is_asyncpg(conn):
        rows = await conn.fetch(call.numbered_sql(), *call.params)
    else:
        raise _refusal(conn)
    return rows


def commits_at_once(conn: Connection) -> bool:
    """Is the connection known to be in autocommit mode, outside any transaction?"""
    if isinstance(conn, psycopg.BaseConnection) or is_psycopg2(conn):
        return bool(conn.autocommit and conn.info.transaction_status == _IDLE)
    if _is_asyncpg(conn):
        return not conn.is_in_transaction()
    return is_django(conn) and _django.commits_at_once(conn)


async def begin(stack: Blocks, conn: Connection, is_async: bool) -> bool:
    """Adds a transaction to the stack. If the connection is in one already, adds a savepoint and returns true."""
    block: Any
    if isinstance(conn, psycopg.AsyncConnection if is_async else psycopg.Connection):
        is_open = conn.pgconn.transaction_status != _IDLE
        is_plain = not is_open and _psycopg.is_plain(conn)
        block = _psycopg.Block(cast(Any, conn)) if is_plain else conn.transaction()
    elif _is_async_sqlalchemy(conn) if is_async else _is_sqlalchemy(conn):
        is_open = (conn() if callable(conn) else conn).in_transaction()
        block = conn.begin_nested() if is_open else conn.begin()
    elif is_async and _is_asyncpg(conn):
        is_open, block = conn.is_in_transaction(), conn.transaction()
    elif not is_async and is_psycopg2(conn):
        is_open = conn.info.transaction_status != _IDLE
        block = savepoint(conn) if is_open else conn
    elif not is_async and is_django(conn):
        is_open, block = not _django.commits_at_once(conn), _django.atomic(conn)
    else:
        raise _refusal(conn)
    if is_async:
        # The drivers do not undo a BEGIN that is cancelled, and later steps would join a transaction that never ends.
        entry = asyncio.create_task(stack.enter_async(block))
        try:
            await asyncio.shield(entry)
        except asyncio.CancelledError:
            with suppress(Exception):
                await entry
            raise
    else:
        stack.enter(block)
    return is_open


@contextmanager
def savepoint(conn: Connection) -> Iterator[None]:
    execute(conn, Call("SAVEPOINT pg_queen_step", [], has_rows=False))
    try:
        yield
    except BaseException:
        execute(conn, Call("ROLLBACK TO pg_queen_step; RELEASE pg_queen_step", [], has_rows=False))
        raise
    execute(conn, Call("RELEASE pg_queen_step", [], has_rows=False))


def _refusal(conn: object) -> TypeError:
    kind = type(conn).__name__
    if is_async_connection(conn):
        return TypeError(
            "this connection is asynchronous: await the function in pg_queen.aio, or the one named *_async"
        )
    if isinstance(conn, psycopg.Connection) or is_psycopg2(conn) or _is_sqlalchemy(conn) or is_django(conn):
        how = "through sync_to_async" if is_django(conn) else "without await"
        return TypeError(f"this {kind} is not asynchronous: call the plain function of pg_queen, {how}")
    text = (
        "expected a connection to PostgreSQL of psycopg, psycopg2, asyncpg, SQLAlchemy or Django,"
        f" or a SQLAlchemy Session, not {kind}"
    )
    if kind.endswith(("Engine", "Pool", "sessionmaker", "SQLAlchemy")):
        text += ": it has no transaction, so pass the connection or session that writes your data"
    elif inspect.isawaitable(conn):
        text += ": await it first"
    return TypeError(text)


def _raise_translated(error: Exception, conn: Connection) -> NoReturn:
    database = getattr(conn, "settings_dict", {}).get("NAME")
    if isinstance(conn, psycopg.BaseConnection) and not conn.closed:
        database = conn.info.dbname
    if better := translate(error, database):
        raise better from error
    raise error


def execute(conn: Connection, call: Call[T], *, may_route: bool = True) -> T:
    if isinstance(conn, Router) and may_route and call.sql:
        return run_now(conn._route(call, False))
    try:
        rows = _rows(conn, call) if call.sql else []
    except Exception as error:
        if call.commits and conn.connection.pgconn.transaction_status == _IDLE:  # the COMMIT has failed, not the call
            raise
        _raise_translated(error, conn)
    return call.parse(rows)


async def execute_async(conn: Connection, call: Call[T], *, may_route: bool = True) -> T:
    if isinstance(conn, Router) and may_route and call.sql:
        return await conn._route(call, True)
    try:
        rows = await _rows_async(conn, call) if call.sql else []
    except Exception as error:
        _raise_translated(error, conn)
    return call.parse(rows)


def _show_connection(function: Any, build: Callable[..., Any]) -> None:
    """Lets help() and editors show the first argument."""
    signature = inspect.signature(build)
    first = inspect.Parameter("conn", inspect.Parameter.POSITIONAL_ONLY)
    function.__signature__ = signature.replace(
        parameters=[first, *signature.parameters.values()],
        return_annotation=signature.return_annotation.removeprefix("Call[")[:-1],
    )


def _build_for(conn: Connection, build: Callable[P, Call[T]], /, *args: P.args, **kwargs: P.kwargs) -> Call[T]:
    if not isinstance(conn, Router) or conn._codec is DEFAULT:
        return build(*args, **kwargs)
    with defaulting_to(conn._codec):
        return build(*args, **kwargs)


def blocking(build: Callable[P, Call[T]]) -> Callable[Concatenate[Connection, P], T]:
    """Makes a function that runs the statement on its first argument."""

    @wraps(build)
    def function(conn: Connection, /, *args: P.args, **kwargs: P.kwargs) -> T:
        call = _build_for(conn, build, *args, **kwargs)
        if call.ids and is_django(conn):
            conn, after = where = _django.destination_of(conn)
            if after:
                pending: T = _django.send_later(where, call, execute)
                return pending
        return note_sent(execute(conn, call))

    _show_connection(function, build)
    return function


def awaitable(build: Callable[P, Call[T]]) -> Callable[Concatenate[Connection, P], Coroutine[Any, Any, T]]:
    """Like blocking, for asyncio."""

    @wraps(build)
    async def function(conn: Connection, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return note_sent(await execute_async(conn, _build_for(conn, build, *args, **kwargs)))

    _show_connection(function, build)
    return function


def is_unprepared(error: psycopg.Error) -> bool:
    """Has a statement failed before it ran, because the session's prepared statements are not what they were?"""
    is_outdated = error.sqlstate == "0A000" and error.diag.source_function == "RevalidateCachedQuery"
    return is_outdated or error.sqlstate in ("26000", "42P05")


def process_name(program: str) -> str:
    """Lets the person on call find the process behind a session. PostgreSQL keeps 63 bytes of the name."""
    return f"{program} {socket.gethostname()[:40]}:{os.getpid()}"


def _connect_to_primary(params: dict[str, Any]) -> psycopg.Connection[Any]:
    given = {name: params.get(name) or os.environ.get(f"PG{name.upper()}") for name in ("host", "hostaddr", "port")}
    lists = {name: str(value).split(",") for name, value in given.items() if "," in str(value)}
    if not lists or "service" in params or "PGSERVICE" in os.environ:
        return psycopg.connect(**params)
    if "PGTARGETSESSIONATTRS" not in os.environ:  # after a failover, the first host may come back as a standby
        params.setdefault("target_session_attrs", "read-write")
    # Before 3.1.13, psycopg gives up at the first host that times out.
    for skipped in range(1, 1 if hasattr(psycopg.conninfo, "conninfo_attempts") else min(map(len, lists.values()))):
        with suppress(psycopg.errors.ConnectionTimeout):
            return psycopg.connect(**params)
        params |= {name: ",".join(values[skipped:]) for name, values in lists.items()}
    return psycopg.connect(**params)


def open_connection(conninfo: str | Callable[[], psycopg.Connection[Any]], **kwargs: Any) -> psycopg.Connection[Any]:
    """Opens a connection of the library's own: with autocommit, and without state that a pooler could lose."""
    try:
        if callable(conninfo):
            conn = conninfo()
        else:
            params = parameters(conninfo, kwargs)
            conn = _connect_to_primary(dict(params))
            _parameters[conn] = params
    except psycopg.OperationalError as error:
        raise CannotConnect(f"cannot connect to the database: {str(error).strip()}") from None
    try:
        conn.commit()
        conn.autocommit = True
        conn.prepare_threshold = None
    except BaseException:
        conn.close()
        raise
    return conn


def keywords_of(conn: psycopg.Connection[Any]) -> dict[str, str | int] | None:
    """With which another process can connect. A function of the application's may have a password that expires."""
    if conn not in _parameters:
        return None
    return {name: os.fspath(value) if isinstance(value, os.PathLike) else value
            for name, value in _parameters[conn].items() if isinstance(value, str | int | os.PathLike)}


def parameters(conninfo: str, kwargs: dict[str, Any]) -> dict[str, Any]:
    defaults = {**_CONNECTION_DEFAULTS, "fallback_application_name": process_name("pg-queen")}
    if "PGCONNECT_TIMEOUT" in os.environ:
        del defaults["connect_timeout"]
    # SQLAlchemy's URLs name the driver.
    conninfo = re.sub(r"^postgres(ql)?\+\w+://", "postgresql://", conninfo)
    # libpq's own message would quote the string, password and all.
    with suppress(psycopg.ProgrammingError):
        return {**defaults, **conninfo_to_dict(conninfo, **kwargs)}
    raise CannotConnect('the connection string is invalid: write "dbname=app host=db" or "postgresql://user@db/app"')
