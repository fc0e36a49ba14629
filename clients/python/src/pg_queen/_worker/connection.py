"""A worker's connection: each statement has a deadline, and no child process keeps its socket open.

It needs no thread, and looks up how to wait only when it does, so it also works under gevent and eventlet.
"""

from __future__ import annotations

import hashlib
import math
import os
import select
from collections.abc import Callable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, Protocol
from weakref import WeakSet

import psycopg
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGconn, PGresult

from .._drivers import is_unprepared, open_connection, process_name

DEADLINE = 30.0
_LATE = 10.0
_FAILED = int(ExecStatus.FATAL_ERROR)

# A pooler makes up the process id that it announces; behind one, the isolation level would reach other clients. The
# encoding and the name are settings that it keeps for each client.
_SET_UP = (
    "SELECT pg_backend_pid(), set_config('client_encoding', 'UTF8', false), CASE WHEN pg_backend_pid() = $1::bigint"
    " THEN set_config('default_transaction_isolation', 'read committed', false) END,"
    " CASE WHEN current_setting('application_name') = '' THEN set_config('application_name', $2, false) END"
)

# After these errors, a new connection may find another server, such as the new primary after a failover.
_WRONG_SERVER = ("08", "25006", "57P", "QN005")


class NoAnswer(psycopg.OperationalError):
    """A statement has passed its deadline, and may still commit."""


def _name_of(sql: str) -> bytes:
    """If a proxy mixes up sessions, a name must not lead to another client's statement."""
    return b"queen_" + hashlib.sha256(sql.encode()).hexdigest()[:32].encode()


class Connection:
    """Connects on demand, and again after an error that calls for it. For one thread at a time.

    A statement with parameters is prepared at its second use, except behind a pooler.
    Raises CannotConnect and psycopg's errors.
    """

    def __init__(self, conninfo: str | Callable[[], psycopg.Connection[Any]], **keywords: Any) -> None:
        self._conninfo, self._keywords = conninfo, keywords
        self._conn: psycopg.Connection[Any] | None = None
        self._result: PGresult | None = None
        self.backend_pid = 0
        self.is_direct = self._may_prepare = False
        self._names: dict[str, bytes | None] = {}  # None after the first use
        # Of the statement in progress.
        self.overdue_at = math.inf
        self.is_sending = False
        self._statement: tuple[str, list[bytes | None]] | None = None  # only if it goes by name
        close_after_fork(self)

    @property
    def is_open(self) -> bool:
        return self._conn is not None

    @property
    def is_busy(self) -> bool:
        return self.overdue_at != math.inf

    @property
    def is_late(self) -> bool:
        """Should the answer have come long ago, even if the deadline is still ahead? Any thread may ask."""
        return monotonic() > self.overdue_at - DEADLINE + _LATE

    def fileno(self) -> int:
        try:
            return self._conn.pgconn.socket if self._conn else -1
        except psycopg.OperationalError:
            return -1

    def open(self) -> psycopg.Connection[Any]:
        if self._conn is not None:
            return self._conn
        # A child that is forked meanwhile keeps the socket, since it cannot know of it yet.
        for _ in range(3):
            self.close()
            forks = _forks
            conn = self._conn = open_connection(self._conninfo, **self._keywords)
            if forks == _forks:
                break
        try:
            self.backend_pid = conn.info.backend_pid
            pid = self.run(_SET_UP, [str(self.backend_pid), process_name("pg-queen")])
            self.is_direct = self._may_prepare = pid == str(self.backend_pid)
        except BaseException:
            self.close()
            raise
        return conn

    def close(self) -> None:
        conn, self._conn, self._result = self._conn, None, None
        self.overdue_at, self.is_sending = math.inf, False
        self.is_direct = self._may_prepare = False
        self._names, self._statement = {}, None
        if conn is not None:
            conn.close()

    def run(self, sql: str, params: Sequence[str | None] = (), sleep: float = 0) -> str:
        """Returns the first value of the result, as text. The statement may take `sleep` longer than others."""
        self.send(sql, params, sleep)
        return self.receive()

    def send(self, sql: str, params: Sequence[str | None] = (), sleep: float = 0) -> None:
        """Blocks only to connect. Parameters are written $1, $2 and so on."""
        conn = self._conn or self.open()
        values = [None if param is None else param.encode() for param in params]
        self.overdue_at = monotonic() + sleep + DEADLINE  # first, since a signal's handler may raise at any point
        self._send(conn.pgconn, sql, values)

    def _send(self, pgconn: PGconn, sql: str, values: list[bytes | None]) -> None:
        self._statement = (sql, values) if sql in self._names else None
        try:
            if name := self._names.get(sql):
                pgconn.send_query_prepared(name, values)
            elif self._statement:
                pgconn.send_prepare(_name_of(sql), sql.encode())
            else:
                pgconn.send_query_params(sql.encode(), values)
                if self._may_prepare and values:
                    self._names[sql] = None
            self.is_sending = bool(pgconn.flush())
        except BaseException:
            self.close()
            raise

    def receive(self) -> str:
        try:
            while True:
                self._await_socket(self.overdue_at - monotonic())
                if (value := self.poll()) is not None:
                    return value
        except BaseException:
            if self.is_busy:  # a signal's handler has raised
                self.close()
            raise

    def _await_socket(self, seconds: float) -> None:
        """Each step comes here, so the usual case is kept short."""
        if 0 < seconds < 3600 and not self.is_sending and (number := self.fileno()) >= 0:
            is_readable(number, seconds)
        else:
            await_sockets([self], seconds)

    def poll(self) -> str | None:
        """Like receive, but returns None rather than block.

        Call it when the socket is readable, or writable if is_sending, and at overdue_at.
        """
        try:
            result = self._read()
            if result is None or self._send_again(result):
                return None
        except BaseException:
            self.close()
            raise
        self.overdue_at, self._statement = math.inf, None
        if result.status != _FAILED:
            return (result.ntuples and result.get_value(0, 0) or b"").decode(errors="replace")
        error = psycopg.errors.error_from_result(result)
        if self.fileno() < 0 or error.sqlstate is None or error.sqlstate.startswith(_WRONG_SERVER):
            self.close()
        raise error

    def _send_again(self, result: PGresult) -> bool:
        """Returns true if the statement had yet to run: it has only been prepared, or its name was refused."""
        if not (statement := self._statement):
            return False
        if result.status != _FAILED:
            if self._names[sql := statement[0]]:
                return False
            self._names[sql] = _name_of(sql)
        elif is_unprepared(psycopg.errors.error_from_result(result)):
            self._names, self._may_prepare = {}, False
        else:
            return False
        self._send(self.open().pgconn, *statement)
        return True

    def _read(self) -> PGresult | None:
        assert self._conn
        pgconn = self._conn.pgconn
        was_sending = self.is_sending
        try:
            self.is_sending = was_sending and bool(pgconn.flush())
            pgconn.consume_input()
        except psycopg.OperationalError:
            if self._result is None or self._result.status != _FAILED:
                raise
            # The server has said why it hangs up.
            raise psycopg.errors.error_from_result(self._result) from None
        while not pgconn.is_busy():
            result = pgconn.get_result()
            if result is None:
                result, self._result = self._result, None
                return result
            # The commit can still fail after the rows have come.
            if self._result is None or self._result.status != _FAILED:
                self._result = result
        # If it was this process that stood still, the rest of the answer is on its way.
        if monotonic() >= self.overdue_at and not await_sockets([self], 0.1):
            raise NoAnswer(f"the database has not answered within {DEADLINE:g} seconds")
        return None


class _Socket(Protocol):
    def fileno(self) -> int:
        ...


class _Awaited(_Socket, Protocol):
    is_sending: bool


def is_readable(number: int, seconds: float = 0) -> bool:
    if not hasattr(select, "poll"):
        return number in select.select([number], [], [], seconds)[0]
    poller = select.poll()
    poller.register(number, select.POLLIN)
    return bool(poller.poll(math.ceil(seconds * 1000)))


def await_sockets(sockets: Sequence[_Awaited], seconds: float) -> list[_Awaited]:
    """Returns those that can go on. The wait may end early."""
    numbered, seconds = {it.fileno(): it for it in sockets}, min(max(seconds, 0), 3600)
    if -1 in numbered:
        return [numbered[-1]]
    if not hasattr(select, "poll"):  # Windows and eventlet. Elsewhere, select fails on high descriptors.
        sending = [number for number, it in numbered.items() if it.is_sending]
        readable, writable, _ = select.select(list(numbered), sending, [], seconds)
        # If two sockets become ready together, eventlet reports the second to the next wait, whatever that is for.
        return [numbered[number] for number in readable + writable if number in numbered]
    poller = select.poll()
    for number, it in numbered.items():
        poller.register(number, select.POLLIN | (select.POLLOUT if it.is_sending else 0))
    return [numbered[number] for number, _ in poller.poll(math.ceil(seconds * 1000))]


_sockets: WeakSet[_Socket] = WeakSet()
# psycopg would warn if these were collected.
_inherited: list[object] = []
_forks = 0


def close_after_fork(socket: _Socket) -> None:
    """A child that kept the socket would hide the worker's death."""
    _sockets.add(socket)


def _count_fork() -> None:
    global _forks
    _forks += 1


def _after_fork() -> None:
    for socket in list(_sockets):
        if (descriptor := socket.fileno()) >= 0:
            # Keep the descriptor in use, so that a later close() cannot hit an unrelated file.
            with suppress(OSError), open(os.devnull, "r+b", buffering=0) as nothing:
                os.dup2(nothing.fileno(), descriptor, inheritable=False)
        if isinstance(socket, Connection):
            _inherited.append(socket._conn)
            socket._conn = None
            socket.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_count_fork, after_in_child=_after_fork)
