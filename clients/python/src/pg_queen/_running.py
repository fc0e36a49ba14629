"""Notices when a job that a handler sends is dropped as a duplicate of the handler's own job."""

from __future__ import annotations

from collections.abc import Sequence
from contextvars import ContextVar
from typing import Any, TypeVar
from uuid import UUID

T = TypeVar("T")

# Those of the current handler.
own_jobs: ContextVar[Sequence[Any]] = ContextVar("pg_queen_own_jobs", default=())


def note_sent(result: T) -> T:
    if own := own_jobs.get():
        ids = {str(value) for value in (result if isinstance(result, list) else [result]) if isinstance(value, UUID)}
        for job in own:
            job._was_sent |= job._id in ids
    return result
