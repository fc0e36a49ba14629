"""Helpers for an application's tests. They use Django's connection, and so work in the transaction of a TestCase."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NoReturn

from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, Task, TaskResult
from psycopg.pq import TransactionStatus

import pg_queen
import pg_queen.testing

from ._backend import QueenBackend, queen_backend
from ._messages import normalized
from ._runner import TaskRunner
from ._setup import declare_queues

__all__ = ["assert_enqueued", "assert_not_enqueued", "clear_tasks", "enqueued_tasks", "run_tasks"]

__unittest = True  # unittest then shows a failed assertion at the line of the test


def enqueued_tasks(
    *, backend: str = DEFAULT_TASK_BACKEND_ALIAS, queues: Iterable[str] | None = None
) -> list[TaskResult]:
    """Returns the tasks that wait, for whatever reason, in the order in which they were enqueued."""
    found = queen_backend(backend)
    jobs = [
        job
        for queue in _queues(found, queues)
        for job in pg_queen.testing.enqueued_jobs(found.connection, queue, codec=found.codec)
    ]
    return [found.result_of(job) for job in sorted(jobs, key=lambda job: job.id)]


def assert_enqueued(
    task: Task, args: Sequence[Any] | None = None, kwargs: Mapping[str, Any] | None = None, *, count: int = 1
) -> list[TaskResult]:
    """Asserts that so many calls of the task are waiting, with these arguments if any are given, and returns them."""
    queues = queen_backend(task.backend).queues or [task.queue_name]
    waiting = enqueued_tasks(backend=task.backend, queues=queues)
    matching = [
        result
        for result in waiting
        if result.task.func is task.func
        and (args is None or result.args == normalized(args))
        and (kwargs is None or result.kwargs == normalized(kwargs))
    ]
    if len(matching) != count:
        listed = "".join(f"\n  {_format(result.task, result.args, result.kwargs)}" for result in waiting)
        expected = task.module_path if args is None and kwargs is None else _format(task, args or (), kwargs or {})
        raise AssertionError(f"Expected {count} of {expected}, found {len(matching)}. Enqueued:{listed or ' nothing'}")
    return matching


def assert_not_enqueued(task: Task, args: Sequence[Any] | None = None, kwargs: Mapping[str, Any] | None = None) -> None:
    assert_enqueued(task, args, kwargs, count=0)


def run_tasks(
    *,
    backend: str = DEFAULT_TASK_BACKEND_ALIAS,
    queues: Iterable[str] | None = None,
    scheduled: bool = False,
    raise_errors: bool = True,
    replay: bool = False,
    cancel_at: str | None = None,
    time_out: str | None = None,
) -> int:
    """Runs the tasks that are ready, and those that they enqueue, in this thread. Returns how many it ran.

    With scheduled, it also runs those that wait for their time or for a retry, and ends sleeps and timeouts. With
    replay, a task starts again between any two steps, as when its worker is stopped. cancel_at and time_out name a
    step or wait at which each task is cancelled, or which times out.
    """
    found = queen_backend(backend)
    names = _queues(found, queues)
    declare_queues(found, names)
    app = pg_queen.App(codec=found.codec)
    _TestRunner(found, "run_tasks").register(app, names)
    chosen: dict[str, Any] = {"scheduled": scheduled, "raise_errors": raise_errors, "replay": replay}
    return pg_queen.testing.run_jobs(found.connection, app, None, cancel_at=cancel_at, time_out=time_out, **chosen)


def clear_tasks(*, backend: str = DEFAULT_TASK_BACKEND_ALIAS, queues: Iterable[str] | None = None) -> None:
    """Deletes all tasks and results by dropping their queues, which the flush of a TransactionTestCase leaves alone."""
    found = queen_backend(backend)
    names = _queues(found, queues)
    with found.connection.cursor() as cursor:
        for queue in names:
            cursor.execute("SELECT queen.drop_queue(queue) FROM queen.describe_queues(%s)", [str(queue)])
    declare_queues(found, names)


class _TestRunner(TaskRunner):
    def report(self, result: TaskResult, error: BaseException) -> None:
        """The test gets the exception, and expects no mail to ADMINS in its outbox."""

    def refuse_unknown(self, error: LookupError) -> NoReturn:
        """No deployment will bring the task, so the test fails."""
        raise error

    def call(self, result: TaskResult) -> Any:
        """Undoes a task that breaks the test's transaction. Others keep what they wrote, even if they fail.

        An atomic block could not tell these apart, and would refuse a task's own atomic(durable=True).
        """
        connection = self.backend.connection
        savepoint = connection.savepoint()
        try:
            return super().call(result)
        finally:
            if savepoint:
                if (
                    connection.needs_rollback
                    or connection.connection.info.transaction_status == TransactionStatus.INERROR
                ):
                    connection.needs_rollback = False
                    connection.savepoint_rollback(savepoint)
                connection.savepoint_commit(savepoint)


def _queues(backend: QueenBackend, queues: Iterable[str] | None) -> list[str]:
    if queues is None and not backend.queues:
        raise ValueError("QUEUES is empty, which allows any queue. Name those that you mean with queues=[...].")
    return [queues] if isinstance(queues, str) else sorted(backend.queues if queues is None else queues)


def _format(task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    arguments = [*map(repr, args), *(f"{name}={value!r}" for name, value in kwargs.items())]
    return f"{task.module_path}({', '.join(arguments)})"
