"""The lease of a delivery that goes to an App's handler."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic

from .._app import Handler
from .._own_commits import OwnCommits
from .._steps import RunStep, Steps, Test
from .._threads import LazyEvent
from .leases import Lease, Outcome
from .protocol import Answer, Report, Taken

# A heartbeat that completes a partition's messages is applied at once, so not each call may carry one.
_OFFSET_INTERVAL = 1.0


class HandlerLease(Lease):
    run_step: RunStep | None = None
    test: Test | None = None
    is_stopping: Callable[[], bool]
    thread = 0
    """The id of the thread that calls its handler."""
    watch_by: Callable[[float], None] | None = None
    steps: Steps | None = None
    """Most jobs have none, so open_steps makes them on demand."""

    size = 1
    done = 0
    """How many messages of a log are done. The outcome is that of the next one."""
    singly_until = 0
    """The messages before this index are not batched, to find one that fails."""
    outcome: Outcome | None = None
    """As the handler has left it. It is reported when its task ends."""
    final_report: Report | None = None
    is_concluded = False
    is_started = False
    was_cancelled = False
    """The server has given that as the reason for the loss."""
    has_run_out = False
    """No heartbeat came in time. The server may still honour it, if nobody else has taken the message."""
    _recorded = 0
    _recorded_at = 0.0

    def __init__(self, handler: Handler, taken: Taken, node: int | None = None) -> None:
        super().__init__(taken)
        self.handler, self.node = handler, node
        self.subject: object = taken.get("id") or (handler, taken["partition"])
        """Equal for leases that must not run beside each other."""
        if "ids" in taken:
            self.size = len(taken["ids"])
        self.commits = OwnCommits(taken.get("server_run"))
        self.cancelled = LazyEvent()

    @property
    def offset(self) -> int:
        return self.taken["offset"] + min(self.done, self.size - 1)

    @property
    def is_ended(self) -> bool:
        """If so, it is no surprise that the lease is gone. A later heartbeat that succeeds proves a rollback."""
        is_suspended = self.steps and (self.steps.waits_in_progress or self.steps.end)
        return self.commits.ended_at > self.extended_at or bool(is_suspended)

    def open_steps(self) -> Steps:
        handler, taken = self.handler, self.taken
        new = Steps(
            self.run_step, taken["id"], taken["lease"], handler.queue, self.node, handler.codec, self.cancelled,
            self.commits, "has_steps" in taken, "is_needed" in taken, handler.batch_size is not None,
        )
        new.test, new.is_stopping, new.watch_by = self.test, self.is_stopping, self.watch_by
        new.is_last, new.has_one_attempt = "is_last" in taken, "is_last" in taken and taken["attempt"] == 1
        new.branches.thread = self.thread
        steps: Steps = vars(self).setdefault("steps", new)  # two threads of a handler may come here at once
        return steps

    def renew(self, sent_at: float, lease_ms: int) -> None:
        """The last tenth of what is left is the handler's time to stop. The call may have slept before its take."""
        now = monotonic()
        self.expires_at = now + (sent_at + lease_ms / 1000 - now) * 0.9

    def report(self, outcome: Outcome) -> Report:
        kind, text, delay, _, _ = outcome
        report = self.new_report(kind)
        if kind != "complete" and "ids" in self.taken:
            report["offset"] = self.offset
        if committed := self.commits.to_json():  # after the offset, which a running handler may advance
            report["committed"] = committed
        if text is not None:
            report["result" if kind == "complete" else "error"] = text
        if delay is not None:
            report["delay"] = round(float(delay), 6)
        self.add_run_time(report)
        return report

    def verdict(self) -> Report | None:
        return self.final_report

    def heartbeat(self) -> Report:
        report = super().heartbeat()
        if self.done and self.offset > self.taken["offset"] + self._recorded:
            if monotonic() > max(self._recorded_at, self.cleared_at) + min(_OFFSET_INTERVAL, self.heartbeat_interval):
                report["offset"] = self.offset
                if committed := self.commits.to_json():
                    report["committed"] = committed
        return report

    def note_extension(self, report: Report, answer: Answer, sent_at: float) -> None:
        super().note_extension(report, answer, sent_at)
        if "offset" in report:
            self._recorded, self._recorded_at = report["offset"] - self.taken["offset"], sent_at

    def __str__(self) -> str:
        if self.handler.group is None:
            return f"job {self.taken['id']} of queue {self.handler.queue!r}"
        return f"offset {self.offset} in partition {self.taken['partition']!r} of queue {self.handler.queue!r}"
