"""What takes up one of the worker's slots: a job, a batch of jobs, or the lease of a partition."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic

from .._app import Handler
from ..errors import storable
from .leases import INTERRUPTED, RUN_OUT, UNSTARTED, Lease, Outcome


@dataclass(eq=False, slots=True)
class Task:
    handler: Handler
    leases: list[Lease]
    cancel: Callable[[], object] | None = None
    """Cancels the coroutine of an async handler."""
    deadline: float = math.inf
    """When the time limit of the handler's latest call ends."""
    interrupted_at: float = math.inf
    thread: int = 0
    """The id of the thread of a plain handler."""

    @property
    def time_limit(self) -> float:
        return self.handler.timeout or self.leases[0].taken.get("time_limit_ms", math.inf) / 1000

    @property
    def is_interrupted(self) -> bool:
        return self.interrupted_at != math.inf

    def interrupt(self, leases: list[Lease]) -> None:
        """A batch goes on for as long as one of its jobs does."""
        for lease in leases:
            lease.cancelled.set()
        if not self.is_interrupted and all(lease.cancelled.is_set() or lease.outcome for lease in self.leases):
            self.interrupted_at = monotonic()
            if cancel := self.cancel:
                cancel()

    def cut_short(self, lease: Lease, stack: str = "") -> Outcome:
        """The outcome after an interruption. What the handler may have caused costs an attempt, or it would recur."""
        if not lease.is_started:
            return UNSTARTED
        if min(self.interrupted_at, monotonic()) < self.deadline:
            return RUN_OUT if lease.has_run_out else INTERRUPTED
        text = f"TimeoutError: the handler took longer than {self.time_limit:g} s\n{stack}"
        return Outcome("retry", storable(text.rstrip()))
