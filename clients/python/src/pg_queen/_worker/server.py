"""The worker's calls to one server, or to one node of a cluster. Only the loop's thread uses this."""

from __future__ import annotations

import logging
import math
from collections import Counter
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
from .gauges import Gauge, Rounds
from .health import Logins
from .inbox import Inbox
from .leases import Leases
from .protocol import OUTCOME_PATIENCE, Result, Session
from .slots import Slots
from .sources import Source, SourceSet
from .step_pool import StepPool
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
        self.logins = Logins()
        self._shared = shared
        self._where = where
        self._is_essential = is_essential
        self._failures = 0

    def note(self, error: Exception, longest_pause: float) -> None:
        if str(error) != str(self.error) or not self._failures:
            self.tell(error)
        self.error = error
        self.logins.note(error)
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
            self.logins.note(None)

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
    ahead: int
    sent_at: float


class Server:
    def __init__(
        self, shared: Shared, conninfo: Conninfo, node: int | None = None, proxy: StepPool | None = None
    ) -> None:
        self._where = "" if node is None else f"node {node}: "
        self.node = node
        self.session = Session(shared.worker)
        self.sources = SourceSet(shared.handlers)
        self.leases = Leases(shared.log, self.sources.note_end, shared.slots.note_loss, Rounds(shared.inbox.wake))
        self.channel = Channel(conninfo, self.session, shared.inbox, self._fail)
        self.waiter = Waiter(conninfo, self.session, shared.inbox, self.sources, self._on_waited, self._fail_wait)
        self.trouble = Trouble(shared, self._where, is_essential=node is None)
        self.taking: Take | None = None
        self.last_turn = 0.0
        self.drained_at: int | None = None
        """The value of Slots.received at which a burst has last found nothing here."""
        self.is_introduced = self.has_parted = False
        self.is_absent = self.lacks_group = False  # these are for a cluster
        self._shared = shared
        self._step_pool = StepPool(conninfo, proxy)
        self._has_had_needed_job = False
        self._problems = Problems(shared.log, self._where)
        self._must_report = self._must_wake = self._has_lost_take = False
        self._taking_wait_at: float | None = None  # when the wait in progress began, if it has slots
        self._answered_at = 0.0

    @property
    def may_take(self) -> bool:
        # Behind a pooler, only a wait lets the server notice that the first job has killed the process.
        return not (self._must_report or self.is_absent or self.waiter.is_new or self._taking_wait_at)

    @property
    def may_have_taken(self) -> bool:
        """A wait counts only if the server answers, or an outage would hold up the stop of each idle worker."""
        is_wait_due = self._taking_wait_at and self.waiter.is_ending
        return bool(self.taking or is_wait_due or (self._has_lost_take and self.session.unanswered))

    @property
    def _rests_in_wait(self) -> bool:
        """Only while no handler runs, since one that holds the interpreter lock would strand what the wait takes."""
        return self._shared.slots.is_idle and not (self._shared.burst or self.session.state)

    @property
    def _report_at(self) -> float:
        """Outcomes wait a moment for the next wait, or for those of prefetched messages."""
        slots = self._shared.slots
        if slots.prefetched:
            return self.leases.due_at(self._answered_at + OUTCOME_PATIENCE)
        return self.leases.due_at(self.waiter.put_off_until if slots.running else 0)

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
        return min(self._report_at, math.inf if self.session.state else self.session.declare_at, *resumptions)

    def rest(self, now: float) -> bool:
        """Reports, sleeps and takes in a single call. Returns false if that is not possible now."""
        if self._must_report or self.trouble.error or not (self._rests_in_wait and self.waiter.can_carry(now)):
            return False
        # The nodes of a cluster share the slots, so none can be offered them for the length of a wait.
        slots = self._shared.slots
        count, options = self.sources.request_from_all(slots.room, slots.room_ahead) if self.node is None else (0, {})
        if count:
            self._taking_wait_at = now
            self.sources.ready.clear()
        elif self.sources.ready:
            return False
        self.waiter.carry(self.leases.reports_for_wait(), count, options)
        return True

    def take(self, source: Source, slots: int, ahead: int, now: float) -> None:
        self.taking = take = Take(source, slots, ahead, now)
        source.last_turn = self.last_turn = now
        count, options = source.request(slots, ahead)
        reports, wake = self.leases.reports(), self._wakes(has_room=True)
        self.channel.call(
            lambda conn: self.session.start_take(conn, source.names, count, reports, wake=wake, **options),
            partial(self._on_taken, take),
        )

    def report(self, now: float, has_room: bool) -> None:
        """Makes a call if there is something to say."""
        wake = self._wakes(has_room)
        if not (wake or self._must_report or self._report_at <= now):
            return
        self._must_report = False
        start = partial(self.session.start_report, reports=self.leases.reports(), wake=wake)
        self.channel.call(start, self._on_parted if self.session.state == "stopped" else self._on_answers)

    def look(self) -> None:
        """Finds out whether a burst has anything left here."""
        if self._has_had_needed_job:  # its dependents would become ready only after the burst
            self._has_had_needed_job = False
            self.channel.lend(lambda conn: conn.run("SELECT queen.worker_take(NULL, '{}', NULL, 0)"))
            return
        received = self._shared.slots.received

        def conclude(result: Result) -> None:
            self.waiter.hear(result)
            self._check(result)
            self.drained_at = None if result["ready"] else received

        self.channel.call(partial(self.session.start_wait, sources=self.sources.names, timeout=0), conclude)

    def wind_down(self, stays: bool) -> None:
        before = self.session.state
        self.session.state = "stopping" if stays or self.leases or self.taking or self._taking_wait_at else "stopped"
        if self.session.state != before:
            self._must_report, self.trouble.retry_at = True, 0
            self._must_wake |= self.waiter.channel.is_calling
        if not self.is_introduced and self.channel.is_free:
            self.has_parted = True

    def disconnect(self) -> None:
        self.channel.close()
        self.waiter.channel.close()
        self._step_pool.disconnect()
        self.taking, self._taking_wait_at, self.trouble.retry_at = None, None, 0
        self.leases.repeat_wait()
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
        self._answered_at, self._has_lost_take = monotonic(), False

    def _on_parted(self, result: Result) -> None:
        self.has_parted = True

    def _on_taken(self, take: Take, result: Result) -> None:
        self.taking = None
        self._on_answers(result)
        self.sources.note_take(take.source, take.slots, len(result["deliveries"]), "more" in result)
        self._receive(result, take.sent_at)
        self._check(result)

    def _on_waited(self, result: Result) -> None:
        asked_at, self._taking_wait_at = self._taking_wait_at, None
        self.leases.hear_of_wait(result["answers"])
        if asked_at:
            for source, count in Counter(map(self.sources.source_of, result["deliveries"])).items():
                source.last_turn = asked_at
                slots = min(self._shared.slots.room, source.first.concurrency or self._shared.slots.room)
                self.sources.note_take(source, slots, count, "more" in result)
            self._receive(result, asked_at)
        self._check(result)

    def _receive(self, result: Result, asked_at: float) -> None:
        leases = [self.sources.source_of(taken).lease_of(taken, self.node) for taken in result["deliveries"]]
        for lease in leases:
            lease.run_step = partial(self._step_pool.run, lease.cancelled)
            if lease.handler.group is None:
                lease.gauge = Gauge(self.leases.rounds)
            self._has_had_needed_job |= "is_needed" in lease.taken
        self.leases.add(leases, asked_at)
        self.waiter.note_take(len(leases), self._rests_in_wait)
        self._shared.slots.add(self.leases, leases)

    def _check(self, result: Result) -> None:
        self._problems.of_take(result)
        if result["problems"]:
            self.lacks_group |= any(problem["sqlstate"] == "42704" for problem in result["problems"])
            if self._shared.burst and (error := missing_right(result)):
                self._shared.fail(error)

    def _catch_up(self) -> None:
        """After a failure, outcomes go before any take, and heartbeats restore the leases that the server has cut."""
        self._must_report = True
        self.leases.doubt()

    def _fail(self, error: Exception) -> None:
        take, self.taking = self.taking, None
        self._has_lost_take |= take is not None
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
        self.leases.repeat_wait()
        if self._taking_wait_at and self.waiter.channel.conn.is_open:  # a message may be at fault
            for source in self.sources.all:
                source.failures += 1
        self._taking_wait_at = None
        # Whatever has silenced one connection has probably silenced the other.
        if isinstance(error, NoAnswer) and (self.channel.is_free or self.channel.is_calling):
            self.channel.close()
            self._fail(error)
        self._catch_up()
        is_news = self.waiter.failures == 1 and not self.trouble.error and self.session.state != "stopped"
        if is_news and not isinstance(error, Outdated):
            self.trouble.tell(error)
