"""The errors that a handler has got from its steps, and the way that earlier runs took after them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from .._verdicts import Cancelled
from .branches import Branch, Site

# The name of a step or wait, and its round.
Point: TypeAlias = tuple[str, int]


class Failure(NamedTuple):
    step: str
    number: int
    error: BaseException
    site: Site
    branch: Branch = None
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
        """Returns a saved failure that has led to the error. A cancellation is none."""
        # A replayed error lacks the attributes that could not be saved.
        pending, seen = [error, error.__context__ if isinstance(error, AttributeError) else None], set()
        for cause in pending:
            if isinstance(cause, BaseException) and id(cause) not in seen:
                seen.add(id(cause))
                pending += cause.__cause__, *_members(cause)
                for failure in () if isinstance(cause, Cancelled) else self.by_error.get(id(cause), ()):
                    if failure not in self.unsaved:
                        return failure
        return None

    def other_way(self, point: Point | None) -> str | None:
        """Says why the run must not go on to this point, or without one, to its end."""
        for earlier, failure in self.expected.copy().items():
            now = f'"{label(point)}"' if point else "its end"
            return (
                f'after the failure of step "{failure.step}", an earlier run went on to "{label(earlier)}", but this'
                f" one to {now}\nBranch only on what a saved error keeps, and guard new or removed steps with"
                " had_passed. Then retry the job."
            )
        return None

    def _add(self, failure: Failure) -> None:
        self._counts[failure.step] = failure.number
        self.by_error.setdefault(id(failure.error), []).append(failure)


def label(point: Point) -> str:
    return point[0] if point[1] == 1 else f"{point[0]}#{point[1]}"


def is_cancellation(error: BaseException | None, seen: frozenset[int] = frozenset()) -> bool:
    """A group must have nothing else, since the other errors need their retry."""
    if error is None or id(error) in seen:
        return False
    seen |= {id(error)}
    if members := _members(error):
        return all(is_cancellation(it, seen) for it in members)
    return isinstance(error, Cancelled) or is_cancellation(error.__cause__, seen)


def _members(error: BaseException) -> tuple[BaseException, ...]:
    members = getattr(error, "exceptions", None)  # of a TaskGroup
    return tuple(it for it in members if isinstance(it, BaseException)) if isinstance(members, tuple) else ()
