"""The public Worker. It supervises the engine, whose thread may hang in a statement when a deadline passes."""

from __future__ import annotations

import asyncio
import math
import os
import signal
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from .._app import App, Conninfo
from .._encoding import Duration, seconds
from .._threads import start_thread
from ..errors import Error
from .bell import Bell
from .engine import UNRECORDED, Engine
from .fleet import Fleet
from .handling import log
from .leases import Task

# For handlers to notice that they are cancelled, and after the stop timeout, for the outcomes to be recorded.
_GRACE = 1.0
_RECORDING_TIME = 5.0

# Shorter than any lease, so that none is taken and runs out between two looks.
_WATCH_INTERVAL = 0.5


class Worker:
    """Runs the handlers of an app, or those of some of its queues. A worker can be run once.

    concurrency is the number of handler calls in progress at once. After a request to stop, they have stop_timeout
    to finish. With burst, the worker stops by itself when nothing is ready or in progress. With cluster, conninfo
    leads to a proxy, and the worker takes from all of its nodes directly.
    """

    def __init__(
        self,
        app: App,
        conninfo: Conninfo | None = None,
        *,
        queues: Iterable[str] | None = None,
        concurrency: int = 10,
        stop_timeout: Duration = 25,
        burst: bool = False,
        cluster: bool = False,
    ) -> None:
        self._handlers = app._handlers_of(queues)
        if not self._handlers:
            raise ValueError("the app has no handlers: import the modules that define them first")
        if concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        self._stop_timeout = seconds(stop_timeout)
        if self._stop_timeout < 0:
            raise ValueError("stop_timeout must not be negative")
        where = app.conninfo if conninfo is None else conninfo
        kind: Callable[..., Engine | Fleet] = Fleet if cluster else Engine
        self._make_engine = partial(kind, where, self._handlers, app._cron_declarations(), concurrency, burst)
        self._bell = Bell()
        self._interrupt_at = math.inf
        self._engine: Engine | Fleet | None = None
        self._has_ended = False
        self._running: asyncio.Future[None] | None = None

    def stop(self) -> None:
        """Asks the worker to take no more and to finish, and returns at once. Any thread or handler may call it."""
        self._interrupt_at = min(self._interrupt_at, time.monotonic() + self._stop_timeout)
        if self._engine:
            self._engine.stop()
        self._bell.ring()

    def run(self) -> None:
        """Works until it is stopped; in the main thread, also by SIGTERM or Ctrl-C."""
        with self._handling_signals():
            self._supervise(self._prepare(None), lambda: None)

    async def run_async(self) -> None:
        """Works until it is stopped, with async handlers on the running loop. Cancelling this stops it gracefully."""
        _, running = self._launch()
        try:
            await asyncio.shield(running)
        except asyncio.CancelledError:
            self.stop()
            await asyncio.shield(running)
            raise

    async def __aenter__(self) -> Worker:
        """Starts to work in the background. Raises what keeps the worker from starting."""
        started, self._running = self._launch()
        try:
            await asyncio.wait([started, self._running], return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self.stop()
            raise
        if self._running.done():
            self._running.result()
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.stop()
        if self._running:
            await asyncio.shield(self._running)

    def _prepare(self, loop: asyncio.AbstractEventLoop | None) -> Engine | Fleet:
        if self._engine:
            raise RuntimeError("a Worker can be run only once")
        self._engine = self._make_engine(loop, self._bell.ring)
        return self._engine

    def _launch(self) -> tuple[asyncio.Future[None], asyncio.Future[None]]:
        """Supervises in a thread. Returns futures for the worker's start and its end."""
        loop = asyncio.get_running_loop()
        engine = self._prepare(loop)
        started: asyncio.Future[None] = loop.create_future()
        ended: asyncio.Future[None] = loop.create_future()

        def tell(method: Callable[..., None], value: object) -> None:
            with suppress(RuntimeError):  # the application has closed its loop
                loop.call_soon_threadsafe(method, value)

        def supervise() -> None:
            try:
                self._supervise(engine, lambda: tell(started.set_result, None))
            except Exception as error:
                if engine.is_started:  # the application may not look before it ends
                    log.error("the worker has stopped: %s", error)
                tell(ended.set_exception, error)
            else:
                tell(ended.set_result, None)

        start_thread("supervisor", supervise)
        return started, ended

    @contextmanager
    def _handling_signals(self) -> Iterator[None]:
        pid = os.getpid()

        def on_signal(number: int, frame: object) -> None:
            if os.getpid() != pid:  # a handler has forked, and its child must still end on terminate()
                signal.signal(number, previous[signal.Signals(number)] or signal.SIG_DFL)
                signal.raise_signal(number)
                return
            if number == signal.SIGINT and self._interrupt_at != math.inf:
                self._interrupt_at = min(self._interrupt_at, time.monotonic())
            self.stop()

        numbers = (signal.SIGTERM, signal.SIGINT) if threading.current_thread() is threading.main_thread() else ()
        previous = {number: signal.signal(number, on_signal) for number in numbers}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler or signal.SIG_DFL)

    def _supervise(self, engine: Engine | Fleet, on_started: Callable[[], None]) -> None:
        def run_engine() -> None:
            try:
                engine.run()
            finally:
                self._has_ended = True
                self._bell.ring()

        if self._interrupt_at != math.inf:
            engine.stop()
        start_thread("engine", run_engine)
        is_started = is_stopping = False
        try:
            while not self._has_ended:
                if engine.is_started and not is_started:
                    is_started = True
                    on_started()
                if not is_stopping and engine.is_stopping:
                    is_stopping = True
                    self._begin_stop(engine)
                self._bell.wait_until(min(self._watch_leases(engine), self._continue_stop(engine)))
        finally:
            engine.stop()
            engine.abandon()
        if engine.error:
            raise engine.error
        log.info("worker stopped")

    def _begin_stop(self, engine: Engine | Fleet) -> None:
        self.stop()
        if busy := len(engine.tasks()):
            log.info("stopping; waiting up to %g s for the handlers in progress (%d)", self._stop_timeout, busy)

    def _continue_stop(self, engine: Engine | Fleet) -> float:
        """Returns when to call it again."""
        late = time.monotonic() - self._interrupt_at
        if late < 0:
            return self._interrupt_at
        for task in engine.tasks():
            for lease in task.leases:
                task.interrupt(lease)
        if late < _GRACE:
            return self._interrupt_at + _GRACE
        engine.abandon()
        if late < _GRACE + _RECORDING_TIME:
            return self._interrupt_at + _GRACE + _RECORDING_TIME
        engine.give_up()
        raise engine.error or Error(UNRECORDED)

    def _watch_leases(self, engine: Engine | Fleet) -> float:
        """Tells handlers to stop before another worker can get their messages. Returns when to call it again."""
        engine.is_unwatched = True
        tasks = engine.tasks()
        if not tasks:
            return math.inf
        engine.is_unwatched = False
        now = time.monotonic()
        wake_at = now + _WATCH_INTERVAL
        for task in tasks:
            wake_at = min(wake_at, self._watch_timeout(engine, task, now))
            for lease in task.leases:
                if lease.held_until > now:
                    wake_at = min(wake_at, lease.held_until)
                elif not (lease.is_ended or lease.outcome or lease.cancelled.is_set()):
                    log.warning("the lease of %s could not be extended in time; telling its handler to stop", lease)
                    lease.has_run_out = True
                    task.interrupt(lease)
        return wake_at

    def _watch_timeout(self, engine: Engine | Fleet, task: Task, now: float) -> float:
        """Returns when to call it again."""
        deadline = task.deadline
        if now < deadline:
            return deadline
        if not task.is_interrupted:
            log.warning("%s has reached its timeout; telling its handler to stop", task.leases[0])
            for lease in task.leases:
                task.interrupt(lease)
            return now + _GRACE
        # A partition stays with its handler, because its next message must not run beside it.
        if now >= deadline + _GRACE and task.handler.group is None:
            engine.write_off(task)
        return math.inf
