"""The jobs that a connection holds, and what is still to be reported about them.

There is no lock. Celery runs a whole cold shutdown inside a signal handler, which would keep any lock of the code that
it has interrupted. So other threads only set flags and append to queues, and the loop's thread does the rest.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import chain
from logging import ERROR
from math import inf
from time import monotonic, time
from typing import Any
from weakref import WeakValueDictionary

from .._worker.gauges import Gauge, Rounds
from .._worker.protocol import OUTCOME_PATIENCE, Answer, Kind, Report
from . import _result_calls
from ._calls import Job
from ._log import warn_later
from ._result_calls import LARGEST_VALUE, Write

# Shorter tasks are recorded as done about as soon as they could be recorded as started.
_MARK_AFTER = 0.01
# A job that is held as not started costs a round trip when it starts, which pays only if tasks are slower than this.
_PROMISE_AFTER = 0.1
_LOCKED_INTERVAL = 0.25
_PROGRESS_INTERVAL = 0.1
_STAND_BACK = 5
_LOCK_NOT_AVAILABLE = "55P03"
_MOST_FORMER = 1000
INTERRUPTED = (
    "WorkerLostError: the worker was lost while it ran this task, which may have done some or all of its work."
    " It was not run again, because it does not have acks_late"
)
REVOKED = "celery.exceptions.TaskRevokedError: the task was revoked, or has expired"
_STOPPED = "WorkerLostError: the task was stopped while it ran, and has only one attempt"

Batch = list[tuple["Lease", Report]]
_by_receipt: WeakValueDictionary[str, Lease] = WeakValueDictionary()


def receipt_of(request: Any) -> str:
    return (getattr(request, "properties", None) or {}).get("delivery_tag", "")


def lease_of(receipt: str) -> Lease | None:
    """Takes the delivery tag of a task's request."""
    return _by_receipt.get(receipt)


class Lease:
    """A job, from its delivery until its outcome is recorded."""

    is_lost = False
    is_cancelled = False
    # It has run out while the server could not be asked.
    is_overdue = False
    is_revoked = False
    # Celery has made a request of it, which will ask before it starts.
    is_watched = False
    # The task has been passed to the pool; it has not yet ended there.
    is_dispatched = False
    is_running = False
    at_most_once = False
    headers_if_dead: str | None = None
    # The task's latest state, the one that the last heartbeat carried, and the one that is stored.
    progress: Write | None = None
    sent_progress: Write | None = None
    stored_progress: Write | None = None
    # It has been extended as started; the start waits for that.
    is_confirmed = False
    awaits_answer = False
    # Its outcome is not to be reported yet.
    is_withheld = False
    # Its outcome went with a wait that has failed, most likely after recording it.
    is_repeated = False
    # When to report again, after another transaction has had the job locked.
    locked_until = 0.0
    # Called in the loop's thread when the job is cancelled, lost or overdue, and when it may be free to start.
    on_loss: Callable[[], None] | None = None
    on_answer: Callable[[], None] | None = None
    on_settle: Callable[[], object] | None = None
    # Frees the job's share of the prefetch count.
    on_release: Callable[[], None] | None = None

    def __init__(self, leases: Leases, job: Job, taken_at: float) -> None:
        self.leases, self.job = leases, job
        self.extended_at, self.length = taken_at, job.lease
        self.is_starting = False
        self.gauge = Gauge(leases.rounds)
        # They commit with the outcome.
        self.results: list[Write] = []
        _by_receipt[job.receipt] = self
        # Where threads compete, dict.setdefault lets the first one decide.
        self._first: dict[str, Any] = {}

    @property
    def outcome(self) -> Report | None:
        return self._first.get("outcome")

    @property
    def is_open(self) -> bool:
        return not self.is_lost and "outcome" not in self._first

    @property
    def has_expired(self) -> bool:
        return monotonic() >= self.extended_at + self.length

    @property
    def is_fresh(self) -> bool:
        """Even a lease that the server has cut lasts for three heartbeats."""
        return monotonic() < self.extended_at + 3 * self.job.heartbeat

    @property
    def is_undecided(self) -> bool:
        return not self._first

    def promise(self) -> bool:
        """Returns whether the job is sure to wait for the server's answer before it starts."""
        return self._first.setdefault("promised", True) and not self.is_starting

    def may_start(self, confirm: bool = False) -> bool:
        """If the server must hear of the start first, asks it and returns false; on_answer follows."""
        confirm |= self._first.setdefault("promised", False)
        self.is_starting = True
        if (self.is_confirmed or not confirm) and self.is_fresh and not self.leases.is_cut_off:
            self.awaits_answer = False
            return True
        if not self.awaits_answer:
            self.awaits_answer = True
            self.leases.extend_now(self)
        return False

    def release(self) -> None:
        on_release, self.on_release = self.on_release, None
        if on_release:
            on_release()

    def settle(self, outcome: Kind, error: str | None = None, **fields: Any) -> None:
        """Takes the fields of a report, and `eta`, a time of time.time, for its delay. The first outcome counts."""
        fields["outcome"] = outcome
        if error is not None:
            fields["error"] = error
        if outcome == "fail" and self.headers_if_dead:
            fields["headers"] = self.headers_if_dead
        self.gauge.add_to(fields)
        if self._first.setdefault("outcome", fields) is fields:
            self.leases.settled(self)
            self.release()
            on_settle, self.on_settle = self.on_settle, None
            if on_settle:
                on_settle()

    def discard(self, error: str, **fields: Any) -> None:
        """Completes a task that has not succeeded. With the error, the jobs that need it do not start."""
        self.settle("complete", error if self.job.is_needed else None, **fields)

    def repeat(self, error: str = "rejected by its consumer", **fields: Any) -> None:
        """Only the first time uses an attempt, by which the next delivery is known to be a redelivery."""
        self.settle("postpone" if self.job.is_redelivery else "retry", error, delay=0, **fields)

    def abandon(self) -> None:
        if self.is_dispatched:
            self.settle("interrupt", INTERRUPTED if self.at_most_once else _STOPPED, once=self.at_most_once)
        else:
            self.settle("requeue")

    def extension(self) -> Report:
        report: Report = {"id": self.job.id, "lease": self.job.receipt, "outcome": "extend"}
        if self.promise():
            report["started"] = False
        elif self.at_most_once:
            report["once"] = True
        self.sent_progress = progress = self.progress
        if progress and progress is not self.stored_progress:
            report["results"] = _result_calls.to_json([progress])
        self.gauge.add_to(report)
        return report

    def verdict(self) -> Report:
        report = verdict_on(self.job, self._first["outcome"])
        # Of several states of one result, only the last needs to be stored, unless an earlier one is final.
        last = {write["id"]: write for write in self.results if "state" in write}
        if writes := [it for it in self.results if it.get("state") != "pending" or last[it["id"]] is it]:
            report["results"] = _result_calls.to_json(writes)
            # If the server refuses them, the work must not be repeated.
            report["once"] = report.get("once") or report["outcome"] == "complete"
        return report


def verdict_on(job: Job, outcome: Report) -> Report:
    """A retry's delay is computed last, so that the time for which its report has waited counts."""
    report = {"id": job.id, "lease": job.receipt, **outcome}
    if "eta" in report:
        report["delay"] = round(max(report.pop("eta") - time(), 0), 3)
    return report


class Leases:
    def __init__(self, wake: Callable[[], None], wake_soon: Callable[[], None]) -> None:
        # The last call has failed.
        self.is_cut_off = False
        self.rounds = Rounds(wake)
        self._wake, self._wake_soon = wake, wake_soon
        self._held: dict[str, Lease] = {}
        self._settled: dict[Lease, None] = {}
        self._in_wait: dict[Lease, Report] = {}
        self._urgent: set[Lease] = set()
        self._to_mark: deque[tuple[float, Lease]] = deque()
        self._progress_due: dict[Lease, float] = {}
        # By job: tasks that have outlasted their lease. If their jobs come again, they must not run again.
        self._former: dict[str, Lease] = {}
        self._next_heartbeat = self._promise_at = inf
        self._alone: tuple[Lease, float] | None = None

    # ---- for any thread ----

    def held(self) -> Iterable[Lease]:
        return self._held.copy().values()

    @property
    def is_empty(self) -> bool:
        return not self._held

    @property
    def has_outcomes(self) -> bool:
        return bool(self._settled)

    def hold(self, lease: Lease) -> None:
        self._held[lease.job.id] = lease
        due = max(lease.extended_at + lease.job.heartbeat, monotonic() + OUTCOME_PATIENCE)
        self._next_heartbeat = min(self._next_heartbeat, due)

    def settled(self, lease: Lease) -> None:
        if lease.outcome and not (lease.is_lost or lease.is_withheld):
            self._settled[lease] = None
            self._wake_soon()

    def extend_now(self, lease: Lease) -> None:
        self._urgent.add(lease)
        self._wake()

    def started(self, lease: Lease, at: float) -> None:
        lease.gauge.start(at)
        now = monotonic()
        self._promise_at = now + _PROMISE_AFTER
        if lease.at_most_once:
            if not lease.is_confirmed:
                self._to_mark.append((now + _MARK_AFTER, lease))
            lease.release()

    def progressed(self, lease: Lease, write: Write) -> None:
        """A quick task's states are skipped. Later ones are due at the same moments for all, and share a commit."""
        now, is_first, lease.progress = monotonic(), lease.progress is None, write
        due = now + _MARK_AFTER if is_first else (now // _PROGRESS_INTERVAL + 1) * _PROGRESS_INTERVAL
        if self._progress_due.setdefault(lease, due) is due:
            self._wake_soon()

    @property
    def has_results(self) -> bool:
        return any(lease.results for lease in self._settled.copy())

    def keep_alone(self, lease: Lease) -> None:
        self._alone = lease, monotonic() + lease.job.alone

    @property
    def no_takes_until(self) -> float:
        return self._alone[1] if self._alone and self._alone[0].is_open else 0

    # ---- for the loop ----

    @property
    def is_idle(self) -> bool:
        """No task runs, or is about to."""
        return not any(lease.is_open or lease.is_running for lease in chain(self.held(), self._former.values()))

    def admit(self, job: Job, taken_at: float) -> Lease | None:
        """Returns the lease, if the job is to be run. taken_at is the start of the call, which may be a long wait."""
        if earlier := self._held.get(job.id):
            self._lose(earlier, cancelled=False)
        former = self._former.get(job.id)
        if former and former.is_lost and job.after_crash and job.attempt == former.job.attempt + 1:
            self._resume(former, job, taken_at)
            return None
        has_rival = job.alone and any(it.job.after_crash and it.is_open for it in self.held())
        self.hold(lease := Lease(self, job, taken_at))
        if former and former.is_running:
            lease.settle("requeue", "an earlier run of this task has not ended yet", delay=_STAND_BACK)
        elif has_rival:
            lease.settle("requeue", "it must run alone, because it may be what kills workers", delay=_STAND_BACK)
        else:
            self._former.pop(job.id, None)
            self._promise_at = monotonic() + _PROMISE_AFTER
            if monotonic() > taken_at + job.lease / 2:
                self._urgent.add(lease)
            if job.alone:
                self.keep_alone(lease)
            if job.is_last or job.after_crash:
                # It cannot afford to lose an attempt by another task's crash.
                lease.promise()
                self._urgent.add(lease)
            return lease
        return None

    def _resume(self, lease: Lease, job: Job, taken_at: float) -> None:
        del self._former[job.id]
        lease.job, lease.extended_at, lease.length, lease.is_lost = job, taken_at, job.lease, False
        self.hold(lease)
        self._urgent.add(lease)
        self.settled(lease)

    def _forget(self, lease: Lease) -> None:
        if self._held.get(lease.job.id) is lease:
            del self._held[lease.job.id]
        self._urgent.discard(lease)
        self._settled.pop(lease, None)
        if lease.is_running or (lease.is_lost and lease.is_dispatched):
            self._former[lease.job.id] = lease
            if len(self._former) > _MOST_FORMER:
                del self._former[min(self._former, key=lambda job: self._former[job].is_running)]

    def _lose(self, lease: Lease, cancelled: bool) -> None:
        if not cancelled and lease.is_dispatched and not (lease.is_fresh or lease.is_repeated):
            warn_later("The lease of job %s in queue %r has run out", lease.job.id, lease.job.queue)
        lease.is_cancelled, lease.is_lost = cancelled, True
        self._forget(lease)
        lease.release()
        for callback in (lease.on_loss, lease.on_answer):
            if callback:
                callback()

    def unanswered(self) -> None:
        self.is_cut_off = True
        for lease in self.held():
            was_overdue, lease.is_overdue = lease.is_overdue, lease.has_expired
            if lease.is_overdue and not was_overdue and (on_loss := lease.on_loss):
                on_loss()

    def next_duty(self) -> float:
        """Returns when a report is due, other than a new outcome."""
        while self._to_mark and not self._to_mark[0][1].is_open:
            self._to_mark.popleft()
        for lease in self._progress_due.copy():
            if not lease.is_open:
                del self._progress_due[lease]
        if not self._held:
            return inf
        return min(
            self._next_heartbeat,
            self._promise_at,
            self.rounds.due_at,
            self._to_mark[0][0] if self._to_mark else inf,
            *self._progress_due.copy().values(),
            *(lease.locked_until for lease in self._urgent.copy()),
            *(lease.locked_until for lease in self._settled.copy() if lease.locked_until),
        )

    def batch(self) -> Batch:
        """Returns the reports that are due. They stay so until they are answered."""
        now = monotonic()
        while self._to_mark and self._to_mark[0][0] <= now:
            self._urgent.add(self._to_mark.popleft()[1])
        for lease, due in self._progress_due.copy().items():
            if due <= now:
                del self._progress_due[lease]
                self._urgent.add(lease)
        if now >= self.rounds.due_at:
            self._urgent.update(self.rounds.make(self.held(), now))
        if now >= self._promise_at:
            self._promise_at = inf
            self._urgent.update([lease for lease in self.held() if lease.is_undecided])
        if now >= self._next_heartbeat or self.is_cut_off:
            self._plan_heartbeats(now)
        extended = (it for it in self._due(self._urgent.copy(), now) if it.locked_until or it not in self._settled)
        batch = [(lease, lease.extension()) for lease in extended]
        return batch + list(self._verdicts(now))

    def _verdicts(self, now: float) -> Iterable[tuple[Lease, Report]]:
        """A statement has room for only a few of the largest results."""
        size = 0
        for lease in self._due(self._settled.copy(), now):
            if size > LARGEST_VALUE:
                lease.locked_until = now
            else:
                yield lease, (report := lease.verdict())
                size += len(report.get("results", ""))

    def reports_for_wait(self) -> list[Report]:
        """Returns only outcomes, whose answers can wait."""
        self._in_wait = dict(self._verdicts(monotonic()))
        for lease in self._in_wait:
            del self._settled[lease]
        return list(self._in_wait.values())

    def end_wait(self, answers: list[Answer] | None) -> None:
        """Without answers, its reports are due again."""
        sent, self._in_wait = self._in_wait, {}
        for lease in sent:
            self._settled[lease] = None
            lease.is_repeated |= answers is None
        if answers is not None:
            self._hear(list(sent.items()), answers, monotonic())

    def _due(self, leases: Iterable[Lease], now: float) -> Iterable[Lease]:
        for lease in leases:
            if self._held.get(lease.job.id) is not lease or lease in self._in_wait:
                self._urgent.discard(lease)
                self._settled.pop(lease, None)
            elif lease.locked_until <= now:
                yield lease

    def _plan_heartbeats(self, now: float) -> None:
        """Leases that are nearly due come along, so that there are at most two such calls in an interval."""
        self._next_heartbeat = inf
        for lease in self.held():
            last = lease.extended_at
            if self.is_cut_off or now >= last + lease.job.heartbeat / 2:
                self._urgent.add(lease)
                last = now
            self._next_heartbeat = min(self._next_heartbeat, last + lease.job.heartbeat)

    def answered(self, batch: Batch, answers: list[Answer], sent_at: float) -> None:
        self.is_cut_off = False
        self._hear(batch, answers, sent_at)

    def _hear(self, batch: Batch, answers: list[Answer], sent_at: float) -> None:
        for (lease, report), answer in zip(batch, answers, strict=True):
            status, job = answer["status"], lease.job
            if "error" in answer and status != "locked" and answer["sqlstate"] != _LOCK_NOT_AVAILABLE:
                text = "The report on job %s in queue %r was refused: %s"
                warn_later(text, job.id, job.queue, answer["error"], level=ERROR)
            if status == "held":
                if answer.get("sqlstate") != _LOCK_NOT_AVAILABLE:
                    lease.stored_progress = lease.sent_progress
                    lease.gauge.note_held()
                self._extended(lease, "started" not in report, sent_at, answer["lease_ms"] / 1000)
            elif status == "locked":
                lease.locked_until = monotonic() + _LOCKED_INTERVAL
                if lease.awaits_answer and (on_answer := lease.on_answer):
                    # The tasks behind it must not wait for that transaction.
                    lease.settle("requeue")
                    on_answer()
            elif status in ("done", "retrying", "dead"):
                self._forget(lease)
            elif not lease.is_lost:
                # A cancellation with force leaves no trace, but nothing else ends a fresh lease.
                self._lose(lease, status == "cancelled" or lease.is_fresh)

    def _extended(self, lease: Lease, as_started: bool, sent_at: float, length: float) -> None:
        lease.extended_at, lease.length, lease.is_overdue = sent_at, length, False
        self._urgent.discard(lease)
        if as_started:
            lease.is_confirmed = True
            if lease.awaits_answer:
                lease.awaits_answer = False
                if on_answer := lease.on_answer:
                    on_answer()
        elif lease.is_starting:
            self._urgent.add(lease)
