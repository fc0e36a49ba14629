"""A step's own attempts and time limit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from .._encoding import Duration, seconds
from .._using import called

_MOST_ATTEMPTS = 2**31 - 1


class Limits(NamedTuple):
    max_attempts: int | None = None
    seconds: float | None = None


_NONE = Limits()


def to_limits(max_attempts: int | None, time_limit: Duration | None) -> Limits:
    if max_attempts is None and time_limit is None:
        return _NONE
    if max_attempts is not None and (type(max_attempts) is not int or not 1 <= max_attempts <= _MOST_ATTEMPTS):
        raise ValueError(f"max_attempts must be a positive integer, not {max_attempts!r}")
    limit = None if time_limit is None else seconds(time_limit)
    if limit is not None and (limit <= 0 or limit is True):
        raise ValueError(f"time_limit must be a positive duration, not {time_limit!r}")
    return Limits(max_attempts, limit)


def overrun(step: str, limit: float | None) -> str:
    """Only a test can time out a step that has no limit."""
    return f'step "{step}" took longer than ' + (f"{limit:g} s" if limit else "its time limit")


async def within(step: str, limit: float, work: Callable[..., Any], *args: object) -> Any:
    """Cancels the work at its limit. A TimeoutError of the work itself stays as it is."""
    was_cancelled = False

    async def watched() -> Any:
        nonlocal was_cancelled
        try:
            return await called(partial(work, *args), True)
        except asyncio.CancelledError:
            was_cancelled = True
            raise

    try:
        return await asyncio.wait_for(watched(), limit)
    except asyncio.TimeoutError:
        if was_cancelled:
            raise asyncio.TimeoutError(overrun(step, limit)) from None
        raise
