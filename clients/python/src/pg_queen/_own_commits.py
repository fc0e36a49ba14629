"""What a handler has committed by itself. A failover can lose that and keep the lease, so the server checks."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TypeAlias

# SQL with its parameters.
Fragment: TypeAlias = tuple[str, list[str | None]]


@dataclass(eq=False, slots=True)
class OwnCommits:
    """Of one lease. Whether the transactions have in fact committed is for the server to find out."""

    server_run: str | None = None
    """Version 1.3 gives none, and cannot check."""
    is_completed: bool = False
    acked: int | None = None
    steps: set[tuple[str, int | None]] = field(default_factory=set)

    def to_json(self) -> str | None:
        if not (self.server_run and (self.is_completed or self.steps or self.acked is not None)):
            return None
        steps = [{"step": name, "failure": failure} for name, failure in self.steps.copy()]
        return json.dumps(
            {"server_run": self.server_run, "completed": self.is_completed, "acked": self.acked, "steps": steps}
        )

    def checked(self, job_id: str | None, lease: str) -> Fragment:
        """The lease for a call that builds on these commits. If one is lost, the call finds the lease lost."""
        if (self.steps or self.acked is not None) and (text := self.to_json()):
            return "queen.check_lease(%s::text::uuid, %s::text::uuid, %s::text::jsonb)", [job_id, lease, text]
        return "%s::text::uuid", [lease]

    @contextmanager
    def saving(self, step: str, failure: int | None = None) -> Iterator[None]:
        """A step that is saved with a checked lease vouches for the earlier ones, which keeps the list short."""
        earlier = self.steps - {(step, failure)}
        yield
        self.steps.add((step, failure))
        self.steps -= earlier
