"""Keeps a worker's leases alive, and records their outcomes."""

from __future__ import annotations

import heapq
import itertools
import logging
import math
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from .._app import Handler
from .._calls import Call
from .._retries import backoff, undeclared_delay
from ..errors import NotAllowed, sqlstate
from . import calls
from .database import Database
from .handling import log
from .leases import COMPLETED, RETURNED, Lease, Task

_LOCK_PATIENCE_MS = 50
_LOCKED_INTERVAL = 0.25
_MOST_POSTPONED = 10000


class Ledger:
    """Only the engine's thread uses it."""

    def __init__(self, database: Database, on_recorded: Callable[[Lease], None]) -> None:
        self._database = database
        self._on_recorded = on_recorded
        self._held: dict[Lease, Task | None] = {}  # with their tasks, while those are in progress
        self._decided: list[Lease] = []
        self._later: list[tuple[float, int, Lease]] = []  # a heap of outcomes whose time has not come
        self._numbers = itertools.count()
        self._heartbeat_at = math.inf
        self._is_stopping = False

    def __len__(self) -> int:
        return len(self._held)

    @property
    def due_at(self) -> float:
        """When there is something to do."""
        if self._decided:
            return 0
        return min(self._heartbeat_at if self._held else math.inf, self._later[0][0] if self._later else math.inf)

    @property
    def is_full(self) -> bool:
        """Postponed partitions take up no place, but each needs its heartbeats."""
        return len(self._later) >= _MOST_POSTPONED

    @property
    def is_behind(self) -> bool:
        """Does an outcome wait for another try?"""
        return any(lease.is_troublesome for _, _, lease in self._later)

    def add(self, task: Task, taken_at: float) -> None:
        if not self._held:
            self._heartbeat_at = math.inf
        for lease in task.leases:
            lease.hold(taken_at)
            self._held[lease] = task
            self._heartbeat_at = min(self._heartbeat_at, lease.heartbeat_at)

    def decide(self, task: Task) -> None:
        """The task has ended, or is given up."""
        for lease in task.leases:
            lease.outcome = outcome = lease.outcome or RETURNED
            self._held[lease] = None
            self._decided.append(lease)
            if outcome.kind == "dead":
                log.error("%s has failed for good: %s", lease, outcome.text)
            elif outcome.kind == "failed":
                log.warning("%s has failed in attempt %d: %s", lease, lease.attempt, outcome.text)
            elif log.isEnabledFor(logging.DEBUG):
                log.debug("%s is %s", lease, outcome.kind)

    def stop(self) -> None:
        """Partitions that wait out a postponement are given back now."""
        self._is_stopping = True
        self._decided += [lease for _, _, lease in self._later]
        self._later.clear()

    def send_heartbeats(self) -> None:
        sent = time.monotonic()
        if sent < self._heartbeat_at:
            return
        # Those that could wait go along, so that all come to share one statement. A job whose handler has ended
        # gets none: if it was cancelled meanwhile, that would discard work which can still be completed.
        leases = [lease for lease, task in self._held.items() if not lease.is_lost and (task or lease.partition)]
        answers = itertools.chain(
            self._each(calls.extend, [lease for lease in leases if not lease.is_touched]),
            self._each(calls.extend, [lease for lease in leases if lease.is_touched], lock_patience_ms=1),
        )
        for lease, answer in answers:
            if answer is True:
                lease.extended_at = sent
                lease.hold(sent)
            elif answer is False:
                self._lose(lease)
            elif sqlstate(answer) != "55P03":
                log.warning("could not extend the lease of %s: %s", lease, answer)
                lease.heartbeat_at = time.monotonic() + backoff(3 + lease.refusals)
                lease.refusals += 1
            elif lease.is_touched:
                lease.hold(sent)  # nobody can take what the handler's own transaction has locked
            else:
                lease.heartbeat_at = time.monotonic() + _LOCKED_INTERVAL
        self._heartbeat_at = min((lease.heartbeat_at for lease in leases if not lease.is_lost), default=math.inf)

    def _lose(self, lease: Lease) -> None:
        lease.is_lost = True
        task = self._held[lease]
        if task and not lease.is_ended:
            log.warning("%s was cancelled, or its lease is lost; telling its handler to stop", lease)
            task.interrupt(lease)

    def record(self, taking_for: Callable[[Handler], bool]) -> list[Lease]:
        """Records outcomes, but for the completions that can go along with the next take. Returns those."""
        while self._later and self._later[0][0] <= time.monotonic():
            self._decided.append(heapq.heappop(self._later)[2])
        along: list[Lease] = []
        jobs: list[Lease] = []
        messages: list[Lease] = []
        for lease in self._decided:
            is_simple = not (lease.is_touched or lease.is_troublesome or lease.is_lost)
            if is_simple and lease.outcome and lease.outcome.kind == "completed" and taking_for(lease.handler):
                along.append(lease)
            else:
                (jobs if lease.partition is None else messages).append(lease)
        self._spread_retries(jobs + messages)
        settled: set[Lease] = set()
        try:
            for build, leases in ((calls.record_jobs, jobs), (calls.record_messages, messages)):
                for lease, answer in self._each(build, leases):
                    settled.add(lease)
                    if isinstance(answer, Exception):
                        self._try_later(lease, answer)
                    else:
                        self._settle(lease, answer)
        finally:
            if settled:
                self._decided = [lease for lease in self._decided if lease not in settled]
        return along

    def went_along(self, completed: list[Lease], late: list[Lease]) -> None:
        """A take has completed what record returned, which is all that was left."""
        self._decided.clear()
        for lease in completed:
            self._settle(lease, not late or lease not in late)

    def _spread_retries(self, leases: list[Lease]) -> None:
        """For a queue that the role may not declare, or that was dropped and has come back without options."""
        has_defaults: dict[str, bool] = {}
        for lease in leases:
            outcome, queue = lease.outcome, lease.handler.queue
            if outcome and outcome.kind == "failed" and outcome.delay is None:
                if queue not in has_defaults:
                    try:
                        has_defaults[queue] = self._database.run(calls.has_default_retries(queue))
                    except NotAllowed:  # a right that is limited to a consumer group
                        has_defaults[queue] = True
                if has_defaults[queue]:
                    lease.outcome = outcome._replace(delay=undeclared_delay(lease.attempt, lease.partition is not None))

    def _settle(self, lease: Lease, was_held: bool) -> None:
        outcome = lease.outcome or RETURNED
        if was_held and outcome.kind == "postponed" and lease.partition is not None:
            lease.outcome = RETURNED
            lease.first_offset += lease.done
            lease.contents = [lease.contents[lease.done]._replace(message=None, payload=None, headers=None)]
            lease.done = 0
            self._defer(lease, 0 if self._is_stopping else outcome.delay or 0)
            return
        if not was_held and not lease.is_lost and not lease.is_ended:
            log.warning("%s was no longer this worker's when its outcome was recorded, and may run again", lease)
        del self._held[lease]
        self._on_recorded(lease)

    def _try_later(self, lease: Lease, error: Exception) -> None:
        outcome, state = lease.outcome or RETURNED, sqlstate(error) or ""
        lease.is_troublesome = True
        lease.refusals += 1
        if state == "55P03":
            self._defer(lease, _LOCKED_INTERVAL)
            return
        if state == "22023" and lease.is_touched and lease.partition is not None and outcome is not RETURNED:
            # The handler failed after its transaction had acknowledged the message.
            lease.outcome, lease.done = RETURNED, 0
        else:
            log.warning("could not record the outcome of %s: %s; trying again", lease, error)
            if state.startswith(("22", "54")) and outcome.text:
                # The text is too large, or the database's encoding lacks one of its characters.
                plain = outcome.text.encode("ascii", "backslashreplace").decode()[:2000]
                lease.outcome = COMPLETED if outcome.kind == "completed" else outcome._replace(text=plain)
        if lease.refusals > 1 and time.monotonic() > lease.held_until:
            self._settle(lease, False)
        else:
            self._defer(lease, backoff(lease.refusals))

    def _defer(self, lease: Lease, seconds: float) -> None:
        heapq.heappush(self._later, (time.monotonic() + seconds, next(self._numbers), lease))

    def _each(
        self,
        build: Callable[[Sequence[Lease]], Call[Any]],
        leases: Sequence[Lease],
        lock_patience_ms: int = _LOCK_PATIENCE_MS,
    ) -> Iterator[tuple[Lease, bool | Exception]]:
        """Runs one statement for all the leases. One of them can make it fail, so then it tries their halves."""
        if not leases:
            return
        try:
            answers = self._database.run(build(leases), lock_patience_ms)
        except Exception as error:
            if not self._database.is_passing(error):
                raise
            if len(leases) > 1:
                middle = len(leases) // 2
                yield from self._each(build, leases[:middle], lock_patience_ms)
                yield from self._each(build, leases[middle:], lock_patience_ms)
                return
            answers = [False if sqlstate(error) == "QN001" else error]
        yield from zip(leases, answers, strict=True)
