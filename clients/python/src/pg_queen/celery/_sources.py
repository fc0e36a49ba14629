"""What a connection consumes, with the messages that wait there for their consumers."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from .._worker.protocol import NO_SOURCES, Sources
from ..errors import NotAllowed
from . import _calls
from ._calls import Entry
from ._database import Database
from ._leases import Lease
from ._routing import Binding, router_for

BATCH = 100


class Target(NamedTuple):
    """A work queue, or with a group a log."""

    queue: str
    group: str = ""
    partition: str | None = None


@dataclass(eq=False)
class Feed:
    """A temporary queue: a consumer group of an exchange's log, or a partition of the replies."""

    target: Target
    bindings: set[Binding] = field(default_factory=set)
    unread: deque[Entry] = field(default_factory=deque)
    # Returns false for a message that none of the bindings asks for.
    consumer: Callable[[Entry], bool] | None = None
    is_ready: bool = True
    # Other processes may be in the same group.
    is_shared: bool = False
    # Of replies: the listener's news before the last fetch.
    news: object = None

    @property
    def is_for_replies(self) -> bool:
        return self.target.partition is not None

    @property
    def targets(self) -> frozenset[Target]:
        return frozenset([self.target])

    @property
    def room(self) -> int:
        return BATCH - len(self.unread)

    def fetch(self, database: Database) -> None:
        log, group, partition = self.target
        if partition is None:
            # If the group has expired, a pop would be refused, or create one that never does.
            database.execute(_calls.subscribe(log, group))
        call = _calls.pop(log, group, partition, BATCH)
        entries = database.execute(call) if partition is None else database.pop_replies(log, call)
        self.unread.extend(entries)
        self.is_ready = len(entries) == BATCH
        if entries and partition is None:
            # A monitor that starts to listen for events says so in a command.
            router_for(database).forget()


class Intake:
    """The work queues that a channel consumes, and its prefetch count."""

    def __init__(self) -> None:
        self.consumers: dict[str, Callable[[Lease], None]] = {}
        # The loop has yet to learn of a change of the consumers.
        self.has_changed = False
        self.targets: frozenset[Target] = frozenset()
        self.sources = NO_SOURCES
        self.prefetch = 0
        self.unacked: set[Lease] = set()
        # Jobs go from one to the other when they have been screened.
        self.arrivals: list[Lease] = []
        self.inbox: deque[Lease] = deque()
        self.is_ready = True

    def refresh(self) -> None:
        self.has_changed = False
        queues = sorted(self.consumers)
        self.targets = frozenset(map(Target, queues))
        self.sources, self.is_ready = Sources((queue, None) for queue in queues), True

    @property
    def room(self) -> int:
        return min(self.prefetch - len(self.unacked) if self.prefetch else BATCH, BATCH - len(self.inbox))

    @property
    def is_hungry(self) -> bool:
        return self.is_ready and 2 * self.room >= min(self.prefetch or BATCH, BATCH)


def screen(database: Database, leases: list[Lease]) -> None:
    """Finds the tasks that were revoked."""
    # Other tasks rarely wait for long enough that it would be worth a statement.
    scheduled = [lease.job for lease in leases if '"eta' in (lease.job.headers or "")]
    if scheduled and _calls.REVOKED not in database.refused:
        try:
            revoked = database.execute(_calls.find_revoked(scheduled))
            for lease in leases:
                lease.is_revoked = lease.job.id in revoked
        except NotAllowed as error:
            database.refused.add(_calls.REVOKED)
            database.warn_once("This worker does not know which tasks were revoked before it started", error)
