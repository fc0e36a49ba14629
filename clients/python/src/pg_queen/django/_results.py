"""Makes Django's TaskResult from what queen knows about a job."""

import builtins
import dataclasses
import re
import uuid
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone

import pg_queen
from pg_queen._django import no_id_yet
from pg_queen._worker.leases import INTERRUPTED, RUN_OUT

from ._messages import Call, arguments_of, decode_result


class Expired(Exception):
    """Among a result's errors: the task's time to live ended."""


class WorkerLost(Exception):
    """Among a result's errors: the worker died, had to stop, or lost its connection for longer than the lease."""


class Attempt(NamedTuple):
    worker_id: str | None = None
    started_at: datetime | None = None
    error: TaskError | None = None


_STATUS = {
    "scheduled": TaskResultStatus.READY,
    "ready": TaskResultStatus.READY,
    "retrying": TaskResultStatus.READY,
    "waiting": TaskResultStatus.READY,
    "running": TaskResultStatus.RUNNING,
    "completed": TaskResultStatus.SUCCESSFUL,
}
_CLASS = re.compile(r"([\w.<>]+)(?::|\n|$)")
_BUILTIN_ERRORS = {
    name for name, it in vars(builtins).items() if isinstance(it, type) and issubclass(it, BaseException)
}
_FIELDS = [field.name for field in dataclasses.fields(TaskResult)]
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class QueenResult(TaskResult):
    """Its arguments may have exact numbers. While its task waits for a commit, it has no id."""

    __slots__ = ()

    def __post_init__(self) -> None:
        """The arguments are those of a message, and so need no normalizing."""

    def __getattr__(self, name: str) -> Any:
        raise no_id_yet() if name == "id" else AttributeError(f"'TaskResult' object has no attribute {name!r}")

    def __repr__(self) -> str:
        try:
            return super().__repr__()
        except pg_queen.Error:
            return f"<{self.task.module_path}, which waits for a commit>"


def _result(task: Task, args: list[Any], kwargs: dict[str, Any], **fields: Any) -> TaskResult:
    return QueenResult(task=task, args=args, kwargs=kwargs, backend=task.backend, finished_at=None, **fields)


def unsent_result(task: Task, message: Any) -> TaskResult:
    fields = {"id": "", "status": TaskResultStatus.READY, "enqueued_at": None, **_fields_of_attempts([])}
    result = _result(task, *arguments_of(message), **fields)
    object.__delattr__(result, "id")
    return result


def set_id(result: TaskResult, result_id: str, job_id: uuid.UUID) -> None:
    object.__setattr__(result, "id", result_id)
    object.__setattr__(result, "enqueued_at", _created_at(job_id))


def _created_at(job_id: uuid.UUID) -> datetime | None:
    return _time(_EPOCH + timedelta(milliseconds=job_id.int >> 80))  # a UUIDv7 begins with its time


def running_result(task: Task, result_id: str, job_id: uuid.UUID, call: Call, attempts: list[Attempt]) -> TaskResult:
    fields = {"id": result_id, "status": TaskResultStatus.RUNNING, "enqueued_at": _created_at(job_id)}
    return _result(task, call.args, call.kwargs, **fields, **_fields_of_attempts(attempts))


def changed(result: TaskResult, **changes: Any) -> TaskResult:
    """Like dataclasses.replace, but can set _return_value."""
    copy = object.__new__(QueenResult)
    for name in _FIELDS:
        object.__setattr__(copy, name, changes[name] if name in changes else getattr(result, name))
    return copy


def _fields_of_attempts(attempts: list[Attempt]) -> dict[str, Any]:
    starts = [_time(attempt.started_at) for attempt in attempts if attempt.started_at]
    return {
        "started_at": starts[0] if starts else None,
        "last_attempted_at": starts[-1] if starts else None,
        "errors": [attempt.error for attempt in attempts if attempt.error],
        "worker_ids": [attempt.worker_id or "unknown" for attempt in attempts],
    }


def stored_result(task: Task, result_id: str, call: Call, job: pg_queen.JobInfo) -> TaskResult:
    attempts = recorded_attempts(job.attempt_history or [], job.attempts)
    if attempts and job.state == "running":
        attempts[-1] = Attempt(job.application_name, job.started_at)
    elif attempts and attempts[-1] == Attempt():  # the queue keeps no history
        error = task_error(job.last_error) if job.last_error and not job.last_error.startswith("postponed: ") else None
        attempts[-1] = Attempt(None, job.started_at, error)
    result = changed(
        running_result(task, result_id, job.id, call, attempts),
        status=_STATUS.get(job.state, TaskResultStatus.FAILED),
        finished_at=_time(job.finished_at),
        _return_value=decode_result(job.result) if job.state == "completed" else None,
    )
    if job.state in ("cancelled", "replaced"):
        result.errors.append(_own_error(pg_queen.Cancelled, f"the task was {job.state}"))
    elif job.state == "expired" or (job.state == "dead" and (job.last_error or "").startswith("expired before")):
        result.errors.append(_own_error(Expired, "the task expired before it was completed"))
    elif job.state == "dead" and job.last_error and not result.errors:  # a job that it needs did not complete
        result.errors.append(task_error(job.last_error))
    return result


def recorded_attempts(history: list[dict[str, Any]], count: int) -> list[Attempt]:
    """Returns so many attempts, blank where the history has none.

    A dead letter that is run again starts over at attempt 1, and its entries take the place of the earlier ones.
    """
    entries = {entry["attempt"]: entry for entry in history}
    return [_attempt(entries[number]) if number in entries else Attempt() for number in range(1, count + 1)]


def _attempt(entry: dict[str, Any]) -> Attempt:
    error = None
    if entry["outcome"] == "failed":
        error = task_error(entry["error"] or "")
    elif entry["outcome"] in ("timed_out", "rolled_back"):
        error = _own_error(WorkerLost, "the attempt ended without a result")
    return Attempt(
        entry["application_name"], entry["started_at"] and datetime.fromisoformat(entry["started_at"]), error
    )


def task_error(text: str) -> TaskError:
    """Reads the error of an attempt. The worker begins it with the exception's class; others may write anything."""
    if text in (RUN_OUT.text, INTERRUPTED.text):
        return _own_error(WorkerLost, text)
    if text.startswith("could not decode the message"):
        text = f"pg_queen.DecodeError: {text}"
    name = match[1] if (match := _CLASS.match(text)) else ""
    if "." not in name:
        name = f"builtins.{name if name in _BUILTIN_ERRORS else 'Exception'}"
    start = text.find("\nTraceback (most recent call last):\n") + 1
    return TaskError(exception_class_path=name, traceback=text[start:].rstrip("\n") + "\n")


def _own_error(kind: type[Exception], message: str) -> TaskError:
    return task_error(f"pg_queen.django.{kind.__name__}: {message}")


def _time(moment: datetime | None) -> datetime | None:
    if moment is None or timezone.is_naive(moment):
        return moment
    return moment.astimezone(UTC) if settings.USE_TZ else timezone.make_naive(moment, timezone.get_default_timezone())
