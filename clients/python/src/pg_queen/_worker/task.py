"""What takes up one of the worker's slots: a job, a batch of jobs, or the leases of one or more partitions."""

from __future__ import annotations

import math
import sys
import traceback
from collections.abc import Callable
from time import monotonic

from .._app import Handler
from ..errors import handler_stack, storable
from .handler_lease import HandlerLease
from .leases import INTERRUPTED, RUN_OUT, UNSTARTED, Outcome


class Task:
    cancel: Callable[[], object] | None = None
    """Cancels the coroutine of an async handler."""
    deadline: float = math.inf
    """When the time limit of the handler's latest call ends."""
    overrun: str | None = None
    """If a step's limit has become that deadline: the error's text."""
    interrupted_at: float = math.inf
    thread: int = 0
    """The id of the thread of a plain handler."""
    call_size: int = 1
    """The number of a log's messages in the handler's latest call."""

    def __init__(self, handler: Handler, leases: list[HandlerLease]) -> None:
        self.handler, self.leases = handler, leases
        self.time_limit = handler.timeout or leases[0].taken.get("time_limit_ms", math.inf) / 1000

    @property
    def is_interrupted(self) -> bool:
        return self.interrupted_at != math.inf

    @property
    def is_lost(self) -> bool:
        return all(lease.is_lost for lease in self.leases)

    @property
    def is_stuck(self) -> bool:
        """Its handler keeps catching Suspended. It can run no more steps, so its job need not wait for it."""
        return bool((steps := self.leases[0].steps) and steps.is_stuck)

    def watch_steps(self, now: float) -> float:
        """Makes a step's limit that has passed the deadline. Returns when the first limit of a step ends."""
        limits = [it for lease in self.leases if lease.steps for it in lease.steps.deadlines.copy().values()]
        deadline, text = min(limits, default=(math.inf, None))
        if deadline <= min(now, self.deadline) and not self.is_interrupted:
            self.deadline, self.overrun = deadline, text
        return deadline

    def stack(self) -> str:
        """Shows where a plain handler is stuck."""
        frame = sys._current_frames().get(self.thread)
        return handler_stack(traceback.extract_stack(frame)) if frame else ""

    def interrupt(self, leases: list[HandlerLease]) -> None:
        """A batch goes on for as long as one of its jobs does."""
        for lease in leases:
            lease.cancelled.set()
        if not self.is_interrupted and all(lease.cancelled.is_set() or lease.outcome for lease in self.leases):
            self.interrupted_at = monotonic()
            if cancel := self.cancel:
                cancel()

    def cut_short(self, lease: HandlerLease, stack: str = "") -> Outcome:
        """The outcome after an interruption. What the handler may have caused costs an attempt, or it would recur."""
        if not lease.is_started:
            return UNSTARTED
        if min(self.interrupted_at, monotonic()) < self.deadline:
            return RUN_OUT if lease.has_run_out else INTERRUPTED
        if self.handler.max_partitions > 1 and self.call_size > 1:  # the next delivery finds the slow message
            lease.singly_until = lease.size
            return UNSTARTED
        reason = self.overrun or f"the handler took longer than {self.time_limit:g} s"
        is_last = lease.steps and lease.steps.is_last  # the server may have dropped a step's limit for another's
        return Outcome("fail" if is_last else "retry", storable(f"TimeoutError: {reason}\n{stack}".rstrip()))


def batches_of(leases: list[HandlerLease]) -> list[Task]:
    """Divides the leases of one handler among as few tasks as its batches allow."""
    handler = leases[0].handler
    size = handler.leases_per_task
    if handler.group is not None and handler.batch_size:
        calls = math.ceil(sum(lease.size for lease in leases) / handler.batch_size)
        size = min(size, math.ceil(len(leases) / calls))
    return [Task(handler, leases[slice(start, start + size)]) for start in range(0, len(leases), size)]
