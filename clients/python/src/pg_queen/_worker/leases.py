"""What a worker holds on one server, and what it still has to report there."""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import islice, repeat
from time import monotonic
from typing import Any, NamedTuple

from .._app import Handler
from .._own_commits import OwnCommits
from .._steps import RunStep, Steps, Test
from .._verdicts import Retry
from ..errors import Lost
from .gauges import Gauge, Rounds
from .protocol import OUTCOME_PATIENCE, Answer, Kind, Report, Taken

_LOCKED_INTERVAL = 0.25

# The characters of results and errors in one call. More could take longer than its deadline, each time.
_LARGEST_CALL = 8 << 20

# In one call, so that they do not hold up takes, starts and the heartbeats of running handlers.
_MOST_PARKED_HEARTBEATS = 500


class Outcome(NamedTuple):
    kind: Kind
    text: str | None = None
    """The result as JSON, or the reason."""
    delay: float | None = None
    exception: BaseException | None = None
    is_reported: bool = False
    """Error trackers get the exception by another record of the log."""


COMPLETED = Outcome("complete")
UNSTARTED = Outcome("requeue")
INTERRUPTED = Outcome("interrupt", "its worker stopped while it was running")
WAITING = Outcome("requeue", "it is waiting")
STOPPED = Outcome("requeue", "its worker stopped between two steps")
# If the server accepts this report, the job was still held, and the step's connection could not see it.
STEP_LOST = Outcome("retry", "a step could not be saved: the job was lost, or the step's connection cannot see it")
RUN_OUT = Outcome("retry", "timed out: the lease could not be extended in time", delay=0)


class Content(NamedTuple):
    """A message as the server sent it. It is decoded where its handler runs, so that a failure stays its own."""

    id: str
    idempotency_key: str | None
    message: str | None
    payload: str | None
    headers: str | None


def _contents(taken: Taken) -> list[Content]:
    get: Callable[[str], Any] = taken.get
    if "id" in taken:
        return [Content(taken["id"], get("idempotency_key"), get("message"), get("payload"), get("headers"))]
    arrays = get("idempotency_keys"), get("messages"), get("payloads"), get("headers")
    return list(map(Content, taken["ids"], *(array or repeat(None) for array in arrays)))


@dataclass(eq=False, slots=True)
class Lease:
    """The delivery of one job, or of consecutive messages of a partition."""

    handler: Handler
    taken: Taken
    node: int | None = None
    contents: list[Content] = field(init=False)
    subject: object = field(init=False)
    """Equal for leases that must not run beside each other."""
    commits: OwnCommits = field(init=False)

    run_step: RunStep | None = None
    test: Test | None = None
    steps: Steps | None = None
    gauge: Gauge | None = None

    done: int = 0
    """How many messages of a log are done. The outcome is that of the next one."""
    singly_until: int = 0
    """The messages before this index are not batched, to find one that fails."""
    outcome: Outcome | None = None
    cancelled: threading.Event = field(default_factory=threading.Event)
    is_waiting: bool = False
    is_promised: bool = False
    """The server may have been told that it is waiting, so it must not start until that is taken back."""
    is_started: bool = False
    is_lost: bool = False
    was_cancelled: bool = False
    """The server has given that as the reason for the loss."""
    has_run_out: bool = False
    """No heartbeat came in time. The server may still honour it, if nobody else has taken the message."""
    is_touched: bool = False
    """The handler's own transaction has completed some of it, and may still hold its lock."""
    ended_at: float = -math.inf
    """When that transaction completed all of it. Infinite while its statement runs."""
    extended_at: float = -math.inf
    """When the latest heartbeat that succeeded was sent."""
    held_since: float = -math.inf
    held_until: float = math.inf

    def __post_init__(self) -> None:
        self.contents = _contents(self.taken)
        self.subject = self.taken.get("id") or (self.handler, self.taken["partition"])
        self.commits = OwnCommits(self.taken.get("server_run"))

    @property
    def heartbeat_interval(self) -> float:
        return min(self.taken["heartbeat_ms"], self.taken["lease_ms"] / 3) / 1000

    @property
    def due_at(self) -> float:
        return self.held_since + self.heartbeat_interval

    @property
    def is_fragile(self) -> bool:
        """Another handler's crash could make it a dead letter, or have it run alone."""
        return "is_last" in self.taken or "after_crash" in self.taken

    @property
    def offset(self) -> int:
        return self.taken["offset"] + min(self.done, len(self.contents) - 1)

    def hold(self, since: float) -> None:
        """The lease runs from some moment after since. Its last tenth is the handler's time to stop."""
        self.held_since, self.held_until = since, since + self.taken["lease_ms"] / 1000 * 0.9

    @property
    def is_ended(self) -> bool:
        """If so, it is no surprise that the lease is gone. A later heartbeat that succeeds proves a rollback."""
        is_suspended = self.steps and (self.steps.waits_in_progress or self.steps.end)
        return self.ended_at > self.extended_at or bool(is_suspended)

    @contextmanager
    def touching(self) -> Iterator[None]:
        self.is_touched = True
        yield

    @contextmanager
    def ending(self) -> Iterator[None]:
        self.is_touched, self.ended_at = True, math.inf
        try:
            yield
        finally:
            self.ended_at = monotonic()

    def report(self, outcome: Outcome) -> Report:
        # The server reads a completion faster if its fields are in this order.
        report: Report = {"id": self.taken["id"]} if self.handler.group is None else {}
        report.update(lease=self.taken["lease"], outcome=outcome.kind)
        if self.handler.group is not None and outcome.kind != "complete":
            report["offset"] = self.offset
        if committed := self.commits.to_json():  # after the offset, which a running handler may advance
            report["committed"] = committed
        if outcome.text is not None:
            report["result" if outcome.kind == "complete" else "error"] = outcome.text
        if outcome.delay is not None:
            report["delay"] = round(float(outcome.delay), 6)
        if self.gauge:
            self.gauge.add_to(report)
        return report

    def __str__(self) -> str:
        if self.handler.group is None:
            return f"job {self.taken['id']} of queue {self.handler.queue!r}"
        return f"offset {self.offset} in partition {self.taken['partition']!r} of queue {self.handler.queue!r}"


class Leases:
    """Only the loop's thread uses it. Nothing is forgotten until the server has answered."""

    def __init__(
        self, log: logging.Logger, on_ended: Callable[[Lease], None], on_lost: Callable[[], None], rounds: Rounds
    ) -> None:
        self.rounds = rounds
        self._log = log
        self._on_ended = on_ended
        self._on_lost = on_lost
        self._held: set[Lease] = set()
        self._parked: dict[Lease, None] = {}  # prefetched; those with the oldest heartbeat first
        self._exposed: set[Lease] = set()  # parked and fragile, and the server does not know yet that they wait
        self._urgent: set[Lease] = set()  # they need a heartbeat before they can start
        self._progressed: set[Lease] = set()
        self._ended: dict[Lease, Report] = {}
        self._locked: dict[Lease, Report] = {}
        self._sent: dict[Lease, Report] = {}
        self._in_wait: dict[Lease, Report] = {}
        self._repeated: set[Lease] = set()  # their reports may have been recorded without an answer
        self._sent_at = self._unlock_at = 0.0
        self._heartbeat_at = self._parked_heartbeat_at = math.inf
        self._doubted_at = -math.inf

    def __len__(self) -> int:
        return len(self._held) + len(self._parked) + len(self._ended) + len(self._locked) + len(self._in_wait)

    @property
    def has_outcomes(self) -> bool:
        return bool(self._ended)

    def due_at(self, outcomes_at: float) -> float:
        """When there is something to report, if outcomes can wait until outcomes_at."""
        if self._urgent or self._exposed or self._progressed:
            return 0
        return min(
            outcomes_at if self._ended else math.inf,
            self._heartbeat_at if self._held else math.inf,
            self._parked_heartbeat_at if self._parked else math.inf,
            self._unlock_at if self._locked else math.inf,
            self.rounds.due_at,
        )

    def add(self, leases: Sequence[Lease], asked_at: float) -> None:
        """A wait does not say when it took them, so they count from the start of the call."""
        if not self._held:
            self._heartbeat_at = math.inf
        self._held.update(leases)
        for lease in leases:
            lease.hold(asked_at)
        due_at = asked_at + min((lease.heartbeat_interval for lease in leases), default=math.inf)
        self._heartbeat_at = min(self._heartbeat_at, max(due_at, monotonic() + OUTCOME_PATIENCE))

    def park(self, lease: Lease) -> None:
        self._held.remove(lease)
        self._parked[lease] = None
        lease.is_waiting = True
        self._plan_heartbeat(lease)
        if lease.is_fragile:
            self._exposed.add(lease)

    def unpark(self, lease: Lease) -> None:
        del self._parked[lease]
        self._exposed.discard(lease)
        self._held.add(lease)
        self._heartbeat_at = min(self._heartbeat_at, max(lease.due_at, monotonic() + OUTCOME_PATIENCE))

    def is_sure(self, lease: Lease) -> bool:
        """Can it start without a heartbeat? Otherwise the server may have given it, or its key, to another worker."""
        is_fresh = monotonic() < lease.held_since + lease.taken["lease_ms"] / 1000 * 2 / 3
        return is_fresh and not lease.is_promised and lease.held_since >= self._doubted_at

    def clear_to_start(self, lease: Lease) -> bool:
        """Returns false if the server has to be asked first."""
        lease.is_waiting = False
        if lease.is_lost or self.is_sure(lease):
            return not self._exposed
        self._urgent.add(lease)
        return False

    def collect_progress(self, now: float) -> None:
        if self.rounds.due_at <= now:
            self._progressed.update(self.rounds.make(self._held, now))

    def extend_now(self) -> None:
        self._heartbeat_at = 0

    def doubt(self) -> None:
        """A connection has failed, so the server may have cut all leases."""
        self._doubted_at = monotonic()
        self._heartbeat_at = self._parked_heartbeat_at = 0

    def end(self, lease: Lease, outcome: Outcome) -> None:
        """The first outcome counts."""
        if lease not in self._held and lease not in self._parked:
            return
        self._parked.pop(lease, None)
        for leases in self._held, self._exposed, self._urgent, self._progressed:
            leases.discard(lease)
        if outcome is WAITING:
            self._log.debug("%s is waiting", lease)
            return
        self._ended[lease] = lease.report(outcome)
        self._on_ended(lease)
        if outcome.kind in ("fail", "retry") and outcome is not STEP_LOST:
            self._log_failure(lease, outcome)
        else:
            self._log.debug("%s has ended: %s", lease, outcome.kind)

    def _log_failure(self, lease: Lease, outcome: Outcome) -> None:
        """Error trackers make an event of each record with the level ERROR, and group them by its exception."""
        attempt, error, text = lease.taken["attempt"], outcome.exception, outcome.text or ""
        is_final = outcome.kind == "fail" or ("is_last" in lease.taken and not lease.done)
        is_routine = isinstance(error, Lost) or (not is_final and (isinstance(error, Retry) or outcome is RUN_OUT))
        when = "for good" if outcome.kind == "fail" else f"in attempt {attempt}"
        if is_routine or outcome.is_reported:
            self._log.warning("%s has failed %s: %s", lease, when, text)
        else:
            summary = text if error is None else text.partition("\n")[0]
            extra = {"queen_queue": lease.handler.queue, "queen_attempt": attempt, "queen_is_final": is_final}
            self._log.error("%s has failed %s: %s", lease, when, summary, exc_info=error, extra=extra)

    def lose_all(self) -> None:
        for lease in (*self._held, *self._parked):
            lease.is_lost = True
        self._on_lost()

    def reports(self) -> list[Report]:
        """Returns those for the next call."""
        self._repeated.update(lease for lease, report in self._sent.items() if report["outcome"] != "extend")
        self._sent_at = monotonic()
        self._sent, extended = self._outcomes(), self._urgent | self._exposed | self._progressed
        self._progressed.clear()
        if self._heartbeat_at <= self._sent_at:
            # Those that could wait go along, so that all come to share one call.
            self._heartbeat_at = math.inf
            extended |= self._held
        if self._parked_heartbeat_at <= self._sent_at:
            extended.update(islice(self._due_of_parked(), _MOST_PARKED_HEARTBEATS))
        for lease in extended:
            if not lease.is_lost:
                self._sent[lease] = report = lease.report(Outcome("extend"))
                if lease.is_waiting:
                    report["started"], lease.is_promised = False, True
        return list(self._sent.values())

    def _outcomes(self) -> dict[Lease, Report]:
        outcomes, size = {}, 0
        if self._locked and self._unlock_at <= monotonic():
            self._ended, self._locked = self._ended | self._locked, {}
        for lease, report in self._ended.items():
            outcomes[lease] = report
            if (size := size + len(report.get("result") or report.get("error", ""))) > _LARGEST_CALL:
                break
        return outcomes

    def _due_of_parked(self) -> Iterator[Lease]:
        """Those that are halfway go along. Younger ones may well start without any heartbeat."""
        next_at = math.inf
        for lease in self._parked:
            if lease.held_since < max(self._doubted_at, self._sent_at - lease.heartbeat_interval / 2):
                lease.is_waiting = lease not in self._urgent
                yield lease
            else:
                next_at = min(next_at, lease.due_at)
        self._parked_heartbeat_at = next_at  # only if the call had room for all

    def reports_for_wait(self) -> list[Report]:
        """Returns only outcomes, whose answers can wait. No other call may be in progress."""
        self._in_wait = {lease: self._ended.pop(lease) for lease in self._outcomes()}
        return list(self._in_wait.values())

    def hear_of_wait(self, answers: Sequence[Answer]) -> None:
        sent, self._in_wait = self._in_wait, {}
        self._ended.update(sent)
        self._hear(sent, answers)

    def repeat_wait(self) -> None:
        """The wait has failed, most likely after it has recorded its reports."""
        sent, self._in_wait = self._in_wait, {}
        self._ended.update(sent)
        self._repeated.update(sent)
        for lease in sent:
            lease.held_until = math.inf  # however late the answer "lost" comes, it is no news

    def hear(self, answers: Sequence[Answer]) -> None:
        sent, self._sent = self._sent, {}
        self._hear(sent, answers)

    def _hear(self, sent: dict[Lease, Report], answers: Sequence[Answer]) -> None:
        for (lease, report), answer in zip(sent.items(), answers, strict=True):
            if "error" in answer and answer["status"] != "locked":
                self._log.error("the server has refused a report on %s: %s", lease, answer["error"])
            if report["outcome"] == "extend":
                self._hear_of_heartbeat(lease, report, answer)
            else:
                self._hear_of_outcome(lease, self._ended.pop(lease), answer)

    def _hear_of_heartbeat(self, lease: Lease, report: Report, answer: Answer) -> None:
        # One that is locked is given back, or it would keep a slot from the others.
        can_go_back = lease in self._urgent or lease in self._parked
        self._urgent.discard(lease)
        self._exposed.discard(lease)
        if answer["status"] == "held":
            lease.taken["lease_ms"] = answer["lease_ms"]
            lease.extended_at, lease.is_promised = self._sent_at, "started" in report
            if lease.gauge:
                lease.gauge.note_held()
            self._hold(lease)
        elif answer["status"] != "locked" or can_go_back:
            lease.is_lost, lease.was_cancelled = True, answer["status"] == "cancelled"
            self._on_lost()
        elif lease.is_touched:
            self._hold(lease)  # nobody can take what the handler's own transaction has locked
        else:
            self._heartbeat_at = min(self._heartbeat_at, monotonic() + _LOCKED_INTERVAL)

    def _hear_of_outcome(self, lease: Lease, report: Report, answer: Answer) -> None:
        if answer["status"] == "locked":
            if not self._locked:
                self._unlock_at = monotonic() + _LOCKED_INTERVAL
            self._locked[lease] = report
            return
        if answer["status"] == "lost" and not (lease.is_lost or lease.is_ended or "error" in answer):
            # If the lease has time left, it was the first report that ended it.
            if lease not in self._repeated or monotonic() > lease.held_until:
                self._log.warning("%s was no longer this worker's when it ended, and may run again", lease)
        elif answer["status"] in ("retrying", "dead") and lease.outcome is STEP_LOST:
            self._log_failure(lease, STEP_LOST)
        elif answer["status"] == "dead" and report["outcome"] == "interrupt":
            self._log.error("%s was stopped in its only attempt, and is a dead letter", lease)
        self._repeated.discard(lease)

    def _hold(self, lease: Lease) -> None:
        lease.hold(self._sent_at)
        if lease in self._parked:
            self._parked[lease] = self._parked.pop(lease)
        self._plan_heartbeat(lease)

    def _plan_heartbeat(self, lease: Lease) -> None:
        if lease in self._parked:
            self._parked_heartbeat_at = min(self._parked_heartbeat_at, lease.due_at)
        else:
            self._heartbeat_at = min(self._heartbeat_at, lease.due_at)
