"""The thread that takes messages for a connection's consumers and reports what became of them.

It goes on while a task blocks Celery's main thread, and rides out the loss of the database, so that Celery need not
restart its consumer and running tasks keep their jobs. It runs none of the application's code, not even its logging.
"""

from __future__ import annotations

import atexit
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from time import monotonic
from typing import Any, NamedTuple

import psycopg
from celery import signals

from .._retries import backoff
from .._threads import start_thread
from .._worker.health import Logins
from .._worker.protocol import LONGEST_WAIT, OUTCOME_PATIENCE, Report, Result, Taken
from ..errors import Error, NotAllowed, translate
from . import _log, _node
from ._calls import Job
from ._database import Database, is_permanent
from ._leases import Lease, Leases
from ._mailbox import Mailbox
from ._protocol import Protocol, refusal
from ._replies import replies_for
from ._sources import Feed, Intake, Target, screen
from ._waiter import Bell, Waiter

# How long outcomes and free slots are collected, so that one commit serves several tasks.
_LINGER = 0.005
# The length of a wait that leaves out a source and cannot be woken.
_SHORT_WAIT = 0.25
# How often a source is asked while the wait in progress does not cover it.
_STOPGAP = 0.025
# After a command or broadcast, waits take nothing for so long, since they would have to give the next one back.
_FEED_PAUSE = 1.0
_IDLE_EXIT = 10.0
_FLUSH_TIMEOUT = 10.0
# Longer than it takes to give up on a statement and on several hosts.
_STUCK_AFTER = 180.0


class _Offer(NamedTuple):
    """The slots of a wait."""

    intake: Intake
    slots: int
    made_at: float


class Loop:
    def __init__(self, database: Database) -> None:
        self.pid = os.getpid()
        self.leases = Leases(self.wake, self.wake_soon)
        self.mailbox = Mailbox(self.attend)
        self.node: _node.Node | None = None
        self._database = database
        self._lifecycle = threading.RLock()
        self._reported = threading.Event()
        self._bell: Bell | None = None
        self._due = inf
        self._next_stopgap = 0.0
        self._has_taken = False
        self._offer: _Offer | None = None
        self._no_offer_until = 0.0
        # The latest deliveries, whose outcomes the next wait is to carry, and until when it is put off for them.
        self._awaited: list[Lease] = []
        self._put_off_until = 0.0
        self._may_put_off = False
        # Reports that give back what a wait has leased of a feed. A fetch takes those messages, at most once.
        self._of_feeds: list[Report] = []
        self._is_closed = False
        self._turned_at = monotonic()
        self._pinged_at = inf
        self._logins = Logins()
        self._trouble: str | None = "the worker is starting"

    # ---- for other threads ----

    def serve(self, node: _node.Node | None) -> None:
        if node:
            self.node, node.loop = node, self

    def attend(self) -> None:
        """A consumer wants messages."""
        replies_for(self._database).serve(self.mailbox)
        self.wake()

    def wake(self) -> None:
        if (bell := self._bell) and self.node:
            bell.ring()  # a worker's thread stays until nothing is left, so signal handlers need no lock
            return
        with self._lifecycle:
            if self._bell is None:
                if not self._is_needed():
                    self._due = inf
                    return
                self._bell, self._turned_at = Bell(), monotonic()
                _running.add(self)
                start_thread("loop", partial(self._run, self._bell))
            self._bell.ring()

    def wake_soon(self) -> None:
        if self._due == inf:
            self._due = monotonic() + _LINGER
            self.wake()

    def call_soon(self, call: Callable[[], object]) -> None:
        self.mailbox.calls.append(call)
        self.mailbox.announce()

    def why_not_live(self) -> str | None:
        now = monotonic()
        if self._bell and now > self._turned_at + _STUCK_AFTER:
            return "the worker's loop is stuck"
        if reason := self._logins.why_not_live(not self.leases.is_empty):
            return reason
        # During an outage, Celery's main thread may be waiting to send.
        if not self.node or self.node.may_block or self._is_closed or self.leases.is_cut_off:
            self._pinged_at = inf
        elif self._pinged_at == inf:
            self._pinged_at = now
            self.call_soon(self._answer_ping)
        return "Celery's main thread is stuck" if now > self._pinged_at + _STUCK_AFTER else None

    def _answer_ping(self) -> None:
        self._pinged_at = inf

    def why_not_ready(self) -> str | None:
        return "the worker is not consuming" if self._is_closed else self._trouble

    def flush(self) -> None:
        """Waits until the outcomes are recorded. A worker waits only at its end, as its pool must be looked after."""
        deadline = monotonic() + _FLUSH_TIMEOUT
        while not self.node and monotonic() < deadline:
            self._reported.clear()
            if not self.leases.has_outcomes:
                return
            self._due = 0
            self.wake()
            self._reported.wait(1)

    def close(self) -> None:
        """The thread stays for as long as tasks are running."""
        self._is_closed = True
        self.flush()
        self.wake()

    def finish(self) -> None:
        """Gives back what is left. In a warm shutdown, waits for the database for as long as a lease may be valid."""
        self._is_closed = True
        for lease in self.leases.held():
            lease.abandon()
        self.wake()
        # Even if nothing is held, a take may be under way.
        deadline = monotonic() + (1 if self.leases.is_empty and self.leases.is_cut_off else _FLUSH_TIMEOUT)
        while self in _running and (monotonic() < deadline or self._is_worth_waiting()):
            time.sleep(0.1 if self.leases.is_cut_off else 0.005)
        _running.discard(self)
        _log.flush()
        if not self.leases.is_empty:
            _log.logger.warning("The outcomes of some jobs could not be recorded; they count as lost with this worker")

    def _is_worth_waiting(self) -> bool:
        is_warm = self.node is not None and not _node.is_terminating()
        return is_warm and not all(lease.has_expired for lease in self.leases.held())

    # ---- the thread ----

    def _is_wanted(self) -> bool:
        return not self._is_closed and (self.node is not None or (self.mailbox.is_attended and bool(self._sources())))

    def _is_needed(self) -> bool:
        return self._is_wanted() or not self.leases.is_empty or bool(self._offer or self._of_feeds)

    def _run(self, bell: Bell) -> None:
        protocol = self._protocol = Protocol(self._database)
        waiter = self._waiter = Waiter(self._database, protocol, self._on_waited)
        with self._database.precedence():
            self._turn_while_needed(bell)
            if self.pid != os.getpid():
                return
            with suppress(Error, psycopg.Error):
                if protocol.is_spoken:
                    protocol.session.state = "stopped"
                    protocol.report()
                    waiter.finish(bell)
            waiter.close()
            protocol.session.witness.close()
        bell.close()
        with self._lifecycle:
            if self._bell is None:
                _running.discard(self)

    def _turn_while_needed(self, bell: Bell) -> None:
        failures, needed_at = 0, monotonic()
        # Unlike a thread, a greenlet lives on in a child that a task has forked, where it must not act for the worker.
        while self.pid == os.getpid():
            now = self._turned_at = monotonic()
            if self._is_needed():
                needed_at = now
            elif (self._is_closed or now >= needed_at + _IDLE_EXIT) and self._retire():
                return
            try:
                self._work()
                if self._is_closed and not self._is_needed():
                    continue
                until = min(self._plan_wait(), self._next_duty(), needed_at + _IDLE_EXIT)
                self._trouble = self._protocol.awaited_update
                if ready := self._waiter.sleep(bell, min(until, now + 1) if failures else until):
                    for source in self._sources():
                        source.is_ready |= not ready.isdisjoint(source.targets)
                if failures:
                    _log.warn_later("Connected to the broker again")
                    self._logins.note(None)
                failures = 0
            except Exception as error:
                failures += 1
                if self.pid == os.getpid():
                    self._recover(translate(error) or error, failures)

    def _retire(self) -> bool:
        with self._lifecycle:
            if not self._is_needed():
                self._bell, self._due = None, inf
            return self._bell is None

    def _sources(self) -> list[Intake | Feed]:
        return [*self.mailbox.intakes, *(feed for feed in self.mailbox.feeds if not feed.is_for_replies)]

    def _recover(self, error: Exception, failures: int) -> None:
        self.leases.unanswered()
        self._logins.note(error)
        self._trouble = "the database cannot be used"  # anybody may ask, and the error names hosts and roles
        for source in self._sources():
            source.is_ready = True
        if is_permanent(error) and self._is_wanted() and not self.mailbox.calls:
            self.mailbox.raise_soon(error)
        elif failures & (failures - 1) == 0:
            _log.warn_later("Cannot use the broker, trying again: %s", error)
        time.sleep(backoff(failures, 5.0 if self.leases.is_empty else 1.0))

    def _work(self) -> None:
        # Somebody may be waiting for a result, and no other outcome is about to come.
        if monotonic() >= self._due or (self._due != inf and self.leases.has_results and self.leases.is_idle):
            self._due = inf
        if self.node and self.node.is_stopping:
            self._stop_taking()
        if self.leases.is_cut_off and self._protocol.is_spoken:
            self._report(even_nothing=True)
            self._waiter.end_soon()  # it may be waiting on a server that is no more
        self._declare()
        if self._of_feeds:
            answers = self._protocol.report(self._of_feeds)["answers"]
            self._of_feeds = [it for it, to in zip(self._of_feeds, answers, strict=True) if to["status"] == "locked"]
        self._report_and_take()
        for intake in self.mailbox.intakes:
            if intake.arrivals:
                screen(self._database, intake.arrivals)
                intake.inbox.extend(intake.arrivals)
                intake.arrivals = []
                self.mailbox.announce()
        for feed in self._feeds():
            if feed.is_ready and feed.room > 0:
                self._fetch(feed)
        if not self.node:
            self._reported.set()
        self._database.pool.close_spares()

    def _report_and_take(self) -> None:
        were_quick = bool(self._awaited) and not any(lease.is_open for lease in self._awaited)
        if were_quick or monotonic() >= self._put_off_until:
            self._awaited = []
        intakes = self._intakes()
        if offer := self._offer:
            if intakes != [offer.intake] or offer.intake.is_ready or self._room(offer.intake) < offer.slots:
                self._waiter.end_soon()
        elif len(intakes) == 1 and (were_quick or not intakes[0].is_ready) and self._may_offer(intakes[0]):
            self._wait_with_slots(intakes[0])
        takers = [it for it in intakes if it.is_ready and self._may_take(it) and not it.arrivals]
        for intake in takers:
            self._take(intake)
        if not takers and ((self._due == inf and not self._awaited) or monotonic() >= self.leases.next_duty()):
            self._report()

    def _room(self, intake: Intake) -> int:
        return intake.room if monotonic() >= self.leases.no_takes_until else 0

    def _may_carry(self) -> bool:
        """A task that runs in this process could block it, and strand what a wait takes."""
        if not self.node or not self._waiter.can_carry or monotonic() < self._no_offer_until:
            return False
        return self.node.is_prefork or self.leases.is_idle

    def _may_offer(self, intake: Intake) -> bool:
        if self._awaited or intake.arrivals or not self._may_carry():
            return False
        return self._room(intake) > 0 and not any(feed.is_ready for feed in self._feeds())

    def _wait_with_slots(self, intake: Intake) -> None:
        """Reports, sleeps and takes in a single call."""
        offer = self._offer = _Offer(intake, max(intake.room, 1), monotonic())
        intake.is_ready, self._due = False, inf
        targets = intake.targets.union(*(feed.targets for feed in self._feeds()))
        self._waiter.start(targets, LONGEST_WAIT, offer.slots, self.leases.reports_for_wait())

    def _on_waited(self, result: Result | None) -> None:
        offer, self._offer, self._may_put_off = self._offer, None, True
        if not offer:
            return
        self.leases.end_wait(result["answers"] if result else None)
        if not result:
            self.leases.unanswered()
            offer.intake.is_ready = True
            return
        if of_feeds := [it for it in result["deliveries"] if "group" in it]:
            self._of_feeds += [{"lease": it["lease"], "outcome": "requeue"} for it in of_feeds]
            for feed in self._feeds():
                feed.is_ready |= any(it["queue"] == feed.target.queue for it in of_feeds)
        offer.intake.is_ready |= "more" in result
        self._receive(offer.intake, [it for it in result["deliveries"] if "group" not in it], offer.made_at)

    def _stop_taking(self) -> None:
        """Other workers need not wait for the prefetched tasks until the running ones are done."""
        for lease in self.leases.held():
            if lease.promise():
                lease.settle("requeue")
        if not self._protocol.session.state:
            self._protocol.session.state = "stopping"
            self._report(even_nothing=self._protocol.is_spoken)

    def _is_worker(self) -> bool:
        return bool(self.node or self.mailbox.intakes or not self.leases.is_empty)

    def _declare(self) -> None:
        protocol = self._protocol
        for intake in self.mailbox.intakes:
            if intake.has_changed and intake.consumers and not protocol.session.state:
                protocol.session.declare_at = 0
            if intake.has_changed:
                intake.refresh()
        if protocol.is_due_to_declare and self._is_worker():
            was_spoken = protocol.is_spoken
            protocol.declare(self.node, [queue for it in self.mailbox.intakes for queue, _ in it.sources.pairs])
            if protocol.is_spoken and not was_spoken:
                self._waiter.end_soon()

    def _intakes(self) -> list[Intake]:
        is_taking = self._is_wanted() and self._protocol.is_spoken and not self._protocol.session.state
        return [intake for intake in self.mailbox.intakes if intake.targets] if is_taking else []

    def _feeds(self) -> list[Feed]:
        return [it for it in self.mailbox.feeds if it.consumer and not it.is_for_replies] if self._is_wanted() else []

    def _may_take(self, source: Intake | Feed) -> bool:
        if isinstance(source, Feed):
            return source.room > 0
        has_room = source.is_hungry or (source.room > 0 and self._due == inf)
        return has_room and not self._offer and monotonic() >= self.leases.no_takes_until

    def _report(self, even_nothing: bool = False) -> None:
        now, batch = monotonic(), self.leases.batch()
        if batch or even_nothing:
            self.leases.answered(batch, self._protocol.report([report for _, report in batch])["answers"], now)

    def _take(self, intake: Intake) -> None:
        self._due = inf
        now, batch, slots = monotonic(), self.leases.batch(), max(intake.room, 1)
        result = self._protocol.take(intake.sources, slots, [report for _, report in batch])
        self.leases.answered(batch, result["answers"], now)
        intake.is_ready = len(result["deliveries"]) == slots or "more" in result
        self._receive(intake, result["deliveries"], now)
        if (error := refusal(result, len(intake.targets))) and not intake.has_changed:
            self.mailbox.raise_soon(error)

    def _receive(self, intake: Intake, deliveries: list[Taken], asked_at: float) -> None:
        # Only once after each wait, or a backlog would keep the worker from hearing of commands.
        puts_off, self._may_put_off = self._may_put_off and self._may_carry(), False
        self._has_taken = bool(deliveries)
        for delivery in deliveries:
            if lease := self.leases.admit(Job.of(delivery), asked_at):
                lease.on_release = partial(self._release, intake, lease)
                intake.unacked.add(lease)
                intake.arrivals.append(lease)
                if self._is_closed or lease.job.queue not in intake.consumers:
                    lease.settle("requeue")
                elif not self.node:
                    lease.may_start()  # only a Celery worker asks before it starts a job
        if puts_off:
            self._awaited, self._put_off_until = intake.arrivals[:], monotonic() + OUTCOME_PATIENCE

    def _release(self, intake: Intake, lease: Lease) -> None:
        intake.unacked.discard(lease)
        self.wake_soon()
        if intake.is_hungry and (bell := self._bell):
            bell.ring()

    def _fetch(self, feed: Feed) -> None:
        try:
            feed.fetch(self._database)
        except NotAllowed as error:
            if not _node.in_worker():
                raise
            feed.consumer = None
            self._database.warn_once("This worker gets no commands", error)
        if feed.unread:
            self._no_offer_until = monotonic() + _FEED_PAUSE
            self.mailbox.announce()

    def _next_duty(self) -> float:
        alone_until = self.leases.no_takes_until
        return min(
            self._due,
            monotonic() + _STOPGAP if self._of_feeds else inf,
            self.leases.next_duty(),
            self._protocol.session.declare_at if self._is_worker() else inf,
            alone_until if alone_until > self._turned_at else inf,
        )

    def _plan_wait(self) -> float:
        """Lets the waiter sleep on the sources that were found empty. Returns when there is more to do."""
        now, waiter, mailbox = monotonic(), self._waiter, self.mailbox
        sources: list[Intake | Feed] = [*self._intakes(), *self._feeds()]
        if self._awaited:
            return now if any(it.is_ready and self._may_take(it) for it in sources) else self._put_off_until
        empty = [source for source in sources if not source.is_ready]
        is_worker = self._protocol.is_spoken
        if not (is_worker or self.node or mailbox.bell) and (mailbox.drain_ends is None or mailbox.has_mail()):
            empty = []
        if (empty or is_worker) and not waiter.is_waiting:
            targets = frozenset[Target]().union(*(source.targets for source in empty))
            seconds = LONGEST_WAIT if is_worker else self._patience(len(empty) == len(sources))
            if seconds > _STOPGAP:
                waiter.start(targets, seconds)
        if any(source.is_ready and self._may_take(source) for source in sources):
            return now
        uncovered = [source for source in empty if not waiter.covers(source.targets)]
        if not uncovered:
            return inf
        # While tasks keep coming, each report takes the next ones, which is cheaper than to wait for each.
        is_busy = self._has_taken and all(isinstance(source, Intake) for source in uncovered)
        if not is_busy:
            waiter.end_soon()
        if now < self._next_stopgap:
            return self._next_stopgap
        self._next_stopgap = now + (_LINGER if is_busy else _STOPGAP)
        for source in uncovered:
            source.is_ready = True
        return now

    def _patience(self, are_all: bool) -> float:
        """The server logs each wait that is broken off, so a program that asks only once waits only for that long."""
        if not are_all:
            # No wait covers them all, and a long one would be broken off at once.
            return _SHORT_WAIT
        if self.mailbox.is_persistent or self.mailbox.bell or self.node:
            return LONGEST_WAIT
        return round(min((self.mailbox.drain_ends or 0) - monotonic() - 2 * _STOPGAP, LONGEST_WAIT), 3)


_running: set[Loop] = set()


@signals.worker_shutdown.connect
def _on_shutdown(sender: Any, **_: Any) -> None:
    """A worker that restarts itself after SIGHUP, or runs in multiprocessing, would not get as far as _on_exit."""
    if node := _node.node_of(sender):
        for loop in list(_running):
            if loop.node is node and loop.pid == os.getpid():
                loop.finish()
        node.end_health_checks()


@atexit.register
def _on_exit() -> None:
    for loop in list(_running):
        if loop.pid == os.getpid():
            loop.finish()
