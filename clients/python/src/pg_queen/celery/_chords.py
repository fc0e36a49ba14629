"""Chords. The server counts their members, and the commit of the last one enqueues a task that sends the body."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any

from celery import chord, states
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
from ._stack import name_of


def join_job(backend: Any, group_id: str, header: Any, body: Any) -> str:
    serializer = _serializer_of(backend.app, body)
    plan = {"body": body, "shape": None}
    # The server returns a flat list. A generator cannot be looked at before it is sent, and is flat with Redis, too.
    if not isinstance(header, _regen) and any(isinstance(it, GroupResult) for it in header):
        plan["shape"] = [it.as_tuple() for it in header]
        # The server tells members apart by id and position, and a nested group numbers its own from 0.
        if twice := [name for name, count in Counter(_ids(header)).items() if count > 1]:
            raise repeated(twice[0], "a chord with nested groups")
    content_type, encoding, payload = serialization.dumps(plan, serializer)
    packed = _result_format.pack(group_id, payload, content_type, backend.results.settings.codec)
    message = {"task": JOIN_TASK, "args": [packed, content_type, encoding], "serializer": serializer}
    headers = {TYPE_HEADER: JOIN_TASK, HEADER: backend.ends(_result_format.ends_of_signatures([body]))}
    return encode({"message": message, "headers": headers})


def _ids(results: Iterable[Any]) -> Iterator[str]:
    for result in results:
        yield from _ids(result.results) if isinstance(result, GroupResult) else [_result_format.id_of(result.id)]


def repeated(task_id: object, where: str) -> ValueError:
    return ValueError(f"the task_id {str(task_id)[:80]!r} occurs twice in {where}: give each task its own")


def is_size_of_part(frame: FrameType | None) -> bool:
    """Celery 5.2 also reports the size of a group that ends one of the chord's chains, which would end the chord."""
    if not frame or name_of(frame) != ("celery.canvas", "_apply_tasks"):
        return False
    while frame and name_of(frame) != ("celery.canvas", "run"):
        frame = frame.f_back
    return not (frame and isinstance(frame.f_locals["self"], chord))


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
            by_id = dict(values)
            body.delay([_shaped(result_from_tuple(it, app), by_id) for it in plan["shape"]])
        else:
            body.delay([value for _, value in values])
    except Exception as error:
        logger.exception("The chord of %s has failed: %r", body.id, error)
        cause = error if isinstance(error, ChordError) else ChordError(f"Callback error: {error!r}")
        # Celery revokes the tasks of a group, which must not overtake their failures.
        if body.subtask_type != "group":
            _ending.begin_early()
        backend.end_unrun([body], cause, states.FAILURE, task.request)
        backend.chord_error_from_stack(body, cause)
    finally:
        task.request.id = own_id


def _values(backend: Any, request: Any, members: list[Stored] | None) -> list[tuple[str, Any]]:
    """Returns them with their tasks' ids, which need not be unique."""
    if members is None:
        raise ChordError("the results of the chord's tasks exceed 128 MB: store them elsewhere, and return keys")
    metas = [(_result_format.id_of(meta["task_id"]), meta) for meta in map(backend.meta_of, members)]
    for name, meta in metas:
        if meta["status"] in states.PROPAGATE_STATES:
            raise ChordError(f"Dependency {name} raised {meta['result']!r}") from meta["result"]
    for name, meta in metas[-1:]:
        # The body inherits from a member, as with other backends.
        request.update(id=name, root_id=meta.get("root_id"))
        if meta.get("priority") is not None:
            request.delivery_info["priority"] = meta["priority"]
    return [(name, meta["result"]) for name, meta in metas]


def _shaped(node: Any, values: dict[str, Any]) -> Any:
    if isinstance(node, GroupResult):
        return [_shaped(it, values) for it in node.results]
    name = _result_format.id_of(node.id)
    return values[name] if name in values else node.result
