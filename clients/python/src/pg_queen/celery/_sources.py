"""What a connection consumes, with the messages that wait there for their consumers."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import repeat
from typing import NamedTuple

import psycopg

from .._worker.leases import Lease
from .._worker.protocol import Report, Result, Sources, Taken
from ..errors import Error, NotAllowed, translate
from . import _calls
from ._calls import Entry
from ._database import Database
from ._leases import TaskLease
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
    # The loop has left it out of a call for lack of room.
    was_full: bool = False
    # Other processes may be in the same group.
    is_shared: bool = False
    # Of replies: the listener's news before the last fetch.
    news: object = None

    @property
    def is_for_replies(self) -> bool:
        return self.target.partition is not None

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
        self.add(entries, database)
        self.is_ready = len(entries) == BATCH

    def add(self, entries: list[Entry], database: Database) -> None:
        self.unread.extend(entries)
        if entries and not self.is_for_replies:
            # A monitor that starts to listen for events says so in a command.
            router_for(database).forget()


class FeedLease(Lease):
    """Messages that a worker's call has taken. They are completed first, so that they arrive at most once."""

    def __init__(self, taken: Taken, feed: Feed) -> None:
        super().__init__(taken)
        self.feed = feed

    @property
    def entries(self) -> list[Entry]:
        taken, nothing = self.taken, repeat(None)
        columns = taken.get("messages", nothing), taken["ids"], taken.get("headers", nothing)
        return list(map(Entry, *columns, taken.get("payloads", nothing)))

    def verdict(self) -> Report:
        return self.new_report("complete")


class Intake:
    """The work queues that a channel consumes, and its prefetch count."""

    def __init__(self) -> None:
        self.consumers: dict[str, Callable[[TaskLease], None]] = {}
        # Their names. It is replaced rather than changed, so that the loop can read it without a lock.
        self.queues: tuple[str, ...] = ()
        self.prefetch = 0
        self.unacked: set[TaskLease] = set()
        # Jobs go from one to the other when they have been screened.
        self.arrivals: list[TaskLease] = []
        self.inbox: deque[TaskLease] = deque()

    @property
    def room(self) -> int:
        return min(self.prefetch - len(self.unacked) if self.prefetch else BATCH, BATCH - len(self.inbox))

    @property
    def is_hungry(self) -> bool:
        return 2 * self.room >= min(self.prefetch or BATCH, BATCH)


def refusal(problems: list[dict[str, str]]) -> Error:
    """The error for a consumer that can use none of its queues."""
    if problems[0]["sqlstate"] != "42501":
        return Error(problems[0]["error"])
    return NotAllowed(f"{problems[0]['error']}: the role needs the right of queen.grant_consumer('ROLE')")


def take_one(database: Database, queue: str) -> Taken | None:
    """For any thread. The job becomes the loop's with its first heartbeat."""
    try:
        with database.connection() as conn:
            sql = "SELECT queen.worker_take(NULL, $1, $2)"
            result: Result = json.loads(conn.run(sql, Sources([(queue, None)]).arrays))
    except psycopg.Error as error:
        raise translate(error) or error from None
    if result["problems"]:
        raise refusal(result["problems"])
    return next(iter(result["deliveries"]), None)


def screen(database: Database, leases: list[TaskLease]) -> None:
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
