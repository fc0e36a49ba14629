"""The calls of docs/reference/writing-a-worker.md, for pg_queen's worker and the Celery transport.

Reports, options and results are the JSON objects that the page describes.
"""

from __future__ import annotations

import json
import os
import re
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence
from time import monotonic
from typing import Any, Literal, TypeAlias, TypedDict
from uuid import uuid4

from .._encoding import text_array as text_array
from .._json import encoder
from .._version import __version__
from ..errors import NEEDED_VERSION, Error, Outdated, is_outdated, sqlstate, translate
from .connection import Connection

MOST_SLOTS = 10_000

State: TypeAlias = Literal["working", "stopping", "stopped"]
Kind: TypeAlias = Literal["extend", "complete", "retry", "fail", "postpone", "requeue", "interrupt", "replace"]
Report: TypeAlias = dict[str, Any]


class Answer(TypedDict, total=False):
    status: Literal["held", "done", "retrying", "dead", "cancelled", "lost", "locked", "invalid"]
    start: bool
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
    report_ms: int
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
    problems: list[dict[str, str]]
    removed: list[dict[str, str]]
    again_ms: int
    more: bool
    is_ready: bool
    alone: bool
    drained: bool
    declare: bool
    pooled: bool
    needs_witness: bool
    done: bool


# Writes only ASCII, which the encoding of any database has.
encode = encoder(separators=(",", ":"))
parse: Callable[[str], Result] = json.loads


class Sources:
    """Pairs of a queue and, for a log, a group. Keep it between calls: a long list is costly to write."""

    def __init__(self, pairs: Iterable[tuple[str, str | None]] = ()) -> None:
        self.pairs = list(pairs)
        self.arrays = text_array(queue for queue, _ in self.pairs), text_array(group for _, group in self.pairs)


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


def pace_option() -> dict[str, int]:
    if not (pace := os.environ.get("QUEEN_PACE", "")):
        return {}
    if not (re.fullmatch("[0-9]{1,4}", pace) and int(pace) <= 1000):
        raise Error(f"QUEEN_PACE must be a number of milliseconds from 0 to 1000, not {pace!r}")
    return {"pace_ms": int(pace)}


def explain(error: Exception, conn: Connection) -> Exception:
    """Returns an error that says what to do, if there is one."""
    if sqlstate(error) and (better := translate(error, conn.open().info.dbname if conn.is_open else None)):
        better.__cause__ = error
        return better
    return error


def start_wait(
    conn: Connection,
    worker: str,
    sources: Sources,
    slots: int,
    reports: Sequence[Report],
    timeout: float,
    options: dict[str, Any],
) -> None:
    """The connection must be open."""
    options["backend_pid"] = conn.backend_pid
    params = [worker, *sources.arrays, str(min(slots, MOST_SLOTS)), encode(reports), f"{timeout:g} s", encode(options)]
    # Even a prepared CALL would look up the default of a missing argument each time.
    conn.send("CALL queen.worker_wait($1, $2, $3, $4, $5, $6, $7, NULL)", params, timeout)


class Session:
    """A worker's identity, and whether one server has its whole declaration."""

    def __init__(self, worker: str | None = None) -> None:
        self.worker = worker or str(uuid4())
        self.is_declared = False
        self._started_at = monotonic()

    def resume(self, earlier: Session) -> None:
        """Makes the first declaration a repeat of one that was made elsewhere."""
        self.is_declared, self._started_at = True, earlier._started_at

    def declare(
        self, conn: Connection, declaration: Mapping[str, Any], *, schema: str = "queen", **options: Any
    ) -> Result:
        if self.is_declared:
            options.update(repeat=True, uptime=round(monotonic() - self._started_at, 3))
        params = [self.worker, encode(declaration), encode(options)]
        result = parse(conn.run(f"SELECT {schema}.worker_declare($1, $2, $3)", params))
        self.is_declared |= result.get("done", False)
        return result
