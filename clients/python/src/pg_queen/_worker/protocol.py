"""The calls of docs/reference/writing-a-worker.md, for pg_queen's worker and the Celery transport.

Reports, options and results are the JSON objects that the page describes.
"""

from __future__ import annotations

import json
import math
import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from time import monotonic
from typing import Any, Literal, TypeAlias, TypedDict
from uuid import uuid4

from .._json import encoder
from .._version import __version__
from ..errors import NEEDED_VERSION, Outdated, is_outdated, sqlstate, translate
from .connection import Connection
from .witness import Witness

MOST_SLOTS = 10_000
LONGEST_WAIT = 30.0
_DECLARATION_INTERVAL = 1.0

# After a delivery, the next wait is put off for so long, so that it can carry the outcome of a short handler.
OUTCOME_PATIENCE = 0.015

# Reports are answered only when their wait ends. Until then, a worker could not stop cleanly during an outage.
_LONGEST_REPORTING_WAIT = 2.0

Kind: TypeAlias = Literal["extend", "complete", "retry", "fail", "postpone", "requeue", "interrupt", "replace"]
Report: TypeAlias = dict[str, Any]


class Answer(TypedDict, total=False):
    status: Literal["held", "done", "retrying", "dead", "cancelled", "lost", "locked", "invalid"]
    lease_ms: int
    delay_ms: int
    sqlstate: str
    error: str


class Taken(TypedDict, total=False):
    """A delivery: a job, or consecutive messages of a partition."""

    queue: str
    lease: str
    server_run: str
    attempt: int
    enqueued_at: int
    lease_ms: int
    heartbeat_ms: int
    is_last: bool
    after_crash: bool
    alone_ms: int
    time_limit_ms: int
    headers: Any

    id: str
    priority: Literal["high", "medium", "low"]
    message: str
    payload: str
    idempotency_key: str
    has_steps: bool
    is_needed: bool

    group: str
    partition: str
    offset: int
    ids: list[str]
    messages: list[str | None]
    payloads: list[str | None]
    idempotency_keys: list[str | None]


class Result(TypedDict, total=False):
    answers: list[Answer]
    deliveries: list[Taken]
    ready: list[dict[str, str]]
    problems: list[dict[str, str]]
    removed: list[dict[str, str]]
    more: bool
    declare: bool
    pooled: bool
    needs_witness: bool
    done: bool


# Writes only ASCII, which the encoding of any database has.
encode = encoder(separators=(",", ":"))


def _array(elements: Iterable[str | None]) -> str:
    quoted = ("NULL" if it is None else '"' + it.replace("\\", "\\\\").replace('"', '\\"') + '"' for it in elements)
    return "{" + ",".join(quoted) + "}"


class Sources:
    """Pairs of a queue and, for a log, a group. Keep it between calls: a long list is costly to write."""

    def __init__(self, pairs: Iterable[tuple[str, str | None]] = ()) -> None:
        self.pairs = list(pairs)
        self.arrays = _array(queue for queue, _ in self.pairs), _array(group for _, group in self.pairs)


NO_SOURCES = Sources()


def identity(library: str, name: str | None, slots: int) -> dict[str, Any]:
    """The fields of a declaration that queen.pg_stat_queen_app_workers shows."""
    process = {"host": socket.gethostname(), "pid": os.getpid()}
    return {"name": name, **process, "library": library, "version": __version__, "slots": slots}


def describe_problem(problem: Mapping[str, str]) -> str:
    subject = ", ".join(f"{field} {problem[field]!r}" for field in ("queue", "group", "rule") if field in problem)
    return f"{subject}: {problem['error']}" + (f". {problem['hint']}" if "hint" in problem else "")


def check_version(conn: Connection, extension: str) -> None:
    """Raises Outdated. If the extension is missing, the next call says so."""
    version = conn.run("SELECT extversion FROM pg_extension WHERE extname = $1", [extension])
    if version and is_outdated(version):
        raise Outdated(
            f'extension "{extension}" has version {version}, but this library needs {NEEDED_VERSION}:'
            f" run ALTER EXTENSION {extension} UPDATE"
        )


class Session:
    """What a worker and one server know of each other, whichever connection a call is made on.

    It adds the options backend_pid, state, take, unanswered, repeat and uptime. One thread may wait without slots while
    another makes the other calls. A method named start_* is followed by receive, poll or abandon.
    """

    def __init__(self, worker: str | None = None) -> None:
        self.worker = worker or str(uuid4())
        self.witness = Witness(self.worker)
        self.state: Literal["stopping", "stopped"] | None = None
        self.is_declared = False
        # When to call declare: a moment of time.monotonic, or infinite.
        self.declare_at = 0.0
        self.unanswered: list[int] = []
        self._declared_at = -math.inf
        self._started_at = monotonic()
        self._takes = 0
        self._declaring: Connection | None = None
        # For each call in progress: its number if it takes, and the unanswered ones that it tells of.
        self._calls: dict[Connection, tuple[int | None, list[int]]] = {}

    def resume(self, earlier: Session) -> None:
        """Makes the first declaration a repeat of one that was made elsewhere."""
        self.is_declared, self._started_at = True, earlier._started_at

    def declare_soon(self) -> None:
        self.declare_at = self._declared_at + _DECLARATION_INTERVAL

    def declare(self, conn: Connection, declaration: Mapping[str, Any], **options: Any) -> Result:
        self.start_declare(conn, declaration, **options)
        return self.receive(conn)

    def report(self, conn: Connection, reports: Sequence[Report] = (), **options: Any) -> Result:
        self.start_report(conn, reports, **options)
        return self.receive(conn)

    def take(
        self, conn: Connection, sources: Sources, slots: int, reports: Sequence[Report] = (), **options: Any
    ) -> Result:
        self.start_take(conn, sources, slots, reports, **options)
        return self.receive(conn)

    def start_declare(
        self, conn: Connection, declaration: Mapping[str, Any], *, schema: str = "queen", **options: Any
    ) -> None:
        self._declared_at = monotonic()
        self.declare_soon()
        if self.is_declared:
            options.update(repeat=True, uptime=round(self._declared_at - self._started_at, 3))
        conn.send(f"SELECT {schema}.worker_declare($1, $2, $3)", [self.worker, encode(declaration), encode(options)])
        self._declaring, self.declare_at = conn, math.inf

    def start_report(self, conn: Connection, reports: Sequence[Report] = (), **options: Any) -> None:
        self._send(conn, "SELECT queen.worker_report($1, $2, $3)", [encode(reports)], options, tells=True)

    def start_take(
        self, conn: Connection, sources: Sources, slots: int, reports: Sequence[Report] = (), **options: Any
    ) -> None:
        params = [*sources.arrays, str(min(slots, MOST_SLOTS)), encode(reports)]
        self._send(conn, "SELECT queen.worker_take($1, $2, $3, $4, $5, $6)", params, options, slots > 0, tells=True)

    def start_wait(
        self,
        conn: Connection,
        sources: Sources,
        slots: int = 0,
        reports: Sequence[Report] = (),
        timeout: float = LONGEST_WAIT,
        **options: Any,
    ) -> None:
        if reports:
            timeout = min(timeout, _LONGEST_REPORTING_WAIT)
        params = [*sources.arrays, str(min(slots, MOST_SLOTS)), encode(reports), f"{timeout:.3f} s"]
        # Even a prepared CALL would look up the default of a missing argument each time.
        sql = "CALL queen.worker_wait($1, $2, $3, $4, $5, $6, $7, NULL)"
        self._send(conn, sql, params, options, slots > 0, sleep=timeout)

    def receive(self, conn: Connection) -> Result:
        result = self.poll(conn, block=True)
        assert result is not None
        return result

    def poll(self, conn: Connection, block: bool = False) -> Result | None:
        """Returns None while the call goes on; see Connection.poll."""
        try:
            text = conn.receive() if block else conn.poll()
        except BaseException as error:
            if not conn.is_open:
                self.abandon(conn)
                raise
            self._calls.pop(conn, None)  # it has been rolled back
            self._end_declaration(conn, False)
            if isinstance(error, Exception) and sqlstate(error):
                if better := translate(error, conn.open().info.dbname):
                    raise better from error
            raise
        if text is None:
            return None
        if told := self._calls.pop(conn, (None, []))[1]:
            self.unanswered = [take for take in self.unanswered if take not in told]
        result: Result = json.loads(text)
        self._end_declaration(conn, result.get("done", False))
        if result.get("declare"):
            self.declare_soon()
        if result.get("needs_witness"):
            self.witness.start(conn.open())
        return result

    def abandon(self, conn: Connection) -> None:
        """Closes the connection. The next report or take gives back what its call may have taken."""
        conn.close()
        if take := self._calls.pop(conn, (None, []))[0]:
            self.unanswered.append(take)
        self._end_declaration(conn, False)

    def _end_declaration(self, conn: Connection, is_done: bool) -> None:
        if conn is self._declaring:
            # The interval begins now, so that slow declarations leave time for other calls.
            self._declaring, self._declared_at = None, monotonic()
            self.is_declared |= is_done
            if not is_done or self.declare_at != math.inf:
                self.declare_soon()

    def _send(
        self,
        conn: Connection,
        sql: str,
        params: Sequence[str],
        options: dict[str, Any],
        takes: bool = False,
        tells: bool = False,
        sleep: float = 0,
    ) -> None:
        conn.open()
        options["backend_pid"] = conn.backend_pid
        if self.state:
            options["state"] = self.state
        if takes:
            options["take"] = self._takes = self._takes % 0x7FFFFFFF + 1
        if tells and self.unanswered:
            options["unanswered"] = self.unanswered[:]
        self._calls[conn] = options.get("take"), options.get("unanswered", [])
        try:
            conn.send(sql, [self.worker, *params, encode(options)], sleep)
        except BaseException:
            self.abandon(conn)
            raise
