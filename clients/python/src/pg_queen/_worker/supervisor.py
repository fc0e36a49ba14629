"""Starts the loops, keeps the deadlines, and ends the worker.

Its thread waits for no server and no handler, so time limits and the stop timeout also hold during an outage.
"""

from __future__ import annotations

import asyncio
import logging
import math
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from time import monotonic
from typing import Any
from uuid import uuid4

import psycopg

from .._app import Conninfo, Handler
from .._threads import join_thread, start_thread
from ..errors import Error, NotAllowed, Outdated
from . import health
from .bell import Bell
from .cluster import FOLLOW_INTERVAL, Nodes
from .protocol import pace_option
from .runner import Runner
from .server import ServerLoop
from .slots import Slots
from .task import Task
from .width import INTERVAL

# After the stop timeout, for the handlers' grace and for recording the outcomes.
_RECORDING_TIME = 6.0

# How long a worker that holds nothing waits for the answer to its goodbye.
_PARTING_TIME = 3.0

# An event loop that has not turned for the first of these times gets no more work. After the second, which is the
# default worker_timeout, the worker is no longer live.
_BLOCKED_AFTER = 5.0
_STUCK_AFTER = 300.0
_STUCK = "the event loop of the async handlers is blocked"

# Between two looks at a blocked event loop, or at a worker that is stopping.
_LOOK_INTERVAL = 0.1


class Supervisor:
    """run belongs to one thread. Any thread, and a signal's handler, may call quiet and stop."""

    def __init__(
        self,
        conninfo: Conninfo,
        handlers: Sequence[Handler],
        declaration: Mapping[str, Any],
        *,
        prefetch: int,
        stop_timeout: float,
        burst: bool,
        cluster: bool,
        event_loop: asyncio.AbstractEventLoop | None,
        log: logging.Logger,
        on_started: Callable[[], None],
    ) -> None:
        self.worker, self.handlers, self.declaration = str(uuid4()), handlers, declaration
        self.options: Mapping[str, Any] = {"may_block": True, **pace_option()}
        self.burst, self.log = burst, log
        self.error: Exception | None = None
        self.slots = Slots(declaration["slots"], prefetch, log, self)
        self.paused: frozenset[Handler] = frozenset()
        self.is_started = self.is_stopping = self.takes_no_more = self.has_interrupted = False
        self._bell = Bell()
        self._nodes = Nodes(self, conninfo, self._launch) if cluster else None
        self.loops = [] if cluster else [ServerLoop(self, conninfo)]
        self._threads: list[threading.Thread] = []
        self._runner = Runner(event_loop, self.slots, lambda: self.takes_no_more, self.wake)
        self._stop_timeout = stop_timeout
        self._on_started = on_started
        self._is_announced = self._is_quiet = self._is_winding_down = False
        self._interrupt_at = self._part_at = self._wake_at = math.inf

    def quiet(self) -> None:
        self.takes_no_more = True
        self.wake()

    def stop(self, at_once: bool = False) -> None:
        self._interrupt_at = min(self._interrupt_at, monotonic() + (0 if at_once else self._stop_timeout))
        self.is_stopping = self.takes_no_more = True
        self.wake()

    # ---- for the slots and the loops ----

    def wake(self) -> None:
        self._bell.ring()

    def fail(self, error: Exception) -> None:
        self.error = self.error or (Error(str(error)) if isinstance(error, psycopg.Error) else error)
        self.stop()

    def run_tasks(self, tasks: list[Task]) -> None:
        try:
            self._runner.start(tasks, len(self.slots.running) + len(self.slots.overdue))
        except RuntimeError as error:  # the application has closed its loop, or the system has no more threads
            self.fail(Error(f"cannot start a handler: {error}"))

    def note_room(self, seconds: float) -> None:
        if self._runner.has_unstarted:  # they are about to run, and if they are as short, all share a call
            seconds = max(seconds, INTERVAL)
        is_due = self.is_stopping or (self.burst and self.slots.is_empty)
        for loop in self.loops:
            if is_due:
                loop.hurry(0)
            else:
                loop.note_room(seconds)
        if self.is_stopping:
            self.wake()

    def review(self) -> None:
        with self.slots.lock:
            if self._nodes and not self.is_stopping:
                self._nodes.follow()
                self.loops = list(self._nodes.loops.values())
            if not self._is_announced and not self.error:
                self._note_start()
            if self.burst and not self.takes_no_more:
                self._end_burst_if_drained()

    def _note_start(self) -> None:
        if any(loop.is_introduced for loop in self.loops):
            self._is_announced = True
            queues = list(dict.fromkeys(handler.queue for handler in self.handlers))
            names = ", ".join(map(repr, queues[:10])) + (f" and {len(queues) - 10} more" if len(queues) > 10 else "")
            self.log.info("worker started with concurrency %d on %s", self.declaration["slots"], names)
        # An application must be able to start while its worker waits for an update, or for the nodes.
        is_held_up = all(it.error or it.is_absent for it in self.loops) if self.loops else self._errors()
        if not self.is_started and (self._is_announced or is_held_up):
            self.is_started = True
            self._on_started()

    def _end_burst_if_drained(self) -> None:
        loops = self._nodes.present() if self._nodes else self.loops
        if self.loops and self.slots.is_empty and all(loop.drained_at == self.slots.received for loop in loops):
            try:
                if self._nodes:
                    self._nodes.end_burst()
            except Error as error:
                self.fail(error)
            self.stop()

    # ---- its own thread ----

    def run(self) -> None:
        with ExitStack() as cleanup:
            cleanup.callback(self._close)
            try:
                cleanup.callback(health.serve(self._why_not_live, self._why_not_ready))
                if self._nodes:
                    start_thread("proxy", self._nodes.keep_declared)
                else:
                    self._launch(self.loops[0])
                while self._turn():
                    self._bell.wait(min(self._wake_at, self.slots.watch_at) - monotonic())
            except Exception as error:
                self.fail(error)

    def _launch(self, loop: ServerLoop) -> None:
        def run() -> None:
            try:
                loop.run()
            except Exception as error:
                self.fail(error)
            self.wake()

        self._threads.append(start_thread("calls", run))

    def _close(self) -> None:
        self.slots.give_up()
        for loop in self.loops:
            loop.abandon()
        if self._nodes:
            self._nodes.close()
        deadline = monotonic() + 1
        for thread in self._threads:  # they close their connections
            join_thread(thread, max(deadline - monotonic(), 0))
        self._runner.close()
        self._bell.close()

    def _is_due(self, moment: float) -> bool:
        """Has the time come? If not, the thread wakes up for it."""
        if moment > monotonic():
            self._wake_at = min(self._wake_at, moment)
            return False
        return True

    def _turn(self) -> bool:
        """Returns false at the end."""
        self._wake_at = math.inf
        if self._nodes:
            self._wake_at = monotonic() + FOLLOW_INTERVAL
            self.review()
        if self.takes_no_more and not (self._is_quiet or self.is_stopping):
            self._is_quiet = True
            self.log.info("taking no more messages until the worker is stopped")
            self._tell_loops()
        if self._is_due(self._interrupt_at):
            self.has_interrupted |= bool(self.slots.running)
            self.slots.give_up()
        if self.slots.watch_at <= monotonic():
            with self.slots.lock:
                self.slots.watch()
                if self.slots.is_clogged and not self.is_stopping:
                    count = len(self.slots.overdue)
                    self.fail(Error(f"{count} handlers are still running after they were told to stop"))
            self._runner.ping()
        self._wake_at = min(self._wake_at, self._runner.review_width())
        self._watch_event_loop()
        return not (self.is_stopping and self._wind_down())

    def _tell_loops(self) -> None:
        self.slots.admit()
        for loop in self.loops:
            loop.hurry(0)

    def _watch_event_loop(self) -> None:
        if not self._is_due(self._runner.pinged_at + _BLOCKED_AFTER):
            if self.paused:
                self.log.info("the event loop is no longer blocked")
                self.paused = frozenset()
                self._tell_loops()
            return
        if not self.paused:
            self.log.warning(
                "the event loop has been blocked for %g s; taking nothing for async handlers until it is free."
                " Move blocking calls to a plain handler or asyncio.to_thread",
                _BLOCKED_AFTER,
            )
        before, self.paused = self.paused, self._runner.loop_users.union(it for it in self.handlers if it.is_async)
        self.slots.give_back(self.paused)
        for task in self._runner.recall():
            self.slots.finish(task)
            self.slots.offer_room()
        if self.paused != before:
            self._tell_loops()
        self._is_due(monotonic() + _LOOK_INTERVAL)
        if self.burst and self.slots.is_empty and self._is_event_loop_stuck() and not self.is_stopping:
            self.fail(Error(_STUCK))

    def _is_event_loop_stuck(self) -> bool:
        return monotonic() > self._runner.pinged_at + _STUCK_AFTER

    def _wind_down(self) -> bool:
        """Returns whether the worker is done."""
        if not self._is_winding_down:
            self._is_winding_down = True
            if busy := len(self.slots.running):
                text = "stopping; waiting up to %g s for the handlers in progress (%d)"
                self.log.info(text, self._stop_timeout, busy)
            self._tell_loops()
        self._is_due(monotonic() + _LOOK_INTERVAL)
        has_leases = any(loop.held for loop in self.loops)
        if self._is_due(self._interrupt_at + _RECORDING_TIME):
            if has_leases:
                raise Error(
                    "could not record the outcome of all messages; they will be delivered again when their leases end"
                )
            return True
        # What an unanswered call has taken loses an attempt, unless the server is told.
        if has_leases or not self.slots.is_empty or any(loop.may_have_taken for loop in self.loops):
            self._part_at = math.inf
            return False
        self._part_at = min(self._part_at, monotonic() + _PARTING_TIME)
        return all(loop.is_over for loop in self.loops) or self._is_due(self._part_at)

    # ---- health checks ----

    def _errors(self) -> list[Exception]:
        errors = [loop.error for loop in self.loops] + [self._nodes and self._nodes.error]
        return [error for error in errors if error]

    def _why_not_live(self) -> str | None:
        if self._is_event_loop_stuck():
            return _STUCK
        reasons = [loop.why_not_live() for loop in self.loops]
        return reasons[0] if reasons and all(reasons) else None

    def _why_not_ready(self) -> str | None:
        if self.takes_no_more:
            return "the worker is stopping"
        if any(it.is_usable for it in self.loops):
            return None
        if not self.is_started:
            return "the worker is starting"
        if any(isinstance(it, NotAllowed) for it in self._errors()):
            return "the worker's role lacks a right; see the worker's log"
        # Other errors name hosts and roles, and anybody may ask.
        return next((str(it) for it in self._errors() if isinstance(it, Outdated)), "the database does not answer")
