"""Notices when a job that a handler sends is dropped as a duplicate of the handler's own job."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TypeVar
from uuid import UUID

T = TypeVar("T")

# The ids of the jobs that the current handler has, and for each whether a send has returned it.
own_jobs: ContextVar[dict[str, bool] | None] = ContextVar("pg_queen_own_jobs", default=None)


def note_sent(result: T) -> T:
    if own := own_jobs.get():
        for value in result if isinstance(result, list) else [result]:
            if isinstance(value, UUID) and str(value) in own:
                own[str(value)] = True
    return result
