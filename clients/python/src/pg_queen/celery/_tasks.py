"""What the transport knows of Celery: which task is running, and how it ends.

To a broker, Celery acknowledges a task before it starts, or after it has failed. So a job is instead held until its
task ends, and settled from the callbacks of the task's request.
"""

from __future__ import annotations

import os
import sys
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, NoReturn

import psycopg
from celery import signals
from celery._state import get_current_worker_task
from celery.exceptions import Ignore, Reject, Retry, TaskRevokedError, Terminated

from .._tracing import is_tracing
from ..errors import Error, describe, storable
from . import _calls

if TYPE_CHECKING:
    from ._database import Database
    from ._format import Parts
    from ._leases import Action, Lease

_LONGEST_STACK = 16000

_worker_pid: int | None = None
_node_name = ""
# The leases of this process's requests, by delivery tag.
_leases: dict[str, Lease] = {}


def in_worker() -> bool:
    return _worker_pid is not None


def session_name() -> str | None:
    """Names a worker's connections by node and process, within PostgreSQL's 63 bytes."""
    if not in_worker():
        return None
    return f"{_node_name.encode()[:55].decode(errors='ignore')}:{os.getpid()}"


def is_stopping() -> bool:
    state = sys.modules.get("celery.worker.state")
    # These hold exit codes, and 0 is one.
    return state is not None and any(
        flag is not None and flag is not False for flag in (state.should_stop, state.should_terminate)
    )


def revoke(task_id: str) -> None:
    """Celery then discards the task, and reports that as usual."""
    if in_worker():
        from celery.worker.state import revoked

        revoked.add(task_id)


def _properties_of(request: Any) -> dict[str, Any]:
    return getattr(request, "properties", None) or {}


def idempotency_key() -> str:
    """Returns a key for the current task that is the same in all its deliveries and retries."""
    task = get_current_worker_task()
    if task is None:
        raise Error("idempotency_key() must be called in a task")
    return str(_properties_of(task.request).get("idempotency_key") or task.request.id)


def is_cancelled() -> bool:
    """Tells a task in the pools threads and solo that its job was cancelled, or has outlasted its lease."""
    task = get_current_worker_task()
    if task is None or _worker_pid != os.getpid():
        return False
    lease = _leases.get(_properties_of(task.request).get("delivery_tag", ""))
    if lease is not None and not lease.is_valid:
        # The task will now cut its work short, so its return must not complete the job.
        task.request._queen_abandoned = lease
        lease.abandon()
    return task.request.get("_queen_abandoned") is not None


def continue_current_task(parts: Parts) -> bool:
    """If the message retries or replaces the current task, gives it that task's keys and returns true."""
    task = get_current_worker_task()
    if task is None:
        return False
    request, headers = task.request, parts.headers
    is_replacement = (headers.get("replaced_task_nesting") or 0) > (request.get("replaced_task_nesting") or 0)
    if headers["id"] != request.id or is_replacement:
        return is_replacement
    for name in ("key", "idempotency_key"):
        if name in (properties := _properties_of(request)):
            parts.properties.setdefault(name, properties[name])
    for name in ("traceparent", "tracestate"):
        if value := request.get(name):
            headers.setdefault(name, value)
    return True


def is_unwanted_retry(parts: Parts, database: Database) -> bool:
    """A retry is a new job, and would bring back one that was cancelled or replaced while it ran."""
    request = get_current_worker_task().request
    properties = _properties_of(request)
    if parts.headers["id"] != request.id or "queen_job" not in properties:
        return False
    # A heartbeat removes a cancelled job, and then only the worker knows of it.
    lease = request.get("_queen_abandoned") or _leases.get(properties["delivery_tag"])
    return database.execute(_calls.is_withdrawn(*properties["queen_job"])) or bool(lease and lease.is_cancelled)


def _error_of(info: Any) -> tuple[BaseException, str]:
    """The stack of another process exists only as text."""
    error = info.exception
    if type(error).__name__ == "ExceptionWithTraceback":
        error = error.exc
    if hasattr(error, "exc_cls_name"):
        summary = f"{error.exc_module}.{error.exc_cls_name}: {', '.join(map(str, error.exc_args))}"[:2000]
    else:
        summary = describe(error).partition("\n")[0]
    return error, storable(f"{summary}\n{str(info.traceback).rstrip()[-_LONGEST_STACK:]}")


class _Watch:
    """Stands in front of some methods of one request, so it works with any Request class of the application."""

    _METHODS = ("execute_using_pool", "on_accepted", "on_success", "on_failure", "on_timeout", "reject")

    def __init__(self, request: Any, lease: Lease, pool: Any) -> None:
        self._request, self._lease, self._pool = request, lease, pool
        self._original = {name: getattr(request, name) for name in self._METHODS}
        self._is_requeued = False
        # This pool is given a task only when a process is free, and reports its start after the fact.
        self._is_prefork = bool(pool.uses_semaphore)
        self._tag, self._on_settle = lease.receipt, lease.on_settle
        _leases[self._tag] = lease
        lease.at_most_once = not request.task.acks_late
        lease.on_cancel, lease.on_settle = self._cancel, self._forget
        for name in self._METHODS:
            setattr(request, name, getattr(self, name))

    def _forget(self) -> None:
        _leases.pop(self._tag, None)
        for name in self._METHODS:
            vars(self._request).pop(name, None)
        if self._on_settle:
            self._on_settle()

    def _cancel(self) -> None:
        may_run = self._lease.is_dispatched if self._is_prefork else self._lease.is_started
        if may_run and self._request.worker_pid != os.getpid():
            with suppress(NotImplementedError):
                self._request.terminate(self._pool)

    def _check(self) -> None:
        if is_stopping() or not self._lease.is_valid:
            self._skip("requeue")

    def _skip(self, action: Action, error: str | None = None) -> NoReturn:
        from celery.worker.state import task_ready

        self._lease.settle(action, error)
        task_ready(self._request)
        raise TaskRevokedError(self._request.id)

    def _before_start(self) -> None:
        self._check()
        lease = self._lease
        if lease.at_most_once and lease.job.attempt > 1:
            # It may have killed the last worker before its start was recorded.
            with suppress(ConnectionError, psycopg.Error):
                lease.leases.mark_now(lease)

    def execute_using_pool(self, pool: Any, **kwargs: Any) -> Any:
        if self._is_prefork:
            self._before_start()
        else:
            self._check()
        self._lease.is_dispatched = True
        try:
            result = self._original["execute_using_pool"](pool, **kwargs)
        except (TypeError, ValueError) as error:
            # Celery reads some headers only now, and one that is malformed would stop every worker in turn.
            self._skip("fail", describe(error))
        if isinstance(future := getattr(result, "f", None), Future):
            future.add_done_callback(self._on_thread_done)
        return result

    def _on_thread_done(self, future: Future[Any]) -> None:
        """The threads pool calls nothing if an exception, such as MemoryError, gets past Celery's tracer."""
        if not future.cancelled() and (error := future.exception()):
            from celery.worker.state import task_ready

            task_ready(self._request)
            self._lease.settle("fail", describe(error))

    def on_accepted(self, pid: int, time_accepted: float) -> Any:
        if not self._is_prefork:
            self._before_start()
        self._lease.leases.start(self._lease)
        return self._original["on_accepted"](pid, time_accepted)

    def on_success(self, result: Any, **kwargs: Any) -> Any:
        if hasattr(result, "exception"):
            # Pools without processes report sys.exit() and the like here, in a form that Celery cannot unpack.
            return self.on_failure(result)
        if not result[0]:
            self._lease.settle("complete")
        return self._original["on_success"](result, **kwargs)

    def reject(self, requeue: bool = False) -> Any:
        self._is_requeued = requeue and not self._request.acknowledged
        return self._original["reject"](requeue=requeue)

    def on_failure(self, info: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return self._original["on_failure"](info, *args, **kwargs)
        finally:
            error, text = _error_of(info)
            if isinstance(error, Retry | Ignore):
                self._lease.settle("complete")
            elif isinstance(error, Terminated) or getattr(self._request, "_already_cancelled", False):
                self._lease.abandon()
            elif not self._is_requeued:
                self._lease.settle("fail", text)
            elif isinstance(error, Reject):
                self._lease.repeat()
            else:
                self._lease.settle("reject", text)

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        try:
            return self._original["on_timeout"](soft, timeout)
        finally:
            task = self._request.task
            if not soft:
                action: Action = "reject" if task.acks_late and not task.acks_on_failure_or_timeout else "fail"
                self._lease.settle(action, f"TimeLimitExceeded: the task ran for more than {timeout} seconds")


@signals.task_received.connect
def _on_received(sender: Any, request: Any, **_: Any) -> None:
    if lease := getattr(request.message, "lease", None):
        if request.message.eta:
            request.request_dict["eta"] = request.message.eta
        _Watch(request, lease, sender.pool)


@signals.task_revoked.connect
def _on_revoked(request: Any, **_: Any) -> None:
    if lease := _leases.get(_properties_of(request).get("delivery_tag", "")):
        lease.settle("complete")


@signals.before_task_publish.connect
def _keep_priority_unset(properties: dict[str, Any], **_: Any) -> None:
    """kombu would make it 0, which is the lowest or the highest, and not the middle."""
    properties.setdefault("priority", None)


@signals.worker_init.connect
def _on_worker_init(sender: Any, **_: Any) -> None:
    global _node_name, _worker_pid
    from celery.worker.consumer import Mingle

    _node_name, _worker_pid = sender.hostname, os.getpid()
    # A new worker must learn from the others which tasks are revoked.
    Mingle.compatible_transports.add("queen")
    signals.task_prerun.connect(_start_span)
    signals.task_postrun.connect(_end_span)


def _start_span(task: Any, **_: Any) -> None:
    request = task.request
    is_ours = "idempotency_key" in _properties_of(request)
    if not (is_ours and is_tracing()) or "opentelemetry.instrumentation.celery" in sys.modules:
        return
    from opentelemetry import trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    carrier = {name: value for name in ("traceparent", "tracestate") if isinstance(value := request.get(name), str)}
    parent = TraceContextTextMapPropagator().extract(carrier)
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
