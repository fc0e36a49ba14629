"""What a test helper adds to the steps of a job."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from .._drivers import Connection, nesting


@dataclass(eq=False)
class Mishaps:
    """The options cancel_at and time_out, and the ids of the jobs on which they have acted."""

    cancel_at: str | None
    time_out: str | None
    cancelled: set[str] = field(default_factory=set)
    timed_out: set[str] = field(default_factory=set)


class Test(NamedTuple):
    """The transaction of a test helper, which does not count as the handler's."""

    transaction_id: int
    nesting: tuple[object, object]
    mishaps: Mishaps

    def is_nested(self, conn: Connection) -> bool:
        """Has the handler opened a block of its own on the test's connection?"""
        identity, depth = nesting(conn)
        return identity == self.nesting[0] and depth != self.nesting[1]
