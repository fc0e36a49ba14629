"""The thread that takes messages for a connection's consumers and records what became of them.

It goes on while a task blocks Celery's main thread, and rides out the loss of the database, so that Celery need not
restart its consumer and running tasks keep their jobs.
"""

from __future__ import annotations

import atexit
import os
import selectors
import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from psycopg.errors import LockNotAvailable

from .._retries import backoff
from ..errors import NotAllowed, NotInstalled, Outdated, sqlstate
from . import _calls, _tasks
from ._calls import Entry
from ._database import Database, logger
from ._leases import Lease, Leases
from ._routing import Binding, router_for
from ._waiter import Target, Waiter

_BATCH = 100
# How long outcomes and free places are collected, so that one commit serves several tasks.
_LINGER = 0.005
# A busy worker waits only for commands. It does so briefly, because it will soon want to wait for tasks, too.
_SHORT_WAIT = 0.25
_LONG_WAIT = 30.0
# How often a source is asked while the wait in progress does not cover it.
_STOPGAP = 0.025
_IDLE_EXIT = 10.0
_FLUSH_TIMEOUT = 10.0
_NEVER = float("inf")

_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class Bell:
    """Wakes a thread that waits for sockets."""

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._is_ringing = False

    def fileno(self) -> int:
        return self._reader.fileno()

    def ring(self) -> None:
        if not self._is_ringing:
            self._is_ringing = True
            with suppress(OSError):
                self._writer.send(b"!")

    def clear(self) -> None:
        with suppress(BlockingIOError):
            self._reader.recv(4096)
        self._is_ringing = False

    def close(self) -> None:
        self._reader.close()
        self._writer.close()


@dataclass(eq=False)
class Feed:
    """A temporary queue: a consumer group of an exchange's log, or a partition of the replies."""

    target: Target
    bindings: set[Binding] = field(default_factory=set)
    unread: deque[Entry] = field(default_factory=deque)
    # Returns false for a message that none of the bindings asks for.
    consumer: Callable[[Entry], bool] | None = None
    is_ready: bool = True


class Intake:
    """The work queues that a channel consumes, and its prefetch count."""

    def __init__(self) -> None:
        self.consumers: dict[str, Callable[[Lease], None]] = {}
        self.targets: frozenset[Target] = frozenset()
        self.queues = ""
        self.prefetch = 0
        self.unacked: set[Lease] = set()
        self.inbox: deque[Lease] = deque()
        self.is_ready = True

    def changed(self) -> None:
        self.targets = frozenset(Target(queue) for queue in self.consumers)
        self.queues, self.is_ready = _calls.text_array(sorted(self.consumers)), True

    @property
    def room(self) -> int:
        return min(self.prefetch - len(self.unacked) if self.prefetch else _BATCH, _BATCH - len(self.inbox))

    @property
    def is_hungry(self) -> bool:
        return self.is_ready and 2 * self.room >= min(self.prefetch or _BATCH, _BATCH)


class Pump:
    def __init__(self, database: Database) -> None:
        self.pid = os.getpid()
        self.leases = Leases(database, self._poke)
        # These are replaced rather than changed, so that the thread can read them without a lock.
        self.intakes: tuple[Intake, ...] = ()
        self.feeds: tuple[Feed, ...] = ()
        # Set while an event loop consumes.
        self.loop_bell: Bell | None = None
        self._database = database
        self._waiter = Waiter(database)
        self._changed = threading.Condition()
        self._calls: deque[Callable[[], None]] = deque()
        self._bell: Bell | None = None
        self._wanted_until = 0.0
        # When the current or last drain_events times out; None if it has got a message.
        self._drain_ends: float | None = None
        self._due = _NEVER
        self._next_stopgap = 0.0
        # The consumer has come back after a timeout.
        self._is_persistent = False
        self._is_closed = False

    # ---- for the consumers' threads ----

    def wake(self) -> None:
        with self._changed:
            if self._bell is None:
                self._bell = Bell()
                threading.Thread(target=self._run, args=[self._bell], name="queen", daemon=True).start()
                _running.add(self)
            self._bell.ring()

    def _poke(self) -> None:
        if self._due == _NEVER:
            self._due = monotonic() + _LINGER
            self.wake()

    def prefetched(self, intake: Intake, lease: Lease) -> None:
        def release() -> None:
            intake.unacked.discard(lease)
            self._poke()
            if intake.is_hungry and (bell := self._bell):
                bell.ring()

        intake.unacked.add(lease)
        lease.on_release = release

    def _has_mail(self) -> bool:
        return bool(
            self._calls
            or any(intake.inbox for intake in self.intakes)
            or any(feed.unread and feed.consumer for feed in self.feeds)
        )

    def wait(self, timeout: float | None) -> bool:
        """Takes messages until there is one to deliver."""
        if self._has_mail():
            return True
        self._is_persistent = self._drain_ends is not None and not self.loop_bell
        self._wanted_until = _NEVER
        self._drain_ends = _NEVER if timeout is None else monotonic() + timeout
        try:
            self.wake()
            with self._changed:
                if has_mail := self._changed.wait_for(self._has_mail, timeout):
                    self._drain_ends = None
                return has_mail
        finally:
            self._wanted_until = monotonic() + 0.1

    def deliver(self) -> bool:
        """Calls the consumers. Returns early after a slow one, so that commands and signals get their turn."""
        deadline, delivered = monotonic() + 0.01, False
        try:
            while self._calls:
                self._calls.popleft()()
            for feed in self.feeds:
                # Those who wait for replies count them by the calls.
                while feed.consumer and feed.unread:
                    if feed.consumer(feed.unread.popleft()):
                        delivered = True
                        break
                if feed.is_ready and feed.consumer and not feed.unread and self.loop_bell:
                    self.wake()
            for intake in self.intakes:
                was_full = intake.room <= 0
                for _ in range(len(intake.inbox)):
                    if not intake.inbox:
                        break
                    lease = intake.inbox.popleft()
                    if (consumer := intake.consumers.get(lease.job.queue)) and lease.is_valid:
                        consumer(lease)
                        delivered = True
                    else:
                        lease.settle("requeue")
                    if monotonic() > deadline:
                        break
                if was_full and intake.room > 0:
                    self._poke()
            return delivered
        finally:
            if self._has_mail():
                self._announce()

    def flush(self) -> None:
        """Waits until the outcomes are recorded. Those that cannot be are made up for by redelivery."""
        if self.leases.has_news:
            self._due = 0
            self.wake()
            with self._changed:
                if not self._changed.wait_for(lambda: not self.leases.has_news, _FLUSH_TIMEOUT):
                    logger.warning("The outcomes of some jobs could not be recorded; they will be delivered again")

    def close(self) -> None:
        """The thread stays for as long as tasks are running."""
        self._is_closed = True
        self.flush()
        if bell := self._bell:
            bell.ring()

    def fetch(self, feed: Feed) -> None:
        log, group, partition = feed.target
        if partition is None:
            # If the group has expired, a pop would create one that never does.
            self._database.execute(_calls.subscribe(log, group))
        entries = self._database.execute(_calls.pop(log, group, partition, _BATCH))
        feed.unread.extend(entries)
        feed.is_ready = len(entries) == _BATCH
        if entries and partition is None:
            # A monitor that starts to listen for events says so in a command.
            router_for(self._database).forget()

    # ---- the thread ----

    def _announce(self) -> None:
        if bell := self.loop_bell:
            bell.ring()
        with self._changed:
            self._changed.notify_all()

    def _is_wanted(self) -> bool:
        return not self._is_closed and (self.loop_bell is not None or monotonic() < self._wanted_until)

    def _run(self, bell: Bell) -> None:
        self._database.attach(self, connect=False)
        failures, active_at = 0, monotonic()
        while True:
            try:
                self._work()
                if self._is_wanted() or not self.leases.is_empty:
                    active_at = monotonic()
                elif (self._is_closed or monotonic() >= active_at + _IDLE_EXIT) and self._retire(bell):
                    return
                self._sleep(bell, min(self._plan_wait(), active_at + _IDLE_EXIT))
                if failures:
                    logger.warning("Connected to the broker again")
                failures = 0
            except Exception as error:
                failures += 1
                self._recover(error, failures)

    def _retire(self, bell: Bell) -> bool:
        with self._changed:
            if self._is_wanted() or not self.leases.is_empty:
                return False
            self._bell, self._due = None, _NEVER
            _running.discard(self)
            self._waiter.close()
            self._database.detach(self)
            bell.close()
            return True

    def _recover(self, error: Exception, failures: int) -> None:
        self._waiter.close()
        sources: list[Intake | Feed] = [*self.intakes, *self.feeds]
        for source in sources:
            source.is_ready = True
        if _is_permanent(error) and not self._calls:

            def fail() -> None:
                raise error

            self._calls.append(fail)
            self._announce()
        elif failures & (failures - 1) == 0:
            logger.warning("Cannot use the broker, trying again: %s", error)
        threading.Event().wait(backoff(failures, 5.0 if self.leases.is_empty else 1.0))

    def _may_take(self, intake: Intake) -> bool:
        return self.leases.may_take and (intake.is_hungry or (intake.room > 0 and self._due == _NEVER))

    def _work(self) -> None:
        if monotonic() >= self._due:
            self._due = _NEVER
        wanted = self._is_wanted()
        takers = [it for it in self.intakes if wanted and it.targets and it.is_ready and self._may_take(it)]
        had_news = self.leases.has_news
        if takers or self._due == _NEVER:
            self.leases.record(completions=not takers)
        self._calls.extend(self.leases.heartbeat())
        for intake in takers:
            self._take(intake)
        self.leases.record_starts()
        for feed in self.feeds:
            if wanted and feed.consumer and feed.is_ready and len(feed.unread) < _BATCH:
                self._fetch_or_drop(feed)
        if self._has_mail():
            self._announce()
        elif had_news:
            with self._changed:
                self._changed.notify_all()

    def _take(self, intake: Intake) -> None:
        done, count, now = self.leases.completions(), max(intake.room, 1), monotonic()
        ids, receipts = [lease.job.id for lease in done], [lease.receipt for lease in done]
        queues, intake.is_ready = intake.queues, True
        try:
            rows = self._database.execute(_calls.take(queues, count, ids, receipts))
        except LockNotAvailable:
            if not done:
                raise
            self.leases.record()
            return
        self.leases.recorded(done, [row.id for row in rows if row.receipt is None])
        jobs = [row for row in rows if row.receipt is not None]
        intake.is_ready = len(jobs) == count or queues != intake.queues
        for lease in self.leases.admit(jobs, now):
            with self.leases.lock:
                if lease.job.queue in intake.consumers:
                    self.prefetched(intake, lease)
                    intake.inbox.append(lease)
                    continue
            lease.settle("requeue")
        if intake.inbox:
            self._announce()

    def _fetch_or_drop(self, feed: Feed) -> None:
        try:
            self.fetch(feed)
        except NotAllowed as error:
            if not _tasks.in_worker():
                raise
            feed.consumer = None
            self._database.warn_once("This worker gets no commands", error)

    def _plan_wait(self) -> float:
        """Lets the waiter sleep on the sources that were found empty. Returns when there is more to do."""
        now = monotonic()
        if self._is_closed:
            self._waiter.close()
        if not self._is_wanted():
            return _NEVER
        sources: list[tuple[Intake | Feed, frozenset[Target], bool]] = [
            *((it, it.targets, self._may_take(it)) for it in self.intakes if it.targets),
            *((it, frozenset([it.target]), len(it.unread) < _BATCH) for it in self.feeds if it.consumer),
        ]
        empty = [(source, targets) for source, targets, _ in sources if not source.is_ready]
        if not self.loop_bell and (self._drain_ends is None or self._has_mail()):
            empty = []
        if empty and not self._waiter.targets:
            targets = sorted({target for _, targets in empty for target in targets}, key=lambda target: target[:2])
            seconds = self._patience(targets) if len(empty) == len(sources) else _SHORT_WAIT
            if seconds > _STOPGAP:
                self._waiter.start(targets, seconds)
        if any(source.is_ready and has_room for source, _, has_room in sources):
            return now
        uncovered = [source for source, targets in empty if not targets <= self._waiter.targets]
        if not uncovered:
            return _NEVER
        if self._waiter.targets and self._waiter.ends_at > now + 1:
            # A cancel request would block this thread, and some versions of pgbouncer crash on one.
            self._waiter.close()
        if now < self._next_stopgap:
            return self._next_stopgap
        self._next_stopgap = now + _STOPGAP
        for source in uncovered:
            source.is_ready = True
        return now

    def _patience(self, targets: list[Target]) -> float:
        """The server logs each wait that is broken off, so a program that asks only once waits only for that long."""
        has_partition = any(target.partition for target in targets)
        if has_partition and len(targets) > 1:
            # No wait covers them all, and a long one would be broken off at once.
            return _SHORT_WAIT
        if self._is_persistent or (self.loop_bell and not has_partition):
            return _LONG_WAIT
        return round(min((self._drain_ends or 0) - monotonic() - 2 * _STOPGAP, _LONG_WAIT), 3)

    def _sleep(self, bell: Bell, until: float) -> None:
        waiter = self._waiter
        until = min(until, self._due, self.leases.next_duty, waiter.overdue_at)
        with _Selector() as selector:
            selector.register(bell, selectors.EVENT_READ)
            if waiter.targets:
                selector.register(waiter, selectors.EVENT_READ | (selectors.EVENT_WRITE if waiter.is_sending else 0))
            woken: list[Any] = [key.fileobj for key, _ in selector.select(max(until - monotonic(), 0))]
        if bell in woken:
            bell.clear()
        if (waiter in woken or monotonic() > waiter.overdue_at) and (ready := waiter.poll()) is not None:
            for intake in self.intakes:
                intake.is_ready |= not intake.targets.isdisjoint(ready)
            for feed in self.feeds:
                feed.is_ready |= feed.target in ready


def _is_permanent(error: Exception) -> bool:
    return isinstance(error, NotAllowed | NotInstalled | Outdated) or (sqlstate(error) or "")[:2] in ("22", "42")


_running: set[Pump] = set()


@atexit.register
def _give_back() -> None:
    for pump in list(_running):
        if pump.pid == os.getpid():
            for lease in pump.leases.held():
                lease.abandon()
            pump.close()
