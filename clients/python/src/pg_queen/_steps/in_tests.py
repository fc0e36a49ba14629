"""What a test helper adds to the steps of a job."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from .._drivers import Connection, nesting
from .failures import Point


class Mishaps(Protocol):
    """What a test wants to happen when a job comes to a new step or an unfinished wait."""

    cancel_at: str | None

    def cancels(self, job_id: str, point: Point) -> bool: ...

    def times_out(self, job_id: str, point: Point, is_wait: bool) -> bool: ...


class Test(NamedTuple):
    """The transaction of a test helper, which does not count as the handler's."""

    transaction_id: int
    nesting: tuple[object, object]
    mishaps: Mishaps

    def is_nested(self, conn: Connection) -> bool:
        """Has the handler opened a block of its own on the test's connection?"""
        identity, depth = nesting(conn)
        return identity == self.nesting[0] and depth != self.nesting[1]
