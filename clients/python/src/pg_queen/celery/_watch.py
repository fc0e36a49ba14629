"""Follows a task from its receipt to its end, and settles its job.

To a broker, Celery acknowledges a task before it starts, or after it has failed. So a job is instead held until its
task ends, and settled from the callbacks of the task's request.
"""

from __future__ import annotations

import atexit
import re
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from celery import signals
from celery.exceptions import (
    Ignore,
    Reject,
    Retry,
    TaskRevokedError,
    Terminated,
    WorkerLostError,
    WorkerShutdown,
    WorkerTerminate,
)
from kombu.exceptions import OperationalError

from ..errors import describe, storable
from . import _ending, _node
from ._database import Database
from ._ending import Ended, Ending
from ._leases import REVOKED, TaskLease, receipt_of
from ._log import logger
from ._pool import was_sent
from ._pushes import hand_to_lease
from ._slots import Slots, call_later

# How long a task that has been told to stop keeps its slot.
GRACE = 5.0
RETRIED = "celery.exceptions.Retry: the task has asked for a retry"
_LONGEST_STACK = 16000
# Celery's MaxRetriesExceededError ends with the task's arguments, which may take any number of lines.
_ARGUMENTS = re.compile(r"(Can\\?'t retry [^\n]*?\]) args:.*", re.DOTALL)
_CHAINED = re.compile(r"(.*)\n\n(?:During handling of the|The) above exception[^\n]*:\n\n", re.DOTALL)
_RETRY_CLASS = "celery.exceptions.Retry"
_WRAPPER_CLASS = "celery.utils.serialization.UnpickleableExceptionWrapper"

# By delivery tag.
watches: WeakValueDictionary[str, Watch] = WeakValueDictionary()


def _unwrapped(stack: str, wrapper: str, summary: str) -> str:
    """A stack's last exception is taken for the cause, so it must be the task's error, and not Celery's stand-in."""
    frames, found, _ = stack.rpartition(f"\n{wrapper}")
    return f"{frames}\n{summary}" if found else stack


def _without_retry(summary: str, stack: str) -> tuple[str, str]:
    """A retry that names no error is for the one that the task was handling."""
    if not (chained := _CHAINED.match(stack)):
        return summary, _unwrapped(stack, _RETRY_CLASS, summary)
    handled = re.search(r"\n(\S.*)", chained[1].rpartition("Traceback (most recent call last):")[2])
    return handled[1][:2000] if handled and summary.startswith(_RETRY_CLASS) else summary, chained[1]


def error_of(info: Any, hide_arguments: bool = False) -> tuple[BaseException, str]:
    """The stack of another process exists only as text."""
    error = _ending.exception_of(info)
    shown: Any = error.exc if isinstance(error, Retry) and isinstance(error.exc, BaseException) else error
    if hasattr(shown, "exc_cls_name"):
        summary = f"{shown.exc_module}.{shown.exc_cls_name}: {', '.join(map(str, shown.exc_args))}"[:2000]
    else:
        summary = describe(shown).partition("\n")[0]
    stack = str(info.traceback).rstrip()
    if isinstance(error, Retry):
        summary, stack = _without_retry(summary, stack)
    else:
        stack = _unwrapped(stack, _WRAPPER_CLASS, summary)
    if hide_arguments:
        summary, stack = (_ARGUMENTS.sub(r"\1", text) for text in (summary, stack))
    return error, storable(f"{summary}\n{stack[-_LONGEST_STACK:]}")


class Watch:
    """Stands in front of some methods of one request, so it works with any Request class of the application."""

    _METHODS = (
        *"execute_using_pool on_accepted on_success on_failure on_timeout reject terminate cancel".split(),
        *"_retry_worker_lost _success_was_stored".split(),  # from Celery 5.7 on
    )

    _is_requeued = False
    _is_revoked = False
    _is_interrupted = False
    _is_skipped = False
    _is_stopped = False
    _is_retried_after_loss = False
    _has_succeeded_before_loss = False
    _has_spare_slot = False
    _timer: threading.Timer | None = None
    _prefork_job: Any = None

    def __init__(self, request: Any, lease: TaskLease, slots: Slots) -> None:
        self.lease, self._request, self._slots, self._pool = lease, request, slots, slots.pool
        self._original = type(request)
        self._database: Database = request.message.channel.database
        self._ending = Ending(self._database.fingerprint, is_over=True)
        watches[lease.job.receipt] = self
        lease.at_most_once = not request.task.acks_late
        lease.on_loss, lease.on_answer = self._on_loss, slots.advance_soon
        for name in self._METHODS:
            setattr(request, name, getattr(self, name))

    # ---- the start ----

    def execute_using_pool(self, pool: Any, **_: Any) -> None:
        self._slots.add(self)

    def dispatch(self) -> bool:
        """Returns whether the pool has got the task."""
        lease, request = self.lease, self._request
        lease.is_dispatched = lease.is_running = True
        try:
            if lease.job.time_limit:
                self._limit_time(lease.job.time_limit)
            job = self._original.execute_using_pool(request, self._pool.celery)
        except TaskRevokedError:
            lease.discard(REVOKED)
            return False
        except (TypeError, ValueError) as error:
            # Celery reads some headers only now, and one that is malformed would stop every worker in turn.
            logger.exception("Task %s cannot be started, and is dead", request.humaninfo())
            lease.settle("fail", describe(error))
            return False
        except Exception as error:
            if request.time_start:  # the solo pool has run it
                raise
            # For instance, the task is revoked, and the result backend is away.
            logger.exception("Task %s cannot be started yet", request.humaninfo())
            lease.settle("postpone", describe(error), delay=1)
            return False
        if self._pool.is_prefork:
            self._prefork_job = job
            return job is not None  # a closed pool drops it
        return True

    def _limit_time(self, of_queue: float) -> None:
        request, controller = self._request, self._slots.node.controller
        hard, soft = request.time_limits
        hard = hard or request.task.time_limit or controller.time_limit
        soft = soft or request.task.soft_time_limit or controller.soft_time_limit
        limit = hard or soft or of_queue
        if not self._pool.has_time_limits:
            self._timer = call_later(limit, partial(self._on_time_limit, limit))
        elif not hard:
            request.time_limits = (max(limit, of_queue) + GRACE, limit) if self._pool.is_prefork else (limit, None)

    def skip_task(self) -> None:
        self._is_skipped, self.lease.is_dispatched = True, False
        self._drop()
        self.lease.settle("requeue")

    def skip_if_unsent(self) -> None:
        if self._prefork_job and not was_sent(self._prefork_job):
            self.skip_task()

    def on_accepted(self, pid: int, time_accepted: float) -> Any:
        if self._pool.has_threads and (not self.lease.is_open or self._slots.node.is_stopping):
            return self.skip_task()
        self.lease.note_start(time_accepted)
        return self._original.on_accepted(self._request, pid, time_accepted)

    def wrap_tracer(self, trace: Callable[..., Any]) -> Callable[..., Any]:
        return partial(self._run_in_thread if self._pool.has_threads else _ending.run, self._ending.broker, trace)

    def _run_in_thread(self, *args: Any, **kwargs: Any) -> Any:
        """These pools call nothing if an exception, such as MemoryError, gets past Celery's tracer."""
        try:
            return None if self._is_skipped else _ending.run(*args, **kwargs)
        except (Exception, WorkerShutdown, WorkerTerminate) as error:
            self._drop()
            self.lease.settle("fail", describe(error))
            logger.exception("Task %s has failed, and is dead", self._request.humaninfo())
            raise

    # ---- the end ----

    def _end(self, advance: bool = True) -> None:
        lease = self.lease
        lease.is_running, lease.on_loss, self._prefork_job = False, None, None
        # Without these cycles, the request is freed at once.
        for name in self._METHODS:
            vars(self._request).pop(name, None)
        if self._timer:
            self._timer.cancel()
        hand_to_lease(self._database, lease, self._ending)
        self._return_spare_slot()
        self._slots.running.discard(self)
        if advance:
            self._slots.advance_soon()

    def _drop(self) -> None:
        """Ends a task whose end Celery does not see."""
        from celery.worker.state import task_ready

        task_ready(self._request)
        self._end()

    def _complete_or_retry(self, error: str | None = None) -> None:
        ending, lease = self._ending, self.lease
        if error and not ending.retries:
            return lease.discard(error, **ending.fields())
        if not ending.retries:
            codec = self._request.message.channel.settings.codec if ending.result else None
            return lease.settle(**ending.success(codec))
        error = error or RETRIED
        report = {"error": error, **ending.retry(lease.job, self._request.message.properties)}
        is_polling = self._request.type == "celery.chord_unlock" and error.startswith(_RETRY_CLASS)
        if is_polling and report["outcome"] == "retry":
            report.update(outcome="requeue", error="the chord waits for its tasks")  # which is not counted
        return lease.settle(**report)

    def _settle_killed(self) -> None:
        if self._is_revoked:
            self.lease.discard(REVOKED, **self._ending.fields())
        else:
            self.lease.abandon()

    def on_success(self, result: Any, **kwargs: Any) -> Any:
        if self._is_skipped:
            return None
        if isinstance(result, Ended):
            result, self._ending = result
            self._ending.is_over = True
        if hasattr(result, "exception"):
            # Pools without processes report sys.exit() and the like here, in a form that Celery cannot unpack.
            return self.on_failure(result)
        if result[0] is False and self._pool.is_green:
            # That is how they report a killed greenlet; a task that has returned has a 0.
            self._drop()
            return self._settle_killed()
        if result[0]:
            return self._original.on_success(self._request, result, **kwargs)  # which calls on_failure
        self._end(advance=False)
        try:
            self._complete_or_retry()
            return self._original.on_success(self._request, result, **kwargs)
        finally:
            self._slots.refill()

    def reject(self, requeue: bool = False) -> Any:
        self._is_requeued = requeue and not self._request.acknowledged
        return self._original.reject(self._request, requeue=requeue)

    def _retry_worker_lost(self, *args: Any, **kwargs: Any) -> bool:
        """The first task that it sends is the job's retry, even if a hook raises afterwards."""
        ending = self._ending
        ending.lost_request = self._request._context
        try:
            self._is_retried_after_loss = self._original._retry_worker_lost(self._request, *args, **kwargs)
            return self._is_retried_after_loss
        finally:
            ending.retries, ending.sends = ending.sends[:1], ending.sends[1:]
            self._is_retried_after_loss |= bool(ending.retries)

    def _success_was_stored(self) -> Any:
        """The lost process has taken its next steps and its return value along, so a task with those is not done."""
        canvas = self._request._payload[2] or {}
        if self.lease.job.is_needed or any(canvas.get(part) for part in ("callbacks", "chain", "chord")):
            return False
        stored = self._original._success_was_stored(self._request)
        self._has_succeeded_before_loss = bool(stored)
        return stored

    def on_failure(self, info: Any, *args: Any, **kwargs: Any) -> Any:
        lease, settings = self.lease, self._request.message.channel.settings
        try:
            # If the task's process is lost, it is here that Celery sends the errbacks.
            with _ending.collecting(self._ending):
                return self._original.on_failure(self._request, info, *args, **kwargs)
        finally:
            self._end()
            error, text = error_of(info, settings.codec is not None)
            is_killed = isinstance(error, Terminated) or (isinstance(error, WorkerLostError) and _node.is_terminating())
            is_retried_despite_backend = self._ending.has_lapsed and bool(self._ending.retries)
            if self._has_succeeded_before_loss:
                self._complete_or_retry()
            elif isinstance(error, Retry | Ignore) or self._is_retried_after_loss or is_retried_despite_backend:
                self._complete_or_retry(text)
            elif is_killed or self._is_interrupted:
                self._settle_killed()
            elif self._ending.is_discarded(lease.job):
                lease.discard(text, **self._ending.fields())
            elif not self._is_requeued:
                lease.settle("fail", text, **self._ending.fields())
            elif isinstance(error, Reject):
                lease.repeat(text, **self._ending.fields())
            else:
                lease.settle("retry", text, **self._ending.fields())

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if soft or not self.lease.is_running:
            # The prefork pool has reported a failure already, and would not kill the process after an error here.
            with suppress(OperationalError):
                return self._original.on_timeout(self._request, soft, timeout)
            return None
        self._end()
        return self._time_out(timeout)

    def _time_out(self, limit: float) -> None:
        task, ending = self._request.task, Ending(self._ending.broker, is_over=True)
        try:
            with _ending.collecting(ending):
                self._original.on_timeout(self._request, False, limit)
        finally:
            hand_to_lease(self._database, self.lease, ending)
            is_repeated = task.acks_late and not getattr(task, "acks_on_timeout", task.acks_on_failure_or_timeout)
            error = f"TimeLimitExceeded: the task ran for more than {limit:g} seconds"
            self.lease.settle("retry" if is_repeated else "fail", error, **ending.fields())

    # ---- stopping it early ----

    def terminate(self, *args: Any, **kwargs: Any) -> Any:
        self._is_revoked = True
        return self._original.terminate(self._request, *args, **kwargs)

    def cancel(self, *args: Any, **kwargs: Any) -> None:
        """A cold shutdown calls this in a signal handler, where gevent and eventlet can wait for nothing."""
        if self._pool.is_green:
            self._pool.celery.spawn_n(partial(self._cancel, *args, **kwargs))
        else:
            self._cancel(*args, **kwargs)

    def _cancel(self, *args: Any, **kwargs: Any) -> None:
        if not self.lease.is_running:
            return
        self._is_interrupted = True
        try:
            self._original.cancel(self._request, *args, **kwargs)
        except NotImplementedError:  # in the solo pool, it would be raised inside the task
            self._is_interrupted = False
        except OperationalError:
            self._request._already_cancelled = True

    def kill_if_unseen(self, pid: int) -> None:
        """A cold shutdown cancels only the tasks whose start Celery has read, and would wait for the others."""
        from celery.worker.state import active_requests

        if not self._is_interrupted and self._request not in active_requests:
            self._request.worker_pid = pid
            self._kill()

    def _on_time_limit(self, limit: float) -> None:
        if self.lease.is_running:
            try:
                self._time_out(limit)
            finally:
                self._stop()

    def _on_loss(self) -> None:
        lease = self.lease
        if lease.is_running and lease.is_cancelled:
            call_later(0, self._stop)
        elif lease.is_running:
            # If this worker takes the job again, the task can go on.
            call_later(GRACE, self._stop_unless_regained)

    def _stop_unless_regained(self) -> None:
        if self.lease.is_lost or self.lease.has_expired:
            # Without acks_late nobody else will run it, so to kill it would only leave its work half done.
            self._stop(kill=not self.lease.at_most_once)

    def _stop(self, kill: bool = True) -> None:
        """Runs in a thread of its own."""
        if self._is_stopped or not self.lease.is_running:
            return
        self._is_stopped = True
        if self._pool.has_threads:
            call_later(GRACE, self._add_spare_slot)
        if not kill:
            return
        if self._pool.is_prefork:
            call_later(GRACE, partial(self._in_main_thread, partial(self._kill, getattr(signal, "SIGKILL", None))))
            self._in_main_thread(self._kill)
        elif self._pool.is_green:
            self._kill()

    def _in_main_thread(self, call: Callable[[], None]) -> None:
        """There, the process cannot get its next task meanwhile. Nor can it once that thread has stopped consuming."""
        first = threading.Lock()

        def call_once() -> None:
            if first.acquire(blocking=False):
                call()

        self._slots.node.call_soon(call_once)
        call_later(0 if self._slots.node.is_stopping else 1, call_once)

    def _kill(self, signum: int | None = None) -> None:
        request = self._request
        if not self.lease.is_running:
            return
        with suppress(NotImplementedError, OperationalError):
            if self.lease.is_cancelled and signum is None:
                self.terminate(self._pool.celery)
            elif request.worker_pid:
                # The result is left to the next run.
                request._already_cancelled = self._is_interrupted = True
                self._pool.celery.terminate_job(request.worker_pid, signum)

    def _add_spare_slot(self) -> None:
        if self.lease.is_running:
            self._pool.resize(1)
            self._has_spare_slot = True
            if not self.lease.is_running:
                self._return_spare_slot()
            self._slots.advance_soon()
            logger.warning("Task %s goes on though it was told to stop; its slot is free", self._request.humaninfo())

    def _return_spare_slot(self) -> None:
        if vars(self).pop("_has_spare_slot", False):
            self._pool.resize(-1)


def watch_of(context: Any) -> Watch | None:
    return watches.get(receipt_of(context))


@signals.task_received.connect
def _on_received(sender: Any, request: Any, **_: Any) -> None:
    lease, controller = getattr(request.message, "lease", None), sender.controller
    if lease:
        # A worker that has failed over from another kind of broker is not known yet.
        node = _node.node_of(controller) or _node.Node(controller)
        request.message.channel.connection.loop.serve(node)
        if request.message.eta:
            request.request_dict["eta"] = request.message.eta
        if not hasattr(controller, "_queen_slots"):
            controller._queen_slots = Slots(node)
            # It must come before the loop gives up the remaining jobs, and so is registered later.
            atexit.register(_skip_unsent)
        Watch(request, lease, controller._queen_slots)
        # Another strategy, such as that of celery-batches, may run the task without its request.
        lease.is_watched = request.task.Strategy == "celery.worker.strategy:default"
    elif request.task.acks_late and isinstance(database := getattr(request.message.channel, "database", 0), Database):
        hint = "a temporary queue delivers it at most once. Use a queue without auto_delete"
        database.warn_ignored([(f"acks_late of task {request.name}", hint)])


def _skip_unsent() -> None:
    """A cold shutdown leaves tasks in the prefork pool that no process has seen."""
    for watch in list(watches.values()) if _node.in_main_process() else ():
        watch.skip_if_unsent()


@signals.task_revoked.connect
def _on_revoked(request: Any, **_: Any) -> None:
    if watch := watch_of(request):
        watch.lease.discard(REVOKED)
