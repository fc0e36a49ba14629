"""The lease of a job that goes to a consumer. Like the loop, it has no lock."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic, time
from typing import Any
from weakref import WeakValueDictionary

from .._worker.gauges import Gauge
from .._worker.leases import Lease
from .._worker.protocol import Answer, Kind, Report, Taken
from . import _result_calls
from ._calls import Job
from ._result_calls import Write

# A start is recorded by the next call, which under load comes sooner than this.
_MARK_WITHIN = 0.05
# A quick task's states are skipped.
_FIRST_STATE = 0.01
_STATE_INTERVAL = 0.1
LOCK_NOT_AVAILABLE = "55P03"
INTERRUPTED = (
    "WorkerLostError: the worker was lost while it ran this task, which may have done some or all of its work."
    " It was not run again, because it does not have acks_late"
)
REVOKED = "celery.exceptions.TaskRevokedError: the task was revoked, or has expired"
_STOPPED = "WorkerLostError: the task was stopped while it ran, and has only one attempt"

_by_receipt: WeakValueDictionary[str, TaskLease] = WeakValueDictionary()


def receipt_of(request: Any) -> str:
    return (getattr(request, "properties", None) or {}).get("delivery_tag", "")


def lease_of(receipt: str) -> TaskLease | None:
    """Takes the delivery tag of a task's request."""
    return _by_receipt.get(receipt)


class TaskLease(Lease):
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
    # The server knows that it must not start again.
    is_marked = False
    headers_if_dead: str | None = None
    # Those that the running task stores in queen's result backend.
    states: Gauge[Write] | None = None
    # Its outcome is not to be reported yet.
    is_withheld = False
    # Called in the loop's thread when the job is cancelled, lost or overdue, and when it may be free to start.
    on_loss: Callable[[], None] | None = None
    on_answer: Callable[[], None] | None = None
    on_settle: Callable[[], object] | None = None
    # Frees the job's share of the prefetch count.
    on_release: Callable[[], None] | None = None

    def __init__(self, taken: Taken) -> None:
        super().__init__(taken)
        self.job = Job.of(taken)
        # They commit with the outcome.
        self.results: list[Write] = []
        _by_receipt[self.job.receipt] = self
        # Where threads compete, dict.setdefault lets the first one decide.
        self._first: dict[str, Report] = {}

    @property
    def outcome(self) -> Report | None:
        return self._first.get("outcome")

    @property
    def is_open(self) -> bool:
        return not self.is_lost and not self._first

    @property
    def has_expired(self) -> bool:
        return monotonic() >= self.expires_at

    @property
    def is_fresh(self) -> bool:
        """Even a lease that the server has cut lasts for three heartbeats."""
        return monotonic() < max(self.extended_at, self.received_at) + 3 * self.heartbeat_interval

    def start_unasked(self) -> None:
        """Only a Celery worker asks before it starts a job."""
        self.is_released = True
        if self.must_ask:
            self.ask()

    def note_start(self, at: float) -> None:
        self.started_at = at
        if self.at_most_once:
            if not self.is_marked:
                self.loop.hurry(_MARK_WITHIN)
            self.release()

    def set_state(self, write: Write) -> None:
        self.states = self.states or Gauge(self.loop.hurry, _FIRST_STATE, _STATE_INTERVAL)
        self.states.set(write)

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
        self.add_run_time(fields)
        if self._first.setdefault("outcome", fields) is fields:
            self.loop.finish(self)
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

    def heartbeat(self) -> Report:
        report = super().heartbeat()
        if self.at_most_once and (self.is_released or "start" in report) and "started" not in report:
            report["once"] = True
            if self.started_at is not None and not self.is_marked:
                report["start"] = "now"
        if "start" in report:
            self.add_run_time(report)
        if self.states and (write := self.states.offer()):
            report["results"] = _result_calls.to_json([write])
        return report

    def note_extension(self, report: Report, answer: Answer, sent_at: float) -> None:
        super().note_extension(report, answer, sent_at)
        self.is_overdue, self.is_marked = False, "once" in report
        if self.states and "results" in report and answer.get("sqlstate") != LOCK_NOT_AVAILABLE:
            self.states.note_stored()

    def verdict(self) -> Report | None:
        if not (outcome := self.outcome) or self.is_withheld:
            return None
        report = verdict_on(self.job, outcome)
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
