"""The errors that a handler has got from its steps, and the way that earlier runs took after them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from .._verdicts import Cancelled, Postpone, Retry
from .branches import Site

# The name of a step or wait, and its round.
Point: TypeAlias = tuple[str, int]


class Failure(NamedTuple):
    step: str
    number: int
    error: BaseException
    site: Site
    seconds: float = 0


@dataclass(eq=False, slots=True)
class Failures:
    """Of one run."""

    by_error: dict[int, list[Failure]] = field(default_factory=dict)
    """All of them, by the id of their error. That of an inner step may also be the outer one's."""
    unsaved: tuple[Failure, ...] = ()
    called: set[Point] = field(default_factory=set)
    expected: dict[Point, Failure] = field(default_factory=dict)
    """What earlier runs went on to after a failure, and this one has not called yet."""
    _counts: dict[str, int] = field(default_factory=dict)

    def next_number(self, step: str) -> int:
        return self._counts.get(step, 0) + 1

    def add_unsaved(self, failure: Failure) -> None:
        self._add(failure)
        self.unsaved += (failure,)

    def add_saved(self, failure: Failure, then: Iterable[dict[str, Any]] = ()) -> None:
        self._add(failure)
        for point in [(it["step"], it["round"]) for it in then]:
            if point not in self.called:
                self.expected.setdefault(point, failure)

    def note_call(self, point: Point) -> None:
        self.called.add(point)
        self.expected.pop(point, None)

    def saved_cause(self, error: BaseException) -> Failure | None:
        """Returns a saved failure that has led to the error."""
        # A replayed error lacks the attributes that could not be saved.
        causes = self._causes(error, error.__context__ if isinstance(error, AttributeError) else None)
        return next((it for it in causes if it not in self.unsaved), None)

    def is_final(self, error: BaseException) -> bool:
        """Does the error come from a step's last attempt? A verdict of the handler's own does not."""
        is_verdict = isinstance(error, (Postpone, Retry))
        causes = self.by_error.get(id(error), []) if is_verdict else self._causes(error, error.__context__)
        return any(it.site.is_last and it in self.unsaved for it in causes)

    def _causes(self, *errors: BaseException | None) -> list[Failure]:
        pending, seen = list(errors), {}
        for cause in pending:
            if cause is not None and id(cause) not in seen and not isinstance(cause, Cancelled):
                seen[id(cause)] = self.by_error.get(id(cause), [])
                pending += cause.__cause__, *members(cause)
        return [it for failures in seen.values() for it in failures]

    def other_way(self, point: Point | None) -> str | None:
        """Says why the run must not go on to this point, or without one, to its end."""
        for earlier, failure in self.expected.copy().items():
            now = f'"{label(point)}"' if point else "its end"
            return (
                f'after the failure of step "{failure.step}", an earlier run went on to "{label(earlier)}", but this'
                f" one to {now}\nBranch only on what a saved error keeps, put conditions that steps change inside"
                " steps, and guard new or removed steps with had_passed. Then retry the job."
            )
        return None

    def _add(self, failure: Failure) -> None:
        self._counts[failure.step] = failure.number
        self.by_error.setdefault(id(failure.error), []).append(failure)


def label(point: Point) -> str:
    return point[0] if point[1] == 1 else f"{point[0]}#{point[1]}"


def members(error: BaseException | None) -> tuple[BaseException, ...]:
    found = getattr(error, "exceptions", None)  # of a TaskGroup
    return tuple(it for it in found if isinstance(it, BaseException)) if isinstance(found, tuple) else ()
