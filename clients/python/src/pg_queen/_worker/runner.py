"""Where handlers run: plain functions in threads, coroutines on an event loop."""

from __future__ import annotations

import asyncio
import contextvars
import math
import sys
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import nullcontext, suppress
from functools import partial
from queue import SimpleQueue
from time import monotonic, thread_time
from typing import Any, TypeVar

from .. import _django
from .._app import Handler
from .._threads import join_thread, run_now, start_thread
from .handling import Resolve, awaited, handle
from .logbook import log
from .slots import Slots
from .task import Task
from .width import Width

T = TypeVar("T")

_THREADS_END_WITHIN = 1.0

_task_of_thread: contextvars.ContextVar[Task | None] = contextvars.ContextVar("pg_queen_task", default=None)


async def interruptible(awaitable: Awaitable[T]) -> T:
    """Lets a coroutine that a plain handler runs on some loop be cancelled like an async handler."""
    task, coroutine = _task_of_thread.get(), asyncio.current_task()
    if task is None or coroutine is None:
        return await awaitable
    task.cancel = partial(_cancel, coroutine)
    if task.is_interrupted:
        coroutine.cancel()
    try:
        return await awaitable
    finally:
        task.cancel = None


def timeout_error() -> str | None:
    """Returns what will be recorded if this thread's handler was stopped at its time limit."""
    task = _task_of_thread.get()
    if task is None or not task.is_interrupted or task.interrupted_at < task.deadline:
        return None
    return task.cut_short(task.leases[0]).text


def _inherited_context() -> contextvars.Context:
    """Leaves out asgiref's locals, in which Django keeps what only one thread may use, such as cache clients."""
    context = contextvars.Context()
    for variable, value in contextvars.copy_context().items():
        if variable.name != "asgiref.local":
            context.run(variable.set, value)
    return context


async def _handle_in_flask(task: Task, resolve: Resolve, is_stopping: Callable[[], bool]) -> None:
    """Flask's extensions keep a session in the application context, so handlers must not share that of the worker."""
    flask = sys.modules["flask"]
    with flask.current_app.app_context() if flask and flask.has_app_context() else nullcontext():
        await handle(task, resolve, is_stopping)


class Runner:
    def __init__(
        self,
        loop: asyncio.AbstractEventLoop | None,
        slots: Slots,
        is_stopping: Callable[[], bool],
        on_review: Callable[[], None],
    ) -> None:
        self.loop_users: frozenset[Handler] = frozenset()
        """The handlers that have used the event loop, which includes async ones that look plain."""
        self.pinged_at = math.inf
        """When the event loop was sent the ping that it has yet to answer."""
        self._loop = loop
        self._loop_lock = threading.Lock()
        self._end_loop: Callable[[], object] | None = None
        self._loop_thread: threading.Thread | None = None
        self._slots = slots
        self._is_stopping = is_stopping
        self._on_review = on_review
        self._context = _inherited_context()
        self._queued: deque[Task] = deque()
        self._calls: SimpleQueue[bool] = SimpleQueue()  # each wakes an idle thread; false ends it
        self._is_calling = False
        self._width = Width()
        self._threads: list[threading.Thread] = []
        self._coroutines: set[asyncio.Task[None]] = set()  # the loop itself keeps only weak references
        self._returned: list[Task] = []  # on the event loop, and not yet finished
        self._unstarted: dict[Task, bool] = {}  # the thread that pops a task decides whether it runs

    def start(self, tasks: list[Task], busy: int) -> None:
        """Starts the tasks, in turn if the width is limited. busy counts those in progress, with these."""
        coroutines = []
        for task in tasks:
            if not task.handler.is_async:
                if len(self._threads) < busy:
                    self._threads.append(start_thread(str(len(self._threads) + 1), self._serve))
                self._queued.append(task)
            else:
                coroutines.append(task)
                self._unstarted[task] = True
                self._note_loop_user(task.handler)
        self._call_thread()
        if coroutines:
            self._get_loop().call_soon_threadsafe(self._start_coroutines, coroutines, context=self._context.copy())

    @property
    def has_unstarted(self) -> bool:
        return bool(self._queued or self._unstarted)

    def review_width(self) -> float:
        """Returns when to call it again, unless on_review asks before."""
        if self._width.review_at <= monotonic():
            self._width.review()
            self._call_thread()
            if self._slots.room:
                self._slots.offer_room()
        return self._width.review_at

    def ping(self) -> None:
        if self._loop and self.loop_users and self.pinged_at == math.inf:
            self.pinged_at = monotonic()
            try:
                self._loop.call_soon_threadsafe(self._end_ping)
            except RuntimeError:  # the application has closed its loop, which the next start reports
                self._end_ping()

    def recall(self) -> list[Task]:
        """Returns the tasks that the event loop has not started, and now never will."""
        return [task for task in self._unstarted.copy() if self._unstarted.pop(task, False)]

    def close(self) -> None:
        for _ in self._threads:
            self._calls.put(False)
        deadline = monotonic() + _THREADS_END_WITHIN
        for thread in self._threads if _django.is_loaded() else ():  # Django's tests drop their database next
            join_thread(thread, max(0, deadline - monotonic()))
        if self._end_loop and self._loop_thread:
            self._end_loop()
            join_thread(self._loop_thread, 1)

    def _end_ping(self) -> None:
        self.pinged_at = math.inf

    def _note_loop_user(self, handler: Handler) -> None:
        if handler not in self.loop_users:
            self.loop_users |= {handler}

    def _handle(self, task: Task, resolve: Resolve) -> Coroutine[Any, Any, None]:
        return (_handle_in_flask if "flask" in sys.modules else handle)(task, resolve, self._is_stopping)

    def _call_thread(self) -> None:
        """Each thread wakes the next, so short handlers cost no switch of threads."""
        if self._queued and not self._is_calling and len(self._width.began_at) < self._width.limit:
            self._is_calling = True
            self._calls.put(True)

    def _serve(self) -> None:
        while self._calls.get():
            self._is_calling = False
            while self._queued and len(self._width.began_at) < self._width.limit and self._run_next():
                pass
        _django.close_connections()

    def _run_next(self) -> bool:
        try:
            task = self._queued.popleft()
        except IndexError:
            return False
        task.thread = threading.get_ident()
        self._width.began_at[task] = began_at = monotonic()
        used = thread_time()
        self._call_thread()
        context = self._context.copy()
        context.run(_task_of_thread.set, task)
        try:
            context.run(run_now, self._handle(task, self._resolve_on_loop))
        except BaseException:
            log.exception("could not handle %s", task.leases[0])
        self._slots.finish(task)
        if self._width.note_end(task, began_at, thread_time() - used):
            self._on_review()
        # The tasks that wait for this thread share its call. If one of them blocks, the review offers the room.
        if not self._queued or self._width.limit == math.inf or self._slots.prefetched.limit:
            self._slots.offer_room()
        return True

    async def _resolve_on_loop(self, awaitable: Awaitable[Any]) -> Any:
        """For an async handler that a decorator has disguised as a plain function."""
        if task := _task_of_thread.get():
            self._note_loop_user(task.handler)
        return asyncio.run_coroutine_threadsafe(interruptible(awaitable), self._get_loop()).result()

    def _start_coroutines(self, tasks: list[Task]) -> None:
        loop = asyncio.get_running_loop()
        for task in tasks:
            coroutine = loop.create_task(self._handle_unless_recalled(task))
            self._coroutines.add(coroutine)
            coroutine.add_done_callback(partial(self._finish_coroutine, task))
            task.cancel = partial(_cancel, coroutine)

    async def _handle_unless_recalled(self, task: Task) -> None:
        if self._unstarted.pop(task, False):
            await self._handle(task, awaited)
        self._returned.append(task)

    def _finish_coroutine(self, task: Task, coroutine: asyncio.Task[None]) -> None:
        self._coroutines.discard(coroutine)
        self._unstarted.pop(task, False)
        task.cancel = None
        if coroutine.cancelled():
            self._returned.append(task)
        elif error := coroutine.exception():
            log.error("could not handle %s", task.leases[0], exc_info=error)
            self._returned.append(task)
        returned, self._returned = self._returned, []
        if returned:
            with self._slots.lock:  # so that those of one turn of the event loop share a call
                for it in returned:
                    self._slots.finish(it)
            self._slots.offer_room()

    def _get_loop(self) -> asyncio.AbstractEventLoop:
        with self._loop_lock:
            if self._loop is None:
                started: SimpleQueue[asyncio.AbstractEventLoop] = SimpleQueue()
                self._loop_thread = start_thread("loop", lambda: asyncio.run(self._keep_loop(started)))
                self._loop = started.get()
            return self._loop

    async def _keep_loop(self, started: SimpleQueue[asyncio.AbstractEventLoop]) -> None:
        loop, end = asyncio.get_running_loop(), asyncio.Event()
        self._end_loop = partial(loop.call_soon_threadsafe, end.set)
        started.put(loop)
        await end.wait()


def _cancel(coroutine: asyncio.Task[Any]) -> None:
    with suppress(RuntimeError):  # the application has closed its loop
        coroutine.get_loop().call_soon_threadsafe(coroutine.cancel)
