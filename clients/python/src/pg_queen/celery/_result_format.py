"""Converts between Celery's results and the JSON that the server stores, and lists the results that depend on a job.

A result is stored as Celery's own JSON where possible, so that people can read it and queen.erase can select it.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from celery import exceptions, states

from .._codec import Codec, seal, unseal
from .._worker.protocol import encode
from ..errors import Error, storable
from ._result_calls import Stored, Write

# Celery's own exceptions, by how the errors of dead letters begin.
_KNOWN_ERRORS = {
    r"a member of its group": exceptions.ChordError,
    r"timed out before its worker|WorkerLostError": exceptions.WorkerLostError,
    r"(billiard\.exceptions\.)?TimeLimitExceeded": exceptions.TimeLimitExceeded,
}


def state_of(status: str) -> str:
    return {states.SUCCESS: "completed", states.FAILURE: "failed", states.REVOKED: "cancelled"}.get(status, "pending")


def id_of(name: object, kind: str = "") -> str:
    """A group's id also names its saved members and its chord."""
    return storable(f"{kind} {name}" if kind else str(name))


def _is_json(text: str) -> bool:
    def refuse(constant: str) -> None:
        raise ValueError(constant)

    try:
        if "NaN" in text or "Infinity" in text:
            json.loads(text, parse_constant=refuse)
    except ValueError:
        return False
    return text.isascii() and text.startswith("{")


def pack(name: str, payload: str | bytes, content_type: str, codec: Codec | None) -> str:
    """The id stays readable, since it is what an erasure will look for."""
    if isinstance(payload, str) and content_type == "application/json" and _is_json(payload):
        text = payload
    else:
        data = payload.encode() if isinstance(payload, str) else payload
        text = f'{{"queen_bytes":"{b64encode(data).decode()}","task_id":{encode(name)}}}'
    if (sealed := seal(codec, text)[0]) is not text:
        return encode({"queen_sealed": json.loads(sealed or ""), "task_id": name})
    return text


def unpack(text: str, codec: Codec | None) -> str | bytes:
    if text.startswith('{"queen_sealed"'):
        text = json.dumps(unseal(codec, json.loads(text)["queen_sealed"]))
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
