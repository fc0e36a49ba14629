"""How a step's error is stored, so that a replay can branch on it as the first run did."""

from __future__ import annotations

import asyncio
import inspect
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum, Flag
from itertools import islice
from types import SimpleNamespace
from typing import Any, TypeVar
from uuid import UUID
from wsgiref.headers import Headers

from ._credentials import MASK, Withheld, are_messages, is_credential, is_url_with_credential, masked
from ._encoding import to_json
from ._values import READERS, TAG, TYPES, tagged, untagged
from .errors import EncodeError, describe, storable

T = TypeVar("T")

_LONGEST_FIELD = 10_000
_LONGEST_BODY = 2000
_MOST_ERRORS = 300
_MOST_HEADERS, _LONGEST_HEADER = 100, 200

_SCALARS = (type(None), str, int, float, Enum, Withheld, *TYPES)
_CONTAINERS = (BaseException, bytes, dict, list, tuple, set, frozenset)
# All that is read of a response or of a database's diagnostics. Anything else may be private, or need I/O.
_DETAILS = (
    "status", "status_code", "code", "reason", "reason_phrase", "ok", "is_success",
    "sqlstate", "constraint_name", "table_name", "column_name",
)
_BODIES = ("content", "body", "text", "data")
_CREDENTIALS = re.compile(r"auth|cookie|credential|passw|secret|token|session|signature|api.?key", re.I)


class SavedResponse(SimpleNamespace):
    """Stands for the response or the diagnostics of a replayed error."""

    def __bool__(self) -> bool:
        return bool(getattr(self, "ok", True))  # as in requests

    def json(self, **options: Any) -> Any:
        return json.loads(self.text, **options)


def _saved(error: BaseException, errors: list[BaseException]) -> dict[str, Any]:
    """errors collects those that it refers to, which are named by their places in the list."""
    slots = [name for name, _ in inspect.getmembers(type(error), inspect.ismemberdescriptor) if name[:2] != "__"]
    given, message = dict(_read(error, [*slots, "args", "__cause__"])) | vars(error), ""
    with suppress(Exception):  # there, the drivers put what the server has said
        given.update(error.__reduce__()[2])  # type: ignore[arg-type]
    with suppress(Exception):
        message = str(error)
    line = describe(error).partition("\n")[0]
    # Python also keeps the arguments of __init__ in args, and makes the message of them.
    secrets = {id(it): it for name, it in given.items() if is_credential(name) and type(it) is str and it}
    for secret in [it for it in error.args if id(it) in secrets] if secrets else ():
        given["args"] = tuple(Withheld() if id(it) in secrets else it for it in error.args)
        message, line = message.replace(secret, MASK), line.replace(secret, MASK)
    message = storable(masked(message[:_LONGEST_FIELD]))
    members = inspect.getmembers(type(error), lambda it: isinstance(it, property) or inspect.isgetsetdescriptor(it))
    getters = [it for it, _ in members if not (it[0] == "_" or it in given or it in _BODIES or _CREDENTIALS.search(it))]
    return {
        "error": masked(line),
        "message": message,
        "classes": [_path(kind) for kind in type(error).__mro__ if issubclass(kind, Exception)],
        "fields": {"args": [message]} | _fields(given.items(), errors),
        "getters": _fields(_read(error, getters)),
    }


def _fields(given: Iterable[tuple[str, object]], errors: list[BaseException] | None = None) -> dict[str, Any]:
    fields = {}
    for name, value in given:
        with suppress(Exception):
            if issubclass(type(value), _SCALARS if errors is None else (*_SCALARS, *_CONTAINERS)):
                if _length(value) > _LONGEST_FIELD:  # masking it would take long
                    continue
                if len(to_json(it := _tagged(value, errors or [], is_credential(name)))) <= _LONGEST_FIELD:
                    fields[name] = it
            elif name == "headers":
                fields[name] = _headers(value)
            elif _is_response(name, value):
                fields[name] = _response(value)
    return fields


def _length(value: Any) -> int:
    if issubclass(type(value), (dict, list, tuple, set, frozenset)):
        return sum(map(_length, value.items() if isinstance(value, dict) else value))
    return len(value) if issubclass(type(value), (str, bytes)) else 0


def _tagged(value: Any, errors: list[BaseException], is_secret: bool) -> object:
    """Of a credential, only the texts go, so that a replay still sees which keys there are."""
    if not issubclass(type(value), (*_SCALARS, *_CONTAINERS)):  # isinstance would wake a lazy object
        raise EncodeError("it is no data")
    if isinstance(value, BaseException):
        if not any(it is value for it in errors):
            errors.append(value)
        return _tag("error", [it is value for it in errors].index(True))
    if isinstance(value, Enum):
        plain = value.value if isinstance(value.value, (str, int, float)) else value.name
        return _tag("enum", [_path(type(value)), value.name, plain])
    if isinstance(value, Withheld) or (is_secret and isinstance(value, (str, bytes, UUID)) and value):
        return _tag("withheld", None)
    if isinstance(value, str):
        return _tag("withheld", None) if is_url_with_credential(value) else masked(value)
    if isinstance(value, bytes):
        return _tag("bytes", masked(value.decode("latin-1")).encode("latin-1").hex())
    if isinstance(value, dict):
        return _tag("pairs", _tagged([list(it) for it in value.items()], errors, is_secret))
    if isinstance(value, tuple) and (names := getattr(value, "_fields", None)):
        named = zip(names, value, strict=True)
        return _tag("tuple", [_tagged(it, errors, is_secret or is_credential(name)) for name, it in named])
    for kind in tuple, set, frozenset:
        if isinstance(value, kind):
            return _tag(kind.__name__, _tagged(list(value), errors, is_secret))
    is_secret = is_secret and not (isinstance(value, list) and are_messages(value))
    return [_item(it, errors, is_secret) for it in value] if isinstance(value, list) else tagged(value)


def _item(item: Any, errors: list[BaseException], is_secret: bool) -> object:
    """A pair may be a name and its value, as in a list of headers."""
    if type(item) not in (list, tuple) or len(item) != 2:
        return _tagged(item, errors, is_secret)
    pair = [_tagged(item[0], errors, False), _tagged(item[1], errors, is_secret or is_credential(item[0]))]
    return pair if type(item) is list else _tag("tuple", pair)


def _is_response(name: str, value: object) -> bool:
    is_named = name == "response" or _has(value, "headers")
    return _has(value, "status_code") or _has(value, "sqlstate") or (is_named and _has(value, "status"))


def _has(value: object, name: str) -> bool:
    return inspect.getattr_static(value, name, value) is not value


def _response(value: object) -> object:
    members = _fields(_read(value, [it for it in _DETAILS if _has(value, it)]))
    with suppress(Exception):
        members["headers"] = _headers(value.headers)  # type: ignore[attr-defined]
    for name, body in getattr(value, "__dict__", {}).items():  # a property would read a stream
        if name.lstrip("_") in _BODIES and type(body) in (str, bytes) and len(body) <= _LONGEST_BODY:
            text = body if isinstance(body, str) else body.decode(errors="replace")
            members |= _fields([("text", text), (name.lstrip("_"), body)], [])
    return _tag("response", members)


def _headers(headers: Any) -> object:
    pairs = [(str(name), str(it)) for name, it in islice(headers.items(), _MOST_HEADERS)]
    short = [(key, masked(it)) for key, it in pairs if len(key + it) <= _LONGEST_HEADER and (key + it).isprintable()]
    return _tag("headers", [it for it in short if not (_CREDENTIALS.search(it[0]) or is_credential(it[0]))])


def _tag(kind: str, value: object) -> dict[str, object]:
    return {TAG: kind, "value": value}


def _read(source: object, names: Iterable[str]) -> Iterator[tuple[str, object]]:
    for name in names:
        with suppress(Exception):
            yield name, getattr(source, name)


def pack_error(error: BaseException, seconds: float) -> str:
    """The errors that it refers to, such as its cause, are saved with it."""
    errors: list[Any] = [error if isinstance(error, Exception) else asyncio.TimeoutError("the step was cancelled")]
    first, *others = [_saved(it, errors) for it in islice(errors, _MOST_ERRORS)]
    return to_json(first | {"others": others} | ({} if errors[0] is error else {"cancelled_after": seconds}))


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
                # Its text or its getters may be made of something that was not saved.
                getters = saved.get("getters", {})
                now = json.loads(to_json(_fields(_read(error, getters))))
                body = {name: untagged(it, readers) for name, it in getters.items() if now.get(name, now) != it}
                with suppress(Exception):
                    if not body and str(error) == message:
                        return error
                body |= {"__str__": lambda _: message, "__module__": kind.__module__, "__qualname__": kind.__qualname__}
                return restore(place, type(kind.__name__, (kind,), body | {"_queen_is_copy": True}), saved["fields"])
        return Exception(message)

    def restore(place: int, kind: type[Exception], stored: dict[str, Any]) -> Exception:
        base: Any = kind
        while not inspect.isbuiltin(vars(base).get("__new__")):  # one in Python may want arguments
            base = base.__base__
        of_group = [stored["message"], stored["exceptions"]] if base.__name__ == "BaseExceptionGroup" else []
        error = errors[place] = base.__new__(kind, *untagged(of_group, readers))
        fields = {name: untagged(it, readers) for name, it in stored.items()}
        if type(error).__module__.startswith("psycopg2"):  # its pgcode is read-only
            error.__setstate__(fields)
        present = dict(_read(error, fields))
        for name, value in fields.items():
            with suppress(AttributeError, TypeError):
                if present.get(name, error) is not value:  # an OSError would show a filename that is set to None
                    object.__setattr__(error, name, value)
        return errors[place]

    readers: dict[str, Any] = {**READERS, **_CONTENTS, "error": error_at}
    return error_at(0)


def _enum_member(saved: list[Any]) -> object:
    """If this process lacks the member, its value stands for it."""
    path, name, value = saved
    for kind in reversed([it for it in _subclasses(Enum) if _path(it) == path]):
        with suppress(KeyError, ValueError):
            return kind(value) if issubclass(kind, Flag) else kind.__members__[name]
    return value


_CONTENTS = {
    "bytes": bytes.fromhex,
    "enum": _enum_member,
    "frozenset": frozenset,
    "headers": lambda pairs: Headers([(name, value) for name, value in pairs]),
    "pairs": dict,
    "response": lambda members: SavedResponse(**members),
    "set": set,
    "tuple": tuple,
    "withheld": lambda _: Withheld(),
}


def _path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _subclasses(kind: type[T]) -> Iterator[type[T]]:
    """Unlike a search by name, this also finds a class that a function defines."""
    if "_queen_is_copy" not in vars(kind):
        yield kind
        for subclass in type.__subclasses__(kind):
            yield from _subclasses(subclass)
