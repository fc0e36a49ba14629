"""Converts between Celery's results and the JSON that the server stores, and lists the results that depend on a job.

A result is stored as Celery's own JSON where possible, so that people can read it and queen.erase can select it.
"""

from __future__ import annotations

import json
import re
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate
from math import inf
from typing import Any

from celery import exceptions, states

from .._codec import Codec, seal, unseal
from .._worker.protocol import encode
from ..errors import Error, storable
from ._result_calls import LARGEST_VALUE, Stored, Write

# Celery's own exceptions, by how the errors of dead letters begin.
_KNOWN_ERRORS = {
    r"a member of its group": exceptions.ChordError,
    r"timed out before its worker|WorkerLostError": exceptions.WorkerLostError,
    r"(billiard\.exceptions\.)?TimeLimitExceeded": exceptions.TimeLimitExceeded,
}
# The server's parser has a limited stack.
_DEEPEST = 2000
_STRING = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"')


def state_of(status: str) -> str:
    return {states.SUCCESS: "completed", states.FAILURE: "failed", states.REVOKED: "cancelled"}.get(status, "pending")


def id_of(name: object, kind: str = "") -> str:
    """A group's id also names its saved members and its chord."""
    text = name.decode(errors="replace") if isinstance(name, bytes) else str(name)
    return storable(f"{kind} {text}" if kind else text)


def ttl_of(setting: str, seconds: Any) -> float | None:
    if not (ttl := float(seconds or 0)) >= 0:
        raise exceptions.ImproperlyConfigured(f"{setting} cannot be {seconds!r}: use None to keep results")
    return ttl if 0 < ttl < inf else None


def _is_json(text: str) -> bool:
    def refuse(constant: str) -> None:
        raise ValueError(constant)

    try:
        if "NaN" in text or "Infinity" in text:
            json.loads(text, parse_constant=refuse)
    except ValueError:
        return False
    return text.isascii() and text.startswith("{") and not _is_deep(text)


def _is_deep(text: str) -> bool:
    if text.count("[") + text.count("{") <= _DEEPEST:
        return False
    brackets = re.findall(r"[][{}]", _STRING.sub("", text))
    return max(accumulate(1 if it in "[{" else -1 for it in brackets)) > _DEEPEST


def pack(name: str, payload: str | bytes, content_type: str, codec: Codec | None) -> str:
    """The id stays readable, since it is what an erasure will look for."""
    is_readable = isinstance(payload, str) and content_type == "application/json" and _is_json(payload)
    data = payload.encode() if isinstance(payload, str) else payload
    text = _sealed(name, str(payload) if is_readable else _wrapped(name, "queen_bytes", data), codec)
    if len(text) > LARGEST_VALUE:
        return _sealed(name, _wrapped(name, "queen_zlib", zlib.compress(data, 1)), codec)
    return text


def _wrapped(name: str, field: str, data: bytes) -> str:
    return f'{{"{field}":"{b64encode(data).decode()}","task_id":{encode(name)}}}'


def _sealed(name: str, text: str, codec: Codec | None) -> str:
    if (sealed := seal(codec, text)[0]) is not text:
        return encode({"queen_sealed": json.loads(sealed or ""), "task_id": name})
    return text


def too_large(value: str) -> str:
    hint = "store it elsewhere, and return its key"
    return f"a result of {len(value)} bytes, compressed, exceeds the limit of {LARGEST_VALUE >> 20} MB: {hint}"


def unpack(text: str, codec: Codec | None) -> str | bytes:
    if text.startswith('{"queen_sealed"'):
        text = unseal(codec, json.loads(text)["queen_sealed"], str)
    if text.startswith('{"queen_zlib"'):
        return zlib.decompress(b64decode(json.loads(text)["queen_zlib"]))
    return b64decode(json.loads(text)["queen_bytes"]) if text.startswith('{"queen_bytes"') else text


def ended_by_server(stored: Stored) -> tuple[str, Exception]:
    """Returns the state and exception of a result that no worker has written."""
    why = stored.get("error", "")
    if stored["state"] == "cancelled":
        return states.REVOKED, exceptions.TaskRevokedError(why)
    if unknown := re.match(r"celery\.exceptions\.NotRegistered: the worker has no task (.*)", why):
        return states.FAILURE, exceptions.NotRegistered(unknown[1])
    kind = next((kind for start, kind in _KNOWN_ERRORS.items() if re.match(start, why)), Error)
    return states.FAILURE, kind(why)


def ends_of_task(task_id: object, options: Mapping[str, Any]) -> Iterator[Write]:
    """The results that stay pending if the task never runs: its own, its chord's, and those of its chain."""
    if task_id is not None and not options.get("ignore_result"):
        yield {"id": id_of(task_id)}
    if task_id is not None and options.get("chord") and options.get("group_id"):
        yield member(task_id, options["group_id"], options.get("group_index"))
    yield from ends_of_signatures(options.get("chain") or ())


def ends_of_signatures(signatures: Iterable[Mapping[str, Any]]) -> Iterator[Write]:
    for signature in signatures:
        options, parts = signature.get("options") or {}, signature.get("kwargs") or {}
        if signature.get("subtask_type") == "chord":
            yield from ends_of_signatures(filter(None, [parts.get("body")]))
        elif signature.get("subtask_type"):
            yield from ends_of_signatures(parts.get("tasks") or ())
        task_id = None if signature.get("subtask_type") else options.get("task_id")
        yield from ends_of_task(task_id, options)


def member(task_id: object, group_id: object, index: int | None) -> Write:
    return {"id": id_of(group_id, "chord"), "member": id_of(task_id), "position": index}
