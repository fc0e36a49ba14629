"""Runs Celery's tasks in an application's test, on the test's own connection, so its transaction can roll back."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

import kombu
from celery import states
from celery.app.trace import build_tracer
from celery.worker.request import Request
from kombu.serialization import prepare_accept_content

from .._app import App
from .._deliveries import Fail, Job
from .._drivers import Connection
from ..errors import describe
from ..testing import run_jobs
from . import _calls, _format, _publishing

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
    is raised; without raise_errors the task becomes a dead letter.
    """

    def run(job: Job[Any]) -> None:
        try:
            _run_task(app, job)
        except Exception as error:
            if raise_errors:
                raise
            raise Fail(describe(error)) from error

    handlers = App()
    for queue in [queues] if isinstance(queues, str) else app.amqp.queues if queues is None else queues:
        handlers.work(queue)(run)
    token = _publishing.test_connection.set(conn)
    try:
        return run_jobs(conn, handlers, scheduled=scheduled, raise_errors=raise_errors)
    finally:
        _publishing.test_connection.reset(token)


def _run_task(app: Any, job: Job[Any]) -> None:
    """Uses a worker's tracer. Task.apply would run retries and chains at once, and send nothing."""
    text, headers = json.dumps(job.message), json.dumps(job.headers)
    row = _calls.Job(text, str(job.id), None, job.queue, job.attempt, 0, str(job.idempotency_key), headers, None)
    parts = _format.decode(row)
    message = kombu.Message(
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
        return
    args, kwargs, canvas = message.payload
    trace = build_tracer(request.name, request.task, app=app)
    failure = trace(request.id, args, kwargs, {**request.request_dict, **canvas}).info
    if failure and failure.state in (states.FAILURE, states.REJECTED):
        raise failure.retval
