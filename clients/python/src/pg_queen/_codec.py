"""Codecs, and the envelope in which all of queen's libraries store what a codec has encoded."""

from __future__ import annotations

import base64
import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum
from typing import Any, Final, Protocol, TypeAlias

from ._encoding import to_json
from ._json import from_json
from ._verdicts import Postpone, Retry
from .errors import DecodeError, EncodeError, storable

_BYTES = (bytes, bytearray, memoryview)


class Codec(Protocol):
    """Transforms messages and results on their way to and from the server, for example to encrypt them."""

    @property
    def name(self) -> str:
        """Stored with each message. Only a codec of the same name decodes it."""

    def encode(self, data: bytes, /) -> bytes | None:
        """None stores the message as it is, if the queue's option encrypted allows that."""

    def decode(self, data: bytes, /) -> bytes:
        """Raises Retry or Postpone if it may succeed later. Any other exception makes a job a dead letter."""


class _Default(Enum):
    DEFAULT = "default"


DEFAULT: Final = _Default.DEFAULT
# The argument codec. None means that there is none, even if there is a default.
CodecOption: TypeAlias = Codec | _Default | None

_of_process: Codec | None = None
_of_context: ContextVar[CodecOption] = ContextVar("pg_queen_codec", default=DEFAULT)


def set_default_codec(codec: Codec | None) -> None:
    """Sets the codec for all calls, workers and backends of this process that do not name their own."""
    global _of_process
    _of_process = check_codec(codec)


def default_codec() -> Codec | None:
    return _of_process


@contextmanager
def defaulting_to(codec: CodecOption) -> Iterator[None]:
    """Lets the calls in the block inherit the codec of their handler or Cluster."""
    outer = _of_context.get()
    _of_context.set(codec)
    try:
        yield
    finally:
        _of_context.set(outer)


def check_option(codec: CodecOption) -> CodecOption:
    return codec if codec is DEFAULT else check_codec(codec)


def resolve_codec(codec: CodecOption) -> Codec | None:
    chosen = _of_context.get() if codec is DEFAULT else check_codec(codec)
    return _of_process if chosen is DEFAULT else chosen


def check_codec(codec: Any) -> Codec | None:
    """Returns its argument. Errors show only its type, because it may be a key."""
    if codec is None:
        return None
    if isinstance(codec, type):
        raise TypeError(f"codec must be an instance of {codec.__name__}, not the class")
    name, *methods = (getattr(codec, attribute, None) for attribute in ("name", "encode", "decode"))
    if not (name and isinstance(name, str) and all(map(callable, methods))):
        raise TypeError(
            f"a codec needs a name and the methods encode and decode, which this {type(codec).__name__} does not have"
        )
    if any(map(inspect.iscoroutinefunction, methods)):
        raise TypeError(f"encode and decode of codec {name!r} must be plain functions, not async ones")
    checked: Codec = codec
    return checked


def seal(codec: Codec | None, text: str | None, payload: bytes | None = None) -> tuple[str | None, bytes | None]:
    """Takes a message as JSON text or as bytes, and returns what to store in the same form."""
    if codec is None:
        return text, payload
    encoded = codec.encode((payload or b"") if text is None else text.encode())
    if encoded is None:
        return text, payload
    if not isinstance(encoded, _BYTES):
        raise EncodeError(f"encode of codec {codec.name!r} must return bytes or None, not {type(encoded).__name__}")
    kind = "bytes" if text is None else "json"
    return to_json({"queen_codec": codec.name, kind: base64.b64encode(encoded).decode()}), None


def is_envelope(stored: object) -> bool:
    return (
        isinstance(stored, dict)
        and "queen_codec" in stored
        and len(stored) == 2
        and isinstance(stored["queen_codec"], str)
        and isinstance(stored.get("json", stored.get("bytes")), str)
    )


def unseal(codec: Codec | None, stored: Any, parse: Callable[[str], Any] = from_json) -> Any:
    """Returns the JSON value or bytes in an envelope, and any other value as it is.

    Raises DecodeError, whose text is fit for a dead letter, or the codec's Retry or Postpone.
    """
    if not is_envelope(stored):
        return stored

    def failure(reason: str) -> DecodeError:
        name = stored["queen_codec"][:255]
        return DecodeError(storable(f"could not decode the message with codec {name!r}: {reason}"))

    if codec is None:
        raise failure("no codec is configured")
    if codec.name != stored["queen_codec"]:
        raise failure(f"the configured codec is {codec.name!r}")
    try:
        encoded = base64.b64decode(stored.get("json", stored.get("bytes")), validate=True)
    except ValueError:
        raise failure("it is not valid base64") from None
    try:
        data = codec.decode(encoded)
    except (Retry, Postpone):
        raise
    except Exception as error:
        # Its text may quote a key or the plaintext, so only the worker's log gets that.
        raise failure(f"decode has raised {type(error).__name__}") from error
    if not isinstance(data, _BYTES):
        raise failure(f"decode must return bytes, not {type(data).__name__}")
    try:
        return parse(str(data, "utf-8")) if "json" in stored else bytes(data)
    except (ValueError, RecursionError):
        raise failure("the decoded bytes are not JSON") from None  # the parser's error holds the plaintext


def peek(codec: Codec | None, stored: Any) -> Any:
    """Like unseal, for calls that only look: they show an envelope that cannot be opened."""
    try:
        return unseal(codec, stored)
    except (DecodeError, Retry, Postpone):
        return stored
