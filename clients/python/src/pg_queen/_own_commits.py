"""What a handler has committed by itself. A failover can lose that and keep the lease, so the server checks."""

from __future__ import annotations

import json
import math
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TypeAlias

# SQL with its parameters.
Fragment: TypeAlias = tuple[str, list[str | None]]
# The names of steps, each with the number of its failure if it is one.
StepSet: TypeAlias = set[tuple[str, int | None]]


@dataclass(eq=False, slots=True)
class OwnCommits:
    """Of one lease. Whether the transactions have in fact committed is for the server to find out."""

    server_run: str | None = None
    """None for a job or message that a test has made up."""
    is_completed: bool = False
    acked: int | None = None
    unconfirmed: int | None = None
    """The highest offset that the handler's current call has acknowledged in a transaction that it ends itself."""
    is_touched: bool = False
    """The handler's own transaction has completed some of it, and may still hold its lock."""
    ended_at: float = -math.inf
    """When that transaction completed all of it. Infinite while its statement runs."""
    steps: StepSet = field(default_factory=set)
    _acks: set[int] = field(default_factory=set)
    _before: dict[str, StepSet] = field(default_factory=dict)

    def to_json(self) -> str | None:
        if not (self.server_run and (self.is_completed or self.steps or self.acked is not None)):
            return None
        if not self.steps and self.acked is None:
            return _completion_in(self.server_run)
        return self._dump(self.steps.copy(), self.acked, self.is_completed)

    def checked(self, job_id: str | None, lease: str, step: str | None = None, acked: int | None = None) -> Fragment:
        """The lease for a call that builds on these commits. If one is lost, the call finds the lease lost."""
        if self.server_run and ((steps := self.before(step)) or acked is not None):
            text = self._dump(steps, acked, False)
            return "queen.check_lease(%s::text::uuid, %s::text::uuid, %s::text::jsonb)", [job_id, lease, text]
        return "%s::text::uuid", [lease]

    def acking(self, lease: str, offset: int) -> Fragment:
        """Notes an ack, and returns the lease for it. One that is tried again does not build on its first try."""
        earlier = self.acked
        if earlier is not None and earlier >= offset:
            earlier = max((it for it in self._acks if it < offset), default=None)
        self._acks.add(offset)
        self.acked = max(self.acked or 0, offset)
        return self.checked(None, lease, acked=earlier)

    def before(self, step: str | None) -> StepSet:
        """What a step builds on. One that is tried again builds on the same as at first."""
        return (self._before[step] if step in self._before else self.steps).copy()

    def note(self, step: str, earlier: StepSet, is_saved: bool, failure: int | None = None) -> None:
        """A step that is saved with a checked lease vouches for the earlier ones, which keeps the list short."""
        self._before[step] = earlier
        self.steps.add((step, failure))
        if is_saved:
            self.steps -= earlier - {(step, failure)}

    def forget(self, step: str) -> None:
        """The step's commit has failed, so it is not missed, and vouches for nothing."""
        self.steps |= self._before.pop(step, set())
        self.steps.discard((step, None))

    def _dump(self, steps: StepSet, acked: int | None, is_completed: bool) -> str:
        listed = [{"step": name, "failure": failure} for name, failure in steps]
        account = {"server_run": self.server_run, "completed": is_completed, "acked": acked, "steps": listed}
        return json.dumps(account, ensure_ascii=False)  # in SQL_ASCII, jsonb refuses the escapes


@lru_cache
def _completion_in(server_run: str) -> str:
    return json.dumps({"server_run": server_run, "completed": True})
