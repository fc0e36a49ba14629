"""Where a handler can meet the cancellation of its job, and what it must have done before the job ends."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from dataclasses import dataclass, field

from .._verdicts import Cancelled
from ..errors import Error
from .failures import Failures, members

# The steps of the jobs whose blocks the code is in.
BLOCKS: ContextVar[tuple[object, ...]] = ContextVar("pg_queen_cancellable", default=())


@dataclass(slots=True)
class Block:
    """A Job.cancellable(). contextlib.contextmanager would fail on an error that is a frozen dataclass."""

    owner: object

    def __enter__(self) -> None:
        BLOCKS.set((*BLOCKS.get(), self.owner))

    def __exit__(self, *_: object) -> None:
        BLOCKS.set(BLOCKS.get()[:-1])


@dataclass(eq=False, slots=True)
class Cleanup:
    """Begins when the handler gets Cancelled."""

    errors: set[BaseException] = field(default_factory=set)
    callers: set[object] = field(default_factory=set)
    """Those that have got one of these errors."""
    skipped: str | None = None
    """A step in a block that one of them has gone on to. It may be the cleanup, unless some follows outside."""
    unfinished: dict[str, tuple[BaseException, object]] = field(default_factory=dict)
    """The steps outside a block that have failed in a branch since, with their errors and callers."""

    def has_given_up(self, caller: object) -> bool:
        """No other branch can go on from the failure that has ended this one's cleanup."""
        return caller in self.callers and isinstance(caller, asyncio.Task) and caller.done() and not _has_caught(caller)

    def hidden_error(self, has_escaped: bool, failures: Failures) -> BaseException | None:
        """A handler that returns has seen the errors of its branches, except of those that were cancelled."""
        for name, (error, caller) in self.unfinished.copy().items():
            if (has_escaped or caller in self.callers) and not (failures.saved_cause(error) or _has_caught(caller)):
                return error if isinstance(error, Exception) else Error(f'step "{name}" of the cleanup was cut off')
        return None


def _has_caught(caller: object) -> bool:
    if not isinstance(caller, asyncio.Task) or not caller.done() or caller.cancelled():
        return False
    return caller.exception() is None or bool(cancellations(caller.exception()))


def cancellations(error: BaseException | None) -> list[BaseException]:
    """Returns those that the error consists of. Anything else in a group needs its retry, so then there are none."""
    if isinstance(error, Cancelled):
        return [error]
    parts = [cancellations(it) for it in members(error)]
    return [it for part in parts for it in part] if all(parts) else []
