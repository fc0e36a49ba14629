"""Collects what a task's end sends: its retry, the next step of its chain, its callbacks or its replacement.

They travel with the task's result to the worker's main process, and commit there with the job's outcome.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from datetime import datetime
from time import time
from traceback import walk_tb
from types import FrameType
from typing import Any, Literal, NamedTuple

from billiard.einfo import ExceptionInfo
from celery import current_app, signals
from celery.exceptions import Ignore, Reject, Retry
from celery.utils.serialization import UnpickleableExceptionWrapper, get_pickleable_exception
from kombu.utils import json as kombu_json

from .._codec import Codec, seal
from .._worker.protocol import Report
from ..errors import describe
from ._calls import Job, to_json
from ._format import JOIN_TASK
from ._result_calls import Write
from ._stack import name_of

# The server's limit for the delay of a report, less a margin. A new job can be scheduled for any time.
_LONGEST_DELAY = 364 * 86400
_RETRY = "celery.app.task", "retry"

Element = dict[str, Any]
Cause = Literal["retry", "end"]


@dataclass
class Reporter:
    """A running task that has set its state."""

    name: str
    receipt: str
    ending: Ending = field(repr=False, compare=False)
    written_at: float = 0
    # It reads its state, too, which others may change. So it stores each one at once.
    is_reading: bool = False


# By the task's id, so that its other threads find it.
reporters: dict[str, Reporter] = {}


@dataclass
class Ending:
    # The fingerprint of the database that the job is in.
    broker: str
    # The task itself is not running, so all that is sent belongs to its end.
    is_over: bool = False
    # The task has raised one of the exceptions in its `throws`.
    has_expected_error: bool = False
    # Task.retry has raised the error or its cause, because no retry is left.
    has_given_up: bool = False
    sends: list[Element] = field(default_factory=list)
    # There is one for each queue that the retry is routed to.
    retries: list[Element] = field(default_factory=list)
    # The log, partition and content of results and broadcasts that an outage has held up. A report takes only jobs.
    pushes: list[tuple[str, str, str]] = field(default_factory=list)
    # If other jobs need this one: its return value as JSON, or why that cannot be encoded.
    result: str | None = None
    result_error: str | None = None
    # For queen's result backend: the last state that the task has set while it ran, and what its end writes.
    progress: Write | None = None
    reporter: Reporter | None = None
    results: list[Write] = field(default_factory=list)
    # Another result backend has failed.
    has_lapsed: bool = False
    # The request of a task whose process has died, which the main process retries.
    lost_request: Any = None

    def all_results(self) -> list[Write]:
        return [self.progress, *self.results] if self.progress else self.results

    def is_discarded(self, job: Job) -> bool:
        """An expected error that was retried in vain leaves work undone. In a flow, the dependents learn of that."""
        return self.has_expected_error and (job.is_needed or not self.has_given_up)

    def fields(self) -> Report:
        """For a report. With `once`, a send that the server refuses makes a dead letter, not a second run."""
        sends = self.retries + self.sends
        return {"send": to_json(sends), "once": True} if sends else {}

    def success(self, codec: Codec | None) -> Report:
        try:
            result = {"result": seal(codec, self.result)[0]} if self.result else {}
        except Exception as error:
            self.result_error = describe(error)
        if self.result_error:
            return {"outcome": "fail", "error": f"other jobs need its result: {self.result_error}"}
        return {"outcome": "complete", **result, **self.fields()}

    def retry(self, current: Job, properties: dict[str, Any]) -> Report:
        """The job goes on as its own retry, unless that differs in what cannot be changed."""
        job = self.retries[0]
        eta = datetime.fromisoformat(job["deliver_at"]).timestamp() if "deliver_at" in job else 0
        own = current.queue, properties.get("key"), properties.get("queen_dedup_key"), "drop"
        wanted = job["queue"], job.get("key"), job.get("dedup_key"), job.get("on_duplicate", "drop")
        is_in_flow = current.is_needed or current.has_steps  # a new job would lack its links
        if not is_in_flow and (wanted != own or eta > time() + _LONGEST_DELAY):
            return {"outcome": "replace", **self.fields()}
        content = {"payload": job["payload"]} if "payload" in job else {"message": to_json(job["message"])}
        return {
            **Ending(self.broker, sends=self.retries[1:] + self.sends).fields(),
            **content,
            "outcome": "retry",
            "extra_attempt": True,
            "once": True,
            "headers": to_json(job["headers"]),
            "priority": job["priority"],
            "dedup_key": None if is_in_flow else job.get("dedup_key"),
            "eta": eta,
        }


class Ended(NamedTuple):
    """Stands in for the result of a task whose end has sent something, or was an error."""

    result: Any
    ending: Ending

    def __reduce__(self) -> tuple[Any, ...]:
        """Celery makes only a failure's exception fit for pickling. Another that is not would take the sends along."""
        has_raised, info = self.result[:2]
        error = exception_of(info) if has_raised else None
        if isinstance(error, Retry) and error.exc is not None:
            error.exc = get_pickleable_exception(error.exc)
        elif isinstance(error, Ignore | Reject) and get_pickleable_exception(error) is not error:
            info.exception = Reject(repr(error.reason), error.requeue) if isinstance(error, Reject) else Ignore()
        elif isinstance(error, UnpickleableExceptionWrapper):
            info.exception = error
        elif error is not None and (fit := get_pickleable_exception(error)) is not error:
            info.exception = fit  # when Celery 5.2 logs an error, it puts an unpicklable copy in the wrapper's place
        return Ended, tuple(self)


def exception_of(info: Any) -> BaseException:
    error = info.exception
    if type(error).__name__ != "ExceptionWithTraceback":
        return error
    # With billiard 4, Celery 5.2 empties the wrapper of an exception that cannot be pickled.
    return getattr(error, "exc", UnpickleableExceptionWrapper(info.type.__module__, info.type.__name__, ()))


_current: ContextVar[Ending | None] = ContextVar("pg_queen.celery.ending", default=None)
_has_caches = ContextVar("pg_queen.celery.has_caches", default=False)


@contextmanager
def collecting(ending: Ending) -> Iterator[None]:
    token = _current.set(ending)
    try:
        yield
    finally:
        _current.reset(token)


def run(broker: str, trace: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Stands in front of Celery's tracer in the pool. The context variables that a task sets end with it."""
    if not _has_caches.get() and (django := sys.modules.get("django.core.cache")):
        # Django keeps a thread's cache clients in its context. Those that a task created would connect for each task.
        _has_caches.set(True)
        with suppress(Exception):
            django.caches.all()
    context, ending = copy_context(), Ending(broker)
    context.run(_current.set, ending)
    if args[0] == JOIN_TASK:
        current_app.backend  # noqa: B018 - in a process that was spawned, this registers the task
    try:
        result = context.run(trace, *args, **kwargs)
    except Exception as error:
        # An error of the result backend gets past the tracer, and must not take the retry or next step along.
        if isinstance(error, MemoryError) or not (ending.sends or ending.retries or ending.results):
            raise
        result, ending.has_lapsed = (1, ExceptionInfo(), 0.0), True
    finally:
        if ending.reporter:
            reporters.pop(ending.reporter.name, None)
            ending.reporter = None
    has_news = ending.sends or ending.retries or ending.pushes or ending.result or ending.result_error
    has_raised = ending.has_expected_error or hasattr(result[1], "exception")
    return Ended(result, ending) if has_news or has_raised or ending.all_results() else result


@signals.task_failure.connect
def _note_expected_error(sender: Any, **_: Any) -> None:
    """The signal and the main process may get only a stand-in for an exception that cannot be pickled."""
    ending = _current.get()
    if ending and not ending.is_over and not sender.request.is_eager:
        error = sys.exc_info()[1]
        ending.has_expected_error = isinstance(error, sender.throws or ())
        ending.has_given_up = bool(error and sender.request.retries and _is_from_retry(error, error.__context__))


def _is_from_retry(*errors: BaseException | None) -> bool:
    return any(name_of(frame) == _RETRY for error in errors if error for frame, _ in walk_tb(error.__traceback__))


@signals.task_success.connect
def _note_result(sender: Any, result: Any, **_: Any) -> None:
    """The main process gets only its repr."""
    ending = _current.get()
    if ending and result is not None and "queen_is_needed" in (sender.request.get("properties") or ()):
        try:
            ending.result = kombu_json.dumps(result)
        except Exception as error:
            ending.result_error = describe(error)


def running(broker: str | None = None) -> Ending | None:
    """Returns that of the caller's task, whether or not its end has begun."""
    ending = _current.get()
    return ending if ending and broker in (None, ending.broker) else None


def begin_early() -> None:
    """Makes all that the current task sends and stores from now on commit with its outcome."""
    if ending := _current.get():
        ending.is_over = True


def current(broker: str) -> tuple[Ending, Cause] | None:
    """Says whether the caller is a part of a task's end. What the task's own code sends is not."""
    ending = _current.get()
    if ending is None or ending.broker != broker:
        return None
    cause = "end" if ending.is_over else _cause(sys._getframe(1))
    return (ending, cause) if cause else None


def _cause(frame: FrameType | None) -> Cause | None:
    """Celery sends no signal between a task's return and its callbacks, so only the stack can tell."""
    cause: Cause | None = None
    tracer, callee, has_failed = None, "", False
    while frame and frame.f_code is not run.__code__:
        module, name = name_of(frame)
        if module == "celery.app.task" and name in ("retry", "replace"):
            cause = cause or ("retry" if name == "retry" else "end")
        elif module == "celery.app.builtins" and name == "unlock_chord":
            cause = cause or "end"
        elif module == "celery.app.trace" and "state" in frame.f_code.co_varnames and name == "trace_task":
            # The outermost one counts, since the task may run others eagerly.
            tracer, has_failed = frame, callee == "on_error"
        frame, callee = frame.f_back, name
    if frame is None or tracer is None:
        return None  # a thread that has inherited the task's context
    return cause or ("end" if has_failed or tracer.f_locals.get("state") else None)
