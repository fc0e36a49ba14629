"""Python's values as the texts that queen's functions take. What the server would refuse is refused here."""

from __future__ import annotations

import inspect
import math
import re
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta
from enum import Enum
from typing import Any, TypeAlias, overload

from ._json import encoder
from .errors import EncodeError

Duration: TypeAlias = float | timedelta
Headers: TypeAlias = Mapping[str, Any]

TYPE_HEADER = "queen_type"

_encode = encoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))

# After an even number of backslashes, "u0000" is ordinary text.
_NUL = re.compile(r"(?<!\\)(?:\\\\)*\\u0000")
_NO_NAME = re.compile("[\\x00-\\x1f\\x7f\\ud800-\\udfff]")


def to_json(value: object, encode: Callable[[object], str] = _encode) -> str:
    try:
        text = encode(value)
        if not text.isascii():
            text.encode()
    except UnicodeEncodeError:
        problem = "a string has a lone surrogate"
    except (TypeError, ValueError, RecursionError) as error:
        problem = str(error)
    else:
        if "\\u0000" not in text or not _NUL.search(text):
            return text
        problem = "a string has a NUL character, which PostgreSQL's JSON cannot hold"
    raise EncodeError(
        f"cannot encode the value as JSON: {problem}. Convert it to dicts, lists, strings, finite numbers, "
        "booleans and None, or send the message as bytes"
    )


def to_content(message: object) -> tuple[str | None, bytes | None]:
    """Returns a message as JSON or as bytes; the other one is None."""
    if isinstance(message, (bytes, bytearray, memoryview)):
        return None, bytes(message)
    return to_json(message), None


def text_array(elements: Iterable[str | None]) -> str:
    quoted = ("NULL" if it is None else '"' + it.replace("\\", "\\\\").replace('"', '\\"') + '"' for it in elements)
    return "{" + ",".join(quoted) + "}"


def to_headers(headers: Headers | None) -> str | None:
    return to_json(dict(headers)) if headers else None


def with_type(headers: Headers | None, name: str | None) -> Headers | None:
    return headers if name is None else {**(headers or {}), TYPE_HEADER: to_name(name)}


def type_in(headers: Headers) -> str | None:
    name = headers.get(TYPE_HEADER)
    return name if isinstance(name, str) else None


def seconds(duration: Duration) -> float:
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(value, (int, float)):
        raise TypeError(f"a duration is a number of seconds or a timedelta, not {duration!r}")
    if not math.isfinite(value):
        raise ValueError(f"a duration must be finite, not {duration!r}")
    return value


def interval(duration: Duration | None) -> str | None:
    return None if duration is None else f"{seconds(duration):.6f} seconds"


def timestamp(time: datetime | None) -> str | None:
    if time is None:
        return None
    if not isinstance(time, datetime):
        raise TypeError(f"expected a datetime, not {time!r}")
    if time.utcoffset() is None:
        raise ValueError(f"{time!r} has no time zone: pass an aware datetime, such as datetime.now(timezone.utc)")
    return time.isoformat()


@overload
def to_name(value: str) -> str:
    ...


@overload
def to_name(value: object) -> str | None:
    ...


def to_name(value: object) -> str | None:
    """A queue, key or partition. Numbers, UUIDs and enums are welcome, because those are what applications go by."""
    if value is None:
        return None
    if type(value) is not str and (inspect.isroutine(value) or inspect.iscoroutine(value)):
        raise TypeError(f"{value!r} is no valid name or key: pass its result")
    text = str(value.value if isinstance(value, Enum) else value)
    if _NO_NAME.search(text) or not 1 <= len(text.encode()) <= 255:
        raise ValueError(f"{text[:300]!r} is no valid name or key: it needs 1 to 255 bytes and no control characters")
    return text


def to_choice(value: object, *choices: str) -> str:
    if value not in choices:
        raise ValueError(f"expected one of {', '.join(map(repr, choices))}, not {value!r}")
    return choices[choices.index(value)]


def to_options(options: Mapping[str, object]) -> str:
    return to_json({name: seconds(value) if isinstance(value, timedelta) else value for name, value in options.items()})
