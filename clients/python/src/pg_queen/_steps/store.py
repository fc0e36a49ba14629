"""What the server has of a job's steps, and how the delivery ends.

These calls run apart from the handler's transactions, so that no rollback can undo a wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Literal, NoReturn, TypeAlias

from .._calls import Call, Rows
from .._codec import Codec
from .._encoding import Duration, interval, to_json
from .._json import from_json
from .._own_commits import Fragment, OwnCommits
from .._threads import LazyEvent
from .._verdicts import Fail
from ..errors import Error, Lost, sqlstate
from .branches import PAUSE

# Takes a call that can safely be repeated, and whether to suspend rather than block.
RunStep: TypeAlias = Callable[[Call[Any], bool], Awaitable[Any]]
End: TypeAlias = Literal["waiting", "lost", "stopped"]
# A step's name, its round or the number of its failure, and whether it is a failure.
Key: TypeAlias = tuple[str, int, bool]

_LOAD = "SELECT queen.load_steps(%s::text::uuid, %s::text::uuid)::text"
_WHY = {"waiting": "is waiting", "lost": "is no longer this worker's", "stopped": "goes on in another worker"}


class Suspended(BaseException):
    """Unwinds the handler of a job that now waits, or is no longer this worker's. Let it pass."""

    __module__ = "pg_queen"


def json_call(sql: str, *params: str | None) -> Call[Any]:
    return Call(sql, params, lambda rows: from_json(rows[0][0]))


def _first_value(rows: Rows) -> str:
    return rows[0][0] or ""


@cache
def _save_sql(step: str, answer: str) -> str:
    return (
        f"SELECT CASE WHEN queen.save_step({step}, result, %s::text::jsonb) THEN {answer}::text END"
        " FROM (SELECT %s::text::jsonb) given (result)"
    )


@dataclass(eq=False, slots=True)
class Store:
    """The defaults are for a job of make_job."""

    run: RunStep | None = None
    job_id: str = ""
    receipt: str = ""
    queue: str = ""
    node: int | None = None
    codec: Codec | None = None
    cancelled: LazyEvent | None = None
    commits: OwnCommits = field(default_factory=OwnCommits)
    has_steps: bool = False
    is_needed: bool = False
    is_in_batch: bool = False
    end: End | None = None
    """Decides the outcome, even if the handler catches Suspended."""
    refusal: Exception | None = None
    """Decides the outcome, even if the handler catches it."""
    retried: Exception | None = None
    """The error of a step that has attempts left. It ends this one, and the handler does not see it."""
    woken_by: Key | None = None
    """The wait that has woken the job, until the handler comes back to it."""
    last: tuple[str, int] | None = None
    """The furthest step or wait that earlier runs came to, and its round."""
    passed: dict[str, bool] = field(default_factory=dict)
    """The answers of had_passed."""
    _loaded: dict[Key, dict[str, Any]] | None = None
    _is_loading: bool = False

    def is_interrupted(self) -> bool:
        return bool(self.cancelled and self.cancelled.is_set())

    def _step(self, name: str, is_checked: bool = True) -> Fragment:
        """The first three arguments of a call."""
        sql, params = (self.commits if is_checked else OwnCommits()).checked(self.job_id, self.receipt, name)
        return f"%s::text::uuid, {sql}, %s::text", [self.job_id, *params, name]

    def awaiting(self, name: str, timeout: Duration | None = None, **options: Any) -> Call[Any]:
        step, params = self._step(name)
        sql = f"SELECT to_json(it)::text FROM queen.await_step({step}, %s::text::interval, %s::text::jsonb) it"
        return json_call(sql, *params, interval(timeout), to_json(options) if options else None)

    def _saving(self, name: str, text: str, answer: str = "result", **options: Any) -> Call[str]:
        """Returns the result as later runs will get it, since jsonb reorders keys. It is empty if nothing was saved."""
        step, params = self._step(name)
        return Call(_save_sql(step, answer), (*params, to_json(options) if options else None, text), _first_value)

    def _asking(self, function: str, name: str, **options: Any) -> Call[Any]:
        step, params = self._step(name)
        sql = f"SELECT to_json(queen.{function}({step}, %s::text::jsonb))::text"
        return json_call(sql, *params, to_json(options) if options else None)

    async def _load(self, is_async: bool) -> Mapping[Key, dict[str, Any]]:
        """Returns the steps of earlier runs, each with its rank in the order of their writing."""
        if not self.has_steps:
            return {}
        while is_async and self._is_loading:
            await asyncio.sleep(PAUSE)
        if self._loaded is None:
            self._is_loading = True
            try:
                answer = await self._run(json_call(_LOAD, self.job_id, self.receipt), is_async)
            finally:
                self._is_loading = False
            if answer.get("lost"):
                self._unwind("lost")
            for rank, it in enumerate(answer["steps"]):
                it["rank"] = rank
            self.passed.update(answer.get("passed") or {})
            if (last := answer.get("last")) and last["step"] != "needs":  # the handler need not call that
                self.last = last["step"], last["round"]
            self._loaded = {(it["step"], it["round"], it["kind"] == "failure"): it for it in answer["steps"]}
            if (wait := answer.get("woken_by")) and wait["step"] != "needs":
                self.woken_by = wait["step"], wait["round"], False
        return self._loaded

    async def _recall(self, key: Key, is_async: bool, *expected: str) -> tuple[str, Any]:
        """Returns a step's outcome and result, as earlier runs have left them."""
        name, number, is_failure = key
        known = (await self._load(is_async)).get(key, {"outcome": "absent"})
        if key == self.woken_by:
            self.woken_by = None
        if not known.get("large"):
            return self._read(name, known, *expected)
        which = {"failure": number} if is_failure else {"round": number} if number > 1 else {}
        return await self._look(name, is_async, *expected, **which)

    async def _look(self, name: str, is_async: bool, *expected: str, **options: Any) -> tuple[str, Any]:
        return self._read(name, await self._run(self.awaiting(name, wait=False, **options), is_async), *expected)

    def _read(self, name: str, answer: dict[str, Any], *expected: str) -> tuple[str, Any]:
        if answer["outcome"] in ("waiting", "lost"):
            self._unwind(answer["outcome"])
        if expected and answer["outcome"] not in expected:
            raise ValueError(f"this job already has a step of another kind named {name!r}")
        return answer["outcome"], answer.get("result")

    async def _run(self, call: Call[Any], is_async: bool) -> Any:
        if not self.run:
            raise Error("a job of make_job cannot wait for a signal or for children: enqueue it, and use run_jobs")
        try:
            return await self.run(call, is_async)
        except Exception as error:
            if sqlstate(error) != "QN001":
                raise
        self._unwind("lost")

    def refuse(self, text: str, cause: Exception | None = None) -> NoReturn:
        """Makes a dead letter of a mistake that each retry would repeat."""
        self.refusal = Fail(text)  # "except Exception" must not compensate it
        raise self.refusal from cause

    def _end_attempt(self, error: Exception, is_nested: bool) -> NoReturn:
        self.retried = self.retried or error
        if is_nested:  # the outer step must not be saved, even if it catches everything
            self.refusal = error
        self._stop("has failed, and will be tried again")

    def _unwind(self, end: End) -> NoReturn:
        self.end = "waiting" if self.end == "waiting" else end
        self._stop(_WHY[self.end])

    def _stop(self, why: str) -> NoReturn:
        raise (Lost if self.is_in_batch else Suspended)(f"job {self.job_id} {why}")
