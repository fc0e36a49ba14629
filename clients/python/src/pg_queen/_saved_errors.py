"""How a step's error is stored, so that a replay can branch on it as the first run did."""

from __future__ import annotations

import asyncio
import dataclasses
import inspect
import io
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum, Flag
from itertools import islice
from types import ModuleType, SimpleNamespace
from typing import Any, TypeVar

from ._encoding import to_json
from ._values import READERS, TAG, tagged, untagged
from .errors import EncodeError, describe, storable

T = TypeVar("T")

_LONGEST_FIELD = 10_000
_MOST_ERRORS = 300
_MOST_OBJECTS = 20
_MOST_MEMBERS = 100

# No attribute or key of such a name is saved.
_CREDENTIALS = re.compile(r"(^|[-_])(request(_info|_headers)?|cookies?2?|authorization|api.?key)$", re.I)
# The objects that an error refers to are mostly those of a library, so more is left out of them.
_SENSITIVE = re.compile(
    r"auth(?!or(_|$))|cookie|credential|passw|secret|token|session|signature|proxy|dsn|query|cursor|pgresult"
    r"|(conn|connection|key|ur[il]|request(_info|_headers)?)$",
    re.I,
)


class SavedObject(SimpleNamespace):
    """Stands for an object that a replayed error refers to, such as a response."""

    __slots__ = ("_is_true",)
    _is_true: bool

    def __hash__(self) -> int:  # type: ignore[override]
        return 0  # the object may have been a key, or in a set

    def __bool__(self) -> bool:
        return getattr(self, "_is_true", True)

    def json(self, **options: Any) -> Any:
        return json.loads(self.text, **options)


class SavedMapping(dict[Any, Any]):
    """Stands for a mapping that is no dict. Most are headers, so the case of a key does not matter."""

    def __missing__(self, key: object) -> Any:
        for name, value in self.items():
            if str(name).lower() == str(key).lower():
                return value
        raise KeyError(key)

    def __contains__(self, key: object) -> bool:
        return self.get(key, self) is not self

    def get(self, key: object, default: Any = None) -> Any:
        with suppress(KeyError):
            return self[key]
        return default


class _Packer:
    """Collects the errors that a value refers to, and names them by their places in the list."""

    def __init__(self, error: BaseException) -> None:
        self.errors = [error]
        self._objects = 0

    def saved(self, error: BaseException) -> dict[str, Any]:
        members = inspect.getmembers(type(error), inspect.ismemberdescriptor)
        names = [*(name for name, _ in members if name[:2] != "__"), "args", "__cause__"]
        given, message = dict(_read(error, names)) | vars(error), ""
        with suppress(Exception):  # there, the drivers put what the server has said
            given.update(error.__reduce__()[2])  # type: ignore[arg-type]
        with suppress(Exception):
            message = storable(str(error)[:_LONGEST_FIELD])
        getters = [it for it in _getters(type(error)) if it not in given and not _SENSITIVE.search(it)]
        return {
            "error": describe(error).partition("\n")[0],
            "message": message,
            "classes": [_path(kind) for kind in type(error).__mro__ if issubclass(kind, Exception)],
            "fields": {"args": [message]} | self.fields(given.items()),
            "getters": self.fields(_read(error, getters)),
        }

    def fields(self, given: Iterable[tuple[str, object]]) -> dict[str, Any]:
        fields = {}
        for name, value in given:
            with suppress(Exception):
                if not _CREDENTIALS.search(name) and len(to_json(it := self._tagged(value, 0))) <= _LONGEST_FIELD:
                    fields[name] = it
        return fields

    def _tagged(self, value: Any, depth: int) -> object:
        """depth is the number of objects around the value. Raises if the value cannot be saved."""
        if isinstance(value, BaseException):
            if not any(it is value for it in self.errors):
                self.errors.append(value)
            return _tag("error", [it is value for it in self.errors].index(True))
        if isinstance(value, Enum):
            plain = value.value if isinstance(value.value, (str, int)) else value.name
            return _tag("enum", [_path(type(value)), value.name, plain])
        if isinstance(value, (str, bytes)) and len(value) > _LONGEST_FIELD:
            raise EncodeError("it is too long")
        if isinstance(value, bytes):
            return _tag("bytes", value.hex())
        if isinstance(value, dict) and not depth:
            pairs = [[key, it] for key, it in value.items() if not _CREDENTIALS.search(str(key))]
            return _tag("pairs", self._tagged(pairs, depth))
        if isinstance(value, Mapping) or hasattr(type(value), "get_all"):  # as have the headers of urllib
            return _tag("pairs" if type(value) is dict else "mapping", self._fitting(value.items(), depth + 1))
        # In an object, a named tuple may be a parsed URL, whose password would lose the name that keeps it out.
        if isinstance(value, (list, tuple, set, frozenset)) and not (depth and hasattr(value, "_fields")):
            items = [self._tagged(it, depth) for it in value]
            kind = next((it.__name__ for it in (tuple, set, frozenset) if isinstance(value, it)), None)
            return _tag(kind, items) if kind else items
        if (simple := tagged(value)) is not value and not isinstance(value, tuple):
            return simple
        return value if value is None or isinstance(value, (str, int, float)) else self._object(value, depth)

    def _object(self, value: Any, depth: int) -> object:
        """Further objects in it are saved only if they are plain data, so that nothing leads on to a client."""
        is_plain = dataclasses.is_dataclass(value) or isinstance(value, SimpleNamespace)
        is_active = callable(value) or isinstance(value, (ModuleType, io.IOBase))
        if is_active or (depth and not is_plain) or self._objects == _MOST_OBJECTS:
            raise EncodeError("it is no data")
        self._objects += 1
        names = {*getattr(value, "__dict__", ()), *_getters(type(value))}
        public = sorted(it for it in names if it[:1] != "_" and not _SENSITIVE.search(it))
        if not (members := self._fitting(_read(value, public), depth + 1)):
            raise EncodeError("it has no data")
        return _tag("object", [members, bool(value)])

    def _fitting(self, members: Iterable[tuple[object, object]], depth: int) -> list[Any]:
        """Leaves out what cannot be saved, and then the largest members, until the rest fits into a field."""
        sized = []
        for key, value in islice(members, _MOST_MEMBERS):
            with suppress(Exception):
                if not _SENSITIVE.search(str(key)):
                    sized.append((len(to_json(pair := self._tagged([key, value], depth))) + 1, pair))
        while sum(size for size, _ in sized) > _LONGEST_FIELD - 100:
            sized.remove(max(sized, key=lambda it: it[0]))
        return [pair for _, pair in sized]


def _tag(kind: str, value: object) -> dict[str, object]:
    return {TAG: kind, "value": value}


def _getters(kind: type) -> list[str]:
    """Other descriptors, such as an ORM's relations, may load what they return."""
    members = {name: it for base in reversed(kind.__mro__) for name, it in vars(base).items() if name[:1] != "_"}
    return [
        name
        for name, it in members.items()
        if isinstance(it, property) or inspect.isgetsetdescriptor(it) or inspect.ismemberdescriptor(it)
    ]


def _read(source: object, names: Iterable[str]) -> Iterator[tuple[str, object]]:
    for name in names:
        try:
            value = getattr(source, name)
        except Exception:
            continue
        yield name, value


def pack_error(error: BaseException, seconds: float) -> str:
    """The errors that it refers to, such as its cause, are saved with it."""
    is_cancelled = not isinstance(error, Exception)
    packer = _Packer(asyncio.TimeoutError("the step was cancelled") if is_cancelled else error)
    first, *others = [packer.saved(it) for it in islice(packer.errors, _MOST_ERRORS)]
    return to_json(first | {"others": others} | ({"cancelled_after": seconds} if is_cancelled else {}))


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
                now = json.loads(to_json(_Packer(error).fields(_read(error, getters))))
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


def _saved_object(saved: list[Any]) -> SavedObject:
    restored = SavedObject(**dict(saved[0]))
    restored._is_true = saved[1]  # a response of requests is false if it is an error
    return restored


_CONTENTS = {
    "bytes": bytes.fromhex,
    "enum": _enum_member,
    "frozenset": frozenset,
    "mapping": SavedMapping,
    "object": _saved_object,
    "pairs": dict,
    "set": set,
    "tuple": tuple,
}


def _path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _subclasses(kind: type[T]) -> Iterator[type[T]]:
    """Unlike a search by name, this also finds a class that a function defines."""
    if "_queen_is_copy" not in vars(kind):
        yield kind
        for subclass in type.__subclasses__(kind):
            yield from _subclasses(subclass)
