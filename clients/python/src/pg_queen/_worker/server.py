"""The worker's calls to one server, or to one node of a cluster. Only the loop's thread uses this."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import Any, NamedTuple
from uuid import uuid4

from .._app import Conninfo, Handler
from .._retries import backoff
from ..errors import Error, NotAllowed, NotInstalled, Outdated, sqlstate
from .channel import Channel
from .connection import Connection, NoAnswer
from .declaration import Problems, Refused, introduce, missing_right
from .inbox import Inbox
from .leases import Lease, Leases
from .protocol import Result, Session
from .slots import Slots
from .sources import Source, SourceSet
from .waiter import Waiter


@dataclass
class Shared:
    """What all servers of a worker have in common."""

    handlers: Sequence[Handler]
    declaration: Mapping[str, Any]
    burst: bool
    inbox: Inbox
    slots: Slots
    log: logging.Logger
    fail: Callable[[Exception], None]
    """Stops the worker with that error."""
    worker: str = field(default_factory=lambda: str(uuid4()))
    is_started: bool = False


class Trouble:
    """The calls to a server that have failed in a row. Some errors end the worker; the others are logged once."""

    def __init__(self, shared: Shared, where: str, is_essential: bool) -> None:
        self.error: Exception | None = None
        self.retry_at = 0.0
        self._shared = shared
        self._where = where
        self._is_essential = is_essential
        self._failures = 0

    def note(self, error: Exception, longest_pause: float) -> None:
        if str(error) != str(self.error) or not self._failures:
            self.tell(error)
        self.error = error
        self._failures += 1
        self.retry_at = monotonic() + backoff(self._failures, 2 if isinstance(error, Outdated) else longest_pause)

    def tell(self, error: Exception) -> None:
        shared = self._shared
        if sqlstate(error) == "25000":
            advice = "run ALTER ROLE ... SET default_transaction_isolation = 'read committed' for its role"
            shared.fail(Error(f"a worker needs READ COMMITTED. Behind a pooler, {advice}"))
        elif isinstance(error, Outdated) and not shared.burst:
            shared.log.warning("%s%s; waiting for that", self._where, error)
        elif self._is_fatal(error):
            shared.fail(error)
        else:
            shared.log.warning("%s%s; trying again", self._where, str(error).strip() or repr(error))

    def clear(self) -> None:
        if self.error:
            self._shared.log.info("%sthe database answers again", self._where)
            self.error, self._failures = None, 0

    def _is_fatal(self, error: Exception) -> bool:
        if isinstance(error, NotAllowed):  # a burst could never tell that nothing is ready
            return self._shared.burst or not self._shared.is_started
        if isinstance(error, NoAnswer):  # as from a paused pooler, which is no sign of wrong settings
            return False
        is_lasting = isinstance(error, (NotInstalled, Outdated, Refused))
        return is_lasting or (self._is_essential and not self._shared.is_started)


class Take(NamedTuple):
    source: Source
    slots: int
    sent_at: float


class Server:
    def __init__(self, shared: Shared, conninfo: Conninfo, node: int | None = None) -> None:
        self._where = "" if node is None else f"node {node}: "
        self.node = node
        self.session = Session(shared.worker)
        self.sources = SourceSet(shared.handlers)
        self.leases = Leases(shared.log, self.sources.note_end, shared.slots.watch_now)
        self.channel = Channel(conninfo, self.session, shared.inbox, self._fail)
        self.waiter = Waiter(conninfo, self.session, shared.inbox, self.sources, self._check, self._fail_wait)
        self.trouble = Trouble(shared, self._where, is_essential=node is None)
        self.taking: Take | None = None
        self.last_turn = 0.0
        self.drained_at: int | None = None
        """The value of Slots.received at which a burst has last found nothing here."""
        self.is_introduced = self.has_parted = False
        self.is_absent = self.lacks_group = False  # these are for a cluster
        self._shared = shared
        self._problems = Problems(shared.log, self._where)
        self._must_report = self._must_wake = False

    @property
    def may_take(self) -> bool:
        # Behind a pooler, only a wait lets the server notice that the first job has killed the process.
        return not (self._must_report or self.is_absent or self.waiter.is_new)

    @property
    def may_wait(self) -> bool:
        """During an outage, it is enough that one connection keeps trying."""
        is_reachable = not self.trouble.error or self.waiter.channel.conn.is_open
        return self.is_introduced and is_reachable and self.session.state != "stopped"

    @property
    def is_usable(self) -> bool:
        is_late = self.channel.conn.is_late or self.waiter.channel.conn.is_late
        return self.is_introduced and not (self.trouble.error or self.is_absent or is_late)

    def pause(self, handlers: frozenset[Handler]) -> None:
        """Neither takes nor waits for these handlers, and resumes all others."""
        if handlers != self.sources.paused:
            self.sources.pause(handlers)
            self._must_wake |= self.waiter.channel.is_calling

    def get_ready(self, now: float) -> bool:
        """Connects and declares as needed. Returns whether the connection is free for another call."""
        if not self.channel.is_free or now < self.trouble.retry_at or self.has_parted:
            return False
        shared, on_node = self._shared, self.node is not None
        if not self.is_introduced:
            arguments = self.session, self.sources.names, shared.declaration, on_node, not shared.is_started
            if not (self.is_absent or self.session.state):
                self.channel.lend(lambda conn: introduce(conn, *arguments), self._on_introduced)
        elif not self.channel.conn.is_open:
            self.channel.lend(Connection.open)
        elif now >= self.session.declare_at and not (self._must_report or self.session.state):
            start = partial(self.session.start_declare, declaration=shared.declaration, on_node=on_node)
            self.channel.call(start, self._problems.of_declaration)
        else:
            return True
        return False

    def due_at(self, now: float) -> float:
        if not self.channel.is_free or self.has_parted:
            return math.inf
        if now < self.trouble.retry_at:
            return self.trouble.retry_at
        if not self.is_introduced:
            return math.inf
        resumptions = (source.resume_at for source in self.sources.ready if source.resume_at > now)
        return min(self.leases.due_at, math.inf if self.session.state else self.session.declare_at, *resumptions)

    def take(self, source: Source, slots: int, now: float) -> None:
        self.taking = take = Take(source, slots, now)
        source.last_turn = self.last_turn = now
        count, options = source.request(slots)
        reports, wake = self.leases.reports(), self._wakes(has_room=True)
        self.channel.call(
            lambda conn: self.session.start_take(conn, source.names, count, reports, wake=wake, **options),
            partial(self._on_taken, take),
        )

    def report(self, now: float, has_room: bool) -> None:
        """Makes a call if there is something to say."""
        wake = self._wakes(has_room)
        if not (wake or self._must_report or self.leases.due_at <= now):
            return
        self._must_report = False
        start = partial(self.session.start_report, reports=self.leases.reports(), wake=wake)
        self.channel.call(start, self._on_parted if self.session.state == "stopped" else self._on_answers)

    def look(self) -> None:
        """Finds out whether a burst has anything left here."""
        received = self._shared.slots.received

        def conclude(result: Result) -> None:
            self.waiter.hear(result)
            self.drained_at = None if result["ready"] else received

        self.channel.call(partial(self.session.start_wait, sources=self.sources.names, timeout=0), conclude)

    def wind_down(self) -> None:
        before = self.session.state
        self.session.state = "stopping" if self.leases or self.taking else "stopped"
        if self.session.state != before:
            self._must_report, self.trouble.retry_at = True, 0
        if not self.is_introduced and self.channel.is_free:
            self.has_parted = True

    def disconnect(self) -> None:
        self.channel.close()
        self.waiter.channel.close()
        self.taking, self.trouble.retry_at = None, 0
        self._catch_up()

    def _wakes(self, has_room: bool) -> bool:
        wake, self._must_wake = self._must_wake or (has_room and self.waiter.is_too_narrow), False
        if wake:
            self.waiter.note_waking()
        return wake

    def _on_introduced(self, outcome: tuple[Result, bool]) -> None:
        result, is_proxy = outcome
        self.is_introduced = True
        self.trouble.clear()
        self._problems.of_declaration(result)
        if is_proxy:
            self._shared.log.warning(
                "this database is a proxy of a cluster, but the worker takes only the messages that are stored in it;"
                " pg-queen work --cluster and Worker(cluster=True) work on all nodes"
            )

    def _on_answers(self, result: Result) -> None:
        self.trouble.clear()
        self.leases.hear(result["answers"])
        self.waiter.note_woken()

    def _on_parted(self, result: Result) -> None:
        self.has_parted = True

    def _on_taken(self, take: Take, result: Result) -> None:
        self.taking = None
        self._on_answers(result)
        leases = [Lease(take.source.handlers[taken["queue"]], taken, self.node) for taken in result["deliveries"]]
        self.leases.add(leases)
        self.sources.note_take(take.source, take.slots, len(leases), "more" in result)
        self.waiter.note_take(len(leases))
        self._shared.slots.add(self.leases, leases)
        self._check(result)

    def _check(self, result: Result) -> None:
        self._problems.of_take(result)
        if result["problems"]:
            self.lacks_group |= any(problem["sqlstate"] == "42704" for problem in result["problems"])
            if self._shared.burst and (error := missing_right(result)):
                self._shared.fail(error)

    def _catch_up(self) -> None:
        """After a failure, outcomes go before any take, and heartbeats restore the leases that the server has cut."""
        self._must_report = True
        self.leases.extend_now()

    def _fail(self, error: Exception) -> None:
        take, self.taking = self.taking, None
        self._catch_up()
        # The wait is replaced only if it misses this wake-up, since closing a sound one would look like a crash.
        self._must_wake = self.waiter.channel.is_calling
        # If the fault is not that of the queue, the report that follows fails, too.
        if take and self.channel.conn.is_open and sqlstate(error) != "25000" and not isinstance(error, Error):
            names = ", ".join(map(repr, list(take.source.handlers)[:10]))
            self._shared.log.warning("%scould not take from queue %s: %s; trying again", self._where, names, error)
            self.sources.set_aside(take.source)
        elif self.session.state == "stopped" and self.is_introduced and not self.session.unanswered:
            self.has_parted = True  # a goodbye is not worth another try
        else:
            self.trouble.note(error, 0.25 if self.leases else 5)

    def _fail_wait(self, error: Exception) -> None:
        # Whatever has silenced one connection has probably silenced the other.
        if isinstance(error, NoAnswer) and (self.channel.is_free or self.channel.is_calling):
            self.channel.close()
            self._fail(error)
        self._catch_up()
        is_news = self.waiter.failures == 1 and not self.trouble.error and self.session.state != "stopped"
        if is_news and not isinstance(error, Outdated):
            self.trouble.tell(error)
