"""JSON in both directions, without changing a number."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable
from decimal import Decimal
from typing import Any

# The json module cannot write a number of our own. So a Decimal is written as a string between these, which no
# message can guess, and then loses its quotes.
_MARK = f"~{secrets.token_hex(16)}~"


def exact_number(text: str) -> float | Decimal:
    """Reads a number with a fraction or an exponent: as a float, unless that would print as another value."""
    if len(text) <= 16 and "e" not in text and "E" not in text:  # a float holds any 15 digits
        return float(text)
    printed = repr(value := float(text))
    return value if printed == text or Decimal(printed) == Decimal(text) else Decimal(text)


from_json: Callable[[str], Any] = json.JSONDecoder(parse_float=exact_number).decode


def _marked(value: object) -> str:
    if not isinstance(value, Decimal):
        raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
    if not value.is_finite() or value.adjusted() >= 131072 or int(value.as_tuple().exponent) < -16383:
        raise ValueError("a Decimal is outside the range of PostgreSQL's numbers")
    return f"{_MARK}{value}{_MARK}"


def encoder(**options: Any) -> Callable[[object], str]:
    """Returns a function like json.dumps with these options, which also writes a Decimal, as a number."""
    encode = json.JSONEncoder(default=_marked, **options).encode

    def encode_exactly(value: object) -> str:
        text = encode(value)
        return text.replace(f'"{_MARK}', "").replace(f'{_MARK}"', "") if _MARK in text else text

    return encode_exactly
