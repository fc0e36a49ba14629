"""How far a job is: what its handler says, and what its sender reads."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timezone
from decimal import Decimal
from numbers import Real
from typing import Any, TypeAlias

PROGRESS_HEADER = "queen_progress"
LONGEST_TEXT = 200

Reading: TypeAlias = tuple[float | None, float | None, str | None]


@dataclass(frozen=True, slots=True)
class Progress:
    """What a job's handler has last reported, and when the server has stored that."""

    done: float | None
    total: float | None
    text: str | None
    at: datetime


def _amount(name: str, value: Any) -> float | None:
    if value is None:
        return None
    # Asking an abstract class takes longer than all the rest.
    if type(value) not in (int, float) and (isinstance(value, bool) or not isinstance(value, (Real, Decimal))):
        raise TypeError(f"{name} must be a number, not {type(value).__name__}")
    number = value if type(value) is int else float(value)
    if not 0 <= number <= 1e18:
        raise ValueError(f"{name} must be between 0 and 1e18")
    return number


def to_reading(done: object, total: object, text: object) -> Reading:
    if text is not None and not isinstance(text, str):
        raise TypeError(f"text must be a string, not {type(text).__name__}")
    return _amount("done", done), _amount("total", total), text and text[:LONGEST_TEXT]


def progress_in(headers: Any) -> Progress | None:
    """A sender may have set the header to anything."""
    try:
        stored = headers[PROGRESS_HEADER]
        at = datetime.fromtimestamp(stored["at"] / 1000, timezone.utc)
        return Progress(*to_reading(stored.get("done"), stored.get("total"), stored.get("text")), at)
    except (KeyError, TypeError, ValueError, OverflowError, OSError):
        return None
