"""Chords. The server counts their members, and the commit of the last one enqueues a task that sends the body."""

from __future__ import annotations

from typing import Any

from celery import states
from celery.exceptions import ChordError
from celery.result import GroupResult, result_from_tuple
from celery.utils.functional import _regen
from kombu import serialization

from .._encoding import TYPE_HEADER
from .._worker.protocol import encode
from . import _ending, _result_format
from ._format import JOIN_TASK
from ._log import logger
from ._result_calls import HEADER, Stored


def join_job(backend: Any, group_id: str, header: Any, body: Any) -> str:
    serializer = _serializer_of(backend.app, body)
    plan = {"body": body, "shape": None}
    # The server returns a flat list. A generator cannot be looked at before it is sent, and is flat with Redis, too.
    if not isinstance(header, _regen) and any(isinstance(it, GroupResult) for it in header):
        plan["shape"] = [it.as_tuple() for it in header]
    content_type, encoding, payload = serialization.dumps(plan, serializer)
    packed = _result_format.pack(group_id, payload, content_type, backend.results.settings.codec)
    message = {"task": JOIN_TASK, "args": [packed, content_type, encoding], "serializer": serializer}
    headers = {TYPE_HEADER: JOIN_TASK, HEADER: backend.ends(_result_format.ends_of_signatures([body]))}
    return encode({"message": message, "headers": headers})


def _serializer_of(app: Any, signature: Any) -> str:
    if signature.get("subtask_type") and (tasks := list(signature["kwargs"].get("tasks") or ())):
        return _serializer_of(app, tasks[0])
    of_task = getattr(app.tasks.get(signature["task"]), "serializer", None)
    return signature["options"].get("serializer") or of_task or app.conf.task_serializer


def register(app: Any) -> None:
    if JOIN_TASK not in app._tasks:
        options = {"ignore_result": True, "acks_late": True, "reject_on_worker_lost": True, "rate_limit": None}
        app.task(name=JOIN_TASK, bind=True, shared=False, lazy=False, **options)(_join)


def _join(task: Any, packed: str, content_type: str, encoding: str, members: list[Stored] | None) -> None:
    app, backend = task.app, task.app.backend
    payload = _result_format.unpack(packed, backend.results.settings.codec)
    accept = serialization.prepare_accept_content(app.conf.accept_content)
    plan = serialization.loads(payload, content_type, encoding, accept=accept)
    body = app.signature(plan["body"])
    own_id = task.request.id
    try:
        values = _values(backend, task.request, members)
        _ending.begin_early()
        if plan["shape"]:
            body.delay([_shaped(result_from_tuple(it, app), values) for it in plan["shape"]])
        else:
            body.delay(list(values.values()))
    except Exception as error:
        logger.exception("The chord of %s has failed: %r", body.id, error)
        cause = error if isinstance(error, ChordError) else ChordError(f"Callback error: {error!r}")
        # Celery revokes the tasks of a group, which must not overtake their failures.
        if body.subtask_type != "group":
            _ending.begin_early()
        backend.chord_error_from_stack(body, cause)
    finally:
        task.request.id = own_id


def _values(backend: Any, request: Any, members: list[Stored] | None) -> dict[str, Any]:
    if members is None:
        raise ChordError("the results of the chord's tasks exceed 128 MB: store them elsewhere, and return keys")
    metas = {it["id"]: backend.meta_of(it) for it in members}
    for name, meta in metas.items():
        if meta["status"] in states.PROPAGATE_STATES:
            raise ChordError(f"Dependency {name} raised {meta['result']!r}") from meta["result"]
    for name, meta in list(metas.items())[-1:]:
        # The body inherits from a member, as with other backends.
        request.update(id=name, root_id=meta.get("root_id"))
        if meta.get("priority") is not None:
            request.delivery_info["priority"] = meta["priority"]
    return {name: meta["result"] for name, meta in metas.items()}


def _shaped(node: Any, values: dict[str, Any]) -> Any:
    if isinstance(node, GroupResult):
        return [_shaped(it, values) for it in node.results]
    name = _result_format.id_of(node.id)
    return values[name] if name in values else node.result
