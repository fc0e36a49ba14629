"""How a step's result or error is stored, so that a replay gets what the first run has got."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._encoding import to_json
from .errors import EncodeError, describe, storable

_TAG = "$queen"
_LONGEST_FIELD = 10_000

# How each type is written and read. A datetime is also a date, so it comes first.
_TYPES: dict[type, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    datetime: (datetime.isoformat, datetime.fromisoformat),
    date: (date.isoformat, date.fromisoformat),
    time: (time.isoformat, time.fromisoformat),
    timedelta: (lambda it: [it.days, it.seconds, it.microseconds], lambda parts: timedelta(*parts)),
    Decimal: (str, Decimal),
    UUID: (str, UUID),
}
_READERS = {kind.__name__: read for kind, (_, read) in _TYPES.items()}


def pack(step: str, value: object) -> str:
    """JSON stays as it is. Tags count only in a wrapper that names its step, which no result of 1.3 resembles."""
    with suppress(EncodeError):
        if f'"{_TAG}"' not in (text := to_json(value)):
            return text
    try:
        return to_json({_TAG: "typed", "step": step, "value": _tagged(value)})
    except RecursionError:
        raise EncodeError("the value contains itself") from None


def unpack(step: str, stored: Any) -> Any:
    is_typed = isinstance(stored, dict) and stored.get(_TAG) == "typed" and stored.get("step") == step
    return _untagged(stored["value"]) if is_typed else stored


def _tagged(value: object) -> object:
    if isinstance(value, (list, tuple)):
        return [_tagged(it) for it in value]
    if isinstance(value, dict):
        items = {key: _tagged(it) for key, it in value.items()}
        return {_TAG: "dict", "value": items} if _TAG in items else items
    for kind, (write, _) in _TYPES.items():
        if isinstance(value, kind):
            return {_TAG: kind.__name__, "value": write(value)}
    return value


def _untagged(value: Any) -> Any:
    if isinstance(value, list):
        return [_untagged(it) for it in value]
    if not isinstance(value, dict):
        return value
    if value.get(_TAG, "dict") != "dict":
        return _READERS[value[_TAG]](value["value"])
    return {key: _untagged(it) for key, it in (value["value"] if _TAG in value else value).items()}


def pack_error(error: Exception) -> str:
    message = ""
    with suppress(Exception):
        message = storable(str(error)[:_LONGEST_FIELD])
    saved = {
        "error": describe(error).partition("\n")[0],
        "message": message,
        "classes": [_path(kind) for kind in type(error).__mro__ if issubclass(kind, Exception)],
        "args": _tagged(error.args if _is_plain(error.args) else [message]),
        "fields": _tagged({name: it for name, it in vars(error).items() if _is_plain(it)}),
    }
    return to_json(saved)


def unpack_error(saved: dict[str, Any]) -> Exception:
    """Imports nothing and calls no __init__. A class that this process lacks gives way to its nearest base."""
    known = {_path(kind): kind for kind in _subclasses(Exception)}
    args, message = _untagged(saved.get("args", [])), saved.get("message", saved.get("error", ""))
    for kind in (known[path] for path in saved.get("classes", ()) if path in known):
        with suppress(Exception):
            error = _restored(kind, args, saved)
            with suppress(Exception):
                if str(error) == message:
                    return error
            # Its text is made of something that was not saved.
            members = {"__str__": lambda _: message, "__module__": kind.__module__, "__qualname__": kind.__qualname__}
            return _restored(type(kind.__name__, (kind,), members | {"_queen_is_copy": True}), args, saved)
    return Exception(message)


def _restored(kind: type[Exception], args: list[Any], saved: dict[str, Any]) -> Exception:
    error = kind.__new__(kind, *args)
    error.args = tuple(args)
    vars(error).update(_untagged(saved["fields"]))
    return error


def _is_plain(value: object) -> bool:
    with suppress(EncodeError):
        return len(pack("", value)) <= _LONGEST_FIELD
    return False


def _path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _subclasses(kind: type[Exception]) -> Iterator[type[Exception]]:
    """Unlike a search by name, this also finds a class that a function defines."""
    if "_queen_is_copy" not in vars(kind):
        yield kind
        for subclass in type.__subclasses__(kind):
            yield from _subclasses(subclass)
