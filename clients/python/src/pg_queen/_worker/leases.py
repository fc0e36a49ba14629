"""What a worker holds: leases, their outcomes, and the tasks in which handlers work on them."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from .._app import Handler
from .._calls import Priority

# A heartbeat also learns of a cancellation, so even a long lease gets one this often.
_LONGEST_HEARTBEAT_INTERVAL = 5.0


class Outcome(NamedTuple):
    kind: Literal["completed", "failed", "dead", "postponed", "returned"]
    text: str | None = None
    """The result as JSON, or the error."""
    delay: float | None = None
    exception: BaseException | None = None


COMPLETED = Outcome("completed")
RETURNED = Outcome("returned")


class Content(NamedTuple):
    """A message as the server sent it. It is decoded where its handler runs, so that a failure stays its own."""

    id: str
    idempotency_key: str | None
    message: str | None
    payload: bytes | None
    headers: str | None


@dataclass(eq=False, slots=True)
class Lease:
    """The delivery of one job, or of consecutive messages of a partition."""

    handler: Handler
    token: str
    contents: list[Content]
    attempt: int
    duration: float
    priority: Priority = "medium"
    partition: str | None = None
    first_offset: int = 0
    node: int | None = None

    done: int = 0
    """How many messages of a log are done. The outcome is that of the next one."""
    outcome: Outcome | None = None
    cancelled: threading.Event = field(default_factory=threading.Event)
    is_lost: bool = False
    has_run_out: bool = False
    """No heartbeat came in time. The server may still honour it, if nobody else has taken the message."""
    is_touched: bool = False
    """The handler's own transaction has completed some of it, and may still hold its lock."""
    ended_at: float = -math.inf
    """When that transaction completed all of it. Infinite while its statement runs."""
    extended_at: float = -math.inf
    """When the latest heartbeat that succeeded was sent."""
    is_troublesome: bool = False
    """A statement with its outcome has failed, so it shares none with the taking of messages."""
    refusals: int = 0
    heartbeat_at: float = 0
    held_until: float = 0

    def hold(self, since: float) -> None:
        """The lease runs from some moment after since. Its last tenth is the handler's time to stop."""
        self.held_until = since + self.duration * 0.9
        self.heartbeat_at = since + min(self.duration / 3, _LONGEST_HEARTBEAT_INTERVAL)

    @property
    def is_ended(self) -> bool:
        """If so, it is no surprise that the lease is gone. A later heartbeat that succeeds proves a rollback."""
        return self.ended_at > self.extended_at

    @contextmanager
    def touching(self) -> Iterator[None]:
        self.is_touched = True
        yield

    @contextmanager
    def ending(self) -> Iterator[None]:
        self.is_touched, self.ended_at = True, math.inf
        try:
            yield
        finally:
            self.ended_at = time.monotonic()

    def __str__(self) -> str:
        if self.partition is None:
            return f"job {self.contents[0].id} of queue {self.handler.queue!r}"
        offset = self.first_offset + min(self.done, len(self.contents) - 1)
        return f"offset {offset} in partition {self.partition!r} of queue {self.handler.queue!r}"


@dataclass(eq=False, slots=True)
class Task:
    """What takes up one of the worker's places: a job, a batch of jobs, or the lease of a partition."""

    handler: Handler
    leases: list[Lease]
    cancel: Callable[[], object] | None = None
    """Cancels the coroutine of an async handler."""
    deadline: float = math.inf
    """When the timeout of the handler's latest call ends."""
    thread: int = 0
    """The id of the thread of a plain handler."""

    @property
    def is_interrupted(self) -> bool:
        """A batch goes on for as long as one of its jobs does."""
        return all(lease.cancelled.is_set() or lease.outcome for lease in self.leases)

    def interrupt(self, lease: Lease) -> None:
        """Any thread may call this."""
        if not lease.cancelled.is_set():
            lease.cancelled.set()
            if (cancel := self.cancel) and self.is_interrupted:
                cancel()


def partition_of(task: Task) -> tuple[Handler, str] | None:
    partition = task.leases[0].partition
    return None if partition is None else (task.handler, partition)


def tasks_of(leases: list[Lease]) -> list[Task]:
    """Groups the leases of one take. A handler of batches never shares a take with another."""
    if not leases or leases[0].partition is not None or leases[0].handler.batch_size is None:
        return [Task(lease.handler, [lease]) for lease in leases]
    handler, size = leases[0].handler, leases[0].handler.batch_size
    return [Task(handler, leases[start:start + size]) for start in range(0, len(leases), size)]
