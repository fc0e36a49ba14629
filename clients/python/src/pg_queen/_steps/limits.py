"""A step's own attempts and time limit."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from .._encoding import Duration, seconds
from .._using import called
from .branches import PAUSE

_MOST_ATTEMPTS = 32_767


class Limits(NamedTuple):
    max_attempts: int | None
    seconds: float | None


def to_limits(max_attempts: int | None, time_limit: Duration | None) -> Limits:
    if max_attempts is not None and (type(max_attempts) is not int or not 1 <= max_attempts <= _MOST_ATTEMPTS):
        raise ValueError(f"max_attempts must be an integer from 1 to {_MOST_ATTEMPTS}, not {max_attempts!r}")
    limit = None if time_limit is None else seconds(time_limit)
    if limit is not None and (limit <= 0 or limit is True):
        raise ValueError(f"time_limit must be a positive duration, not {time_limit!r}")
    return Limits(max_attempts, limit)


def overrun(step: str, limit: float | None) -> str:
    """Only a test can time out a step that has no limit."""
    return f'step "{step}" took longer than ' + (f"{limit:g} s" if limit else "its time limit")


async def within(step: str, limit: float, work: Callable[..., Any], *args: object) -> Any:
    """Cancels the work at its limit. A TimeoutError of the work itself stays as it is."""
    began = time.monotonic()
    try:
        return await asyncio.wait_for(called(partial(work, *args), True), limit)
    except asyncio.TimeoutError:
        if time.monotonic() - began < limit - PAUSE:  # a loop's timer may fire a little early
            raise
        raise asyncio.TimeoutError(overrun(step, limit)) from None
