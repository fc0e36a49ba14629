"""Calls handlers, and turns what they return or raise into outcomes.

This is written once, as coroutines. With a plain function they never suspend, so a thread needs no event loop for them.
"""

from __future__ import annotations

import base64
import contextvars
import inspect
import math
import threading
import time
import traceback
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import lru_cache
from typing import Any, TypeAlias, TypeVar

from .. import _calls, _tracing
from .._app import Handler
from .._codec import DEFAULT, defaulting_to, is_envelope, seal, unseal
from .._deliveries import Delivery, Job, Message
from .._encoding import to_json
from .._json import from_json
from .._progress import PROGRESS_HEADER
from .._running import own_jobs
from .._steps import Steps, Suspended, supervise
from .._steps.cancellation import cancellations
from .._verdicts import Cancelled, Fail, Postpone, Retry
from ..errors import DecodeError, EncodeError, Error, Lost, describe, handler_stack, storable, warn
from .handler_lease import HandlerLease
from .leases import COMPLETED, STEP_LOST, STOPPED, UNSTARTED, WAITING, Outcome
from .logbook import log, take_reported_mark
from .task import Task

T = TypeVar("T")
Resolve: TypeAlias = Callable[[Awaitable[Any]], Awaitable[Any]]

# After this long, a partition's progress is recorded and its slot is released.
_LONGEST_TURN = 1.0

# In characters. What is far beyond these would fail the whole call that reports it, again and again.
_LONGEST_REASON = 100_000
_LARGEST_RESULT = 64 << 20

_UNWRAPPED = nullcontext()
_ARRAYS = "idempotency_keys", "messages", "payloads", "headers"
_ENDS = {"waiting": WAITING, "lost": STEP_LOST, "stopped": STOPPED}


async def awaited(awaitable: Awaitable[T]) -> T:
    return await awaitable


@types.coroutine
def _in_own_context(coroutine: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
    """Keeps the coroutine's context variables to itself, as a task would, but needs no event loop."""
    context = contextvars.copy_context()
    thrown: BaseException | None = None
    try:
        while True:
            future = context.run(coroutine.send, None) if thrown is None else context.run(coroutine.throw, thrown)
            try:
                thrown = yield future
            except BaseException as error:
                thrown = error
    except StopIteration as end:
        result: T = end.value
        return result


async def handle(task: Task, resolve: Resolve, is_stopping: Callable[[], bool] = lambda: False) -> None:
    """Gives each lease of the task its outcome. resolve waits for what an async handler returns."""
    try:
        if task.handler.group is None:
            await _handle_jobs(task, resolve, is_stopping)
        else:
            await _handle_partitions(task, resolve, is_stopping)
    except (Exception, SystemExit) as error:  # as from an exception's own __str__; without an attempt, it would recur
        for lease in task.leases:
            lease.outcome = lease.outcome or Outcome("retry", describe(error), exception=error)


class _Undeliverable(Exception):
    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome


def _message(handler: Handler, text: str | None, payload: str | None) -> Any:
    stored = handler.parse(text or "null") if payload is None else base64.b64decode(payload)
    try:
        message = unseal(handler.codec, stored, handler.parse) if is_envelope(stored) else stored
    except (Retry, Postpone) as verdict:
        raise _Undeliverable(_failure(verdict)) from None
    except DecodeError as error:
        raise _Undeliverable(_unreadable(handler, str(error), error)) from None
    try:
        return handler.decode(message) if handler.decode else message
    except (Fail, Retry, Postpone) as verdict:
        raise _Undeliverable(_failure(verdict)) from None
    except Exception as error:
        if message is stored:
            raise
        # A validator's error quotes the values that the codec is there to keep from the server.
        reason = f"cannot decode the message: {type(error).__name__}; the worker's log has the details"
        raise _Undeliverable(_unreadable(handler, reason, error)) from None


def _unreadable(handler: Handler, text: str, error: Exception) -> Outcome:
    """A partition waits at such an event as at any failure, since the later ones may build on it."""
    return Outcome("fail" if handler.group is None else "retry", text, exception=error)


def _job(lease: HandlerLease, is_stopping: Callable[[], bool]) -> Job[Any]:
    """Each job comes here, and keywords would triple the cost of the constructor."""
    handler, taken = lease.handler, lease.taken
    message, headers = _message(handler, taken.get("message"), taken.get("payload")), {}
    if "headers" in taken:
        headers = from_json(taken["headers"])
        headers.pop(PROGRESS_HEADER, None)  # a handler may pass its headers on to other jobs
    lease.is_stopping, lease.thread = is_stopping, threading.get_ident()
    job: Job[Any] = Job(
        handler.queue, message, headers, taken["attempt"], lease.node, taken["id"],
        taken.get("idempotency_key") or taken["id"], taken["lease"], lease.cancelled, handler.codec, lease.commits,
        taken["priority"], "is_last" in taken, lease.open_steps, None if lease.test else lease.set_progress,
    )
    if "has_steps" in taken:  # it may skip the wait that has woken it
        lease.open_steps()
    return job


def _log_message(lease: HandlerLease, index: int) -> Message[Any]:
    """It is decoded where its handler runs, so that a failure stays its own. An array of only nulls is left out."""
    handler, taken = lease.handler, lease.taken
    get: Callable[[str], Any] = taken.get
    key, text, payload, headers = [it[index] if (it := get(name)) else None for name in _ARRAYS]
    return Message(
        handler.queue, _message(handler, text, payload), from_json(headers) if headers else {}, taken["attempt"],
        lease.node, taken["ids"][index], key or taken["ids"][index], taken["lease"], lease.cancelled, handler.codec,
        lease.commits, taken["group"], taken["partition"], taken["offset"] + index, index == lease.size - 1,
    )


def _span(deliveries: Sequence[Delivery[Any]]) -> AbstractContextManager[None]:
    return _tracing.span(deliveries, no_error=(Cancelled, Postpone, Suspended))


async def _call(
    task: Task, deliveries: Sequence[Delivery[Any]], resolve: Resolve
) -> tuple[Any, BaseException | None]:
    """Returns the handler's result, or its exception."""
    handler, result = task.handler, None
    if task.leases[0].test:
        for delivery in deliveries:
            delivery._is_in_test = True
    wrappers = [_span, *handler.middleware] if _tracing.is_tracing() else handler.middleware
    try:
        # An ExitStack costs as much as a short handler, so the first wrapper does without one.
        with (
            _UNWRAPPED if handler.own_codec is DEFAULT else defaulting_to(handler.own_codec),
            wrappers[0](deliveries) if wrappers else _UNWRAPPED,
            ExitStack() if len(wrappers) > 1 else _UNWRAPPED as others,
        ):
            if others:
                for wrapper in wrappers[1:]:
                    others.enter_context(wrapper(deliveries))
            value = handler.function(deliveries[0] if handler.batch_size is None else list(deliveries))
            if value is not None:
                if inspect.isawaitable(value):
                    value = await resolve(supervise(value, [it._steps for it in deliveries if isinstance(it, Job)]))
                result = value
                # Until a generator or a map is read, its work is not done.
                if handler.batch_size is not None and isinstance(result, (tuple, Generator, map)):
                    result = list(result)
                _check_result(handler, result)
            if handler.group is not None:
                await _confirm_acks(task, resolve is awaited)
    except GeneratorExit:
        raise
    except BaseException as error:  # even sys.exit() ends only this attempt
        for lease in task.leases:
            lease.commits.unconfirmed = None
        return None, error
    return result, None


async def _confirm_acks(task: Task, is_async: bool) -> None:
    """The handler may have caught the error of its commit. For a job, the server notices that by itself."""
    for lease in task.leases:
        if (offset := lease.commits.unconfirmed) is not None and lease.run_step:
            lease.commits.unconfirmed = None
            call = _calls.is_ack_undone(lease.taken["lease"], offset, lease.commits.server_run)
            if await lease.run_step(call, is_async):
                raise Error("the handler has acknowledged the message in a transaction that did not commit")


def _check_result(handler: Handler, result: object) -> None:
    """Neither work that has not run nor an exception that no outcome is made of may pass for a success."""
    is_batch = handler.batch_size is not None
    values = list(result.values()) if is_batch and isinstance(result, dict) else [result]
    if isinstance(result, list) and (is_batch or handler.group is not None):
        values = result
    for value in values:
        if isinstance(value, (types.CoroutineType, types.AsyncGeneratorType)):
            raise TypeError(f"the handler returned {value.__qualname__}() without awaiting it")
        if isinstance(value, BaseException) and (handler.group is not None or isinstance(result, dict)):
            raise value


def _stack(error: BaseException | None) -> str:
    return handler_stack(traceback.extract_tb(error.__traceback__)) if error else ""


def _failure(error: BaseException) -> Outcome:
    if isinstance(error, Postpone):
        reason = error.reason or (describe(error.__cause__) if error.__cause__ else "the handler gave no reason")
        return Outcome("postpone", storable(reason[:_LONGEST_REASON]), error.delay)
    if not isinstance(error, (Retry, Fail)):
        return Outcome("retry", describe(error), exception=error, is_reported=take_reported_mark(error))
    text = storable(str(error)[:_LONGEST_REASON]) or describe(error.__cause__ or error)
    if isinstance(error, Retry):
        return Outcome("retry", text, error.delay, error, take_reported_mark(error))
    return Outcome("fail", text, exception=error, is_reported=take_reported_mark(error))


def _undecodable(handler: Handler, error: Exception) -> Outcome:
    if isinstance(error, _Undeliverable):
        return error.outcome
    return _unreadable(handler, f"cannot decode the message: {describe(error)}", error)


def _success(lease: HandlerLease, result: object) -> Outcome:
    if result is None:
        return COMPLETED
    try:
        text, _ = seal(lease.handler.codec, to_json(result))
        if text and len(text) > _LARGEST_RESULT:
            raise EncodeError("it is too large")
        return Outcome("complete", text)
    except Exception as error:
        # The work is done, and a retry would only do it again.
        if "is_needed" in lease.taken:
            return Outcome("fail", f"other jobs need its result: {describe(error)}", exception=error)
        log.error("%s is completed without its result: %s", lease, error)
        return COMPLETED


@lru_cache(maxsize=1000)
def _warn_of_own_duplicate(queue: str) -> None:
    log.warning(
        "a handler of queue %r has sent a job with its own job's dedup_key, and it was dropped as a duplicate."
        " To run again, give the new job a deliver_at, which may be now, or a delay above 0",
        queue,
    )


def _may_start(lease: HandlerLease) -> bool:
    return not lease.cancelled.is_set() and not lease.is_lost and time.monotonic() < lease.expires_at


async def _handle_jobs(task: Task, resolve: Resolve, is_stopping: Callable[[], bool]) -> None:
    leases: list[HandlerLease] = []
    jobs: list[Job[Any]] = []
    now = time.monotonic()
    task.deadline = now + task.time_limit
    for lease in task.leases:
        if not _may_start(lease):
            lease.outcome = UNSTARTED
            continue
        lease.is_started, lease.started_at = True, now
        try:
            jobs.append(_job(lease, is_stopping))
            leases.append(lease)
        except Exception as undecodable:
            lease.outcome = _undecodable(lease.handler, undecodable)
    if not jobs:
        return
    own_jobs.set(jobs)
    result, error = await _call(task, jobs, resolve)
    own_jobs.set([])  # steps know their asyncio task, so its context would keep each job until a garbage collection
    results = [result]
    if task.handler.batch_size is not None:
        results, error = _results_of_batch(result, error, len(jobs))
    failure = None if error is None else _failure(error)
    escaped = None if error is None else set(cancellations(error))
    cancelled = escaped and [it for it in leases if it.steps and it.steps.cleanup and it.steps.cleanup.errors & escaped]
    for index, lease in enumerate(leases):
        value = results[index]
        if jobs[index]._was_sent and not lease.commits.is_touched:
            _warn_of_own_duplicate(task.handler.queue)
        steps, raised = lease.steps, error or (value if isinstance(value, BaseException) else None)
        if cancelled and lease not in cancelled:
            raised = Postpone(0, "another job of its batch was cancelled")
        verdict = steps.verdict(raised) if steps else raised
        if steps and steps.end:
            lease.outcome = _ENDS[steps.end]
        elif lease.cancelled.is_set():
            lease.outcome = task.cut_short(lease, _stack(error))
        elif verdict is None:
            if steps and steps.has_steps and not (steps.is_in_batch or steps.cleanup):
                await _warn_of_skipped_wait(lease, steps, resolve is awaited)
            lease.outcome = COMPLETED if steps and steps.cleanup else _success(lease, value)
        else:
            outcome = failure if failure and verdict is error else _failure(verdict)
            if outcome is failure:
                failure = outcome._replace(is_reported=True)  # one exception is one event
            if steps and outcome.kind != "fail" and not await steps.allows_retry(verdict, resolve is awaited):
                outcome = outcome._replace(kind="fail", delay=None)
            lease.outcome = outcome


def _results_of_batch(result: object, error: BaseException | None, jobs: int) -> tuple[list[Any], BaseException | None]:
    if isinstance(result, list) and len(result) == jobs:
        return result, error
    if isinstance(result, list):
        error = ValueError(f"the handler returned {len(result)} results for {jobs} jobs")
    return [None] * jobs, result if isinstance(result, BaseException) else error


async def _warn_of_skipped_wait(lease: HandlerLease, steps: Steps, is_async: bool) -> None:
    if name := await steps.skipped_wait(is_async):
        text = (
            f"{lease} has completed without coming back to the wait {name!r}, which woke it. A handler runs again"
            " from its start, so a condition that its own steps change belongs in a step"
        )
        log.warning("%s", text)
        if lease.test:
            warn(text)


def _next_messages(lease: HandlerLease, most: int) -> list[Delivery[Any]]:
    """Stops before a message that cannot be decoded. If that is the first, the lease gets its outcome."""
    messages: list[Delivery[Any]] = []
    lease.is_started = True
    try:
        for index in range(lease.done, min(lease.done + most, lease.size)):
            messages.append(_log_message(lease, index))
    except Exception as undecodable:
        if not messages:
            lease.outcome = _undecodable(lease.handler, undecodable)
    return messages


async def _handle_partitions(task: Task, resolve: Resolve, is_stopping: Callable[[], bool]) -> None:
    """Halves a batch that fails until one partition is left."""
    turn_ends = time.monotonic() + min(_LONGEST_TURN, task.leases[0].heartbeat_interval)
    parts = [[it for it in task.leases if not it.singly_until], *([it] for it in task.leases if it.singly_until)]
    has_progressed = has_warned = False
    # If the turn ended before the search, the culprit would spoil the next batch, too.
    suspects: set[HandlerLease] = set()
    while parts and not is_stopping():
        leases = [lease for lease in parts.pop() if not lease.outcome and _may_start(lease)]
        if has_progressed and time.monotonic() > turn_ends:
            leases = [lease for lease in leases if lease in suspects]
        if len(leases) == 1:
            leases[0].outcome = await _handle_messages(task, leases[0], resolve, is_stopping, turn_ends)
            has_progressed = True
            if leases[0].outcome not in (COMPLETED, UNSTARTED):
                suspects.clear()
        elif leases:
            count, error = await _call_together(task, leases, resolve)
            if error is None:
                suspects.difference_update(leases[:count])
                parts.append(leases)
                has_progressed = True
                continue
            suspects = set(leases[:count])
            half = count // 2
            parts += leases[count:], leases[half:count], leases[:half]
            if not (has_warned or task.is_interrupted or isinstance(error, (Retry, Postpone))):
                log.warning("a batch of queue %r has failed, and is tried in parts", task.handler.queue, exc_info=error)
                has_warned = True
    for lease in task.leases:
        lease.outcome = lease.outcome or UNSTARTED


async def _call_together(
    task: Task, leases: list[HandlerLease], resolve: Resolve
) -> tuple[int, BaseException | None]:
    """Returns how many of the leases the batch has drawn on, and the handler's exception."""
    size = task.call_size = task.handler.batch_size or 1
    task.deadline = time.monotonic() + task.time_limit
    batch: list[Delivery[Any]] = []
    shares: dict[HandlerLease, int] = {}
    for lease in leases:
        if len(batch) < size:
            batch += (messages := _next_messages(lease, size - len(batch)))
            shares[lease] = len(messages)
    _, error = await _in_own_context(_call(task, batch, resolve)) if batch else (None, None)
    for lease, share in shares.items():
        if lease.cancelled.is_set():
            lease.outcome = lease.outcome or task.cut_short(lease)
        elif error is None:
            lease.done += share
            if lease.done == lease.size:
                lease.outcome = COMPLETED
        else:
            lease.commits.ended_at = -math.inf
        lease.is_started = False  # what happens in a later call is not its fault
    return len(shares), error


async def _handle_messages(
    task: Task, lease: HandlerLease, resolve: Resolve, is_stopping: Callable[[], bool], turn_ends: float
) -> Outcome:
    time_limit, handler = task.time_limit, task.handler
    of_first_message = (Retry, Postpone, Lost) if handler.max_partitions == 1 else (Lost,)
    while lease.done < lease.size:
        is_searching = lease.done < lease.singly_until
        if not _may_start(lease) or is_stopping() or (lease.done and not is_searching and time.monotonic() > turn_ends):
            return UNSTARTED
        task.deadline = time.monotonic() + time_limit
        task.call_size = min(1 if is_searching else handler.batch_size or 1, lease.size - lease.done)
        messages = _next_messages(lease, task.call_size)
        if lease.outcome:
            return lease.outcome
        _, error = await _in_own_context(_call(task, messages, resolve))
        if lease.cancelled.is_set():
            return task.cut_short(lease, _stack(error))
        if error is None:
            lease.done += len(messages)
        elif len(messages) == 1 or isinstance(error, of_first_message):
            return _failure(error)
        else:
            # Only one message can be reported as failed, so find out which.
            if not isinstance(error, (Retry, Postpone)):
                log.warning("the batch from %s has failed, and is tried one message at a time", lease, exc_info=error)
            lease.singly_until = lease.done + len(messages)
            lease.commits.ended_at = -math.inf
    return COMPLETED
