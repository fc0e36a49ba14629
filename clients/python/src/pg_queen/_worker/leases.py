"""A delivery that a worker holds, and the outcomes that it can have."""

from __future__ import annotations

import math
from time import monotonic
from typing import Any, Literal, NamedTuple, Protocol

from .._progress import Reading
from ..errors import storable
from .gauges import Gauge
from .protocol import Answer, Kind, Report, Taken, encode

_FIRST_PROGRESS = 0.1
_PROGRESS_INTERVAL = 1.0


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


class Holder(Protocol):
    """What a lease needs of its loop."""

    error: Exception | None

    def hurry(self, seconds: float) -> None: ...

    def finish(self, lease: Any) -> None: ...

    def forget(self, lease: Any) -> None: ...


class Lease:
    """One job, or consecutive messages of a partition, until the server has the outcome.

    There is no lock. may_start and promise each set their own flag before they read the other's, so only one succeeds.
    """

    loop: Holder
    expires_at = math.inf
    extended_at = -math.inf
    """When the latest heartbeat that the server has applied was sent."""
    started_at: float | None = None
    asks: Literal["now", "alone"] | None = None
    """Its heartbeats ask for the start, until the server allows that."""
    must_ask = False
    """The server may take it for unstarted, or have given it to another worker."""
    is_released = False
    """may_start has agreed."""
    is_repeated = False
    """Its outcome went with a call that has failed, most likely after recording it."""
    is_lost = False
    gauge: Gauge[Reading] | None = None

    def __init__(self, taken: Taken) -> None:
        self.taken = taken
        self.received_at = self.cleared_at = monotonic()
        if "alone_ms" in taken:
            self.asks, self.must_ask = "alone", True

    @property
    def heartbeat_interval(self) -> float:
        return self.taken["heartbeat_ms"] / 1000

    @property
    def is_fragile(self) -> bool:
        """Another handler's crash could make it a dead letter, or have it run alone."""
        return "is_last" in self.taken or "after_crash" in self.taken

    @property
    def needs_permission(self) -> bool:
        now = monotonic()
        return self.must_ask or now >= self.expires_at or now >= self.cleared_at + self.heartbeat_interval

    def renew(self, sent_at: float, lease_ms: int) -> None:
        self.expires_at = sent_at + lease_ms / 1000

    def may_start(self) -> bool:
        """If the server must hear of the start first, asks it and returns false; Loop.start follows."""
        self.is_released = True
        if self.needs_permission:
            self.is_released = False
            self.ask()
        return self.is_released

    def ask(self) -> None:
        if not self.asks:
            self.asks = "now"
            self.loop.hurry(0)

    def promise(self) -> bool:
        """Returns whether it is sure to ask before it starts."""
        self.must_ask = True
        return not self.is_released

    def set_progress(self, reading: Reading) -> None:
        self.gauge = self.gauge or Gauge(self.loop.hurry, _FIRST_PROGRESS, _PROGRESS_INTERVAL)
        self.gauge.set(reading)

    def new_report(self, outcome: Kind) -> Report:
        if "id" in self.taken:
            return {"id": self.taken["id"], "lease": self.taken["lease"], "outcome": outcome}
        return {"lease": self.taken["lease"], "outcome": outcome}

    def add_run_time(self, report: Report) -> None:
        if self.started_at is not None:
            report["ran_us"] = round((monotonic() - self.started_at) * 1e6)

    def verdict(self) -> Report | None:
        """Returns the report of its outcome, once there is one."""
        raise NotImplementedError

    def heartbeat(self) -> Report:
        report = self.new_report("extend")
        if self.asks:
            report["start"] = self.asks
        elif not self.is_released:
            if (self.must_ask or monotonic() > self.cleared_at + self.heartbeat_interval / 2) and self.promise():
                report["started"] = False
        elif self.gauge and (reading := self.gauge.offer()):
            done, total, text = reading
            fields = {"done": done, "total": total, "text": text and storable(text)}
            report["progress"] = encode({name: value for name, value in fields.items() if value is not None})
            self.add_run_time(report)
        return report

    def note_extension(self, report: Report, answer: Answer, sent_at: float) -> None:
        self.extended_at = sent_at
        self.renew(sent_at, answer["lease_ms"])
        if "start" in answer:
            self.cleared_at = monotonic()
            self.must_ask, self.asks = False, None
        if self.gauge and "progress" in report:
            self.gauge.note_stored()
