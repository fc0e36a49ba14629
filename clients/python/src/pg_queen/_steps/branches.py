"""The asyncio tasks in which one handler runs steps and waits beside each other."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, TypeAlias

Branch: TypeAlias = "asyncio.Task[Any] | None"

PAUSE = 0.005
# In pauses: how long a branch may work outside any step, before the others go on without it.
PATIENCE = 200


@dataclass(eq=False, slots=True)
class Site:
    """Where the handler has called a step or wait."""

    caller: object
    """Equal for calls that surely come from the same branch of the code."""
    is_main: bool
    is_nested: bool
    is_aside: bool
    """A replay need not come to it, since it is in another step or beside one."""
    is_cancellable: bool = False
    is_last: bool | None = None
    """Whether this is the step's last attempt. None unless it has its own max_attempts."""


@dataclass(eq=False, slots=True)
class Branches:
    root: Branch = None
    """The task of the handler itself."""
    thread: int = 0
    """The id of the thread that has called the handler."""
    is_closed: bool = False
    """The handler has ended, so the branches that it has left behind begin nothing more."""
    calls: int = 0
    """The steps and waits in progress."""
    parked: dict[Branch, dict[str, Any]] = field(default_factory=dict)
    """The waits among them that are about to end the delivery."""
    _seen: set[asyncio.Task[Any]] = field(default_factory=set)
    _ranks: tuple[int, ...] = ()

    def begin_call(self, is_async: bool) -> None:
        self.calls += 1
        if is_async and (branch := current(True)) and branch is not self.root and branch not in self._seen:
            self._seen.add(branch)
            branch.add_done_callback(self._seen.discard)

    def site(self, is_nested: bool) -> Site:
        caller: object = (asyncio._get_running_loop() and asyncio.current_task()) or threading.get_ident()
        is_main = caller == (self.root or self.thread)
        if not is_main and isinstance(caller, int):  # a pool's thread serves several branches
            caller = object()
        return Site(caller, is_main, is_nested, is_nested or self.calls > 0 or not is_main)

    @property
    def are_between_calls(self) -> bool:
        """Is a branch at work that may yet come to a step or wait?"""
        return not self._seen <= self.parked.keys()

    async def let_finish(self, is_interrupted: Callable[[], bool], is_async: bool) -> None:
        """A cancellation may end the handler while its other branches have yet to clean up."""
        idle = 0
        while idle <= (PATIENCE if self._seen else 1) and not is_interrupted():
            await pause(PAUSE, is_async)
            idle = 0 if self.calls else idle + 1

    @asynccontextmanager
    async def turn(self, rank: int) -> AsyncIterator[None]:
        """Waits that have ended return in the order of their ends, so that a race has the same winner in each run."""
        self._ranks += (rank,)
        try:
            await asyncio.sleep(PAUSE)
            while rank > min(self._ranks):
                await asyncio.sleep(PAUSE)
            await let_results_arrive()
            yield
        finally:
            self._ranks = tuple(it for it in self._ranks if it != rank)


async def pause(seconds: float, is_async: bool) -> None:
    await asyncio.sleep(seconds) if is_async else time.sleep(seconds)


async def let_results_arrive() -> None:
    """That of a branch takes some turns of the event loop to reach the handler."""
    for _ in range(10):
        await asyncio.sleep(0)


def cancel_later() -> None:
    """Repeats a cancellation that came too late for a step, unless its timeout ends with that step."""
    task: Any = asyncio.current_task()

    def cancel() -> None:
        if not hasattr(task, "uncancel"):  # before Python 3.11
            task.cancel()
        elif task.cancelling():
            task.uncancel()
            task.cancel()

    task.get_loop().call_soon(cancel)


def current(is_async: bool) -> Branch:
    return asyncio.current_task() if is_async else None
