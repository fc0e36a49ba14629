"""How a step's result is stored, so that a replay gets what the first run has got."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._encoding import to_json
from .errors import EncodeError

TAG = "$queen"

# How each type is written and read. A datetime is also a date, so it comes first.
TYPES: dict[type, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    datetime: (datetime.isoformat, datetime.fromisoformat),
    date: (date.isoformat, date.fromisoformat),
    time: (time.isoformat, time.fromisoformat),
    timedelta: (lambda it: [it.days, it.seconds, it.microseconds], lambda parts: timedelta(*parts)),
    Decimal: (str, Decimal),
    UUID: (str, UUID),
}
# It refuses a Decimal, which might come back as a float.
_encode_plain = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
READERS = {kind.__name__: read for kind, (_, read) in TYPES.items()}


def pack(step: str, value: object) -> str:
    """JSON stays as it is. Tags count only in a wrapper that names its step, which no result of 1.3 resembles."""
    try:
        if f'"{TAG}"' not in (text := to_json(value, _encode_plain)):
            return text
    except EncodeError:
        pass
    try:
        return to_json({TAG: "typed", "step": step, "value": tagged(value)})
    except RecursionError:
        raise EncodeError("the value contains itself") from None


def unpack(step: str, stored: Any) -> Any:
    is_typed = isinstance(stored, dict) and stored.get(TAG) == "typed" and stored.get("step") == step
    return untagged(stored["value"]) if is_typed else stored


def tagged(value: object) -> object:
    if isinstance(value, (list, tuple)):
        return [tagged(it) for it in value]
    if isinstance(value, dict):
        items = {key: tagged(it) for key, it in value.items()}
        return {TAG: "dict", "value": items} if TAG in items else items
    for kind, (write, _) in TYPES.items():
        if isinstance(value, kind):
            return {TAG: kind.__name__, "value": write(value)}
    return value


def untagged(value: Any, readers: Mapping[str, Callable[[Any], object]] = READERS) -> Any:
    if isinstance(value, list):
        return [untagged(it, readers) for it in value]
    if not isinstance(value, dict):
        return value
    if value.get(TAG, "dict") != "dict":
        return readers[value[TAG]](untagged(value["value"], readers))
    return {key: untagged(it, readers) for key, it in (value["value"] if TAG in value else value).items()}
