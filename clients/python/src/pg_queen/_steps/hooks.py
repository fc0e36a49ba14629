"""What frameworks and test helpers add to the steps of a job."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeAlias

from .._drivers import Connection, nesting
from .._using import Transaction
from .branches import current
from .failures import Point

if TYPE_CHECKING:
    from .steps import Steps

Work: TypeAlias = Callable[..., Any]


class Framework:
    """What an integration adds to the steps of its jobs."""

    own_transaction = "use job.transaction(name, function, using=...), which opens one for the step"

    def perform(
        self, steps: Steps, name: str, work: Work, own: Transaction | None, is_atomic: bool, is_async: bool
    ) -> Awaitable[Any]:
        return steps.perform(name, work, own, is_async, current(is_async))

    def check_children(self, jobs: list[object]) -> None:
        pass

    def read_result(self, stored: Any) -> Any:
        return stored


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
