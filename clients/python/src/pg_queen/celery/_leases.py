"""The jobs that a connection has taken: their heartbeats, their outcomes, and what is done about redeliveries."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from time import monotonic
from typing import Literal

from psycopg.errors import LockNotAvailable, UntranslatableCharacter

from .._calls import Call
from ..errors import NotAllowed
from . import _calls
from ._calls import Job
from ._database import Database, logger

Action = Literal["complete", "fail", "reject", "repeat", "requeue", "postpone"]

# Shorter tasks are recorded as done about as soon as they could be recorded as started.
_MARK_AFTER = 0.01
_LONGEST_HEARTBEAT = 5.0
_LOCKED_INTERVAL = 1.0
_MOST_LATE = 1000
_INTERRUPTED = (
    "WorkerLostError: the worker was lost while it ran this task, which may have done some or all of its work."
    " It was not run again, because it does not have acks_late"
)


class Lease:
    """A job, from its delivery until its outcome is recorded."""

    def __init__(self, leases: Leases, job: Job, taken_at: float) -> None:
        self.leases = leases
        self.job = job
        self.receipt = job.receipt or ""
        self.extended_at = taken_at
        self.outcome: tuple[Action, str | None] | None = None
        # When to try again, if another transaction has had the job locked.
        self.locked_until = 0.0
        self.is_lost = False
        self.is_marked = False
        self.is_revoked = False
        self.is_cancelled = False
        # Celery has passed the task to its pool; the pool has begun it.
        self.is_dispatched = False
        self.is_started = False
        self.at_most_once = False
        self.on_cancel: Callable[[], None] | None = None
        self.on_settle: Callable[[], object] | None = None
        # Frees the job's place in the prefetch count.
        self.on_release: Callable[[], None] | None = None

    @property
    def is_valid(self) -> bool:
        return not self.is_lost and self.outcome is None and monotonic() < self.extended_at + self.job.lease

    def release(self) -> None:
        with self.leases.lock:
            on_release, self.on_release = self.on_release, None
        if on_release:
            on_release()

    def settle(self, action: Action, error: str | None = None) -> None:
        """The first outcome counts."""
        self.leases.settle(self, action, error)
        self.release()
        on_settle, self.on_settle = self.on_settle, None
        if on_settle:
            on_settle()

    def repeat(self) -> None:
        """Only the first time uses an attempt, by which the next delivery is known to be a redelivery."""
        self.settle("repeat" if self.job.attempt == 1 else "requeue")

    def abandon(self) -> None:
        if self.is_started and self.at_most_once:
            self.settle("fail", _INTERRUPTED)
        else:
            self.settle("requeue")


class Leases:
    """Any thread may settle and start leases. The methods that record this belong to the pump's thread."""

    def __init__(self, database: Database, on_change: Callable[[], None]) -> None:
        self.lock = threading.RLock()
        self._database = database
        self._on_change = on_change
        self._held: dict[str, Lease] = {}
        self._settled: list[Lease] = []
        self._to_mark: deque[tuple[float, Lease]] = deque()
        self._to_unmark: list[str] = []
        self._may_mark = True
        self._may_read_revoked = True
        # Tasks that have outlasted their lease, during an outage. If their jobs come again, they need not run again.
        self._late: dict[str, Lease] = {}
        self._next_heartbeat = float("inf")
        self._on_last_attempt: Lease | None = None

    @property
    def may_take(self) -> bool:
        """A job on its last attempt has probably killed workers before, and must take no other job with it."""
        lease = self._on_last_attempt
        return lease is None or lease.outcome is not None or lease.is_lost

    def held(self) -> list[Lease]:
        with self.lock:
            return list(self._held.values())

    @property
    def is_empty(self) -> bool:
        return not self._held and not self.has_news

    @property
    def has_news(self) -> bool:
        return bool(self._settled or self._to_unmark)

    def settle(self, lease: Lease, action: Action, error: str | None) -> None:
        with self.lock:
            if lease.outcome is not None:
                return
            lease.outcome, lease.on_cancel = (action, error), None
            if not lease.is_lost:
                self._settled.append(lease)
        self._on_change()

    def start(self, lease: Lease) -> None:
        lease.is_started = True
        if lease.at_most_once:
            if self._may_mark:
                self._to_mark.append((monotonic() + _MARK_AFTER, lease))
            lease.release()

    def mark_now(self, lease: Lease) -> None:
        self._mark([lease], [])

    def admit(self, jobs: list[Job], taken_at: float) -> Iterator[Lease]:
        """Yields the leases of those jobs that are to be run: one by one, so that an error leaves none held in vain."""
        revoked = self._find_revoked(jobs)
        for job in jobs:
            if job.attempt > 1 and (self._resume(job, taken_at) or self._fail_if_started(job)):
                continue
            lease = Lease(self, job, taken_at)
            lease.is_revoked = job.id in revoked
            is_last = job.attempt > 1 and job.attempt >= self._max_attempts(job)
            # Of the jobs that were lost together, any may be the one that kills workers.
            must_wait = is_last and any(it.job.attempt > 1 and it.outcome is None for it in self.held())
            self._hold(lease)
            if must_wait:
                lease.settle("postpone")
                continue
            if is_last:
                self._on_last_attempt = lease
            yield lease

    def _find_revoked(self, jobs: list[Job]) -> list[str]:
        """Other tasks rarely wait for long enough that it would be worth a statement."""
        scheduled = [job for job in jobs if job.headers and '"eta' in job.headers]
        try:
            if scheduled and self._may_read_revoked:
                return self._database.execute(_calls.find_revoked(scheduled))
        except NotAllowed as error:
            self._may_read_revoked = False
            self._database.warn_once("This worker does not know which tasks were revoked before it started", error)
        return []

    def _hold(self, lease: Lease) -> None:
        with self.lock:
            if earlier := self._held.get(lease.job.id):
                self._lose(earlier)
            self._held[lease.job.id] = lease
            self._next_heartbeat = min(self._next_heartbeat, _heartbeat_of(lease))

    def _lose(self, lease: Lease) -> None:
        with self.lock:
            lease.is_lost = True
            if self._held.get(lease.job.id) is lease:
                del self._held[lease.job.id]
            if lease in self._settled:
                self._settled.remove(lease)
            if lease.is_dispatched:
                self._late[lease.job.id] = lease
                if len(self._late) > _MOST_LATE:
                    del self._late[next(iter(self._late))]

    def _resume(self, job: Job, taken_at: float) -> bool:
        with self.lock:
            if earlier := self._held.get(job.id):
                self._lose(earlier)
            lease = self._late.pop(job.id, None)
            if lease is None or job.attempt <= lease.job.attempt:
                return False
            lease.job, lease.receipt, lease.extended_at, lease.is_lost = job, job.receipt or "", taken_at, False
            self._hold(lease)
            if lease.outcome:
                self._settled.append(lease)
        self._on_change()
        return True

    def _fail_if_started(self, job: Job) -> bool:
        try:
            return self._may_mark and self._database.execute(_calls.fail_if_marked(job, _INTERRUPTED))
        except NotAllowed:
            return False

    def _max_attempts(self, job: Job) -> int:
        return min(self._database.execute(_calls.max_attempts(job)), default=1)

    def completions(self) -> list[Lease]:
        """Returns the outcomes that a dequeue can record on its way."""
        with self.lock:
            return [lease for lease in self._settled if _is_plain_completion(lease)]

    def _unless_locked(
        self, leases: list[Lease], call: Callable[[list[Lease]], Call[list[str]]]
    ) -> tuple[list[Lease], list[str]]:
        """Returns the leases that were not locked, and the ids of those among them that are no longer ours."""
        if not (leases := [lease for lease in leases if lease.locked_until <= monotonic()]):
            return [], []
        try:
            return leases, self._database.execute(call(leases))
        except LockNotAvailable:
            if len(leases) == 1:
                leases[0].locked_until = monotonic() + _LOCKED_INTERVAL
                return [], []
        middle = len(leases) // 2
        first, second = (self._unless_locked(half, call) for half in (leases[:middle], leases[middle:]))
        return first[0] + second[0], first[1] + second[1]

    def record(self, completions: bool = True) -> None:
        with self.lock:
            leases = [lease for lease in self._settled if completions or not _is_plain_completion(lease)]
        try:
            self.recorded(*self._unless_locked(leases, _settling))
        except UntranslatableCharacter:
            # The database's encoding lacks a character of an error.
            for lease in leases:
                if lease.outcome and (text := lease.outcome[1]):
                    lease.outcome = lease.outcome[0], text.encode("ascii", "backslashreplace").decode()
            self.recorded(*self._unless_locked(leases, _settling))

    def recorded(self, leases: list[Lease], refused: list[str]) -> None:
        with self.lock:
            done = set(leases)
            self._settled = [lease for lease in self._settled if lease not in done]
            for lease in leases:
                if lease.job.id in refused:
                    self._lose(lease)
                    continue
                self._held.pop(lease.job.id, None)
                if lease.is_marked:
                    self._to_unmark.append(lease.job.id)

    def record_starts(self) -> None:
        now = monotonic()
        while self._to_mark and (self._to_mark[0][1].outcome or self._to_mark[0][1].is_marked):
            self._to_mark.popleft()
        due = [lease for moment, lease in self._to_mark.copy() if moment <= now]
        ended = self._to_unmark[:]
        if due or ended:
            self._mark([lease for lease in due if lease.outcome is None], ended)
            del self._to_unmark[: len(ended)]
            for _ in due:
                self._to_mark.popleft()

    def _mark(self, started: list[Lease], ended: list[str]) -> None:
        if not self._may_mark:
            return
        try:
            self._database.declare_log(_calls.STARTED)
            self._database.execute(_calls.mark((lease.job.id for lease in started), ended))
        except NotAllowed as error:
            self._may_mark = False
            self._database.warn_once("If this worker is lost, its tasks will run again even without acks_late", error)
            return
        for lease in started:
            lease.is_marked = True

    def heartbeat(self) -> list[Callable[[], None]]:
        """Extends the leases if one is due. Returns what must be done about the jobs that were cancelled."""
        now = monotonic()
        if now < self._next_heartbeat:
            return []
        leases = self.held()
        cancelled = []
        if any(_heartbeat_of(lease) <= now for lease in leases):
            leases, refused = self._unless_locked(leases, _extending)
            for lease in leases:
                if lease.job.id not in refused:
                    lease.extended_at = now
                    continue
                if lease.is_valid:
                    lease.is_cancelled = True
                    cancelled += [lease.on_cancel] if lease.on_cancel else []
                    self._to_unmark += [lease.job.id] if lease.is_marked else []
                elif lease.outcome is None:
                    logger.warning("The lease of job %s in queue %r has run out", lease.job.id, lease.job.queue)
                self._lose(lease)
        with self.lock:
            self._next_heartbeat = min(map(_heartbeat_of, self._held.values()), default=float("inf"))
        return cancelled

    @property
    def next_duty(self) -> float:
        if self._to_unmark:
            return 0
        with self.lock:
            retries = [lease.locked_until for lease in self._settled if lease.locked_until]
        return min(self._next_heartbeat, self._to_mark[0][0] if self._to_mark else float("inf"), *retries)


def _is_plain_completion(lease: Lease) -> bool:
    return lease.outcome == ("complete", None) and not lease.locked_until


def _settling(leases: list[Lease]) -> Call[list[str]]:
    return _calls.settle([(lease.job.id, lease.receipt, *lease.outcome) for lease in leases if lease.outcome])


def _extending(leases: list[Lease]) -> Call[list[str]]:
    return _calls.extend([(lease.job.id, lease.receipt, lease.job.lease) for lease in leases])


def _heartbeat_of(lease: Lease) -> float:
    return max(lease.extended_at + min(lease.job.lease / 3, _LONGEST_HEARTBEAT), lease.locked_until)
