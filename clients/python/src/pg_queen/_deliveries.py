"""What a handler gets."""

from __future__ import annotations

import hashlib
import math
import threading
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import cached_property
from time import monotonic
from typing import Any, Generic, TypeVar
from uuid import UUID

from . import _calls
from ._calls import OnFailure
from ._codec import Codec
from ._drivers import Connection, commits_at_once, execute, execute_async
from ._encoding import Duration, to_name, type_in
from ._own_commits import OwnCommits
from ._progress import Reading, to_reading
from ._steps import Block, JobResult, Steps, to_limits
from ._threads import LazyEvent, run_now
from ._using import Transaction, Using
from .errors import Lost, NotAllowed, NotInstalled, TransactionWarning, WrongNode, sqlstate, warn

T = TypeVar("T")


@dataclass(eq=False)
class Delivery(Generic[T]):
    """What jobs and the messages of logs have in common."""

    queue: str
    message: T
    headers: dict[str, Any]
    attempt: int
    node: int | None
    """The number of its node, if the worker is that of a cluster."""

    # Parsing a UUID takes longer than all else that is done for a message, so it waits until somebody asks.
    _id: str = field(repr=False)
    _idempotency_key: str = field(repr=False)
    _token: str = field(repr=False)
    _cancelled: LazyEvent = field(repr=False)
    _codec: Codec | None = field(repr=False)
    _commits: OwnCommits = field(repr=False)
    _is_last = True  # of its lease
    _is_settled = False
    _is_in_test = False  # a test helper runs its handler

    @cached_property
    def cancelled(self) -> threading.Event:
        """Set when the handler should stop. From then on, what it returns or raises does not count."""
        return self._cancelled.event()

    @property
    def id(self) -> UUID:
        return UUID(self._id)

    @property
    def idempotency_key(self) -> UUID:
        """The same in every delivery, also after a dead letter is retried."""
        return UUID(self._idempotency_key)

    @property
    def traceparent(self) -> str | None:
        return self._text_header("traceparent")

    @property
    def tracestate(self) -> str | None:
        return self._text_header("tracestate")

    def _text_header(self, name: str) -> str | None:
        value = self.headers.get(name)
        return value if isinstance(value, str) else None

    async def _settle(self, conn: Connection, call: _calls.Call[bool], is_async: bool) -> None:
        """Never suspends unless is_async. A delivery that a test has made up has no token."""
        if self._token and commits_at_once(conn):
            text = "this connection has no open transaction, so the completion commits at once, apart from the work"
            warn(text, TransactionWarning)
        if self.node is not None:
            call = _calls.only_on(self.node, self.queue, call)
        commits = self._commits
        commits.is_touched = True
        if self._is_last:
            commits.ended_at = math.inf
        try:
            is_held = not self._token or (await execute_async(conn, call) if is_async else execute(conn, call))
        except Exception as error:
            if sqlstate(error) == "QN001":
                raise self._lost() from error
            # On a proxy that is no node, a consumer has no right to queen's own functions.
            if self.node is None or not (sqlstate(error) == "QN005" or isinstance(error, (NotAllowed, NotInstalled))):
                raise
            right = ", or its role is no consumer" if isinstance(error, NotAllowed) else ""
            raise WrongNode(
                f"{self._id} of queue {self.queue!r} is on node {self.node}, and this connection leads to another"
                f" server{right}: use that of Cluster.transaction"
            ) from error
        finally:
            if self._is_last:
                commits.ended_at = monotonic()
        if not is_held:
            raise self._lost()
        self._is_settled = True

    def _lost(self) -> Lost:
        return Lost(f"{self._id} of queue {self.queue!r} is no longer this worker's")


@dataclass(eq=False)
class Job(Delivery[T]):
    """One delivery of a job of a work queue."""

    priority: _calls.Priority

    _is_last_attempt: bool = field(default=False, repr=False)
    _open_steps: Callable[[], Steps] = field(default=Steps, repr=False)
    _on_progress: Callable[[Reading], None] | None = field(default=None, repr=False)
    _was_sent = False  # a send of its handler has returned its id

    @cached_property
    def _steps(self) -> Steps:
        return self._open_steps()

    @property
    def is_last_attempt(self) -> bool:
        """If this attempt fails, the job becomes a dead letter. Steps can change that."""
        return self._steps.is_last if "_steps" in vars(self) else self._is_last_attempt

    @is_last_attempt.setter
    def is_last_attempt(self, is_last: bool) -> None:  # for a job that a test has made up
        self._steps.is_last = is_last

    @property
    def key(self) -> str | None:
        return self._text_header("queen_key")

    @property
    def type(self) -> str | None:
        return type_in(self.headers)

    @property
    def receipt(self) -> UUID:
        return UUID(self._token)

    def progress(self, done: float | None, total: float | None = None, text: str | None = None) -> None:
        """Says how far the job is. It returns at once, in any thread; a heartbeat carries the latest values."""
        reading = to_reading(done, total, text)
        if self._on_progress:
            self._on_progress(reading)

    def complete(self, conn: Connection, result: object = None) -> None:
        """Completes the job in the connection's transaction, so that its work takes effect exactly once.

        Raises Lost if it is too late. If the transaction does not commit, the attempt fails.
        """
        run_now(self._settle(conn, self._completion(result), False))

    async def complete_async(self, conn: Connection, result: object = None) -> None:
        """Like complete, on an asynchronous connection."""
        await self._settle(conn, self._completion(result), True)

    def _completion(self, result: object, may_commit: bool = False) -> _calls.Call[bool]:
        if "_steps" in vars(self):
            self._steps.check_can_complete()
        if may_commit and result is None and self.node is None:
            call = _calls.complete_and_commit(self._id, self._token)
        else:
            call = _calls.complete(self._id, self._commits.checked(self._id, self._token), result, self._codec)
        self._commits.is_completed = True
        return call

    def step(
        self,
        name: str,
        function: Callable[[], object],
        conn: Connection | None = None,
        *,
        transaction: bool = True,
        max_attempts: int | None = None,
        time_limit: Duration | None = None,
    ) -> Any:
        """Calls the function unless an earlier run of this job has saved this step. Returns its result, as it is saved.

        With conn, the step commits with what the function writes there. In a Django task, the step is atomic
        unless transaction is false. With max_attempts, an error of the function has the job retried, and only that of
        the last attempt is raised here. At time_limit, the attempt fails.
        """
        own = None if conn is None else Transaction(conn)
        return run_now(self._steps.step(name, False, function, own, transaction, to_limits(max_attempts, time_limit)))

    def transaction(
        self,
        name: str,
        function: Callable[[Any], object],
        using: Using,
        *,
        max_attempts: int | None = None,
        time_limit: Duration | None = None,
    ) -> Any:
        """A step whose function gets a connection or session. What it writes there commits with the step, exactly once.

        using is a sessionmaker, an Engine, a pool, a Cluster, a connection, or a function that opens one.
        """
        limits = to_limits(max_attempts, time_limit)
        return run_now(self._steps.step(name, False, function, Transaction(using, self), True, limits))

    def cancellable(self) -> AbstractContextManager[None]:
        """Once the job is cancelled, a new step or an unfinished wait in this block raises Cancelled."""
        return Block(self._steps)

    def had_passed(self, name: str) -> bool:
        """Had this job passed this line under older code, which lacked the call? The answer never changes."""
        return run_now(self._steps.had_passed(name, False))

    def step_key(self, name: str | None = None) -> str:
        """An idempotency key for a step's calls to the outside. Without a name, it is that of the step under way."""
        if (step := self._steps.current_step if name is None else to_name(name)) is None:
            raise ValueError("outside a step, step_key needs the name of one")
        key = bytearray(hashlib.sha256(self.idempotency_key.bytes + step.encode()).digest()[:16])
        key[6], key[8] = key[6] & 0x0F | 0x80, key[8] & 0x3F | 0x80  # as queen.step_key: a UUID of version 8
        return str(UUID(bytes=bytes(key)))

    def sleep(self, name: str, seconds: Duration) -> None:
        """Frees the worker for so long. As after each wait, the handler then runs again from its start."""
        run_now(self._steps.sleep(name, False, seconds))

    def wait_for_signal(self, name: str, timeout: Duration | None = None) -> Any:
        """Waits for signal_job. Returns the signal's value, True if it has none, or None after the timeout.

        Called again with the same name, it waits for another signal.
        """
        return run_now(self._steps.wait_for_signal(name, False, timeout))

    def children(
        self, name: str, jobs: Iterable[object], *, on_failure: OnFailure | None = None, timeout: Duration | None = None
    ) -> list[JobResult]:
        """Enqueues each message or NewJob once, by default in this queue. Waits, and returns how they have ended."""
        return run_now(self._steps.children(name, False, jobs, on_failure, timeout))

    def needs(self) -> dict[str, JobResult]:
        """Returns how the jobs that this one needs have ended, by their names."""
        return run_now(self._steps.needs(False))

    async def step_async(
        self,
        name: str,
        function: Callable[[], object],
        conn: Connection | None = None,
        *,
        transaction: bool = True,
        max_attempts: int | None = None,
        time_limit: Duration | None = None,
    ) -> Any:
        """Like step. What the function returns is awaited if it can be. At time_limit, the step raises TimeoutError."""
        own = None if conn is None else Transaction(conn)
        return await self._steps.step(name, True, function, own, transaction, to_limits(max_attempts, time_limit))

    async def transaction_async(
        self,
        name: str,
        function: Callable[[Any], object],
        using: Using,
        *,
        max_attempts: int | None = None,
        time_limit: Duration | None = None,
    ) -> Any:
        limits = to_limits(max_attempts, time_limit)
        return await self._steps.step(name, True, function, Transaction(using, self), True, limits)

    async def had_passed_async(self, name: str) -> bool:
        return await self._steps.had_passed(name, True)

    async def sleep_async(self, name: str, seconds: Duration) -> None:
        await self._steps.sleep(name, True, seconds)

    async def wait_for_signal_async(self, name: str, timeout: Duration | None = None) -> Any:
        return await self._steps.wait_for_signal(name, True, timeout)

    async def children_async(
        self, name: str, jobs: Iterable[object], *, on_failure: OnFailure | None = None, timeout: Duration | None = None
    ) -> list[JobResult]:
        return await self._steps.children(name, True, jobs, on_failure, timeout)

    async def needs_async(self) -> dict[str, JobResult]:
        return await self._steps.needs(True)


@dataclass(eq=False)
class Message(Delivery[T]):
    """One delivery of a message of a log to a consumer group."""

    group: str
    partition: str
    offset: int
    _is_last: bool = field(default=True, repr=False)

    def ack(self, conn: Connection) -> None:
        """Completes this message and those before it in the connection's transaction.

        Raises Lost if it is too late. If the transaction does not commit, the attempt fails.
        """
        run_now(self._settle(conn, self._acknowledgement(), False))

    async def ack_async(self, conn: Connection) -> None:
        """Like ack, on an asynchronous connection."""
        await self._settle(conn, self._acknowledgement(), True)

    def _acknowledgement(self) -> _calls.Call[bool]:
        self._commits.unconfirmed = max(self._commits.unconfirmed or 0, self.offset)
        return _calls.ack(self._commits.acking(self._token, self.offset), self.offset)
