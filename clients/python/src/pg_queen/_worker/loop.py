"""The loop of docs/reference/writing-a-worker.md. One call is under way at a time, and names all that is held.

The server decides when heartbeats are due, what must run alone, and how fast the calls follow each other. A subclass
says what to ask for, and runs what it gets.

There is no lock. Celery runs a whole cold shutdown inside a signal's handler, which would keep any lock of the code
that it has interrupted. So other threads only set fields and ring the bell.
"""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from math import inf
from time import monotonic
from typing import Any, Generic, NamedTuple, TypeVar

from .._retries import backoff
from ..errors import Error
from .bell import Bell
from .connection import Connection
from .health import Logins
from .leases import Lease
from .protocol import Answer, Report, Result, Session, Sources, State, explain, parse, start_wait
from .waker import Waker
from .witness import Witness

L = TypeVar("L", bound=Lease)

LONGEST_WAIT = 30.0
# The server answers outcomes only when the call ends, and a new privilege ends no call.
_SHORT_WAIT = 5.0
_WAKE_INTERVAL = 5.0
# A call that finds work returns by itself within this time.
_PROMPT_CALL = 0.002
# Handlers that began together tend to end together, and then share a call.
GATHERING = 0.001
# A full worker looks again after this time, so the handlers that end before it need not wake its thread.
_FIRST_NAP = 0.02
# The characters of results and errors in one call. More could take longer than its deadline, each time.
_LARGEST_CALL = 8 << 20
# Longer than it takes to give up on a statement and on several hosts.
STUCK_AFTER = 180.0


class Offer(NamedTuple):
    """What a call asks for."""

    sources: Sources
    slots: int
    options: dict[str, Any]
    is_full: bool
    """There is no room, for all queues or for one."""
    may_sleep: bool = True


class Loop(ABC, Generic[L]):
    def __init__(self, conn: Connection, session: Session) -> None:
        self.conn, self.session = conn, session
        self.held: dict[str, L] = {}
        """By their tokens, until the server has their outcomes."""
        self.take = self.seen = 0
        """The numbers of the last call, and of the last that was answered."""
        self.more = False
        """Messages may be waiting for room."""
        self.due_at = inf
        self.must_declare = self.is_introduced = self.is_over = self.is_stopping = False
        self.error: Exception | None = None
        """That of the last round."""
        self.failures = 0
        self.logins = Logins()
        self.pid = os.getpid()
        self.sent_at = self.turned_at = monotonic()
        self.bell: Bell | None = None
        self.waker: Waker | None = None
        self._room_at = self._sleeps_until = inf
        self._witness: Witness | None = None
        self._must_reconnect = self._has_problems = False

    # ---- for a subclass to write ----

    @abstractmethod
    def declare(self) -> None: ...

    @abstractmethod
    def state(self) -> State: ...

    @abstractmethod
    def offer(self) -> Offer: ...

    @abstractmethod
    def receive(self, result: Result, sent_at: float) -> None:
        """Holds the deliveries, and runs them as far as it may."""

    @abstractmethod
    def start(self, lease: L) -> None:
        """The server has allowed the start that the lease asked for."""

    @abstractmethod
    def hear(self, lease: L, report: Report, answer: Answer) -> None:
        """Gets each answer that says more than "held". It stops the handler of a lease that is gone."""

    @abstractmethod
    def complain(self, error: Exception | None) -> None:
        """Gets the error of a round, or None when a round succeeds again. self.error is still the earlier one."""

    @abstractmethod
    def new_waker(self) -> Waker: ...

    # ---- for any thread ----

    def hurry(self, seconds: float) -> None:
        """Makes the next call due within that time."""
        if (moment := monotonic() + seconds) < self.due_at:
            self.due_at = moment
            if moment < self._sleeps_until:
                self._ring()

    def finish(self, lease: L) -> None:
        """The lease has got its outcome."""
        self.hurry(0 if self.is_stopping else lease.taken.get("report_ms", 0) / 1000)

    def note_room(self, seconds: float) -> None:
        """There is new room, which is worth a call within that time if messages are waiting."""
        if (moment := monotonic() + seconds) < self._room_at:
            self._room_at = moment
        if self.more and moment < self.due_at:
            self.hurry(seconds)

    def hold(self, lease: L, sent_at: float) -> None:
        lease.loop = self
        lease.renew(sent_at, lease.taken["lease_ms"])
        self.held[lease.taken["lease"]] = lease

    def forget(self, lease: L) -> None:
        self.held.pop(lease.taken["lease"], None)

    def leases(self) -> list[L]:
        return list(self.held.copy().values())

    def disconnect(self) -> None:
        """Breaks off the call, since its connection may lead to the wrong server."""
        self._must_reconnect = True
        self._ring()

    def abandon(self) -> None:
        """Ends the loop without another call."""
        self.is_over = True
        self.disconnect()

    def why_not_live(self) -> str | None:
        if self.bell and monotonic() > self.turned_at + STUCK_AFTER:
            return "the worker's loop is stuck"
        return self.logins.why_not_live(bool(self.held))

    def _ring(self) -> None:
        if bell := self.bell:
            bell.ring()

    # ---- the loop's thread ----

    def run(self) -> None:
        self.bell = bell = Bell()
        try:
            # Unlike a thread, a greenlet lives on in a child process, where it must not act for the worker.
            while not self.is_over and self.pid == os.getpid():
                self.turned_at = monotonic()
                try:
                    self.round()
                except Exception as error:
                    self._recover(explain(error, self.conn))
        finally:
            if self.pid == os.getpid():
                self._close()
            self.bell = None
            bell.close()

    def round(self) -> None:
        """Makes one call, and rests for as long as the server says."""
        self._prepare()
        if not self.is_introduced:  # it was stopped first
            return self.abandon()
        self.due_at, self._room_at, self.more = inf, inf, False
        offer = self.offer()
        self._expect_more(offer.is_full)
        leases, state = self.leases(), self.state()
        self.is_stopping = state != "working"
        reports = self._reports(leases)
        try:
            result = self._call(offer, reports, state)
        except Exception:
            for lease, report in zip(leases, reports, strict=True):
                lease.is_repeated |= report["outcome"] != "extend"
            raise
        self.absorb(leases, reports, result)
        self.is_over |= state == "stopped"
        self.rest(result.get("again_ms", 0) / 1000)

    def absorb(self, leases: list[L], reports: list[Report], result: Result) -> None:
        self.seen, self._has_problems = self.take, bool(result["problems"])
        self.must_declare |= "declare" in result
        self.note_success()
        if "needs_witness" in result and not self.is_over:
            self._witness = self._witness or Witness(self.session.worker)
            self._witness.start(self.conn.open())
        for lease, report, answer in zip(leases, reports, result["answers"], strict=True):
            if "lease_ms" in answer:
                lease.note_extension(report, answer, self.sent_at)
            elif answer["status"] == "held":
                continue
            elif answer["status"] != "locked":
                self.forget(lease)
            self.hear(lease, report, answer)
            if "start" in answer:
                self.start(lease)
        self.receive(result, self.sent_at)
        self._expect_more("more" in result)

    def note_success(self) -> None:
        if self.error:
            self.complain(None)
            self.error, self.failures = None, 0
            self.logins.note(None)

    def rest(self, seconds: float, heeds_due: bool = True) -> None:
        assert self.bell
        until = monotonic() + seconds
        self._sleeps_until = min(until, monotonic() + _FIRST_NAP) if self.more else until
        while not self.is_over and monotonic() < (end := min(until, self.due_at if heeds_due else inf)):
            self.bell.wait(min(end, self._sleeps_until) - monotonic())
            self._sleeps_until = until
        self._sleeps_until = 0

    def _prepare(self) -> None:
        if self._must_reconnect:
            raise _BrokenOff
        if (self.must_declare or not self.is_introduced) and self.state() != "stopped":
            # If a repeated declaration fails, the outcomes go first, and the server asks for it again.
            self.must_declare = False
            self.declare()
            self.is_introduced = True
        if self.is_introduced:
            self.conn.open()

    def _expect_more(self, more: bool) -> None:
        self.more = more
        if more and self._room_at != inf:
            self.hurry(max(self._room_at - monotonic(), GATHERING))

    def _reports(self, leases: list[L]) -> list[Report]:
        reports, size = [], 0
        for lease in leases:
            if size > _LARGEST_CALL:
                self.hurry(0)
            elif report := lease.verdict():
                reports.append(report)
                size += len(report.get("result") or report.get("results") or report.get("error") or "")
                continue
            reports.append(lease.heartbeat())
        return reports

    def _call(self, offer: Offer, reports: list[Report], state: State) -> Result:
        assert self.bell
        conn = self.conn
        timeout = (_SHORT_WAIT if reports or self._has_problems else LONGEST_WAIT) if offer.may_sleep else 0
        self.take, self.sent_at = self.take + 1, monotonic()
        options = {**offer.options, "take": self.take, "seen": self.seen, "state": state}
        start_wait(conn, self.session.worker, offer.sources, offer.slots, reports, timeout, options)
        may_wake_at = self.sent_at + _PROMPT_CALL if timeout else inf
        while not self._must_reconnect and self.pid == os.getpid():
            self._sleeps_until = inf
            if (now := monotonic()) >= max(self.due_at, may_wake_at):
                self.waker = self.waker or self.new_waker()
                self.waker.wake()
                may_wake_at = now + _WAKE_INTERVAL
            is_ready = self.bell.wait(min(max(self.due_at, may_wake_at), conn.overdue_at) - now, conn)
            if (is_ready or monotonic() >= conn.overdue_at) and (text := conn.poll()) is not None:
                self._sleeps_until = 0
                return parse(text)
        raise _BrokenOff

    def _recover(self, error: Exception) -> None:
        if self.is_over or self.pid != os.getpid():
            return
        for lease in self.leases():  # the server may have cut them, and given them to others
            lease.must_ask = True
        if self._must_reconnect or self.conn.is_busy or not self.conn.is_open:
            self._hang_up()
        if not isinstance(error, _BrokenOff):
            self.complain(error)
            self.error, self.failures = error, self.failures + 1
            self.logins.note(error)
            self.rest(backoff(self.failures, 0.5 if self.held else 2), heeds_due=False)

    def _hang_up(self, patience: float = 0) -> None:
        """Whatever has broken or silenced one connection has probably done so to the other."""
        self._must_reconnect = False
        self.conn.close()
        if waker := self.waker:
            self.waker = None
            waker.close(patience)

    def _close(self) -> None:
        self._hang_up(patience=0.25)
        if witness := self._witness:
            self._witness = None
            witness.close()


class _BrokenOff(Error):
    """The call was ended on purpose."""
