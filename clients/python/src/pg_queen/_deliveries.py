"""What a handler gets."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar
from uuid import UUID

from . import _calls
from ._codec import Codec
from ._drivers import Connection, commits_at_once, execute, execute_async
from ._encoding import type_in
from .errors import Lost, NotAllowed, NotInstalled, TransactionWarning, WrongNode, sqlstate, warn

T = TypeVar("T")


@dataclass(eq=False, kw_only=True)
class Delivery(Generic[T]):
    """What jobs and the messages of logs have in common."""

    queue: str
    message: T
    headers: dict[str, Any]
    attempt: int
    cancelled: threading.Event = field(repr=False)
    """Set when the handler should stop. From then on, what it returns or raises does not count."""
    node: int | None = None
    """The number of its node, if the worker is that of a cluster."""

    # Parsing a UUID takes longer than all else that is done for a message, so it waits until somebody asks.
    _id: str = field(repr=False)
    _idempotency_key: str = field(repr=False)
    _token: str = field(repr=False)
    _completing: Callable[[], AbstractContextManager[None]] = field(repr=False)
    _codec: Codec | None = field(default=None, repr=False)

    @property
    def id(self) -> UUID:
        return UUID(self._id)

    @property
    def idempotency_key(self) -> UUID:
        """The same in every delivery, also after a redrive."""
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

    @contextmanager
    def _settling(self, conn: Connection, call: _calls.Call[bool]) -> Iterator[_calls.Call[bool]]:
        if self._token and commits_at_once(conn):
            text = "this connection has no open transaction, so the completion commits at once, apart from the work"
            warn(text, TransactionWarning)
        try:
            with self._completing():
                yield call if self.node is None else _calls.only_on(self.node, self.queue, call)
        except Exception as error:
            # On a proxy that is no node, a consumer has no right to queen's own functions.
            if self.node is None or not (sqlstate(error) == "QN005" or isinstance(error, (NotAllowed, NotInstalled))):
                raise
            right = ", or its role is no consumer" if isinstance(error, NotAllowed) else ""
            raise WrongNode(
                f"{self._id} of queue {self.queue!r} is on node {self.node}, and this connection leads to another"
                f" server{right}: use that of Cluster.transaction"
            ) from error

    def _check(self, is_held: bool) -> None:
        if not is_held:
            raise Lost(f"{self._id} of queue {self.queue!r} is no longer this worker's")


@dataclass(eq=False, kw_only=True)
class Job(Delivery[T]):
    """One delivery of a job of a work queue."""

    priority: _calls.Priority
    is_last_attempt: bool = False
    """If this attempt fails, the job becomes a dead letter."""

    @property
    def key(self) -> str | None:
        return self._text_header("queen_key")

    @property
    def type(self) -> str | None:
        return type_in(self.headers)

    @property
    def receipt(self) -> UUID:
        return UUID(self._token)

    def complete(self, conn: Connection, result: object = None) -> None:
        """Completes the job in the connection's transaction, so that its work takes effect exactly once.

        Raises Lost if it is too late; let that roll the transaction back.
        """
        with self._settling(conn, _calls.complete(self.id, self._token, result, self._codec)) as call:
            self._check(not self._token or execute(conn, call))

    async def complete_async(self, conn: Connection, result: object = None) -> None:
        """Like complete, on an asynchronous connection."""
        with self._settling(conn, _calls.complete(self.id, self._token, result, self._codec)) as call:
            self._check(not self._token or await execute_async(conn, call))


@dataclass(eq=False, kw_only=True)
class Message(Delivery[T]):
    """One delivery of a message of a log to a consumer group."""

    group: str
    partition: str
    offset: int

    def ack(self, conn: Connection) -> None:
        """Completes this message and those before it in the connection's transaction.

        Raises Lost if it is too late; let that roll the transaction back.
        """
        with self._settling(conn, _calls.ack(self._token, self.offset)) as call:
            self._check(not self._token or execute(conn, call))

    async def ack_async(self, conn: Connection) -> None:
        """Like ack, on an asynchronous connection."""
        with self._settling(conn, _calls.ack(self._token, self.offset)) as call:
            self._check(not self._token or await execute_async(conn, call))
