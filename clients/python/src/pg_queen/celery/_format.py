"""Converts between kombu's messages and jobs that people can read.

A task is the message {"task": …, "args": …, "kwargs": …, "task_id": …}. What else kombu needs is in the header "kombu".
A codec encodes the whole message, into which the headers that show arguments then move.
The job's type, which is the task's name, stays readable.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from kombu import serialization
from kombu.utils import json as kombu_json

from .._codec import Codec, seal, unseal
from .._encoding import TYPE_HEADER
from .._json import exact_number, from_json
from ..errors import EncodeError, storable
from ._calls import Entry, Job, to_json
from ._result_calls import HEADER as RESULTS_HEADER

# The server enqueues it when the last task of a chord has ended.
JOIN_TASK = "celery.chord_join"
_JSON = "application/json"
_TRACE_HEADERS = ("traceparent", "tracestate")
_REVEALING_HEADERS = ("argsrepr", "kwargsrepr", "shadow")
_EMPTY_CANVAS = dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))
_TASK_DEFAULTS: dict[str, Any] = {
    **dict.fromkeys(("shadow", "eta", "expires", "group", "group_index", "parent_id")),
    "lang": "py",
    "retries": 0,
    "timelimit": [None, None],
}
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_SEPARATOR = re.compile(r"\s*(.?)\s*")
_CHANGED_NUMBER = re.compile(r"NaN|Infinity|e\+|-0\.0")
# A job that was added in SQL can have numbers that no float holds. They reach the task as kombu carries a Decimal.
_for_kombu = json.JSONEncoder(default=kombu_json.JSONEncoder().default).encode
_plain_json = json.JSONEncoder(check_circular=False).encode


class NoPriority(int):
    """Tasks expect 0 here, as from other brokers. A retry passes it on, and must not drop to the lowest priority."""


@dataclass(slots=True)
class Parts:
    """A message as kombu sees it."""

    body: str | bytes
    content_type: str | None
    content_encoding: str | None
    headers: dict[str, Any]
    properties: dict[str, Any]
    exchange: str = ""
    routing_key: str = ""
    # The queues that get it as a job. Those that also listen to the exchange's log must skip it there.
    jobs_in: Sequence[str] = ()
    # What kombu's own decoder would make of a task's body, if that is known.
    decoded: list[Any] | None = None

    @property
    def is_task(self) -> bool:
        return isinstance(self.headers.get("task"), str) and "id" in self.headers

    @property
    def is_old_task(self) -> bool:
        """Version 1 of Celery's protocol has everything in the body."""
        return "correlation_id" in self.properties and "reply_to" in self.properties


def _is_refused(text: str) -> bool:
    """jsonb has no NUL and no lone surrogates."""
    return "\\u0000" in text or (not text.isascii() and bool(_SURROGATE.search(text)))


def _exact_float(text: str) -> float:
    value = float(text)
    if repr(value) != text or "e+" in text or text == "-0.0":
        raise ValueError(text)
    return value


def _no_constant(text: str) -> float:
    raise ValueError(text)


def _task_body(decoder: json.JSONDecoder, text: str) -> tuple[list[Any], str]:
    """Also returns the arguments as members of an object, so that they need not be encoded again."""
    values, texts, end = [], [], 0
    for separator, kind in (("[", list), (",", dict), (",", dict)):
        if not (found := _SEPARATOR.match(text, end)) or found[1] != separator:
            raise ValueError(separator)
        start = found.end()
        value, end = decoder.raw_decode(text, start)
        if not isinstance(value, kind):
            raise ValueError(kind)
        values.append(value)
        texts.append(text[start:end])
    if text[end:].strip() != "]":
        raise ValueError("]")
    return values, f'"args": {texts[0]}, "kwargs": {texts[1]}'


def _as_jsonb(parts: Parts) -> tuple[Any, list[list[str]], str] | None:
    """Returns the body, the key orders that jsonb would forget, and a task's arguments if their text can be used.

    Returns None if jsonb would change anything else.
    """
    if parts.content_type != _JSON or parts.headers.get("compression"):
        return None
    objects: list[dict[str, Any]] = []

    def note(value: dict[str, Any]) -> dict[str, Any]:
        objects.append(value)
        return value

    try:
        text = parts.body if isinstance(parts.body, str) else parts.body.decode()
        decoder = json.JSONDecoder(object_hook=note, parse_float=_exact_float, parse_constant=_no_constant)
        value, arguments = _task_body(decoder, text) if parts.is_task else (decoder.decode(text), "")
        if "\\u" in text or not text.isascii():
            arguments = ""  # a database in SQL_ASCII refuses the escapes
            if _is_refused(to_json(value)):
                return None
    except (ValueError, RecursionError):
        return None
    if parts.is_task:
        objects.pop()  # the canvas, whose order means nothing
    orders: dict[frozenset[str], list[str]] = {}
    for keys in map(list, dict.fromkeys(map(tuple, objects))):
        if len(keys) > 1 and orders.setdefault(frozenset(keys), keys) != keys:
            return None
    changed = [keys for keys in orders.values() if keys != sorted(keys, key=lambda key: (len(key.encode()), key))]
    return value, changed, arguments


def _base64(parts: Parts) -> str:
    return b64encode(parts.body.encode() if isinstance(parts.body, str) else parts.body).decode()


def _task_message(parts: Parts, body: Any, headers: dict[str, Any]) -> dict[str, Any]:
    message = {"task": headers.pop("task"), "task_id": headers.pop("id")}
    if body is None:
        shown = {name: storable(str(headers.get(f"{name}repr"))) for name in ("args", "kwargs")}
        return {**message, **shown, "body": _base64(parts)}
    message["args"], message["kwargs"], canvas = body
    if canvas != _EMPTY_CANVAS:
        message["canvas"] = {name: value for name, value in canvas.items() if value is not None}
    return message


def _type_of(parts: Parts, body: Any) -> object:
    if TYPE_HEADER in parts.headers:
        return parts.headers[TYPE_HEADER]
    if parts.is_task:
        return parts.headers["task"]
    return body.get("task") if parts.is_old_task and isinstance(body, dict) else None


def _seal(codec: Codec, job: dict[str, Any], envelope: dict[str, Any]) -> bool:
    """Changes both, unless the codec leaves the message as it is."""
    hidden = _REVEALING_HEADERS if envelope.get("is_task", True) else ()
    if "payload" in job:
        plain: tuple[str | None, bytes | None] = None, b64decode(job["payload"])
    else:
        shown = {name: str(value) for name in hidden if (value := envelope["headers"].get(name)) is not None}
        plain = json.dumps({**job["message"], "shown": shown} if shown else job["message"]), None
    if (sealed := seal(codec, *plain)) == plain:
        return False
    job["message"] = json.loads(sealed[0] or "")
    job.pop("payload", None)
    envelope.pop("key_order", None)  # the encoded text keeps it
    for part in ("headers", "properties"):
        envelope[part] = {name: value for name, value in envelope[part].items() if name not in hidden}
    return True


def encode(parts: Parts, options: dict[str, Any], codec: Codec | None) -> str:
    """Returns an element for queen.enqueue_many."""
    job = dict(options)
    if isinstance(task_id := parts.headers.get("id"), UUID | bytes):
        parts.headers["id"] = task_id.decode(errors="replace") if isinstance(task_id, bytes) else str(task_id)
    headers = dict(parts.headers)
    outer = {name: headers.pop(name) for name in _TRACE_HEADERS if isinstance(headers.get(name), str)}
    if RESULTS_HEADER in headers:
        outer[RESULTS_HEADER] = headers.pop(RESULTS_HEADER)
    body, orders, arguments = (readable := _as_jsonb(parts)) or (None, [], "")
    if isinstance(job_type := _type_of(parts, body), str):
        outer[TYPE_HEADER] = job_type
    envelope: dict[str, Any] = {"exchange": parts.exchange, "routing_key": parts.routing_key}
    if parts.is_task:
        job["message"] = _task_message(parts, body, headers)
        headers = {name: value for name, value in headers.items() if _TASK_DEFAULTS.get(name, ...) != value}
    elif readable:
        job["message"] = body
    else:
        job["payload"] = _base64(parts)
    if not (parts.is_task and readable):
        envelope["content"] = [parts.content_type, parts.content_encoding]
    if not parts.is_task:
        envelope["is_task"] = False
    if orders:
        envelope["key_order"] = orders
    if parts.jobs_in:
        envelope["jobs_in"] = parts.jobs_in
    envelope.update(headers=headers, properties=parts.properties)
    if codec is not None and _seal(codec, job, envelope) and parts.is_task:
        outer["celery_task_id"] = parts.headers["id"]  # revocations and searches go by it
        arguments = ""
    elif arguments:
        del job["message"]["args"], job["message"]["kwargs"]
    try:
        rest = kombu_json.dumps(envelope, ensure_ascii=False)
        start = f"{to_json(job)[:-2]}, {arguments}}}" if arguments else to_json(job)[:-1]  # the message comes last
        # The envelope may need kombu's encoder, so its text is spliced in where the 0 and the closing braces are.
        start += ', "headers": ' + to_json({**outer, "kombu": 0})[:-2]
    except (TypeError, ValueError) as error:
        raise EncodeError(f"the headers and options of a message must be JSON: {error}") from error
    if _is_refused(start):
        raise EncodeError("the name, id and keys of a task cannot contain NUL or lone surrogates")
    if _is_refused(rest) or _CHANGED_NUMBER.search(rest):
        rest = to_json(kombu_json.dumps(envelope))
    return start + rest + "}}"


def without_retries(job: Job) -> str:
    """Returns the job's headers without Celery's count of retries."""
    stored = json.loads(job.headers or "{}")
    given = stored.get("kombu", {})
    envelope = json.loads(given) if isinstance(given, str) else given
    for headers in (stored, envelope.get("headers", {})):
        headers.pop("retries", None)
    return to_json({**stored, "kombu": json.dumps(envelope) if isinstance(given, str) else envelope})


def _loads(text: str, key_order: list[list[str]] | None) -> Any:
    if not key_order:
        return from_json(text)
    orders = {frozenset(keys): dict.fromkeys(keys) for keys in key_order}

    def reorder(value: dict[str, Any]) -> dict[str, Any]:
        return order | value if (order := orders.get(frozenset(value))) else value

    return json.loads(text, object_hook=reorder, parse_float=exact_number)


def decode_headers(row: Job | Entry) -> Parts:
    """Returns all but the body, and needs no codec."""
    return decode(row._replace(message=None, payload=None), None)


def decode(row: Job | Entry, codec: Codec | None) -> Parts:
    """Also reads jobs that were added in SQL, which have no header "kombu". Raises what `unseal` does."""
    headers = row.headers or "{}"
    stored = kombu_json.loads(headers if '"kombu"' in headers else _for_kombu(from_json(headers)))
    stored.pop("celery_task_id", None)
    envelope = stored.pop("kombu", {})
    if isinstance(envelope, str):
        envelope = kombu_json.loads(envelope)
    queue, key = (row.queue, row.idempotency_key) if isinstance(row, Job) else ("", row.id)
    content_type, content_encoding = envelope.get("content") or (_JSON, "utf-8")
    parts = Parts(
        "",
        content_type,
        content_encoding,
        {name: value for name, value in stored.items() if not name.startswith("queen_")} | envelope.get("headers", {}),
        {"idempotency_key": key, **envelope.get("properties", {})},
        envelope.get("exchange", ""),
        envelope.get("routing_key", queue),
        envelope.get("jobs_in", ()),
    )
    if parts.properties.get("priority") is None:
        parts.properties["priority"] = NoPriority()
    if isinstance(row, Job) and row.is_needed:
        parts.properties["queen_is_needed"] = True
    if "queen_key" in stored:
        parts.properties["key"] = stored["queen_key"]
    message = b64decode(row.payload or "") if row.message is None else _loads(row.message, envelope.get("key_order"))
    message = unseal(codec, message)
    if isinstance(message, bytes):
        parts.body = message
        if "content" not in envelope:
            parts.content_type, parts.content_encoding = "application/data", "binary"
    elif envelope.get("is_task", True) and isinstance(message, dict) and isinstance(message.get("task"), str):
        _read_task(message, parts, key)
        if stored.get(TYPE_HEADER, message["task"]) != message["task"]:
            parts.headers[TYPE_HEADER] = stored[TYPE_HEADER]  # for its retries
    else:
        parts.body = _for_kombu(message)
    return parts


def failed_result(task_id: str, error: Exception) -> Parts:
    """An rpc:// result whose get() raises the error."""
    exception = {"exc_type": type(error).__name__, "exc_module": type(error).__module__, "exc_message": [str(error)]}
    body = json.dumps({"task_id": task_id, "status": "FAILURE", "result": exception, "traceback": None, "children": []})
    return Parts(body, _JSON, "utf-8", {}, {"correlation_id": task_id})


def _read_task(message: dict[str, Any], parts: Parts, default_id: str) -> None:
    parts.headers = {
        **_TASK_DEFAULTS,
        **parts.headers,
        **(shown if isinstance(shown := message.get("shown"), dict) else {}),
        "task": message["task"],
        "id": str(message.get("task_id", default_id)),
    }
    # The prefork pool would stumble over such a limit only once the task runs, and stop the worker.
    if not all(isinstance(limit, int | float | None) for limit in parts.headers.get("timelimit") or ()):
        raise ValueError('the header "timelimit" must have two numbers of seconds, or nulls')
    if "body" in message:
        parts.body = b64decode(message["body"])
        # Beside a body, the arguments are shown as text, unless somebody has corrected them.
        corrected = {name: message[name] for name in ("args", "kwargs") if not isinstance(message.get(name, ""), str)}
        if not corrected:
            return
        if parts.content_type != _JSON or parts.headers.get("compression"):
            raise ValueError('to correct this task, give it both "args" and "kwargs", and remove "body"')
        message = dict(zip(("args", "kwargs", "canvas"), json.loads(parts.body), strict=True)) | corrected
    args, kwargs = message.get("args", []), message.get("kwargs", {})
    if not isinstance(args, list) or not isinstance(kwargs, dict):
        raise ValueError('"args" must be an array, and "kwargs" an object')
    body: Any = [args, kwargs, {**_EMPTY_CANVAS, **message.get("canvas", {})}]
    try:
        parts.body = _plain_json(body)
        parts.decoded = None if "__" in parts.body else body  # kombu marks its own types with such keys
    except TypeError:
        parts.body = _for_kombu(body)
    parts.content_type, parts.content_encoding = _JSON, "utf-8"
    parts.headers.pop("compression", None)
    if parts.headers["task"] == JOIN_TASK:
        # The worker may not accept JSON.
        body, parts.decoded = ([*args, message["members"]], {}, _EMPTY_CANVAS), None
        parts.content_type, parts.content_encoding, parts.body = serialization.dumps(body, message["serializer"])
        parts.headers.update(argsrepr="()", kwargsrepr="{}")
