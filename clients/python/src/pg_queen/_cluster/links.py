"""The connections to each server of a cluster. Another thread ends a wait for a server by shutting down the socket."""

from __future__ import annotations

import asyncio
import math
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

import psycopg

from .._app import Conninfo
from .._calls import Call
from .._drivers import Connection, execute, execute_async, is_unprepared, parameters
from .._retries import backoff
from .._threads import start_thread
from ..errors import CannotConnect, Error, OutcomeUnknown

T = TypeVar("T")
C = TypeVar("C", bound=psycopg.Connection[Any])
A = TypeVar("A", bound=psycopg.AsyncConnection[Any])

_IDENTITY: Call[Any] = Call(
    "SELECT current_setting('role'), coalesce(current_setting('queen.tenant', true), '')", []
)

# These say how to find the proxy, and must not lead a connection to a node astray.
_OF_PROXY_ALONE = {"service", "target_session_attrs", "load_balance_hosts"}

# While a node refuses calls, as it does during each hand-over.
_RENEWAL_INTERVAL = 2.0

# Otherwise each node would keep as many connections as were ever in use there at once.
_LONGEST_IDLE = 60.0


def _commit(conn: psycopg.Connection[Any], call: Call[T]) -> T:
    try:
        return execute(conn, call)
    except psycopg.Error as error:
        if not is_unprepared(error):
            raise
    conn.prepare_threshold = None
    return execute(conn, call)


class Link:
    """A pool that keeps a server's failure from costing each caller a wait. Any thread may use it."""

    def __init__(self, name: str, size: int, timeout: float) -> None:
        self.name = name
        self.disconnections = 0
        self.absence = ""
        """Why the map rules it out."""
        self._failure = ""  # why this client does, until a call or a probe succeeds
        self._timeout = timeout
        self._turns = threading.Semaphore(size)
        # Threads of its own, so that a server that hangs cannot take those of the others.
        self._threads = ThreadPoolExecutor(size, "pg-queen-call")
        self._lock = threading.RLock()
        self._sockets: dict[Connection, socket.socket] = {}
        self._idle: defaultdict[type, list[tuple[Connection, float]]] = defaultdict(list)  # and since when
        self._deadlines: dict[Connection, float] = {}  # of those in use
        self._stale: set[Connection] = set()  # never used again
        self._renewed_at = -math.inf
        self._closed = threading.Event()

    @property
    def is_up(self) -> bool:
        return not (self.absence or self._failure)

    def check(self) -> None:
        if reason := self.absence or self._failure:
            raise CannotConnect(f"cannot connect to {self.name}: {reason}")

    def run(self, call: Call[T]) -> T:
        """Commits the call. After CannotConnect, it was not sent."""
        self.check()
        with self._turns:
            self.check()
            return self.run_anyway(call)

    async def send(self, call: Call[T], is_async: bool) -> T:
        self.check()
        return await asyncio.wrap_future(self._threads.submit(self.run, call)) if is_async else self.run(call)

    def run_anyway(self, call: Call[T]) -> T:
        """Takes no turn, and tries even a server that has failed."""
        conn = self.reuse(psycopg.Connection) or self._open()
        with self.using(conn, psycopg.Connection, self._timeout + call.sleep):
            try:
                result = _commit(conn, call)
            except psycopg.OperationalError as error:
                if error.sqlstate == "08001":  # a proxy says so of a node
                    raise CannotConnect(error.diag.message_primary) from error
                if conn.closed or error.sqlstate in (None, "08006"):
                    reason = self.absence or self._failure or str(error).strip()
                    raise OutcomeUnknown(f"a call to {self.name} has failed, but may commit: {reason}") from error
                raise
            except psycopg.Error as error:
                if error.sqlstate == "QN005" and time.monotonic() > self._renewed_at + _RENEWAL_INTERVAL:
                    self._renew()
                raise
        self._failure = ""
        return result

    def reuse(self, kind: type[T]) -> T | None:
        """Returns an idle connection. One with something to read has been ended by its server."""
        with self._lock:
            while self._idle[kind]:
                conn: T = self._idle[kind].pop()[0]
                try:
                    self._sockets[conn].recv(1, socket.MSG_PEEK)
                except BlockingIOError:
                    return conn
                except OSError:
                    pass
                self.discard(conn)
        return None

    @contextmanager
    def using(self, conn: Connection, kind: type, timeout: float = math.inf) -> Iterator[None]:
        with self._lock:
            self._deadlines[conn] = time.monotonic() + timeout
        try:
            yield
        finally:
            with self._lock:
                was_cut = self._deadlines.pop(conn, None) is None or self._closed.is_set()
                is_idle = not conn.closed and conn.pgconn.transaction_status == psycopg.pq.TransactionStatus.IDLE
                if was_cut or conn in self._stale or not is_idle:
                    self.discard(conn)
                else:
                    self._idle[kind].append((conn, time.monotonic()))

    def discard(self, conn: Connection) -> None:
        self._forget(conn)
        conn.pgconn.finish()  # close() would need the loop of an asynchronous connection

    def _forget(self, conn: Connection) -> None:
        with self._lock:
            self._deadlines.pop(conn, None)
            self._stale.discard(conn)
            if own := self._sockets.pop(conn, None):
                own.close()

    def watch(self) -> None:
        """Ends the calls that have taken too long, and all calls and transactions if the server is away."""
        with self._lock:
            self._discard_idle(time.monotonic() - _LONGEST_IDLE)
            for conn, deadline in list(self._deadlines.items()):
                if self.absence:
                    self._cut(conn)
                elif deadline < time.monotonic():
                    self._fail(f"it has not answered within {self._timeout:g} s")
                    self._cut(conn)

    def disconnect(self) -> None:
        with self._lock:
            self.disconnections += 1
            self._renew()
            for conn in self._sockets:
                self._cut(conn)

    def close(self, reason: str) -> None:
        self.absence = reason
        self._closed.set()
        self.disconnect()

    def _renew(self) -> None:
        """The address may have moved to another server, while the open connections still lead to the old one."""
        with self._lock:
            self._discard_idle(math.inf)
            self._renewed_at = time.monotonic()
            self._stale.update(self._sockets)

    def _discard_idle(self, before: float) -> None:
        for idle in self._idle.values():
            while idle and idle[0][1] < before:
                self.discard(idle.pop(0)[0])

    def _cut(self, conn: Connection) -> None:
        self._deadlines.pop(conn, None)
        with suppress(OSError):
            self._sockets[conn].shutdown(socket.SHUT_RDWR)

    def _fail(self, reason: str) -> None:
        with self._lock:
            if not self._failure:
                start_thread("probe", self._probe)
            self._failure = reason

    def _probe(self) -> None:
        failures = 0
        while not self._closed.wait(backoff(failures := failures + 1, 2)) and self._failure:
            with suppress(Exception):
                self.run_anyway(Call("SELECT 1", []))

    def _open(self) -> psycopg.Connection[Any]:
        raise NotImplementedError

    @contextmanager
    def _connecting(self) -> Iterator[None]:
        try:
            yield
        except (psycopg.Error, Error) as error:
            self._fail(reason := str(error).strip() or repr(error))
            raise CannotConnect(f"cannot connect to {self.name}: {reason}") from None

    @contextmanager
    def _adopting(self, conn: Connection) -> Iterator[None]:
        """Watches over the first statements of a new connection."""
        try:
            with self._lock:
                self._sockets[conn] = socket.socket(fileno=socket.dup(conn.fileno()))
                self._sockets[conn].setblocking(False)
                self._deadlines[conn] = time.monotonic() + self._timeout
            yield
        except BaseException:
            self.discard(conn)
            raise
        with self._lock:
            self._deadlines.pop(conn, None)


class Proxy(Link):
    def __init__(self, conninfo: Conninfo, size: int, timeout: float) -> None:
        super().__init__("the proxy", size, timeout)
        self._conninfo = conninfo
        self.keywords: dict[str, str] = {}
        """What the connections to the nodes inherit."""
        self.role = self.tenant = self.encoding = ""

    def run(self, call: Call[T]) -> T:
        return super().run(call.on_proxy())

    def _open(self) -> psycopg.Connection[Any]:
        with self._connecting():
            conn = self._conninfo() if callable(self._conninfo) else psycopg.connect(**parameters(self._conninfo, {}))
            with self._adopting(conn):
                conn.commit()
                conn.autocommit, conn.prepare_threshold = True, None
                self.role, self.tenant = execute(conn, _IDENTITY)[0]
        self.encoding = conn.info.parameter_status("server_encoding") or "UTF8"
        given = {option.keyword.decode(): option.val.decode() for option in conn.pgconn.info if option.val}
        # The proxy finds a node without a host on its own machine.
        address = {"host": conn.info.host, "hostaddr": ""}
        self.keywords = {name: value for name, value in given.items() if name not in _OF_PROXY_ALONE} | address
        return conn


class Node(Link):
    def __init__(self, number: int, proxy: Proxy, size: int, timeout: float) -> None:
        super().__init__(f"node {number}", size, timeout)
        self.number = number
        self.epoch: int | None = None
        """The last one known. It changes with each move and failover."""
        self.queues: set[str] = set()
        """Those that it is known to have."""
        self.is_known_as_proxy = False
        self._proxy = proxy
        self._options: dict[str, str] = {}

    def follow(self, options: dict[str, str], epoch: int | None) -> None:
        if options != self._options:
            self._options, self._failure = options, ""
            self.disconnect()
        elif epoch not in (None, self.epoch):
            if self.absence:  # the server that was away may never answer
                self.disconnect()
            else:
                self._renew()
        if epoch is not None:
            self.epoch = epoch

    def keywords(self) -> dict[str, Any]:
        inherited, own = dict(self._proxy.keywords), dict(self._options)
        if "service" in own:
            for name in ("host", "hostaddr", "port", "dbname"):
                inherited.pop(name, None)
        if "options" in own and "options" in inherited:  # the client's may name its tenant or its search_path
            own["options"] += " " + inherited["options"]
        return parameters("", {}) | inherited | own | {"client_encoding": "utf8"}

    def connect_for_worker(self) -> psycopg.Connection[Any]:
        """The worker watches over it, and replaces it when the epoch or the number of disconnections changes."""
        conn = self._open()
        self._forget(conn)
        return conn

    def connect(self, kind: type[C]) -> C:
        with self._connecting():
            options = self._options
            conn = kind.connect(**self.keywords(), autocommit=True)
            with self._adopting(conn):
                execute(conn, self._greeting(conn, options), may_route=False)
        return conn

    async def connect_async(self, kind: type[A]) -> A:
        with self._connecting():
            options = self._options
            conn = await kind.connect(**self.keywords(), autocommit=True)
            with self._adopting(conn):
                await execute_async(conn, self._greeting(conn, options), may_route=False)
        return conn

    def _open(self) -> psycopg.Connection[Any]:
        return self.connect(psycopg.Connection)

    def _greeting(self, conn: Connection, options: dict[str, str]) -> Call[None]:
        """Takes on the role and tenant of the session on the proxy, and checks that the server is this node."""

        def conclude(rows: Any) -> None:
            if options is not self._options:
                raise CannotConnect("it has been replaced")
            is_direct, has_role, has_tenant, *_ = rows[0]
            if not (has_role and has_tenant):
                raise CannotConnect("behind a pooler, a login needs the same role and tenant as on the proxy")
            if not is_direct:
                conn.prepare_threshold = None

        # A pooler makes up the process id that it announces; behind one, settings would reach other clients.
        return Call(
            "SELECT is_direct, CASE WHEN current_setting('role') = who THEN true"
            " WHEN is_direct THEN set_config('role', who, false) <> '' END,"
            " CASE WHEN tenant IN ('', current_setting('queen.tenant', true)) THEN true"
            " WHEN is_direct THEN set_config('queen.tenant', tenant, false) <> '' END,"
            " CASE WHEN is_direct THEN set_config('default_transaction_isolation', 'read committed', false) END,"
            " queen_cluster.routed('any', %s::text::integer, NULL)"
            " FROM (SELECT pg_backend_pid() = %s::text::bigint, %s::text, %s::text) given (is_direct, who, tenant)",
            [str(self.number), str(conn.info.backend_pid), self._proxy.role, self._proxy.tenant],
            conclude,
        )
