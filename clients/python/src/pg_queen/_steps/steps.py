"""The rules for the steps and waits of one delivery."""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import partial
from shlex import quote
from typing import Any, Concatenate, NoReturn, ParamSpec, TypeAlias, TypeVar
from uuid import UUID

from .._blocks import Blocks
from .._calls import Call, cancel_job, listed, only_on
from .._codec import seal, unseal
from .._drivers import Connection, execute, execute_async
from .._encoding import Duration, interval, to_choice, to_json, to_name
from .._flows import flow_json
from .._saved_errors import pack_error, unpack_error
from .._threads import run_now
from .._using import Transaction, called
from .._values import pack, unpack
from .._verdicts import Cancelled, Fail, Postpone
from ..errors import EncodeError, OutcomeUnknown, WrongNode, describe, sqlstate
from .branches import PATIENCE, PAUSE, Branches, Site, cancel_later, current, let_results_arrive, pause
from .cancellation import BLOCKS, Cleanup, cancellations
from .failures import Failure, Failures, Point, label
from .in_tests import Test
from .limits import Limits, overrun, within
from .store import Store, Suspended, json_call
from .writes import connections_near, has_writes

P = ParamSpec("P")
T = TypeVar("T")
Work: TypeAlias = Callable[..., Any]

_ADD_CHILDREN = "SELECT count(*)::text FROM queen.enqueue_children({}, %s::text::jsonb, %s::text::jsonb)"
_IS_OPEN = "SELECT (txid_status(%s::text::bigint) = 'in progress')::text"
_TRANSACTION_ID = json_call("SELECT txid_current()::text")
# After so many calls past the end of its delivery, a handler is taken to be in a loop that catches Suspended.
_MOST_LATE_CALLS = 100
_decode = json.JSONDecoder().raw_decode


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

    own_transaction = "use job.transaction(name, function, using=...), which opens one for the step"

    def perform(
        self, steps: Steps, name: str, work: Work, own: Transaction | None, is_atomic: bool, is_async: bool
    ) -> Awaitable[Any]:
        return steps.perform(name, work, own, is_async)

    def check_children(self, jobs: list[object]) -> None:
        pass

    def read_result(self, stored: Any) -> Any:
        return stored


_PLAIN = Framework()
_AT_ONCE = nullcontext()
_IN_STEP: ContextVar[tuple[Steps, str, Transaction | None] | None] = ContextVar("pg_queen_step", default=None)


def _claiming(
    act: Callable[Concatenate[Steps, str, bool, Site, P], Awaitable[T]],
) -> Callable[Concatenate[Steps, str, bool, P], Coroutine[Any, Any, T]]:
    """The rules that steps and waits have in common."""
    is_signal = act.__name__ == "wait_for_signal"

    async def claimed(self: Steps, name: str, is_async: bool, /, *args: P.args, **kwargs: P.kwargs) -> T:
        site = self.branches.site(self.current_step is not None)
        site.is_cancellable = self in BLOCKS.get() and not site.is_nested
        while is_async and self.waits_in_progress:
            await asyncio.sleep(PAUSE)
        if self.end or self.refusal or self.retried or self.branches.is_closed or self.is_interrupted():
            self._late_calls += 1
            if self.is_stuck:  # it must leave the event loop and the processor to others
                await pause(0.1, is_async)
            self._check_goes_on()
        if (name := to_name(name)) in (None, "needs"):
            raise ValueError(f"a step cannot be named {name!r}")
        if self.is_one_transaction:
            self.refuse(
                f"this job is one transaction, so it cannot have the step or wait {name!r}: remove transaction= or"
                f" @exactly_once, and {self.framework.own_transaction}"
            )
        if name in self._rounds and not (is_signal and self._rounds[name]):
            raise ValueError(f"this job already has a step named {name!r}: in a loop, add the item to the name")
        self._rounds[name] = self._rounds.get(name, 0) + is_signal
        self._failures.note_call((name, self._rounds[name] or 1))
        if cleanup := None if site.is_cancellable or site.is_nested else self.cleanup:
            cleanup.skipped = None
            cleanup.unfinished.pop(name, None)
        self.branches.begin_call(is_async)
        try:
            try:
                return await act(self, name, is_async, site, *args, **kwargs)
            except asyncio.CancelledError:
                if not (self.cleanup and site.is_cancellable) or self.is_interrupted():
                    raise
                # A TaskGroup cancels the other tasks at the first Cancelled, but they must come to their own.
                self._failures.unsaved = tuple(it for it in self._failures.unsaved if it.site is not site)
                return await act(self, name, is_async, site, *args, **kwargs)
        except BaseException as error:
            # The handler may try it again. But a cancelled wait has ended, so the next one is another round.
            if not (is_signal and isinstance(error, Cancelled)) and (rounds := self._rounds.pop(name, 0)) > 1:
                self._rounds[name] = rounds - 1
            if cleanup and act.__name__ == "step" and not site.is_main:
                cleanup.unfinished[name] = error, site.caller
            # Trouble with the server or the codec is no failure of the step, and a replay would not see it.
            is_foreign = id(error) not in self._failures.by_error and not isinstance(error, Cancelled)
            if isinstance(error, Exception) and is_foreign:
                self.refusal = self.refusal or error
            raise
        finally:
            self.branches.calls -= 1

    return claimed


@dataclass(eq=False, slots=True)
class Steps(Store):
    framework: Framework = _PLAIN
    test: Test | None = None
    is_stopping: Callable[[], bool] = bool
    is_last: bool = False
    """Whether the job becomes a dead letter if this attempt fails."""
    has_one_attempt: bool = False
    deadlines: dict[str, tuple[float, str]] = field(default_factory=dict)
    """For the worker to watch: when the limit of each plain step under way ends, and the error's text."""
    watch_by: Callable[[float], None] | None = None
    is_one_transaction: bool = False
    cleanup: Cleanup | None = None
    """Set once the handler has got Cancelled, so the job will end as cancelled."""
    has_worked: bool = False
    waits_in_progress: int = 0
    branches: Branches = field(default_factory=Branches)
    _rounds: dict[str, int] = field(default_factory=dict)  # the names in use; 0 unless it is that of a signal
    _failures: Failures = field(default_factory=Failures)
    _sites: dict[str, Site] = field(default_factory=dict)  # of the steps in progress
    _transactions: tuple[Transaction, ...] = ()  # of the steps in progress
    _late_calls: int = 0

    @property
    def current_step(self) -> str | None:
        inside = _IN_STEP.get()
        return inside[1] if inside and inside[0] is self else None

    @property
    def is_stuck(self) -> bool:
        return self._late_calls > _MOST_LATE_CALLS and not self.is_in_batch

    @_claiming
    async def step(
        self,
        name: str,
        is_async: bool,
        site: Site,
        work: Work,
        own: Transaction | None,
        is_atomic: bool,
        limits: Limits,
    ) -> Any:
        if not callable(work):  # it was probably called already, and each retry would call it again
            self.refuse(f"step {name!r} needs a function, such as a lambda, not a {type(work).__name__}")
        outcome, stored = await self._replay(name, is_async, site) if self.has_steps else ("absent", None)
        if outcome == "absent":
            if self._failures.unsaved or self._failures.expected or self.test:
                await self._go_on((name, 1), is_async, site)
            if self.cleanup and site.is_cancellable:  # unsaved, so that the step can be moved behind the block
                if site.caller in self.cleanup.callers:
                    self.cleanup.skipped = self.cleanup.skipped or name
                await pause(0, is_async)  # a loop may catch it again and again
                raise self._cancellation(site)
            if self.is_stopping() and not (self.is_in_batch or site.is_nested):
                self._unwind("stopped")
            # A test may have just cancelled a job that has not asked for cleanup.
            if self.run and (site.is_cancellable or limits.max_attempts or (self.test and self.test.mishaps.cancel_at)):
                await self._begin(name, is_async, site, limits.max_attempts)
            if self.test and self.test.mishaps.time_out == name:
                self.test.mishaps.timed_out.add(self.job_id)
                work = partial(self._time_out, overrun(name, limits.seconds), is_async and bool(limits.seconds))
            elif limits.seconds and self.run and not self.test:
                work = partial(within if is_async else self._watched, name, limits.seconds, work)
            self._sites[name] = site
            try:
                stored = await self.framework.perform(self, name, work, own, is_atomic, is_async)
            finally:
                del self._sites[name]
            self.has_worked = True
            if self.run:  # the attempts count anew, unless a step under way has its own
                lasts = [it.is_last for it in self._sites.copy().values() if it.is_last is not None]
                self.is_last = any(lasts) if lasts else self.has_one_attempt
        return unpack(name, unseal(self.codec, stored))

    @_claiming
    async def sleep(self, name: str, is_async: bool, site: Site, duration: Duration) -> None:
        if self.run:
            await self._wait(name, duration, is_async, site, "signalled", sleep=True)

    @_claiming
    async def wait_for_signal(self, name: str, is_async: bool, site: Site, timeout: Duration | None) -> Any:
        again = {"round": self._rounds[name]} if self._rounds[name] > 1 else {}
        outcome, stored = await self._wait(name, timeout, is_async, site, "signalled", **again)
        value = unseal(self.codec, stored)
        return None if outcome == "timed_out" else True if value is None else value

    @_claiming
    async def children(
        self,
        name: str,
        is_async: bool,
        site: Site,
        jobs: Iterable[object],
        on_failure: str | None,
        timeout: Duration | None,
    ) -> list[JobResult]:
        options: dict[str, object] = {"cancellable": True} if site.is_cancellable else {}
        if on_failure is not None:
            options["on_failure"] = to_choice(on_failure, "run", "wait")
        outcomes = "absent", "pending", "ended", "timed_out", "cancelled"
        outcome, page = await self._recall((name, 1, False), is_async, *outcomes)
        if outcome == "absent":
            self._check_can_wait(name)
            await self._go_on((name, 1), is_async, site)
            self.framework.check_children(elements := listed(jobs))
            text = flow_json(elements, self.queue, self.codec)
            if self.node is not None and self.commits.steps:  # a proxy cannot check the lease
                await self._look(name, is_async)
            step, params = self._step(name, is_checked=self.node is None)
            call = json_call(_ADD_CHILDREN.format(step), *params, text, to_json(options) if options else None)
            await self._run(replace(call, route=("flow", ())), is_async)
            self.commits.steps.add((name, None))
        if outcome not in ("ended", "timed_out"):
            _, page = await self._wait(name, timeout, is_async, site, "ended")
        return await self._results(name, page, is_async)

    async def needs(self, is_async: bool) -> dict[str, JobResult]:
        if not self.has_steps:
            return {}
        site = self.branches.site(self.current_step is not None)
        self._failures.note_call(("needs", 1))
        self.branches.begin_call(is_async)
        try:
            _, page = await self._look("needs", is_async, "ended", "timed_out", "pending")
            if page is None:
                _, page = await self._wait("needs", None, is_async, site, "ended")
            return {str(it.name): it for it in await self._results("needs", page, is_async)}
        finally:
            self.branches.calls -= 1

    async def had_passed(self, name: str, is_async: bool) -> bool:
        if not (name := to_name(name)):
            raise ValueError("had_passed needs a name")
        while is_async and self.waits_in_progress:
            await asyncio.sleep(PAUSE)
        self.branches.begin_call(is_async)
        try:
            await self._load(is_async)
            if self.run and name not in self.passed:
                options = {"replaying": True} if self.last and self.last not in self._failures.called else {}
                self.passed[name] = await self._run(self._asking("had_passed", name, **options), is_async)
        except Exception as error:  # a replay would not see it
            self.refusal = self.refusal or error
            raise
        finally:
            self.branches.calls -= 1
        return self.passed.get(name, False)

    def verdict(self, error: BaseException | None) -> BaseException | None:
        """Returns what counts as the handler's exception. A retry would only replay a saved failure."""
        if self.retried or self.refusal:
            return self.retried or self.refusal
        if error is None or (self.cleanup and cancellations(error)):
            if self.cleanup and self.branches.calls and not self.branches.root:  # those of threads
                run_now(self.branches.let_finish(self.is_interrupted, False))
            if self.end or self.retried or self.refusal:
                return self.retried or self.refusal
            if self.cleanup and (hidden := self.cleanup.hidden_error(error is not None, self._failures)):
                return self.verdict(hidden)
            if text := self._why_not_complete():
                self.refusal = Fail(text)
        elif failure := self._failures.saved_cause(error):
            summary = describe(error).partition("\n")[0]
            self.refusal = Fail(
                f"step {failure.step!r} failed earlier and the job continued, so a retry would replay this error:"
                f" {summary}\nTo run the step again, use queen.forget_failure, or queen dead"
                f" {quote(self.queue)} {self.job_id} --retry --forget {quote(failure.step)}"
            )
            self.refusal.__cause__ = error
        else:
            if any(it.site.is_last for it in self._failures.unsaved):
                self.is_last = self._failures.is_final(error) or self.has_one_attempt
            return error
        return self.refusal

    async def allows_retry(self, verdict: BaseException, is_async: bool) -> bool:
        """Keeps a step from running after its last attempt. The server may have dropped its limit for another's."""
        if self._failures.is_final(verdict):
            return False
        with suppress(Exception, Suspended):
            for failure in [it for it in self._failures.unsaved if it.site.is_last]:
                await self._save_failure(failure, is_async, None)
            return True
        return False

    def _why_not_complete(self) -> str | None:
        if self.cleanup and self.cleanup.skipped:
            return (
                f'step "{self.cleanup.skipped}" is inside a cancellable block, so the cancellation has skipped it\n'
                "Move the cleanup behind the block. Then retry the job."
            )
        return self._failures.other_way(None)

    def check_can_complete(self) -> None:
        """For a handler that completes its job itself."""
        if self.retried or self.refusal:
            self._stop("has failed, and cannot go on")
        if text := self._why_not_complete():
            self.refuse(text)

    async def skipped_wait(self, is_async: bool) -> str | None:
        """For a handler that has returned: names the wait that has woken the job, unless it has come back to that."""
        end = self.end
        with suppress(Exception, Suspended):  # the handler may have completed the job itself
            await self._load(is_async)
        self.end = end
        return self.woken_by and self.woken_by[0]

    def _check_goes_on(self) -> None:
        if self.refusal or self.retried:
            self._stop("has failed, and cannot go on")
        is_nested = self.current_step is not None  # a step under way may finish
        if self.end and not (is_nested and self.end == "stopped"):
            self._unwind(self.end)
        if self.is_interrupted():
            self._stop("was told to stop")
        if self.branches.is_closed and not is_nested:
            self._stop("has left its handler")

    def _cancellation(self, site: Site) -> Cancelled:
        self.cleanup = self.cleanup or Cleanup()
        self.cleanup.callers.add(site.caller)
        self.cleanup.errors.add(error := Cancelled(f"job {self.job_id} was cancelled"))
        return error

    async def _replay(self, name: str, is_async: bool, site: Site) -> tuple[str, Any]:
        """Raises the step's next failure, if that is saved."""
        outcome, stored = await self._recall(key := (name, self._failures.next_number(name), True), is_async)
        if outcome in ("failed", "cancelled"):
            saved = unseal(self.codec, stored) if outcome == "failed" else {}
            error: BaseException = unpack_error(saved) if outcome == "failed" else self._cancellation(site)
            try:
                if is_async and "cancelled_after" in saved:  # the handler gets the time to cancel it again
                    await asyncio.sleep(saved["cancelled_after"] + PATIENCE * PAUSE)
            except asyncio.CancelledError as cancellation:
                error = cancellation
            then = (await self._load(is_async))[key].get("then") or ()
            self._failures.add_saved(Failure(name, key[1], error, site), then)
            raise error
        return await self._recall((name, 1, False), is_async, "saved", "absent")

    async def _begin(self, name: str, is_async: bool, site: Site, max_attempts: int | None) -> None:
        """Tells the server of a step before its work. A replay must get Cancelled after the same failures."""
        number, earlier = self._failures.next_number(name), self.commits.before(name)
        options = {"cancellable": site.is_cancellable, "max_attempts": max_attempts, "failure": number}
        given = {option: value for option, value in options.items() if value}
        answer = await self._run(self._asking("begin_step", name, **given), is_async)
        if answer == "lost":
            self._unwind("lost")
        if answer == "cancelled":
            self.commits.note(name, earlier, True, number)
            for failure in [it for it in self._failures.unsaved if it.step == name]:
                await self._save_failure(failure, is_async, None)
            self._failures.add_saved(Failure(name, number, error := self._cancellation(site), site))
            raise error
        if max_attempts:
            self.is_last = site.is_last = answer == "last_attempt"

    def _watched(self, name: str, limit: float, work: Work, *args: object) -> Any:
        """Nothing can stop a thread, so the worker interrupts the whole handler, as at the job's time limit."""
        self.deadlines[name] = (deadline := time.monotonic() + limit), overrun(name, limit)
        try:
            if self.watch_by:
                self.watch_by(deadline)
            return work(*args)
        finally:
            del self.deadlines[name]

    def _time_out(self, text: str, can_be_caught: bool, *_: object) -> NoReturn:
        """Takes the place of a step's work in a test."""
        if can_be_caught:
            raise asyncio.TimeoutError(text)
        self._end_attempt(TimeoutError(text), True)

    async def _go_on(self, point: Point, is_async: bool, site: Site) -> None:
        """Precedes a new step, new children or an unfinished wait."""
        if self._failures.expected and not site.is_nested:
            await self._check_way(point, is_async, site)
        if self._failures.unsaved:
            await self._save_failures(point, is_async, site)
        if self.test and not self.cleanup and self.test.mishaps.cancel_at == label(point):
            self.test.mishaps.cancelled.add(self.job_id)
            await self._run(cancel_job(self.queue, self.job_id), is_async)

    async def _check_way(self, point: Point, is_async: bool, site: Site) -> None:
        for _ in range(PATIENCE):  # another branch may still be on its way from its failure
            if self.cleanup and site.is_cancellable:  # it will not run
                return
            if all(it.site.caller == site.caller for it in self._failures.expected.copy().values()):
                break
            await pause(PAUSE, is_async)
            self._check_goes_on()
        if text := self._failures.other_way(point):
            self.refuse(text)

    async def _save_failures(self, point: Point, is_async: bool, site: Site) -> None:
        """Saves the failures that the handler has gone past, so that each later run takes the same way."""

        def passed() -> list[Failure]:
            unsaved = [it for it in self._failures.unsaved if it.step != point[0]]
            return [it for it in unsaved if not (self.cleanup and self.cleanup.has_given_up(it.site.caller))]

        if not (passed() and self.run):
            return
        # The error of another branch may be on its way out of the handler, for an ordinary retry.
        branch, root = current(is_async), self.branches.root
        is_beside = branch is not root if is_async else root and not asyncio._get_running_loop()
        for _ in range(PATIENCE if is_beside else 0):
            if self.branches.is_closed or (branch and all(it.site.caller is branch for it in passed())):
                break
            await pause(PAUSE, is_async)
        self._check_goes_on()
        for failure in passed():
            has_got_it = failure.site.caller == site.caller and not (failure.site.is_nested or site.is_nested)
            await self._save_failure(failure, is_async, point if has_got_it else None)

    async def _save_failure(self, failure: Failure, is_async: bool, then: Point | None) -> None:
        text = str(seal(self.codec, pack_error(failure.error, failure.seconds))[0])
        earlier, options = self.commits.before(failure.step), _options_of(failure.site)
        if then:
            options["next"] = {"step": then[0], "round": then[1]}
        saved = await self._run(self._saving(failure.step, text, failure=failure.number, **options), is_async)
        self.commits.note(failure.step, earlier, bool(saved), failure.number)
        if not saved:
            await self._look(failure.step, is_async, "failed", failure=failure.number)
        self._failures.unsaved = tuple(it for it in self._failures.unsaved if it is not failure)
        if failure.site.is_last:
            self.is_last = self.has_one_attempt

    async def perform(self, name: str, function: Work, own: Transaction | None, is_async: bool) -> Any:
        """Does the step's work, and returns what is saved."""
        if (outer := _IN_STEP.get()) and outer[0] is self and outer[2]:
            self.refuse(f"step {name!r} is in the transaction of step {outer[1]!r}, which could undo it: move it out")
        site = self._sites[name]
        token, start = _IN_STEP.set((self, name, own)), time.monotonic()
        try:
            if own:
                self._transactions += (own,)
                value = await self._work_in(own, name, function, is_async)
            else:
                value = await self._work(name, function, None, is_async)
        except (Exception, asyncio.CancelledError) as error:
            if own and own.saved and not own.has_joined:
                self.commits.forget(name)
            if not (own and await self._has_committed(own, name, error, is_async)):
                is_final = isinstance(error, Fail) or self.refusal
                if site.is_last is not None and isinstance(error, Exception) and not is_final:
                    self.is_last = site.is_last  # another step may have changed it
                    if not site.is_last or isinstance(error, Postpone):
                        self._end_attempt(error, site.is_nested)
                number = self._failures.next_number(name)
                self._failures.add_unsaved(Failure(name, number, error, site, time.monotonic() - start))
                raise
        finally:
            _IN_STEP.reset(token)
            if own:
                self._transactions = tuple(it for it in self._transactions if it is not own)
        if own and own.saved:
            return own.saved[0]
        text = value if own else self._text(name, value)
        try:
            earlier = self.commits.before(name)
            saved = await self._run(self._saving(name, text, **_options_of(site)), is_async) if self.run else text
            self.commits.note(name, earlier, bool(saved))
        except Exception as error:
            if sqlstate(error) == "54000":
                self.refuse(f"step {name!r} has run, but its result cannot be saved: {error}", error)
            raise
        # A call that was repeated after its answer got lost finds its own step.
        return _decode(saved)[0] if saved else (await self._look(name, is_async, "saved"))[1]

    async def _work(self, name: str, function: Work, own: Transaction | None, is_async: bool) -> Any:
        near = connections_near(function, self.branches.root) if self.run else []
        if near and own:  # those from before are not the step's
            near = [it for it in near if it is not own.conn and not await has_writes(it, is_async, None)]
        elif near:
            await self._check_writes(near, f"step {name!r} is inside a transaction with uncommitted writes", is_async)
        value = await own.call(function, is_async) if own else await called(function, True) if is_async else function()
        if hasattr(type(value), "__await__"):
            raise TypeError(f"the function of step {name!r} is asynchronous: await job.step_async")
        if self.refusal:
            raise self.refusal
        if self.is_interrupted():  # it may have returned early
            self._stop("was told to stop")
        if near:
            await self._check_writes(near, f"step {name!r} has left its writes uncommitted", is_async)
        return value

    def _text(self, name: str, value: object, own: Transaction | None = None) -> str:
        try:
            return str(seal(self.codec, pack(name, value))[0])
        except EncodeError as error:
            hint = f"return None or a JSON value instead of this {type(value).__name__}"
            undone = ". Its transaction is rolled back" if own else ""
            self.refuse(f"step {name!r} has run, but its result cannot be saved: {hint}{undone}", error)

    async def _check_writes(self, near: list[Connection], text: str, is_async: bool) -> None:
        for conn in near:
            is_of_sibling = any(conn is it.using for it in self._transactions)
            if not is_of_sibling and await has_writes(conn, is_async, self.test and self.test.transaction_id):
                danger = "would stay saved if a wait or an error rolled them back"
                self.refuse(f"{text}, and {danger}: {self.framework.own_transaction}")

    async def _work_in(self, own: Transaction, name: str, work: Work, is_async: bool) -> str:
        async def run(call: Call[Any]) -> Any:
            call = call if self.node is None else only_on(self.node, self.queue, call)
            try:
                return await execute_async(own.conn, call) if is_async else execute(own.conn, call)
            except Exception as error:
                if sqlstate(error) == "QN005":
                    raise WrongNode(f"step {name!r} belongs on node {self.node}: use Cluster.transaction") from error
                raise

        is_nested_in_test = self.test and self.test.is_nested(own.conn)
        async with Blocks() as stack:
            await own.open(stack, is_async, bool(self.test))
            if own.has_joined and self.run:
                if not self.test or is_nested_in_test or await run(_TRANSACTION_ID) != self.test.transaction_id:
                    advice = self.framework.own_transaction
                    self.refuse(f"step {name!r} is inside an open transaction, which could undo it: {advice}")
            text = self._text(name, await self._work(name, work, own, is_async), own)
            if self.run and not (self.test and own.is_borrowed):  # only the test's connection may see the job
                earlier = self.commits.before(name)
                options = _options_of(self._sites[name])
                answer = await run(self._saving(name, text, "json_build_array(result, txid_current())", **options))
                self.commits.note(name, earlier, bool(answer))
                own.saved = json.loads(answer) if answer else self._unwind("lost")
        return text

    async def _has_committed(self, own: Transaction, name: str, error: BaseException, is_async: bool) -> bool:
        """An error at the commit may be that of a lost answer, a hook or a cancellation, which undo nothing."""
        if not own.saved or own.has_joined or self.is_interrupted():
            return False
        for _ in range(PATIENCE):
            if not await self._run(json_call(_IS_OPEN, str(own.saved[1])), is_async):
                break
            await pause(0.1, is_async)
        else:
            raise OutcomeUnknown(f"the commit of step {name!r} has failed, but its transaction is open") from error
        if (await self._look(name, is_async, "saved", "absent"))[0] == "absent":
            return False
        self.commits.steps.add((name, None))
        if isinstance(error, Exception):
            log = logging.getLogger("pg_queen")
            log.error("step %r of job %s has committed despite this error", name, self.job_id, exc_info=error)
        else:
            cancel_later()
        return True

    def _check_can_wait(self, name: str) -> None:
        if self.is_in_batch:
            raise TypeError("a job cannot wait in the handler of a batch: use @app.work")
        if self.current_step:
            self.refuse(f"the wait {name!r} is inside a step, whose work it would repeat: move it out")

    async def _wait(
        self, name: str, timeout: Duration | None, is_async: bool, site: Site, expected: str, **options: Any
    ) -> tuple[str, Any]:
        self._check_can_wait(name)
        point, ends = (name, options.get("round", 1)), (expected, "timed_out", "cancelled")
        if site.is_cancellable:
            options["cancellable"] = True
        outcome, stored = await self._recall_wait(point, is_async, site, ends, options)
        if outcome not in ends:
            await self._go_on(point, is_async, site)
            if due := self.test if self.test and self.test.mishaps.time_out == label(point) else None:
                due.mishaps.timed_out.add(self.job_id)
            outcome, stored = await self._await(name, 0 if due else timeout, is_async, ends, options)
            if due and outcome != "timed_out":
                due.mishaps.timed_out.discard(self.job_id)
        if outcome == "cancelled":
            raise self._cancellation(site)
        return outcome, stored

    async def _recall_wait(
        self, point: Point, is_async: bool, site: Site, ends: tuple[str, ...], options: dict[str, Any]
    ) -> tuple[str, Any]:
        """A branch keeps its turn while it reads a signal, or the speed of that call would decide a race."""
        known = (await self._load(is_async)).get(key := (*point, False))
        is_branch = is_async and current(True) is not self.branches.root
        async with self.branches.turn(known["rank"]) if is_branch and known and known["outcome"] in ends else _AT_ONCE:
            if not (known and known.get("large") and known["outcome"] == "signalled"):
                return await self._recall(key, is_async, "absent", "pending", *ends)
            # The signal may have come early, and then this wait is new.
            await self._save_failures(point, is_async, site)
            if key == self.woken_by:
                self.woken_by = None
            return self._read(point[0], await self._run(self.awaiting(point[0], **options), is_async), *ends)

    async def _await(
        self, name: str, timeout: Duration | None, is_async: bool, ends: tuple[str, ...], options: dict[str, Any]
    ) -> tuple[str, Any]:
        branch, parked = current(is_async), self.branches.parked
        parked[branch] = {"step": name, "timeout": interval(timeout), **options}
        try:
            if is_async:
                await self._until_all_wait()
            if others := [wait for it, wait in parked.items() if it is not branch]:
                options["also"] = others
            self.waits_in_progress += 1
            try:
                answer = await self._run(self.awaiting(name, timeout, **options), is_async)
                # Until this has noted that the job waits, the worker's thread would take the lease's end for a loss.
                return self._read(name, answer, *ends)
            finally:
                self.waits_in_progress -= 1
        finally:
            parked.pop(branch, None)

    async def _until_all_wait(self) -> None:
        """Once the delivery has ended, no other branch could save a step or begin a wait."""
        branches, idle = self.branches, 0
        is_branch = current(True) is not branches.root
        while True:
            await let_results_arrive()
            self._check_goes_on()
            is_expecting = branches.are_between_calls or (is_branch and self.woken_by)
            if self.waits_in_progress or branches.calls > len(branches.parked):
                idle = 0
            elif (idle := idle + 1) > (PATIENCE if is_expecting else 1 if is_branch else 0):
                return
            await asyncio.sleep(PAUSE)

    async def _results(self, name: str, page: Any, is_async: bool) -> list[JobResult]:
        results = []
        while True:
            for job in page["jobs"]:
                value = self.framework.read_result(unseal(self.codec, job["result"]))
                results.append(JobResult(job["name"], job["queue"], UUID(job["message_id"]), job["state"], value))
            if "resume_after" not in page:
                return results
            _, page = await self._look(name, is_async, "ended", "timed_out", after=page["resume_after"])


def _options_of(site: Site) -> dict[str, Any]:
    """For saving a step or its failure. Beside others, only a step with its own attempts makes them count anew."""
    options = {"aside": True} if site.is_aside else {}
    return options if site.is_last is None else options | {"reset_attempts": True}


async def supervise(handler: Awaitable[T], of_jobs: Sequence[Steps]) -> T:
    """Awaits an async handler, and then the steps that it has left under way, which could not be saved later."""
    for steps in of_jobs:
        steps.branches.root = current(True)
    is_done = True
    try:
        return await handler
    except BaseException as error:
        is_done = bool(cancellations(error))
        raise
    finally:
        for steps in of_jobs:
            if is_done and steps.cleanup:
                await steps.branches.let_finish(steps.is_interrupted, True)
            steps.branches.is_closed = True
        while any(it.branches.calls and not it.is_interrupted() for it in of_jobs):
            await asyncio.sleep(PAUSE)
