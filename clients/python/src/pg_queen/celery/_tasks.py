"""What a running task can ask of the transport, and what passes from it to the tasks that it sends."""

from __future__ import annotations

import sys
from contextlib import ExitStack
from typing import Any

from celery import signals
from celery._state import get_current_worker_task

from .._encoding import TYPE_HEADER
from .._tracing import context_of, is_tracing
from ..errors import Error
from . import _ending
from ._format import Parts
from ._node import in_main_process, in_worker
from ._watch import watch_of


def revoke(task_id: str) -> None:
    """Celery then discards the task, and reports that as usual."""
    if in_worker():
        from celery.worker.state import revoked

        revoked.add(task_id)


def is_revoked(task_id: object) -> bool:
    """Celery also counts a task as revoked once it has found it expired."""
    state = sys.modules.get("celery.worker.state")
    return state is not None and str(task_id) in state.revoked


def _properties_of(request: Any) -> dict[str, Any]:
    return getattr(request, "properties", None) or {}


def idempotency_key() -> str:
    """Returns a key for the current task that is the same in all its deliveries and retries."""
    task = get_current_worker_task()
    if task is None:
        raise Error("idempotency_key() must be called in a task")
    return str(_properties_of(task.request).get("idempotency_key") or task.request.id)


def is_cancelled() -> bool:
    """Tells a task, in any pool but prefork, that its job was cancelled, or has outlasted its lease or time limit."""
    task = get_current_worker_task()
    watch = watch_of(task.request) if task is not None and in_main_process() else None
    if watch is None or (watch.lease.is_open and not watch.lease.has_expired):
        return False
    # The task will now cut its work short, so its return must not complete the job.
    watch.lease.abandon()
    return True


def continue_current_task(parts: Parts, broker: str) -> bool:
    """If the message retries or replaces the current task, gives it that task's keys and returns true."""
    task, ending, headers = get_current_worker_task(), _ending.running(), parts.headers
    request: Any = task.request if task else ending and ending.lost_request
    if request is None:
        return False
    is_replacement = (headers.get("replaced_task_nesting") or 0) > (request.get("replaced_task_nesting") or 0)
    if headers["id"] != request.id or is_replacement:
        return is_replacement
    for name in ("key", "idempotency_key"):
        if name in (properties := _properties_of(request)):
            parts.properties.setdefault(name, properties[name])
    # A retry that does not go with the job's outcome would be dropped as a duplicate of that job.
    if "queen_dedup_key" in properties and _ending.current(broker):
        parts.properties.setdefault("dedup_key", properties["queen_dedup_key"])
    if "queen_attempt" in properties:
        parts.properties["queen_attempts"] = properties["queen_attempt"]
    for name in ("traceparent", "tracestate"):
        if value := request.get(name):
            headers.setdefault(name, value)
    if hasattr(request, TYPE_HEADER):
        headers.setdefault(TYPE_HEADER, request.get(TYPE_HEADER))
    return True


def duplicates_current_task(parts: Parts, options: dict[str, Any]) -> bool:
    """Would the server drop this job because its sender, which is still running, has the same dedup key?"""
    if "dedup_key" not in options or "deliver_at" in options or options.get("on_duplicate", "drop") != "drop":
        return False
    task = get_current_worker_task()
    if task is None or _properties_of(task.request).get("queen_dedup_key") != options["dedup_key"]:
        return False
    route = task.request.delivery_info
    return (route["exchange"], route["routing_key"]) == (parts.exchange, parts.routing_key)


@signals.before_task_publish.connect
def _keep_priority_unset(properties: dict[str, Any], **_: Any) -> None:
    """kombu would make it 0, which is the lowest or the highest, and not the middle."""
    properties.setdefault("priority", None)


@signals.worker_init.connect
def _trace_tasks(**_: Any) -> None:
    signals.task_prerun.connect(_start_span)
    signals.task_postrun.connect(_end_span)


def _start_span(task: Any, **_: Any) -> None:
    request = task.request
    is_ours = "idempotency_key" in _properties_of(request)
    if not (is_ours and is_tracing()) or "opentelemetry.instrumentation.celery" in sys.modules:
        return
    from opentelemetry import trace

    parent = context_of(request)
    attributes = {"messaging.system": "queen", "messaging.message.id": request.id}
    tracer = trace.get_tracer("pg_queen")
    request._queen_span = stack = ExitStack()
    stack.enter_context(tracer.start_as_current_span(f"run {task.name}", parent, trace.SpanKind.CONSUMER, attributes))


def _end_span(task: Any, state: str | None = None, **_: Any) -> None:
    if stack := vars(task.request).pop("_queen_span", None):
        from opentelemetry import trace

        if state == "FAILURE":
            trace.get_current_span().set_status(trace.Status(trace.StatusCode.ERROR))
        stack.close()
