"""The steps and waits of a running job. They are written once, as coroutines that suspend only if is_async.

All but a step with a connection run apart from the handler's transactions, so that no rollback can undo a wait.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import AsyncExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NoReturn, TypeAlias
from uuid import UUID

from ._calls import Call, listed, only_on
from ._codec import Codec, seal, unseal
from ._drivers import Connection, begin, execute, execute_async
from ._encoding import Duration, interval, to_choice, to_json, to_name
from ._flows import flow_json
from ._verdicts import Fail
from .errors import EncodeError, Error, Lost, WrongNode, sqlstate

# Takes a call that can safely be repeated, and whether to suspend rather than block.
RunStep: TypeAlias = Callable[[Call[Any], bool], Awaitable[Any]]

_STEP = "%s::text::uuid, %s::text::uuid, %s::text"
_AWAIT = f"SELECT to_json(it)::text FROM queen.await_step({_STEP}, %s::text::interval, %s::text::jsonb) it"
_ADD_CHILDREN = f"SELECT count(*)::text FROM queen.enqueue_children({_STEP}, %s::text::jsonb, %s::text::jsonb)"
# The result comes back as later runs will get it: jsonb reorders keys.
_SAVE = (
    f"SELECT json_build_array(queen.save_step({_STEP}, result), result, txid_current())::text"
    " FROM (SELECT %s::text::jsonb) given (result)"
)
# A test helper makes this call in that very transaction.
_IS_OPEN = "SELECT (txid_status(%s::text::bigint) = 'in progress' AND txid_current_if_assigned() IS NULL)::text"


class Suspended(BaseException):
    """Unwinds the handler of a job that now waits, or is no longer this worker's. Let it pass."""

    __module__ = "pg_queen"


@dataclass(frozen=True, slots=True)
class JobResult:
    """How a child or a needed job has ended. Only one whose state is "completed" has a result."""

    name: str | None
    queue: str | None
    id: UUID
    state: str
    result: Any


class Framework:
    """What an integration adds to the steps of its jobs."""

    def open_transaction(self) -> Connection | None:
        return None

    def is_still_open(self) -> bool:
        """Of the savepoint that stands for the last open_transaction in a test, where the server cannot tell."""
        return False

    def check_children(self, jobs: list[object]) -> None:
        pass

    def read_result(self, stored: Any) -> Any:
        return stored


_PLAIN = Framework()
_IN_STEP: ContextVar[Steps | None] = ContextVar("pg_queen_step", default=None)
_PAUSE = 0.005


def _call(sql: str, *params: str | None) -> Call[Any]:
    return Call(sql, params, lambda rows: json.loads(rows[0][0]))


@dataclass(eq=False, slots=True)
class Steps:
    """Those of one delivery. The defaults are for a job of make_job."""

    run: RunStep | None = None
    job_id: str = ""
    receipt: str = ""
    queue: str = ""
    node: int | None = None
    codec: Codec | None = None
    cancelled: threading.Event | None = None
    has_steps: bool = False
    is_needed: bool = False
    is_in_batch: bool = False
    framework: Framework = _PLAIN
    end: Literal["waiting", "lost"] | None = None
    """Decides the outcome, even if the handler catches Suspended."""
    waits_in_progress: int = 0
    _steps_in_progress: int = 0
    _names: set[str] = field(default_factory=set)
    _uncommitted: tuple[str, int] | None = None  # a step that has joined a transaction, and the id of that

    async def step(self, name: str, function: Callable[[], Any], conn: Connection | None, is_async: bool) -> Any:
        if not callable(function):  # it was probably called already, and each retry would call it again
            raise Fail(f"step {name!r} needs a function, such as a lambda, not a {type(function).__name__}")
        while is_async and self.waits_in_progress:
            await asyncio.sleep(_PAUSE)
        with self._claiming(name) as name, self._stepping():
            if self.has_steps:
                outcome, stored = await self._look(name, is_async, "saved", "absent")
                if outcome == "saved":
                    return unseal(self.codec, stored)
            if not is_async:
                joined = self.framework.open_transaction()
                conn = joined if conn is None else conn
            if conn is None:
                return unseal(self.codec, await self._do_apart(name, function, is_async))
            return unseal(self.codec, await self._do_in(conn, name, function, is_async))

    async def sleep(self, name: str, duration: Duration, is_async: bool) -> None:
        with self._claiming(name) as name:
            if self.run:
                await self._wait(name, duration, is_async, "signalled", sleep=True)

    async def wait_for_signal(self, name: str, timeout: Duration | None, is_async: bool) -> Any:
        with self._claiming(name) as name:
            outcome, stored = await self._wait(name, timeout, is_async, "signalled")
            value = unseal(self.codec, stored)
            return None if outcome == "timed_out" else True if value is None else value

    async def children(
        self, name: str, jobs: Iterable[object], on_failure: str, timeout: Duration | None, is_async: bool
    ) -> list[JobResult]:
        options = to_json({"on_failure": to_choice(on_failure, "run", "wait")})
        with self._claiming(name) as name:
            outcome, page = "absent", None
            if self.has_steps:
                outcome, page = await self._look(name, is_async, "absent", "pending", "ended", "timed_out")
            if outcome == "absent":
                await self._check_can_wait(name, is_async)
                self.framework.check_children(elements := listed(jobs))
                text = flow_json(elements, self.queue, self.codec)
                call = _call(_ADD_CHILDREN, self.job_id, self.receipt, name, text, options)
                await self._run(replace(call, route=("flow", ())), is_async)
            if page is None:
                _, page = await self._wait(name, timeout, is_async, "ended")
            return await self._results(name, page, is_async)

    async def needs(self, is_async: bool) -> dict[str, JobResult]:
        if not self.has_steps:
            return {}
        _, page = await self._look("needs", is_async, "ended", "timed_out", "pending")
        if page is None:
            _, page = await self._wait("needs", None, is_async, "ended")
        return {str(it.name): it for it in await self._results("needs", page, is_async)}

    def awaiting(self, name: str, timeout: Duration | None = None, **options: object) -> Call[Any]:
        return _call(_AWAIT, self.job_id, self.receipt, name, interval(timeout), to_json(options))

    @contextmanager
    def _claiming(self, name: str) -> Iterator[str]:
        if self.end:
            self._unwind(self.end)
        if self.cancelled and self.cancelled.is_set():
            self._stop("was told to stop")
        if (name := to_name(name)) in (None, "needs"):
            raise ValueError(f"a step cannot be named {name!r}")
        if name in self._names:
            raise ValueError(f"this job already has a step named {name!r}: in a loop, add the item to the name")
        self._names.add(name)
        try:
            yield name
        except BaseException:
            self._names.discard(name)  # the handler may try it again
            raise

    @contextmanager
    def _stepping(self) -> Iterator[None]:
        self._steps_in_progress += 1
        token = _IN_STEP.set(self)
        try:
            yield
        finally:
            self._steps_in_progress -= 1
            _IN_STEP.reset(token)

    async def _do(self, name: str, function: Callable[[], Any], is_async: bool) -> str:
        value = function()
        if inspect.isawaitable(value):
            if not is_async:
                raise TypeError(f"the function of step {name!r} is asynchronous: await job.step_async")
            value = await value
        if self.cancelled and self.cancelled.is_set():  # it may have returned early
            self._stop("was told to stop")
        try:
            return str(seal(self.codec, to_json(value))[0])
        except EncodeError as error:  # each retry would repeat the work
            hint = f"return None or a JSON value instead of this {type(value).__name__}"
            raise Fail(f"step {name!r} has run, but its result cannot be saved: {hint}") from error

    async def _do_apart(self, name: str, function: Callable[[], Any], is_async: bool) -> Any:
        await self._check_unlocked(name, is_async)
        text = await self._do(name, function, is_async)
        if not self.run:
            return json.loads(text)
        try:
            is_saved, stored, _ = await self._run(_call(_SAVE, self.job_id, self.receipt, name, text), is_async)
        except Exception as error:
            if sqlstate(error) == "54000":
                raise Fail(f"step {name!r} has run, but its result cannot be saved: {error}") from error
            raise
        # A call that was repeated after its answer got lost finds its own step.
        return stored if is_saved else (await self._look(name, is_async, "saved"))[1]

    async def _do_in(self, conn: Connection, name: str, function: Callable[[], Any], is_async: bool) -> Any:
        async def run(call: Call[Any]) -> Any:
            call = call if self.node is None else only_on(self.node, self.queue, call)
            try:
                return await execute_async(conn, call) if is_async else execute(conn, call)
            except Exception as error:
                if sqlstate(error) == "QN005":
                    raise WrongNode(f"step {name!r} belongs on node {self.node}: use Cluster.transaction") from error
                raise

        async with AsyncExitStack() as stack:
            has_joined = await begin(stack, conn, is_async)
            if self._uncommitted and self._uncommitted[1] != await run(_call("SELECT txid_current()::text")):
                await self._check_unlocked(name, is_async)
            text = await self._do(name, function, is_async)
            if not self.run:
                return json.loads(text)
            is_saved, stored, transaction = await run(_call(_SAVE, self.job_id, self.receipt, name, text))
            if not is_saved:
                self._unwind("lost")
            if has_joined:
                self._uncommitted = name, transaction
        return stored

    async def _check_unlocked(self, name: str, is_async: bool) -> None:
        """That transaction has locked the job, so another connection would wait for it forever."""
        if uncommitted := self._uncommitted:
            earlier, transaction = uncommitted
            if self.framework.is_still_open() or await self._run(_call(_IS_OPEN, str(transaction)), is_async):
                raise Fail(f"the transaction of step {earlier!r} is still open: commit it before step {name!r}")
            self._uncommitted = None

    async def _check_can_wait(self, name: str, is_async: bool) -> None:
        if self.is_in_batch:
            raise TypeError("a job cannot wait in the handler of a batch: use @app.work")
        if _IN_STEP.get() is self:
            raise Fail(f"the wait {name!r} is inside a step, whose work it would repeat: move it out")
        await self._check_unlocked(name, is_async)

    async def _wait(
        self, name: str, timeout: Duration | None, is_async: bool, expected: str, **options: object
    ) -> tuple[str, Any]:
        await self._check_can_wait(name, is_async)
        while is_async and self._steps_in_progress:  # they could not be saved once the delivery has ended
            await asyncio.sleep(_PAUSE)
        self.waits_in_progress += 1
        try:
            answer = await self._run(self.awaiting(name, timeout, **options), is_async)
            return self._read(name, answer, expected, "timed_out")
        finally:
            self.waits_in_progress -= 1

    async def _look(self, name: str, is_async: bool, *expected: str, **options: object) -> tuple[str, Any]:
        return self._read(name, await self._run(self.awaiting(name, None, wait=False, **options), is_async), *expected)

    def _read(self, name: str, answer: dict[str, Any], *expected: str) -> tuple[str, Any]:
        if answer["outcome"] in ("waiting", "lost"):
            self._unwind(answer["outcome"])
        if answer["outcome"] not in expected:
            raise ValueError(f"this job already has a step of another kind named {name!r}")
        return answer["outcome"], answer["result"]

    async def _results(self, name: str, page: Any, is_async: bool) -> list[JobResult]:
        results = []
        while True:
            for job in page["jobs"]:
                value = self.framework.read_result(unseal(self.codec, job["result"]))
                results.append(JobResult(job["name"], job["queue"], UUID(job["message_id"]), job["state"], value))
            if "resume_after" not in page:
                return results
            _, page = await self._look(name, is_async, "ended", "timed_out", after=page["resume_after"])

    async def _run(self, call: Call[Any], is_async: bool) -> Any:
        if not self.run:
            raise Error("a job of make_job cannot wait for a signal or for children: enqueue it, and use run_jobs")
        try:
            return await self.run(call, is_async)
        except Exception as error:
            if sqlstate(error) != "QN001":
                raise
        self._unwind("lost")

    def _unwind(self, end: Literal["waiting", "lost"]) -> NoReturn:
        if self.end != "waiting":
            self.end = end
        self._stop("is waiting" if self.end == "waiting" else "is no longer this worker's")

    def _stop(self, why: str) -> NoReturn:
        raise (Lost if self.is_in_batch else Suspended)(f"job {self.job_id} {why}")
