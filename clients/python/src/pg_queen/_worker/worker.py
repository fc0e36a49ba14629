"""The public Worker. The thread that runs it handles signals and writes the log, while others do the work."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

from .._app import App, Conninfo
from .._codec import DEFAULT, CodecOption, check_codec
from .._encoding import Duration, seconds, to_name
from .._threads import quiet_signals, start_thread
from ..errors import storable
from .declaration import declaration_of
from .logbook import Logbook, log
from .prefetched import MOST_PREFETCHED
from .supervisor import Supervisor


class Worker:
    """Runs the handlers of an app, or those of some of its queues. A worker can be run once.

    concurrency is the number of handler calls in progress at once. After a request to stop, they have stop_timeout
    to finish. With burst, the worker stops by itself when nothing is ready or in progress. With cluster, conninfo
    leads to a proxy, and the worker takes from all of its nodes directly. name is shown in
    queen.pg_stat_queen_app_workers, and defaults to that of the program. codec replaces that of the app.
    prefetch is the number of messages to take ahead of free handlers, which speeds up a backlog of short jobs.
    """

    _library = "python"

    def __init__(
        self,
        app: App,
        conninfo: Conninfo | None = None,
        *,
        queues: Iterable[str] | None = None,
        concurrency: int = 10,
        prefetch: int = 0,
        stop_timeout: Duration = 25,
        burst: bool = False,
        cluster: bool = False,
        name: str | None = None,
        codec: CodecOption = DEFAULT,
    ) -> None:
        self._handlers = app._handlers_of(queues)
        self._app, self._serves_all, self._concurrency = app, queues is None, concurrency
        if codec is not DEFAULT:
            self._handlers = [replace(handler, own_codec=check_codec(codec)) for handler in self._handlers]
        if not self._handlers:
            raise ValueError("the app has no handlers: import the modules that define them first")
        if concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        if not isinstance(prefetch, int) or not 0 <= prefetch <= MOST_PREFETCHED:
            raise ValueError(f"prefetch must be an integer between 0 and {MOST_PREFETCHED}")
        self._stop_timeout = seconds(stop_timeout)
        if self._stop_timeout < 0:
            raise ValueError("stop_timeout must not be negative")
        where = app.conninfo if conninfo is None else conninfo
        name = storable(os.path.basename("".join(sys.argv[:1]))) if name is None else to_name(name)
        self._make_declaration = partial(declaration_of, app, self._handlers, self._library, name, concurrency)
        self._make_supervisor = partial(
            Supervisor,
            where,
            self._handlers,
            prefetch=prefetch,
            stop_timeout=self._stop_timeout,
            burst=burst,
            cluster=cluster,
        )
        self._log = Logbook()
        self._supervisor: Supervisor | None = None
        self._is_quiet = self._is_stopping = False
        self._running: asyncio.Future[None] | None = None

    def quiet(self) -> None:
        """Asks the worker to take no more. Its handlers go on without a deadline, and it stays until it is stopped."""
        self._is_quiet = True
        if self._supervisor:
            self._supervisor.quiet()

    def stop(self) -> None:
        """Asks the worker to take no more and to finish, and returns at once. Any thread or handler may call it."""
        self._is_stopping = True
        if self._supervisor:
            self._supervisor.stop()

    def run(self) -> None:
        """Works until it is stopped; in the main thread, also by SIGTERM or Ctrl-C. SIGTSTP makes it quiet."""
        with self._handling_signals():
            self._run(self._prepare(None, lambda: None))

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

    def _prepare(self, event_loop: asyncio.AbstractEventLoop | None, on_started: Callable[[], None]) -> Supervisor:
        if self._supervisor:
            raise RuntimeError("a Worker can be run only once")
        self._warn_of_slips()
        declaration = self._make_declaration()
        self._supervisor = self._make_supervisor(
            declaration, event_loop=event_loop, log=self._log, on_started=on_started
        )
        if self._is_quiet:
            self._supervisor.quiet()
        if self._is_stopping:
            self._supervisor.stop()
        return self._supervisor

    def _warn_of_slips(self) -> None:
        served = len(self._handlers)
        for handler in self._app._handlers[served:] if self._serves_all else ():
            log.warning("queue %r is not served, since its handler was added after the Worker was made", handler.queue)
        for handler in self._handlers:
            if (handler.concurrency or 0) > self._concurrency:
                text = "the handler of queue %r has concurrency %d, but the whole worker has only %d"
                log.warning(text, handler.queue, handler.concurrency, self._concurrency)

    def _launch(self) -> tuple[asyncio.Future[None], asyncio.Future[None]]:
        """Runs in a thread. Returns futures for the worker's start and its end."""
        event_loop = asyncio.get_running_loop()
        started: asyncio.Future[None] = event_loop.create_future()
        ended: asyncio.Future[None] = event_loop.create_future()

        def tell(method: Callable[..., None], value: object) -> None:
            with suppress(RuntimeError):  # the application has closed its loop
                event_loop.call_soon_threadsafe(method, value)

        def run() -> None:
            try:
                self._run(supervisor)
            except Exception as error:
                if supervisor.is_started:  # the application may not look before it ends
                    log.error("the worker has stopped: %s", error)
                tell(ended.set_exception, error)
            else:
                tell(ended.set_result, None)

        supervisor = self._prepare(event_loop, lambda: tell(started.set_result, None))
        start_thread("worker", run)
        return started, ended

    @contextmanager
    def _handling_signals(self) -> Iterator[None]:
        pid = os.getpid()

        def on_signal(number: int, frame: object) -> None:
            if os.getpid() != pid:  # a handler has forked, and its child must still end on terminate()
                signal.signal(number, previous[signal.Signals(number)] or signal.SIG_DFL)
                signal.raise_signal(number)
            elif number not in (signal.SIGTERM, signal.SIGINT):
                self.quiet()
            else:
                if number == signal.SIGINT and self._supervisor and self._supervisor.is_stopping:
                    self._supervisor.stop(at_once=True)
                self.stop()

        is_main = threading.current_thread() is threading.main_thread()
        numbers = (signal.SIGTERM, signal.SIGINT, *quiet_signals()) if is_main else ()
        previous = {number: signal.signal(number, on_signal) for number in numbers}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler or signal.SIG_DFL)

    def _run(self, supervisor: Supervisor) -> None:
        def supervise() -> None:
            try:
                supervisor.run()
            finally:
                self._log.close()

        self._app._running_workers.add(self)
        start_thread("supervisor", supervise)
        try:
            self._log.write_until_closed()
        finally:
            supervisor.stop(at_once=True)
            self._app._running_workers.discard(self)
        if supervisor.error:
            raise supervisor.error
        log.info("worker stopped")
