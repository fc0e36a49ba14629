"""How a step's result or error is stored, so that a replay gets what the first run has got."""

from __future__ import annotations

import asyncio
import inspect
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from itertools import islice
from typing import Any
from uuid import UUID

from ._encoding import to_json
from .errors import EncodeError, describe, storable

_TAG = "$queen"
_LONGEST_FIELD = 10_000
_MOST_ERRORS = 300

# How each type is written and read. A datetime is also a date, so it comes first.
_TYPES: dict[type, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    datetime: (datetime.isoformat, datetime.fromisoformat),
    date: (date.isoformat, date.fromisoformat),
    time: (time.isoformat, time.fromisoformat),
    timedelta: (lambda it: [it.days, it.seconds, it.microseconds], lambda parts: timedelta(*parts)),
    Decimal: (str, Decimal),
    UUID: (str, UUID),
}
# It refuses a Decimal, which might come back as a float.
_encode_plain = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
_READERS = {kind.__name__: read for kind, (_, read) in _TYPES.items()}


def pack(step: str, value: object) -> str:
    """JSON stays as it is. Tags count only in a wrapper that names its step, which no result of 1.3 resembles."""
    try:
        if f'"{_TAG}"' not in (text := to_json(value, _encode_plain)):
            return text
    except EncodeError:
        pass
    try:
        return to_json({_TAG: "typed", "step": step, "value": _tagged(value)})
    except RecursionError:
        raise EncodeError("the value contains itself") from None


def unpack(step: str, stored: Any) -> Any:
    is_typed = isinstance(stored, dict) and stored.get(_TAG) == "typed" and stored.get("step") == step
    return _untagged(stored["value"]) if is_typed else stored


def _tagged(value: object, errors: list[Any] | None = None) -> object:
    """errors is given for the contents of an error. It collects those that they refer to."""
    if errors is not None:
        if isinstance(value, BaseException):
            if not any(it is value for it in errors):
                errors.append(value)
            return {_TAG: "error", "value": [it is value for it in errors].index(True)}
        if isinstance(value, bytes):
            return {_TAG: "bytes", "value": value.hex()}
        if isinstance(value, dict):
            return {_TAG: "pairs", "value": _tagged([list(it) for it in value.items()], errors)}
        if isinstance(value, tuple):
            return {_TAG: "tuple", "value": _tagged(list(value), errors)}
    if isinstance(value, (list, tuple)):
        return [_tagged(it, errors) for it in value]
    if isinstance(value, dict):
        items = {key: _tagged(it) for key, it in value.items()}
        return {_TAG: "dict", "value": items} if _TAG in items else items
    for kind, (write, _) in _TYPES.items():
        if isinstance(value, kind):
            return {_TAG: kind.__name__, "value": write(value)}
    return value


def _untagged(value: Any, readers: Mapping[str, Callable[[Any], object]] = _READERS) -> Any:
    if isinstance(value, list):
        return [_untagged(it, readers) for it in value]
    if not isinstance(value, dict):
        return value
    if value.get(_TAG, "dict") != "dict":
        return readers[value[_TAG]](_untagged(value["value"], readers))
    return {key: _untagged(it, readers) for key, it in (value["value"] if _TAG in value else value).items()}


def pack_error(error: BaseException, seconds: float) -> str:
    """The errors that it refers to, such as its cause, are saved with it, and named by their places in the list."""
    errors = [error if isinstance(error, Exception) else asyncio.TimeoutError("the step was cancelled")]
    first, *others = [_saved(it, errors) for it in islice(errors, _MOST_ERRORS)]
    return to_json(first | {"others": others} | ({} if errors[0] is error else {"cancelled_after": seconds}))


def _saved(error: BaseException, errors: list[Any]) -> dict[str, Any]:
    slots = [name for name, _ in inspect.getmembers(type(error), inspect.ismemberdescriptor) if name[:2] != "__"]
    given = {name: getattr(error, name) for name in [*slots, "args", "__cause__"] if hasattr(error, name)} | vars(error)
    message, fields = "", {}
    with suppress(Exception):  # there, the drivers put what the server has said
        given.update(error.__reduce__()[2])  # type: ignore[arg-type]
    with suppress(Exception):
        message = storable(str(error)[:_LONGEST_FIELD])
    for name, value in given.items():
        with suppress(EncodeError, RecursionError):
            if len(to_json(tagged := _tagged(value, errors))) <= _LONGEST_FIELD:
                fields[name] = tagged
    return {
        "error": describe(error).partition("\n")[0],
        "message": message,
        "classes": [_path(kind) for kind in type(error).__mro__ if issubclass(kind, Exception)],
        "fields": {"args": [message]} | fields,
    }


def unpack_error(saved: dict[str, Any]) -> Exception:
    """Imports nothing and calls no __init__. A class that this process lacks gives way to its nearest base."""
    known = {_path(kind): kind for kind in _subclasses(Exception)}
    all_saved = dict(enumerate([saved, *saved.get("others", ())]))
    errors: dict[int, Exception] = {}

    def error_at(place: int) -> Exception:
        if place in errors:
            return errors[place]
        saved = all_saved.get(place, {})
        message = saved.get("message", saved.get("error", ""))
        for kind in (known[path] for path in saved.get("classes", ()) if path in known):
            with suppress(Exception):
                error = restore(place, kind, saved["fields"])
                with suppress(Exception):
                    if str(error) == message:
                        return error
                # Its text is made of something that was not saved.
                body = {"__str__": lambda _: message, "__module__": kind.__module__, "__qualname__": kind.__qualname__}
                return restore(place, type(kind.__name__, (kind,), body | {"_queen_is_copy": True}), saved["fields"])
        return Exception(message)

    def restore(place: int, kind: type[Exception], stored: dict[str, Any]) -> Exception:
        base: Any = kind
        while not inspect.isbuiltin(vars(base).get("__new__")):  # one in Python may want arguments
            base = base.__base__
        of_group = [stored["message"], stored["exceptions"]] if base.__name__ == "BaseExceptionGroup" else []
        error = errors[place] = base.__new__(kind, *_untagged(of_group, readers))
        fields = {name: _untagged(it, readers) for name, it in stored.items()}
        if type(error).__module__.startswith("psycopg2"):  # its pgcode is read-only
            error.__setstate__(fields)
        for name, value in fields.items():
            with suppress(AttributeError, TypeError):
                if getattr(error, name, error) is not value:  # an OSError would show a filename that is set to None
                    object.__setattr__(error, name, value)
        return errors[place]

    readers: dict[str, Any] = {**_READERS, "error": error_at, "bytes": bytes.fromhex, "pairs": dict, "tuple": tuple}
    return error_at(0)


def _path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _subclasses(kind: type[Exception]) -> Iterator[type[Exception]]:
    """Unlike a search by name, this also finds a class that a function defines."""
    if "_queen_is_copy" not in vars(kind):
        yield kind
        for subclass in type.__subclasses__(kind):
            yield from _subclasses(subclass)
