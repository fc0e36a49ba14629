"""Helpers for an application's tests. They use the test's own connection, so its transaction can roll back."""

from __future__ import annotations

import asyncio
import json
import sys
import uuid
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from difflib import get_close_matches
from functools import partial
from typing import Any, TypeAlias, TypeVar

from . import _calls, _flows
from ._app import App, Handler
from ._calls import Call, JobInfo, Priority
from ._codec import DEFAULT, CodecOption, is_envelope
from ._deliveries import Job, Message
from ._drivers import Connection, awaitable, blocking, execute, execute_async, nesting
from ._encoding import Headers, to_json, to_name, with_type
from ._own_commits import OwnCommits
from ._steps import Test
from ._steps.in_tests import Mishaps
from ._threads import LazyEvent, run_now
from ._worker.declaration import source_of
from ._worker.handler_lease import HandlerLease
from ._worker.handling import Resolve, awaited, handle
from ._worker.leases import COMPLETED, STEP_LOST, STOPPED, UNSTARTED, WAITING
from ._worker.protocol import Report, Result, encode
from ._worker.task import Task
from .errors import Error, Lost, NotAllowed, sqlstate, warn

__all__ = [
    "assert_enqueued",
    "assert_enqueued_async",
    "assert_not_enqueued",
    "assert_not_enqueued_async",
    "enqueued_jobs",
    "enqueued_jobs_async",
    "make_job",
    "make_message",
    "run_jobs",
    "run_jobs_async",
]

T = TypeVar("T")
_Run: TypeAlias = Callable[[Call[Any]], Awaitable[Any]]

_WAITING = "scheduled, ready, retrying, waiting"
_ANY: Any = object()
_TRANSACTION_ID: Call[str] = Call("SELECT txid_current()::text", [], _calls.first_value)


def _of_type(jobs: list[JobInfo], name: str | None) -> list[JobInfo]:
    return jobs if name is None else [job for job in jobs if job.type == to_name(name)]


def _enqueued_jobs(queue: str, *, type: str | None = None, codec: CodecOption = DEFAULT) -> Call[list[JobInfo]]:
    """Returns the jobs that wait in a queue: the ready ones, then those that are retrying, scheduled or waiting."""
    call = _calls.list_jobs(queue, _WAITING, codec)
    return replace(call, parse=lambda rows: _of_type(call.parse(rows), type))


def _contains(value: object, part: object) -> bool:
    if isinstance(value, dict) and isinstance(part, dict):
        return all(name in value and _contains(value[name], wanted) for name, wanted in part.items())
    return part == value


def _assert_enqueued(
    queue: str,
    containing: object = _ANY,
    *,
    count: int | None = None,
    type: str | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[list[JobInfo]]:
    """Asserts that a job waits in the queue, or exactly count jobs, and returns them.

    With containing or type, only such jobs count. A dict need not have all the keys of the message.
    """
    call = _enqueued_jobs(queue, codec=codec)

    def check(rows: _calls.Rows) -> list[JobInfo]:
        jobs = call.parse([row for row in rows if row[0]])
        typed = _of_type(jobs, type)
        found = [job for job in typed if containing is _ANY or _contains(job.message, containing)]
        if not found and any(is_envelope(job.message) for job in typed):
            raise AssertionError(f"queue {queue!r} has jobs that could not be decoded for comparison: pass their codec")
        is_met = bool(found) if count is None else len(found) == count
        if not is_met:
            wanted = "a job" if count is None else f"{count} job{'' if count == 1 else 's'}"
            which = "" if type is None else f" of type {type!r}"
            which += "" if containing is _ANY else f" containing {containing!r}"
            shown = "".join(f"\n  {job.message!r}" + (f" ({job.type})" if job.type else "") for job in jobs[:20])
            others = [name for job, name, _ in rows if not job and name != to_name(queue)]
            if not jobs and (similar := get_close_matches(to_name(queue), others)):
                shown = f"; queues with similar names: {', '.join(map(repr, similar))}"
            raise AssertionError(
                f"expected {wanted}{which} in queue {queue!r}, found {len(found)} among {len(jobs)} waiting{shown}"
            )
        return found

    sql = f"{call.sql} UNION ALL SELECT NULL, queue, NULL FROM queen.describe_queues()"
    return Call(sql, call.params, check, only_looks=True)


def _assert_not_enqueued(
    queue: str, containing: object = _ANY, *, type: str | None = None, codec: CodecOption = DEFAULT
) -> Call[list[JobInfo]]:
    """Asserts that no job waits in the queue, or none with that message and type."""
    return _assert_enqueued(queue, containing, count=0, type=type, codec=codec)


enqueued_jobs = blocking(_enqueued_jobs)
enqueued_jobs_async = awaitable(_enqueued_jobs)
assert_enqueued = blocking(_assert_enqueued)
assert_enqueued_async = awaitable(_assert_enqueued)
assert_not_enqueued = blocking(_assert_not_enqueued)
assert_not_enqueued_async = awaitable(_assert_not_enqueued)


async def _meet_waiting(run: _Run, mishaps: Mishaps, queue: str, job_id: str) -> None:
    """For a job that has come to its waits already. run_job times out the one that is due first."""

    async def waits() -> list[str]:
        steps = await run(_flows.list_steps(queue, job_id, only="steps", codec=None))
        return [it.step for it in steps if it.finished_at is None]

    if mishaps.cancel_at and job_id not in mishaps.cancelled and mishaps.cancel_at in await waits():
        await run(_calls.cancel_job(queue, job_id))
        mishaps.cancelled.add(job_id)
    elif mishaps.time_out and mishaps.time_out in await waits():
        await run(_calls.run_job(queue, uuid.UUID(job_id)))
        if mishaps.time_out not in await waits():
            mishaps.timed_out.add(job_id)


async def _command(run: _Run, sql: str) -> str | None:
    """Returns the SQLSTATE if there is no transaction, or a broken one, or no such savepoint."""
    try:
        await run(Call(sql, [], has_rows=False))
    except Exception as error:
        if sqlstate(error) not in ("25P01", "25P02", "3B001"):
            raise
        return sqlstate(error)
    return None


async def _handle_in_savepoint(conn: Connection, run: _Run, resolve: Resolve, task: Task, replay: bool) -> None:
    """Undoes a handler that breaks the test's transaction. Others keep what they wrote, even if they fail."""
    has_savepoint = not await _command(run, "SAVEPOINT pg_queen_job")
    await handle(task, resolve, lambda: replay and any(it.steps and it.steps.has_worked for it in task.leases))
    if not has_savepoint:
        return
    if is_broken := getattr(conn, "needs_rollback", False):  # Django's own mark
        conn.needs_rollback = False
    # The handler may have ended the savepoint, as a commit of a SQLAlchemy Session does, so its release needs a guard.
    if is_broken or await _command(run, "SAVEPOINT pg_queen_guard") == "25P02":
        await _command(run, "ROLLBACK TO pg_queen_job")
    if await _command(run, "RELEASE pg_queen_job"):
        await _command(run, "ROLLBACK TO pg_queen_guard")
        await _command(run, "RELEASE pg_queen_guard")


async def _take(run: _Run, handler: Handler) -> list[HandlerLease]:
    # There are no heartbeats, and a test may stand still in a debugger.
    sql = (
        "SELECT taken::text, (SELECT count(queen.change_visibility(id, lease, '6 hours'))"
        " FROM json_to_recordset(taken -> 'deliveries') job (id uuid, lease uuid) WHERE id IS NOT NULL)"
        " FROM queen.worker_take(NULL, ARRAY[%s::text], ARRAY[%s::text], %s::text::integer, NULL,"
        " %s::text::jsonb) taken"
    )
    options = {"test": True, "batch_size": handler.batch_size or 1, "max_messages": handler.batch_size or 1}
    params = [handler.queue, handler.group, str(handler.leases_per_task), to_json(options)]
    result = await _checked(run, Call(sql, params, _calls.first_value))
    return [HandlerLease(handler, taken) for taken in result["deliveries"]]


async def _declare_groups(run: _Run, handlers: list[Handler]) -> None:
    if sources := [source_of(handler) for handler in handlers if handler.group is not None]:
        sql = "SELECT queen.worker_declare(NULL, %s::text::jsonb)::text"
        await _checked(run, Call(sql, [to_json({"sources": sources})], _calls.first_value))


async def _checked(run: _Run, call: Call[str]) -> Result:
    result: Result = json.loads(await run(call))
    for problem in result["problems"]:
        raise (NotAllowed if problem["sqlstate"] == "42501" else Error)(problem["error"])
    return result


def _report(reports: list[Report]) -> Call[Any]:
    return Call("SELECT queen.worker_report(NULL, %s::text::json)::text", [encode(reports)])


async def _run_jobs(
    conn: Connection,
    run: _Run,
    resolve: Resolve,
    app: App,
    queues: Iterable[str] | None,
    scheduled: bool,
    raise_errors: bool,
    replay: bool,
    mishaps: Mishaps,
) -> int:
    if not (handlers := app._handlers_of(queues)):
        warn("run_jobs has no handler to run: import the modules that add them to the app")
    await _declare_groups(run, handlers)
    work_queues = [handler.queue for handler in handlers if handler.group is None]
    for queue in work_queues if mishaps.cancel_at or mishaps.time_out else ():
        for job in await run(_calls.list_jobs(queue, "waiting")):
            await _meet_waiting(run, mishaps, queue, str(job.id))
    for queue in work_queues if scheduled else ():
        for job in await run(_calls.list_jobs(queue, "scheduled, retrying, waiting")):
            if job.state != "waiting" or (job.wait_reason in ("sleep", "signal") and job.wait_until):
                await run(_calls.run_job(queue, job.id))
    # A job that has failed or is postponed runs again only after Retry(0). So the count does not depend on the speed of
    # the test, and Postpone(0) does not run forever.
    resting: set[tuple[str | None, str]] = set()
    taken_again: list[HandlerLease] = []
    count, before = 0, -1
    try:
        while count + len(taken_again) > before:
            before = count + len(taken_again)
            for handler in handlers:
                taken = await _take(run, handler)
                taken_again += [lease for lease in taken if _next_id(lease) in resting]
                if leases := [lease for lease in taken if _next_id(lease) not in resting]:
                    await _run_task(conn, run, resolve, Task(handler, leases), raise_errors, replay, mishaps)
                count += sum(map(_attempts_in, leases))
                resting.update(_next_id(lease) for lease in leases if not _may_run_again(lease))
    finally:
        if taken_again:
            await run(_report([lease.report(UNSTARTED) for lease in taken_again]))
    for option, met in ("cancel_at", mishaps.cancelled), ("time_out", mishaps.timed_out):
        if (name := getattr(mishaps, option)) is not None and not met:
            raise AssertionError(f"{option}={name!r}: no job came to a new step or an unfinished wait of that name")
    return count


def _next_id(lease: HandlerLease) -> tuple[str | None, str]:
    """The group, and the id of the job or of the first message that is not done."""
    return lease.handler.group, lease.taken.get("id") or lease.taken["ids"][min(lease.done, lease.size - 1)]


def _attempts_in(lease: HandlerLease) -> int:
    return lease.done + (lease.outcome not in (COMPLETED, UNSTARTED)) if "ids" in lease.taken else 1


def _may_run_again(lease: HandlerLease) -> bool:
    if lease.outcome in (WAITING, STOPPED, UNSTARTED):
        return True
    return lease.outcome is not None and lease.outcome.kind == "retry" and lease.outcome.delay == 0


async def _handle_with_steps(
    conn: Connection, run: _Run, resolve: Resolve, task: Task, replay: bool, mishaps: Mishaps
) -> None:
    """Repeats the calls that a wait has rolled back on its way out, since a worker would have made them elsewhere."""
    calls: list[Call[Any]] = []
    transaction_id = await run(_TRANSACTION_ID)

    async def run_step(call: Call[Any], is_async: bool) -> Any:
        if not is_async and resolve is awaited:
            raise TypeError("run_jobs_async needs the steps named *_async; for a plain handler, use run_jobs")
        if is_async and resolve is not awaited and (asgiref := sys.modules.get("asgiref.sync")):
            answer = await asgiref.sync_to_async(execute)(conn, call)
        else:
            answer = await run(call)
        calls.append(call)
        return answer

    for lease in task.leases:
        lease.run_step, lease.test = run_step, Test(int(transaction_id), nesting(conn), mishaps)
    await _handle_in_savepoint(conn, run, resolve, task, replay)
    for lease in task.leases:
        if lease.outcome is STEP_LOST and lease.taken["id"] not in mishaps.cancelled:
            lease.outcome = STEP_LOST._replace(exception=Lost(STEP_LOST.text))
        elif lease.outcome is WAITING and lease.steps:
            if (await run(lease.steps.awaiting("any", wait=False)))["outcome"] != "lost":
                for call in calls:
                    await run(call)
            await _meet_waiting(run, mishaps, task.handler.queue, lease.taken["id"])


async def _run_task(
    conn: Connection, run: _Run, resolve: Resolve, task: Task, raise_errors: bool, replay: bool, mishaps: Mishaps
) -> None:
    is_recorded = False
    try:
        await _handle_with_steps(conn, run, resolve, task, replay, mishaps)
        await run(_report([lease.report(lease.outcome or UNSTARTED) for lease in task.leases]))
        is_recorded = True
    finally:
        # Ctrl-C and pytest.fail always end the test. If the handler has broken the connection, its error says more
        # than that of the statement.
        for error in (lease.outcome and lease.outcome.exception for lease in task.leases):
            is_ordinary = isinstance(error, (Exception, SystemExit))
            if error is not None and (raise_errors or not is_recorded or not is_ordinary):
                raise error


async def _resolve_without_loop(result: Awaitable[T]) -> T:
    # Only through asgiref does Django's asynchronous ORM reach the connection of the test's thread.
    if asgiref := sys.modules.get("asgiref.sync"):
        value: T = asgiref.async_to_sync(awaited)(result)
        return value
    return asyncio.run(awaited(result))


def run_jobs(
    conn: Connection,
    app: App,
    queues: Iterable[str] | None = None,
    *,
    scheduled: bool = False,
    raise_errors: bool = True,
    replay: bool = False,
    cancel_at: str | None = None,
    time_out: str | None = None,
) -> int:
    """Runs the ready jobs and events in this thread, and those that they send. Returns the number of attempts made.

    With scheduled, the jobs that are scheduled or retrying at the call run, too, and sleeps and the timeouts of signals
    pass. The first error of a handler is raised; without raise_errors it is only recorded. A handler that breaks the
    transaction is undone. With replay, a job starts again between any two steps, as when its worker is stopped.
    cancel_at and time_out name a step or wait at which each job is cancelled, or which times out.
    """

    async def run(call: Call[T]) -> T:
        return execute(conn, call)

    mishaps = Mishaps(cancel_at, time_out)
    return run_now(_run_jobs(conn, run, _resolve_without_loop, app, queues, scheduled, raise_errors, replay, mishaps))


async def run_jobs_async(
    conn: Connection,
    app: App,
    queues: Iterable[str] | None = None,
    *,
    scheduled: bool = False,
    raise_errors: bool = True,
    replay: bool = False,
    cancel_at: str | None = None,
    time_out: str | None = None,
) -> int:
    """Like run_jobs, on an asynchronous connection."""
    run, mishaps = partial(execute_async, conn), Mishaps(cancel_at, time_out)
    return await _run_jobs(conn, run, awaited, app, queues, scheduled, raise_errors, replay, mishaps)


def _made_up(queue: str, attempt: int, headers: Headers | None) -> dict[str, Any]:
    made_up_id = str(uuid.uuid4())
    return {
        "queue": queue,
        "headers": dict(headers or {}),
        "attempt": attempt,
        "_cancelled": LazyEvent(),
        "_id": made_up_id,
        "_idempotency_key": made_up_id,
        "_token": "",
        "_codec": None,
        "_commits": OwnCommits(),
        "node": None,
    }


def make_job(
    message: T,
    *,
    queue: str = "test",
    attempt: int = 1,
    priority: Priority = "medium",
    headers: Headers | None = None,
    type: str | None = None,
) -> Job[T]:
    """Returns a job to call a handler with, without a database. Its complete and sleep do nothing."""
    return Job(message=message, priority=priority, **_made_up(queue, attempt, with_type(headers, type)))


def make_message(
    message: T,
    *,
    queue: str = "test",
    group: str = "default",
    partition: str = "Default",
    offset: int = 0,
    attempt: int = 1,
    headers: Headers | None = None,
) -> Message[T]:
    """Returns a message of a log to call a handler with, without a database. Its ack does nothing."""
    common = _made_up(queue, attempt, headers)
    return Message(message=message, group=group, partition=partition, offset=offset, **common)
