"""The handler that runs a job as a Django task, in a worker or in a test."""

import contextlib
import contextvars
import functools
import inspect
import json
import logging
from collections.abc import Iterable
from typing import Any, NoReturn

from asgiref.sync import async_to_sync
from django import db
from django.tasks import TaskContext, TaskResult, TaskResultStatus
from django.tasks.signals import task_finished, task_started
from django.utils import timezone

import pg_queen
from pg_queen._exactly_once import confined, settle_with
from pg_queen._steps import supervise
from pg_queen._threads import run_now
from pg_queen._worker.logbook import mark_reported
from pg_queen._worker.runner import interruptible, timeout_error
from pg_queen.errors import describe

from ._backend import QueenBackend
from ._flows import TaskSteps
from ._messages import Call, decode_call, decode_result, encode_result
from ._results import Attempt, changed, recorded_attempts, running_result, task_error

logger = logging.getLogger("pg_queen.django")
tasks_logger = logging.getLogger("django.tasks")

_UNKNOWN_TASK_DELAY = 10  # seconds

_job: contextvars.ContextVar[pg_queen.Job[Any] | None] = contextvars.ContextVar("queen_job", default=None)


def current_job() -> pg_queen.Job[Any] | Any:
    """Returns the job of the task that is running, or None if the task was called directly or by another backend.

    The type has Any in place of None, so that type checkers allow a check for None, but do not demand it.
    """
    return _job.get()


class TaskRunner:
    def __init__(self, backend: QueenBackend, worker_id: str) -> None:
        self.backend = backend
        self._worker_id = worker_id

    def register(self, app: pg_queen.App, queues: Iterable[str]) -> None:
        for queue in queues:
            app.work(queue, options=self.backend.queue_options(queue))(self.run)

    def run(self, job: pg_queen.Job[Any]) -> Any:
        try:
            call = decode_call(job.message)
        except ValueError as error:
            raise pg_queen.Fail from error
        job._steps.framework = TaskSteps(self.backend)
        token = _job.set(job)
        try:
            return self._attempt(job, self._running_result(job, call))
        finally:
            _job.reset(token)

    def call(self, result: TaskResult) -> Any:
        context = [TaskContext(task_result=result)] if result.task.takes_context else []
        value = result.task.func(*context, *result.args, **result.kwargs)
        # An async task also gets a thread, so that its ORM calls have a connection to themselves.
        if not inspect.isawaitable(value):
            return value
        return async_to_sync(interruptible)(supervise(value, [job._steps] if (job := _job.get()) else []))

    def report(self, result: TaskResult, error: BaseException) -> None:
        """Logs a failure that will be retried as Django logs a final one, but mails each kind of error only once."""
        kind = task_error(describe(error)).exception_class_path
        if all(earlier.exception_class_path != kind for earlier in result.errors):
            text = "Task id=%s path=%s failed in attempt %d, and will be retried"
            with contextlib.suppress(Exception):  # a broken mail backend must not replace the task's error
                tasks_logger.error(text, result.id, result.task.module_path, result.attempts, exc_info=error)
                _leave_to_django(error)

    def refuse_unknown(self, error: LookupError) -> NoReturn:
        """During a deployment, only the new workers know a new task. So it uses no attempt."""
        _warn_once(str(error))
        raise pg_queen.Postpone(_UNKNOWN_TASK_DELAY, str(error)) from None

    def _running_result(self, job: pg_queen.Job[Any], call: Call) -> TaskResult:
        try:
            task = self.backend.task_of(call, job.queue)
        except LookupError as error:
            self.refuse_unknown(error)
        attempts = recorded_attempts(self._history(job), job.attempt - 1) if job.attempt > 1 else []
        attempts.append(Attempt(self._worker_id, timezone.now()))
        return running_result(task, self.backend.result_id(job.queue, job._id), job.id, call, attempts)

    def _attempt(self, job: pg_queen.Job[Any], result: TaskResult) -> Any:
        task_started.send_robust(type(self.backend), task_result=result)
        try:
            stored = self._result(job, result)
        except pg_queen.Postpone:
            raise
        except BaseException as error:
            if job._steps.end:
                raise
            is_chosen = isinstance(error, (pg_queen.Fail, pg_queen.Retry))
            text = describe(error.__cause__ if is_chosen and error.__cause__ and not str(error) else error)
            if not job._cancelled.is_set() and (isinstance(error, pg_queen.Fail) or job.is_last_attempt):
                self._finish(result, TaskResultStatus.FAILED, errors=[*result.errors, task_error(text)])
                _leave_to_django(error)
            elif not (job._cancelled.is_set() or isinstance(error, (pg_queen.Retry, pg_queen.Lost))):
                self.report(result, error)
            if is_chosen and not error.__cause__:
                error.args = (text,)  # a reason alone would be recorded without the class and the stack
            raise
        finally:
            if job.is_last_attempt and (timeout := timeout_error()):
                self._finish(result, TaskResultStatus.FAILED, errors=[*result.errors, task_error(timeout)])
        if not (job._cancelled.is_set() or job._steps.end or job._steps.cleanup):
            self._finish(result, TaskResultStatus.SUCCESSFUL, value=decode_result(stored))
        return stored

    def _result(self, job: pg_queen.Job[Any], result: TaskResult) -> Any:
        """Returns what to store. Raises what decides the outcome, so that Django's signals agree with that."""
        stored, error = None, None
        try:
            if getattr(result.task.func, "_queen_exactly_once", False):
                work = functools.partial(confined, lambda: _storable(self.call(result)))
                stored = run_now(settle_with(work, job, self.backend.connection, False))
            else:
                stored = _storable(self.call(result))
        except BaseException as raised:
            error = raised
        if error := job._steps.verdict(error):
            raise error
        return stored

    def _finish(self, result: TaskResult, status: TaskResultStatus, value: Any = None, **changes: Any) -> None:
        result = changed(result, status=status, finished_at=timezone.now(), _return_value=value, **changes)
        # A receiver's error must not change the outcome, or the task would run again.
        task_finished.send_robust(type(self.backend), task_result=result)

    def _history(self, job: pg_queen.Job[Any]) -> list[dict[str, Any]]:
        """Unlike get_job, list_jobs is open to consumers."""
        connection = self.backend.connection
        try:
            if connection.errors_occurred and connection.get_autocommit():
                connection.close_if_unusable_or_obsolete()
            with self.backend.savepoint(), connection.cursor() as cursor:
                cursor.execute(
                    "SELECT attempt_history::text FROM queen.list_jobs(%s, message_ids => ARRAY[%s::uuid])",
                    [job.queue, str(job.id)],
                )
                (history,) = cursor.fetchone() or (None,)
        except db.Error as error:
            logger.warning("cannot read the attempts of job %s: %s", job.id, error)
            return []
        return json.loads(history or "[]")


@functools.lru_cache(maxsize=100)
def _warn_once(reason: str) -> None:
    logger.warning("%s Its jobs are postponed until a worker knows it.", reason)


def _leave_to_django(error: BaseException) -> None:
    if tasks_logger.isEnabledFor(logging.ERROR):
        mark_reported(error)


def _storable(value: Any) -> Any:
    try:
        return encode_result(value)
    except (TypeError, ValueError, RecursionError) as error:
        # Another attempt would only repeat the task's effects.
        error.add_note("The task ran to its end, but its return value cannot be stored as JSON.")
        raise pg_queen.Fail from error
