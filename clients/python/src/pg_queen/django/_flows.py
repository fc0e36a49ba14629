"""Flows of tasks: the calls of pg_queen, with tasks for messages, and the ids of results for those of jobs."""

import asyncio
import dataclasses
import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Literal

from asgiref.sync import async_to_sync, sync_to_async
from django.db import connections
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, Task, TaskResult
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist

import pg_queen
from pg_queen import _flows
from pg_queen._calls import Cancellation, OnFailure
from pg_queen._django import watch_writes
from pg_queen._drivers import execute
from pg_queen._encoding import Duration
from pg_queen._flows import Signalling, await_end, no_such_job
from pg_queen._steps import Framework, Steps, Work
from pg_queen._steps.branches import cancel_later
from pg_queen._threads import run_now
from pg_queen._using import Transaction, called
from pg_queen.errors import TransactionWarning, warn

from ._backend import QueenBackend, queen_backend
from ._dedup import former_keys, stored_key
from ._messages import decode_result
from ._results import unsent_result


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class TaskJob(pg_queen.NewJob):
    task: Task


def new_job(
    task: Task,
    args: Sequence[Any] = (),
    kwargs: Mapping[str, Any] | None = None,
    *,
    name: str | None = None,
    needs: Sequence[str] | None = None,
    on_failure: OnFailure | None = None,
) -> TaskJob:
    """Describes a call of a task, for enqueue_flow and Job.children."""
    if not isinstance(task, Task) or not isinstance(args, (list, tuple)):
        raise TypeError("new_job needs a task and a list of its arguments, as in new_job(resize, [800]).")
    fields = queen_backend(task.backend)._job_of(task, args, kwargs or {})
    return TaskJob(**fields, name=name, needs=needs, on_failure=on_failure, task=task)


def enqueue_flow(jobs: Iterable[TaskJob], *, duplicates: Literal["job", "flow"] | None = None) -> list[TaskResult]:
    """Enqueues tasks that need each other in the current transaction, and returns their results in the same order.

    A task that is dropped because it is connected with a duplicate has None.
    """
    if not (jobs := list(jobs)):
        return []
    if not all(isinstance(job, TaskJob) for job in jobs):
        raise TypeError("enqueue_flow needs a list of new_job(task, args).")
    backend = queen_backend(jobs[0].task.backend)
    _check_backend(backend, jobs)
    duplicates = duplicates or backend.options.get("duplicates")
    where, call = backend._destination(), _flows.enqueue_flow(jobs, codec=backend.codec, duplicates=duplicates)
    results: list[Any] = [unsent_result(job.task, job.message) for job in jobs]

    def send() -> None:
        for place, job_id in enumerate(execute(where.conn, call)):
            if job_id is None:
                results[place] = None
            else:
                backend._announce(results[place], job_id)

    where.follow(send)
    return results


def signal_job(
    result_id: str,
    name: str,
    value: object = None,
    *,
    backend: str = DEFAULT_TASK_BACKEND_ALIAS,
    keep: bool = False,
    missing_ok: bool = False,
) -> Signalling:
    """Sends a task a signal in the current transaction. One that comes before Job.wait_for_signal is kept."""
    found = queen_backend(backend)
    try:
        job = found._find_job(_checked(result_id))
    except TaskResultDoesNotExist:
        if missing_ok:
            return "absent"
        raise no_such_job("there is no task with the id", result_id) from None
    options: dict[str, Any] = {"codec": found.codec, "keep": keep, "missing_ok": missing_ok}
    return pg_queen.signal_job(found._joined_connection(), job.queue, job.id, name, value, **options)


def signal_by_key(
    task: Task, dedup_key: str, name: str, value: object = None, *, keep: bool = False, missing_ok: bool = False
) -> Signalling:
    """Like signal_job, for the call of the task that holds the dedup_key."""
    found = queen_backend(task.backend)
    connection = found._joined_connection()
    options: dict[str, Any] = {"codec": found.codec, "keep": keep, "missing_ok": True}
    for key in stored_key(task, dedup_key, found.options), *former_keys(task, dedup_key, found.options):
        if (answer := pg_queen.signal_by_key(connection, task.queue_name, key, name, value, **options)) != "absent":
            return answer
    if not missing_ok:
        raise no_such_job(f"no call of {task.module_path} has the dedup key", dedup_key)
    return answer


def cancel_job(result_id: str, *, force: bool = False, backend: str = DEFAULT_TASK_BACKEND_ALIAS) -> Cancellation:
    """Cancels a task in the current transaction. force skips its cleanup."""
    return queen_backend(backend).cancel(_checked(result_id), force=force)


def list_steps(result_id: str, *, backend: str = DEFAULT_TASK_BACKEND_ALIAS, **options: Any) -> list[pg_queen.StepInfo]:
    """Returns a task's steps, the jobs that they need, and its dependents. Has the options of pg_queen.list_steps."""
    found = queen_backend(backend)
    job, connection = found._find_job(_checked(result_id)), found._joined_connection(only_looks=True)
    steps = pg_queen.list_steps(connection, job.queue, job.id, codec=found.codec, **options)
    return [dataclasses.replace(it, result=decode_result(it.result)) if it.kind == "job" else it for it in steps]


def get_progress(result_id: str, *, backend: str = DEFAULT_TASK_BACKEND_ALIAS) -> pg_queen.Progress | None:
    """Returns what a task has last reported with current_job().progress, or None."""
    return queen_backend(backend)._find_job(_checked(result_id)).progress


def wait_job(result_id: str, timeout: Duration = 30, *, backend: str = DEFAULT_TASK_BACKEND_ALIAS) -> TaskResult:
    """Returns a task's result once it is finished, or after the timeout. It cannot wait in a transaction."""
    found = queen_backend(backend)
    if (result := found.get_result(_checked(result_id))).is_finished:
        return result
    if not found.connection.get_autocommit():
        raise pg_queen.Error("wait_job cannot wait inside atomic(). In a TestCase, call run_tasks first.")
    execute(found.connection, await_end(result.task.queue_name, result.id.rpartition(":")[2], timeout))
    return found.get_result(result_id)


def _checked(result_id: str) -> str:
    if isinstance(result_id, TaskResult):
        raise TypeError("Pass the id of the result, not the result.")
    return result_id


def _check_backend(backend: QueenBackend, jobs: Iterable[object]) -> None:
    for job in jobs:
        if isinstance(job, TaskJob) and job.task.backend != backend.alias:
            raise InvalidTask(f"All tasks of this flow must use the backend {backend.alias!r}: {job.task.module_path}")


def _is_in_atomic(connection: Any) -> bool:
    return any(not block._from_testcase for block in connection.atomic_blocks)


async def _in_thread(perform: Callable[[Work], Any], function: Work) -> Any:
    """The task's thread serves only this function meanwhile, so no other branch writes in its transaction."""
    inner: list[Any] = []
    is_cancelled = False

    async def call() -> Any:
        if is_cancelled:
            raise asyncio.CancelledError
        inner.append(asyncio.current_task())
        return await called(function, True)

    outer = asyncio.ensure_future(sync_to_async(lambda: perform(async_to_sync(call)))())
    while not outer.done():  # only the function can be cancelled, and not the commit
        try:
            await asyncio.wait([outer])
        except asyncio.CancelledError:
            is_cancelled = True
            for task in inner:
                task.cancel()
    if is_cancelled and not outer.cancelled():
        cancel_later()
    return outer.result()


def _watched(function: Work, alias: str) -> Any:
    def notice(other: Any) -> None:
        warn(
            f"a step commits on the alias {alias!r}, so its writes to {other.alias!r} are not undone if it fails, and"
            " may repeat. Make them safe to repeat, and then pass transaction=False",
            TransactionWarning,
        )

    with watch_writes(alias, notice):
        return function()


class TaskSteps(Framework):
    own_transaction = "call the step outside atomic(), since it opens its own transaction"

    def __init__(self, backend: QueenBackend) -> None:
        self._backend = backend

    async def perform(
        self, steps: Steps, name: str, work: Work, own: Transaction | None, is_atomic: bool, is_async: bool
    ) -> Any:
        wants_own = is_atomic and not own

        def perform_here(function: Work) -> Any:
            connection = self._backend.connection
            for other in connections.all(initialized_only=True):
                if other.alias != connection.alias and _is_in_atomic(other):
                    steps.refuse(
                        f"step {name!r} is inside a transaction of another database alias, which could undo it:"
                        f" put atomic(using={other.alias!r}) inside the step's function"
                    )
            # Inside the task's own atomic block, this transaction is a savepoint, for which the step is refused.
            chosen = own or (Transaction(connection) if wants_own or _is_in_atomic(connection) else None)
            if chosen and not own:
                function = functools.partial(_watched, function, connection.alias)
            return run_now(steps.perform(name, function, chosen, False))

        if not is_async:
            return perform_here(work)
        return await (_in_thread(perform_here, work) if wants_own else steps.perform(name, work, own, True))

    def check_children(self, jobs: list[object]) -> None:
        if not all(isinstance(job, pg_queen.NewJob) for job in jobs):
            raise TypeError("The children of a task are a list of new_job(task, args).")
        _check_backend(self._backend, jobs)

    def read_result(self, stored: Any) -> Any:
        return decode_result(stored)
