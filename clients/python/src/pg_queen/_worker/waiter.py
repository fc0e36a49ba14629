"""The connection that sleeps in queen.worker_wait. It tells the worker of messages, and the server of its death.

The wait of an idle worker also carries its last outcomes, and takes its next messages.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import partial
from time import monotonic
from typing import Any

from .._app import Conninfo
from .._retries import backoff
from ..errors import Error
from .channel import Channel
from .connection import Connection
from .inbox import Inbox
from .protocol import LONGEST_WAIT, OUTCOME_PATIENCE, Report, Result, Session, Sources
from .sources import Source, SourceSet

# A take usually empties its queues, so the next wait lets it go first, and need not be woken to include them.
_TAKE_PATIENCE = 0.1

# A wait that outlasts its wake-up by so much is on a server that has been replaced.
_WAKE_PATIENCE = 5.0


class Waiter:
    def __init__(
        self,
        conninfo: Conninfo,
        session: Session,
        inbox: Inbox,
        sources: SourceSet,
        on_result: Callable[[Result], None],
        on_error: Callable[[Exception], None],
    ) -> None:
        self.channel = Channel(conninfo, session, inbox, self._fail)
        self.is_new = True
        """Neither has its first wait begun, nor has that failed."""
        self.look_at = self.put_off_until = self._retry_at = 0.0
        self.failures = 0
        self._session = session
        self._sources = sources
        self._on_result = on_result
        self._on_error = on_error
        self._left_out: set[Source] = set()
        self._is_woken = False
        self._deaf_at = math.inf
        self._patient_until = 0.0
        self._vain_waits = 0  # in a row, after which nothing could be taken
        self._troubled_waits = 0  # in a row, which passed over a queue

    @property
    def is_too_narrow(self) -> bool:
        """Does the wait in progress leave out queues that the worker needs to hear of?"""
        return self.channel.is_calling and not self._is_woken and not self._left_out <= self._sources.ready

    @property
    def is_ending(self) -> bool:
        """The server has got the wake-up for the wait in progress."""
        return self.channel.is_calling and self._deaf_at != math.inf

    def can_carry(self, now: float) -> bool:
        """Behind a pooler, a death shows only during a wait, so one must go on while a handler starts."""
        return self.channel.is_free and self.channel.conn.is_direct and not self.failures and now >= self.look_at

    def carry(self, reports: Sequence[Report], slots: int, options: dict[str, int]) -> None:
        self._start(set(), reports=reports, slots=slots, **options)

    def note_waking(self) -> None:
        self._is_woken = True

    def note_woken(self) -> None:
        if self._is_woken and self.channel.is_calling:
            self._deaf_at = min(self._deaf_at, monotonic() + _WAKE_PATIENCE)

    def note_take(self, count: int, expects_outcome: bool) -> None:
        if count:
            self.look_at = self.put_off_until = self._vain_waits = 0
            # Only once after each wait, or a backlog would keep the worker from hearing of its other queues.
            if expects_outcome and self._patient_until and self.can_carry(now := monotonic()):
                self.put_off_until = now + OUTCOME_PATIENCE
        self._patient_until = 0

    def keep_waiting(self, now: float, has_room: bool, is_taking: bool) -> float:
        """Returns when to call it again."""
        if self.channel.is_calling:
            if now < self._deaf_at:
                return self._deaf_at
            self.channel.close()
            self._fail(Error("the connection that waits for messages does not answer"))
            return 0
        if not self.channel.is_free:
            return math.inf
        start_at = max(self.look_at, self._retry_at, self.put_off_until, self._patient_until if is_taking else 0)
        if now < start_at:
            return start_at
        if not self.channel.conn.is_open:
            self.channel.lend(Connection.open)
            return math.inf
        was_new = self.is_new
        # A full worker must not get the wake-ups that others could use. But one that was woken has room now and then.
        wants_work = (has_room or self._is_woken) and not self._session.state
        self._start(set(self._sources.ready if wants_work else self._sources.all))
        return 0 if was_new else math.inf

    def hear(self, result: Result) -> None:
        """Also for a look on the other connection."""
        self._sources.mark_ready(result["ready"])
        # A message that looks ready but cannot be taken must not make the worker spin.
        self._vain_waits = self._vain_waits + 1 if result["ready"] else 0
        self.look_at = monotonic() + min((self._vain_waits - 3) * 0.005, 0.1)

    def _start(self, left_out: set[Source], **arguments: Any) -> None:
        self.put_off_until = 0
        self._left_out, self._is_woken, self._deaf_at, self.is_new = left_out, False, math.inf, False
        names = self._sources.names
        if left_out or self._sources.paused:
            names = Sources(pair for it in self._sources.all if it not in left_out for pair in it.names.pairs)
        # A new right ends no wait.
        timeout = backoff(self._troubled_waits + 2) if self._troubled_waits else LONGEST_WAIT
        self.channel.call(partial(self._session.start_wait, sources=names, timeout=timeout, **arguments), self._end)

    def _end(self, result: Result) -> None:
        is_denied = any(problem["sqlstate"] == "42501" for problem in result["problems"])
        self._troubled_waits = self._troubled_waits + 1 if is_denied else 0
        self.failures, self._patient_until = 0, monotonic() + _TAKE_PATIENCE
        self.hear(result)
        self._on_result(result)

    def _fail(self, error: Exception) -> None:
        self.is_new = False
        self.failures += 1
        self._retry_at = monotonic() + backoff(self.failures)
        self._sources.ready.update(self._sources.all)
        self._on_error(error)
