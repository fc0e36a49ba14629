"""Runs Celery's tasks in an application's test, on the test's own connection, so its transaction can roll back."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from celery import states
from celery.app.trace import build_tracer
from celery.worker.request import Request
from kombu.message import Message
from kombu.serialization import prepare_accept_content

from .._app import App
from .._deliveries import Job
from .._drivers import Connection, execute
from .._verdicts import Fail
from .._worker.protocol import encode
from ..errors import describe
from ..testing import _report, run_jobs
from . import _calls, _ending, _format
from ._leases import REVOKED, verdict_on
from ._transactions import test_connection
from ._watch import RETRIED, error_of

__all__ = ["run_tasks"]


def run_tasks(
    conn: Connection,
    app: Any,
    queues: Iterable[str] | None = None,
    *,
    scheduled: bool = False,
    raise_errors: bool = True,
) -> int:
    """Runs the ready tasks of a Celery application in this thread, and those that they send. Returns how many.

    With scheduled, the tasks that wait for their time at the call run, too, such as retries. The first error of a task
    is raised; without raise_errors the task becomes a dead letter if it would in a worker.
    """
    transport = app.connection_for_write().transport
    database = getattr(transport, "database", None)
    has_retried = False

    def run(job: Job[Any]) -> None:
        nonlocal has_retried
        try:
            has_retried |= _run_task(conn, app, job, database.fingerprint if database else "", raise_errors)
        except Exception as error:
            if raise_errors:
                raise
            raise Fail(describe(error)) from error

    handlers = App(codec=transport.settings.codec if database else None)
    for queue in [queues] if isinstance(queues, str) else app.amqp.queues if queues is None else queues:
        handlers.work(queue)(run)
    token = test_connection.set(conn)
    try:
        count = run_jobs(conn, handlers, scheduled=scheduled, raise_errors=raise_errors)
        # A retry without a delay is ready, but run_jobs runs no job twice.
        while has_retried:
            has_retried = False
            count += run_jobs(conn, handlers, raise_errors=raise_errors)
        return count
    finally:
        test_connection.reset(token)


def _run_task(conn: Connection, app: Any, job: Job[Any], broker: str, raise_errors: bool) -> bool:
    """Returns whether it is retried. Uses a worker's tracer: Task.apply would run retries and chains at once."""
    text, headers, key = encode(job.message), encode(job.headers), str(job.idempotency_key)
    row = _calls.Job(text, str(job.id), str(job.receipt), job.queue, job.attempt, key, headers, None)
    row = row._replace(is_needed=job._steps.is_needed, has_steps=job._steps.has_steps)

    def report(**outcome: Any) -> None:
        execute(conn, _report([verdict_on(row, outcome)]))

    parts = _format.decode(row, None)
    message = Message(
        parts.body,
        content_type=parts.content_type,
        content_encoding=parts.content_encoding,
        headers=parts.headers,
        properties=parts.properties,
        delivery_info={"exchange": parts.exchange, "routing_key": parts.routing_key},
        accept=prepare_accept_content(app.conf.accept_content),
    )
    request = Request(message, app=app)
    if request.revoked():
        if row.is_needed:
            report(outcome="complete", error=REVOKED)
        return False
    args, kwargs, canvas = message.payload
    trace = build_tracer(request.name, request.task, app=app)
    result = _ending.run(broker, trace, request.id, args, kwargs, {**request.request_dict, **canvas})
    result, ending = result if isinstance(result, _ending.Ended) else (result, _ending.Ending(broker))
    has_failed = result.info and result.info.state in (states.FAILURE, states.REJECTED)
    if has_failed and (raise_errors or not ending.is_discarded(row)):
        for retry in ending.retries:
            execute(conn, _calls.enqueue([retry.pop("queue")], _calls.to_json(retry)))
        raise result.info.retval
    if ending.retries:
        error = error_of(result.retval)[1] if result.info else RETRIED
        report(error=error, **ending.retry(row, parts.properties))
    elif row.is_needed and result.info:
        report(outcome="complete", error=error_of(result.retval)[1])
    elif row.is_needed:
        report(**ending.success(job._codec))
    return bool(ending.retries)
