"""The worker's loop: what to take and start, and when to end.

Its thread waits only for all its sockets at once, so neither a handler nor a server that hangs delays a heartbeat or a
time limit. Without prefetch it takes only what can start at once, so nothing waits that another worker could do.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from time import monotonic
from typing import Any

import psycopg

from .._app import Conninfo, Handler
from ..errors import Error, NotAllowed, Outdated
from . import health
from .cluster import Nodes
from .connection import await_sockets
from .inbox import Inbox
from .runner import Runner
from .server import Server, Shared
from .slots import Slots
from .sources import Source
from .task import Task

# The slots of a take go to other nodes if it is not answered within this time.
_RESERVATION_TIME = 1.0

# After the stop timeout, for the handlers' grace and for recording the outcomes.
_RECORDING_TIME = 6.0

# How long a worker that holds nothing waits for the answer to its goodbye, and then for the end of its wait.
_PARTING_TIME = 3.0
_LAST_WAIT = 0.25

_LONGEST_TURN = 60.0

# An event loop that has not turned for the first of these times gets no more work. After the second, which is the
# default worker_timeout, the worker is no longer live.
_BLOCKED_AFTER = 5.0
_STUCK_AFTER = 300.0
_BLOCKED_INTERVAL = 0.1
_STUCK = "the event loop of the async handlers is blocked"


class Loop:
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
        self.error: Exception | None = None
        self.has_interrupted = False
        self.slots = Slots(declaration["slots"], prefetch, log)
        self._inbox = Inbox()
        self._shared = Shared(handlers, declaration, burst, self._inbox, self.slots, log, self._fail)
        self._nodes = Nodes(self._shared, conninfo) if cluster else None
        self.servers = [] if cluster else [Server(self._shared, conninfo)]
        self._runner = Runner(event_loop, self._on_finish, lambda: self._takes_no_more)
        self._stop_timeout = stop_timeout
        self._log = log
        self._on_started = on_started
        self._paused: frozenset[Handler] = frozenset()
        self._is_announced = self._is_quiet = self._is_winding_down = False
        self._interrupt_at = self._part_at = self._turn_began = math.inf
        self._now = self._wake_at = self._linger_until = 0.0

    @property
    def is_started(self) -> bool:
        return self._shared.is_started

    @property
    def is_stopping(self) -> bool:
        return self._interrupt_at != math.inf

    @property
    def _takes_no_more(self) -> bool:
        return self._is_quiet or self.is_stopping

    def quiet(self) -> None:
        self._is_quiet = True
        self._inbox.post(partial(self._log.info, "taking no more messages until the worker is stopped"))

    def stop(self, at_once: bool = False) -> None:
        self._interrupt_at = min(self._interrupt_at, monotonic() + (0 if at_once else self._stop_timeout))
        self._inbox.wake()

    def run(self) -> None:
        with ExitStack() as cleanup:
            cleanup.callback(self._close)
            try:
                cleanup.callback(health.serve(self._why_not_live, self._why_not_ready))
                while self._turn():
                    self._listen()
            except Exception as error:
                self._fail(error)

    def _close(self) -> None:
        self.slots.give_up()
        for server in self.servers:
            server.disconnect()
            server.session.witness.close()
        if self._nodes:
            self._nodes.close()
        self._runner.close()
        self._inbox.close()

    def _fail(self, error: Exception) -> None:
        self.error = self.error or (Error(str(error)) if isinstance(error, psycopg.Error) else error)
        self.stop()

    def _on_finish(self, task: Task) -> None:
        self._inbox.post(partial(self.slots.finish, task))

    def _wake_by(self, moment: float) -> None:
        if moment < self._wake_at:
            self._wake_at = moment

    def _is_due(self, moment: float) -> bool:
        """Has the time come? If not, the loop wakes up for it."""
        if moment > self._now:
            self._wake_by(moment)
        return moment <= self._now

    def _listen(self) -> None:
        channels = [channel for server in self.servers for channel in (server.waiter.channel, server.channel)]
        if self._nodes:
            channels.append(self._nodes.channel)
        wake_at = min(self._wake_at, self.slots.watch_at, *[channel.overdue_at for channel in channels])
        self._turn_began = math.inf
        ready = await_sockets([self._inbox, *[it.conn for it in channels if it.is_calling]], wake_at - monotonic())
        self._turn_began = now = monotonic()
        self._inbox.run(self._inbox in ready)
        for channel in channels:
            if channel.conn in ready or channel.overdue_at <= now:
                channel.poll()

    def _turn(self) -> bool:
        """Returns false at the end."""
        self._now, self._wake_at = monotonic(), math.inf
        if self._nodes:
            self._wake_by(self._nodes.follow(self._now, self.is_stopping))
            # The node that has waited longest gets the first choice of slots.
            self.servers = sorted(self._nodes.servers.values(), key=lambda server: server.last_turn)
        if not self._is_announced and not self.error:
            self._note_start()
        if self.slots.watch_at <= self._now:
            self.slots.watch()
            self._runner.ping()
            if self.slots.is_clogged and not self.is_stopping:
                self._fail(Error(f"{len(self.slots.overdue)} handlers are still running after they were told to stop"))
        self._watch_event_loop()
        tasks = []
        if self.slots.waiting or self.slots.prefetched:
            tasks = self.slots.admit(self._takes_no_more, any(it.leases.has_outcomes for it in self.servers))
        if self._is_due(self._interrupt_at):
            self.has_interrupted |= bool(self.slots.running)
            self.slots.give_up()
        for server in self.servers if self._takes_no_more else ():
            server.wind_down(stays=not self.is_stopping)
        if self.is_stopping and self._wind_down():
            return False
        for server in self.servers:
            self._use(server)
        if tasks:  # after the waits have begun, by which a server notices if one of them kills the process
            self._start(tasks)
        elif self._shared.burst and not (self._takes_no_more or self._paused):
            self._end_burst_if_drained()
        return True

    def _watch_event_loop(self) -> None:
        if not self._is_due(self._runner.pinged_at + _BLOCKED_AFTER):
            if self._paused:
                self._log.info("the event loop is no longer blocked")
                self._paused = frozenset()
            return
        if not self._paused:
            self._log.warning(
                "the event loop has been blocked for %g s; taking nothing for async handlers until it is free."
                " Move blocking calls to a plain handler or asyncio.to_thread",
                _BLOCKED_AFTER,
            )
        self._paused = self._runner.loop_users.union(it for it in self._shared.handlers if it.is_async)
        self.slots.give_back(self._paused)
        for task in self._runner.recall():
            self.slots.finish(task)
        self._wake_by(self._now + _BLOCKED_INTERVAL)
        if self._shared.burst and self.slots.is_empty and self._is_event_loop_stuck() and not self.is_stopping:
            self._fail(Error(_STUCK))

    def _is_event_loop_stuck(self) -> bool:
        return monotonic() > self._runner.pinged_at + _STUCK_AFTER

    def _note_start(self) -> None:
        if any(server.is_introduced for server in self.servers):
            self._is_announced = True
            queues = list(dict.fromkeys(handler.queue for handler in self._shared.handlers))
            names = ", ".join(map(repr, queues[:10])) + (f" and {len(queues) - 10} more" if len(queues) > 10 else "")
            self._log.info("worker started with concurrency %d on %s", self._shared.declaration["slots"], names)
        # An application must be able to start while its worker waits for an update, or for the nodes.
        is_held_up = all(it.trouble.error or it.is_absent for it in self.servers) if self.servers else self._errors()
        if not self.is_started and (self._is_announced or is_held_up):
            self._shared.is_started = True
            self._on_started()

    def _use(self, server: Server) -> None:
        now = self._now
        has_room = (self.slots.room > 0 or self.slots.room_ahead > 0) and not self._takes_no_more
        server.pause(self._paused)
        server.leases.collect_progress(now)
        if server.get_ready(now) and not server.rest(now):
            if has_room and server.sources.ready and server.may_take and (choice := self._choose(server)):
                server.take(*choice, now)
            else:
                server.report(now, has_room)
        if server.may_wait:
            self._wake_by(server.waiter.keep_waiting(now, has_room, server.taking is not None))
        self._wake_by(server.due_at(now))

    def _choose(self, server: Server) -> tuple[Source, int, int] | None:
        """Returns where to take, for how many slots, and how many messages to prefetch."""
        takes = [it.taking for it in self.servers if it.taking]
        takes = [take for take in takes if not self._is_due(take.sent_at + _RESERVATION_TIME)]
        room = self.slots.room - sum(take.slots for take in takes)
        ahead = max(self.slots.room_ahead - sum(take.ahead for take in takes), 0)

        def room_for(source: Source) -> int:
            handler = source.first
            if handler.concurrency is None:
                return room
            reserved = sum(take.slots for take in takes if take.source.first is handler)
            return min(room, handler.concurrency - self.slots.used_by(handler) - reserved)

        ready = [it for it in server.sources.ready if it.names.pairs and it.resume_at <= self._now]
        if startable := [it for it in ready if room_for(it) > 0]:
            # A free slot goes to the source with the fewest tasks, and of those to the one that has waited longest.
            source = min(startable, key=lambda it: (self.slots.used_by(it.first), it.last_turn))
            return source, min(math.ceil(room / len(startable)), room_for(source)), math.ceil(ahead / len(ready))
        if ready and ahead and self._is_due(self.slots.prefetched.refill_at):
            source = min(ready, key=lambda it: (self.slots.prefetched.used_by(it.first), it.last_turn))
            return source, 0, math.ceil(ahead / len(ready))
        return None

    def _start(self, tasks: list[Task]) -> None:
        try:
            self._runner.start(tasks, len(self.slots.running) + len(self.slots.overdue))
        except RuntimeError as error:  # the application has closed its loop, or the system has no more threads
            self._fail(Error(f"cannot start a handler: {error}"))

    def _end_burst_if_drained(self) -> None:
        # A handler of any node may send to any other, so only looks while none runs can end a burst.
        if not self.servers or not self.slots.is_empty:
            return
        servers = self._nodes.present() if self._nodes else self.servers
        if any(it.leases or it.taking or it.sources.ready or not it.session.is_declared for it in servers):
            return
        if self.slots.put_off_for:  # only now is it certain that the delay has begun
            self._linger_until, self.slots.put_off_for = self._now + self.slots.put_off_for, 0
        if not self._is_due(self._linger_until):
            return
        left = [server for server in servers if server.drained_at != self.slots.received]
        for server in left:
            if server.may_take and self._is_due(server.waiter.look_at) and server.get_ready(self._now):
                server.look()
        if not left:
            if self._nodes:
                self._nodes.end_burst()
            self.stop()

    def _wind_down(self) -> bool:
        """Returns whether the worker is done."""
        if not self._is_winding_down and (busy := len(self.slots.running)):
            self._log.info("stopping; waiting up to %g s for the handlers in progress (%d)", self._stop_timeout, busy)
        self._is_winding_down = True
        has_leases = any(server.leases for server in self.servers)
        if self._is_due(self._interrupt_at + _RECORDING_TIME):
            if has_leases:
                raise Error(
                    "could not record the outcome of all messages; they will be delivered again when their leases end"
                )
            return True
        # What an unanswered take has leased loses an attempt, unless the server is told. A node is not worth the wait.
        may_have_leases = not self._nodes and any(it.may_have_taken for it in self.servers)
        if has_leases or may_have_leases or not self.slots.is_empty:
            self._part_at = math.inf
            return False
        patience = _PARTING_TIME
        if all(server.has_parted for server in self.servers):
            patience = _LAST_WAIT if any(server.waiter.channel.is_calling for server in self.servers) else 0
        self._part_at = min(self._part_at, self._now + patience)
        return self._is_due(self._part_at)

    def _errors(self) -> list[Exception]:
        troubles = [server.trouble for server in self.servers] + ([self._nodes.trouble] if self._nodes else [])
        return [error for trouble in troubles if (error := trouble.error)]

    def _why_not_live(self) -> str | None:
        if self._is_event_loop_stuck():
            return _STUCK
        if monotonic() > self._turn_began + _LONGEST_TURN:
            return "the worker's loop is stuck"
        reasons = [server.trouble.logins.why_not_live(bool(server.leases)) for server in self.servers]
        return reasons[0] if reasons and all(reasons) else None

    def _why_not_ready(self) -> str | None:
        if self._takes_no_more:
            return "the worker is stopping"
        if any(it.is_usable for it in self.servers):
            return None
        if not self.is_started:
            return "the worker is starting"
        if any(isinstance(it, NotAllowed) for it in self._errors()):
            return "the worker's role lacks a right; see the worker's log"
        # Other errors name hosts and roles, and anybody may ask.
        return next((str(it) for it in self._errors() if isinstance(it, Outdated)), "the database does not answer")
