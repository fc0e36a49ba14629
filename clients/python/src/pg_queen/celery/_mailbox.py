"""Where the loop's thread leaves messages and calls, and the consumers' thread picks them up."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from math import inf
from time import monotonic

from .._worker.bell import Bell
from ._sources import Feed, Intake


class Mailbox:
    def __init__(self, wake: Callable[[], None]) -> None:
        # These are replaced rather than changed, so that the loop can read them without a lock.
        self.intakes: tuple[Intake, ...] = ()
        self.feeds: tuple[Feed, ...] = ()
        self.calls: deque[Callable[[], object]] = deque()
        # Set while an event loop consumes.
        self.bell: Bell | None = None
        # When the current or last drain_events times out; None if it has got a message.
        self.drain_ends: float | None = None
        # The consumer has come back after a timeout.
        self.is_persistent = False
        self._wake = wake
        self._changed = threading.Condition()
        self._attended_until = 0.0

    @property
    def is_attended(self) -> bool:
        return self.bell is not None or monotonic() < self._attended_until

    @property
    def is_draining(self) -> bool:
        return self._attended_until == inf

    def awaited_replies(self) -> list[Feed]:
        feeds = [feed for feed in self.feeds if feed.is_for_replies and feed.consumer]
        return [feed for feed in feeds if (feed.room > 0 if self.bell else self.is_draining and not feed.unread)]

    def raise_soon(self, error: Exception) -> None:
        def fail() -> None:
            raise error

        self.calls.append(fail)
        self.announce()

    def has_mail(self) -> bool:
        return bool(
            self.calls
            or any(intake.inbox for intake in self.intakes)
            or any(feed.unread and feed.consumer for feed in self.feeds)
        )

    def announce(self) -> None:
        if bell := self.bell:
            bell.ring()
        if not bell or self.is_draining:
            with self._changed:
                self._changed.notify_all()

    def wait(self, timeout: float | None) -> bool:
        """Has the loop take messages until there is one to deliver."""
        if self.has_mail():
            return True
        self.is_persistent = self.drain_ends is not None and not self.bell
        self._attended_until = inf
        self.drain_ends = inf if timeout is None else monotonic() + timeout
        try:
            self._wake()
            with self._changed:
                if has_mail := self._changed.wait_for(self.has_mail, timeout):
                    self.drain_ends = None
                return has_mail
        finally:
            self._attended_until = monotonic() + 0.1

    def deliver(self) -> bool:
        """Calls the consumers. Returns early after a slow one, so that commands and signals get their turn."""
        deadline, delivered = monotonic() + 0.01, False
        try:
            for feed in self.feeds:
                # Those who wait for replies count them by the calls.
                while feed.consumer and feed.unread:
                    if feed.consumer(feed.unread.popleft()):
                        delivered = True
                        break
                if feed.consumer and not feed.unread and self.bell and (feed.is_ready or feed.was_full):
                    feed.was_full = False
                    self._wake()
            for intake in self.intakes:
                delivered |= self._deliver_jobs(intake, deadline)
            for _ in range(len(self.calls)):
                if self.calls:
                    self.calls.popleft()()
                    delivered = True
            return delivered
        finally:
            if self.has_mail():
                self.announce()

    def _deliver_jobs(self, intake: Intake, deadline: float) -> bool:
        was_full, delivered = intake.room <= 0, False
        for _ in range(len(intake.inbox)):
            if not intake.inbox:
                break
            lease = intake.inbox.popleft()
            if (consumer := intake.consumers.get(lease.job.queue)) and lease.is_open and not lease.has_expired:
                consumer(lease)
                delivered = True
            else:
                lease.settle("requeue")
            if monotonic() > deadline:
                break
        if was_full and intake.room > 0:
            self._wake()
        return delivered
