"""When a connection's loop runs: while somebody consumes or a job is held, and as a worker only if it takes jobs."""

from __future__ import annotations

import atexit
import os
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from math import inf
from time import monotonic
from typing import Any

import psycopg
from celery import signals
from psycopg.errors import QueryCanceled

from .._threads import start_thread
from .._worker.connection import Connection
from .._worker.loop import LONGEST_WAIT, STUCK_AFTER
from .._worker.protocol import Result, Session, Sources, State
from ..errors import Error, Outdated
from . import _log, _node
from ._database import Database
from ._loop import TaskLoop
from ._mailbox import Mailbox
from ._replies import replies_for
from ._sources import Feed

# How often feeds are asked if their consumer leaves too soon for a wait.
_STOPGAP = 0.025
_IDLE_EXIT = 10.0
_FLUSH_TIMEOUT = 10.0
_MOST_GOODBYES = 3
_FETCH_TIME = 0.1
# The result of a wait that has found nothing.
_NONE = "", "{}"


class ConsumerLoop(TaskLoop):
    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self.mailbox = Mailbox(self.attend)
        self._lifecycle = threading.RLock()
        self._reported = threading.Event()
        self._has_thread = self._has_listener = self._is_alone = False
        self._needed_at = 0.0
        self._pinged_at = inf
        self._awaited_update: str | None = None

    # ---- for other threads ----

    def serve(self, node: _node.Node | None) -> None:
        if node:
            self.node, node.loop = node, self

    def attend(self) -> None:
        """A consumer wants messages."""
        replies_for(self.database).serve(self.mailbox)
        if any(intake.is_hungry for intake in self.mailbox.intakes):
            self.note_room(0)
        self.wake()

    def wake(self) -> None:
        """What the consumers want may have changed."""
        # A worker's thread stays until nothing is left, so signal handlers need no lock.
        if not (self._has_thread and self.node):
            with self._lifecycle:
                if not self._has_thread and self._is_needed:
                    self._has_thread = True
                    _running.add(self)
                    start_thread("loop", self._run_while_needed)
        if self._has_thread and (not self.is_introduced or self.wishes() != self.offered):
            self.hurry(0)
            if bell := self.bell:
                bell.ring()

    def call_soon(self, call: Callable[[], object]) -> None:
        self.mailbox.calls.append(call)
        self.mailbox.announce()

    def why_not_live(self) -> str | None:
        if reason := super().why_not_live():
            return reason
        # During an outage, Celery's main thread may be waiting to send.
        if not self.node or self.node.may_block or self.is_closed or self.error:
            self._pinged_at = inf
        elif self._pinged_at == inf:
            self._pinged_at = monotonic()
            self.call_soon(self._answer_ping)
        return "Celery's main thread is stuck" if monotonic() > self._pinged_at + STUCK_AFTER else None

    def _answer_ping(self) -> None:
        self._pinged_at = inf

    def why_not_ready(self) -> str | None:
        if self.is_closed:
            return "the worker is not consuming"
        if self.error or self.conn.is_late:  # anybody may ask, and the error names hosts and roles
            return "the database cannot be used"
        return None if self.is_introduced else self._awaited_update or "the worker is starting"

    def flush(self) -> None:
        """Waits until the outcomes are recorded. A worker waits only at its end, as its pool must be looked after."""
        deadline = monotonic() + _FLUSH_TIMEOUT
        if not self.node and self.has_outcomes:
            self.hurry(0)
        while not self.node and monotonic() < deadline:
            self._reported.clear()
            if not self.has_outcomes:
                return
            self._reported.wait(1)

    def close(self) -> None:
        """The thread stays for as long as tasks are running."""
        self.is_closed = True
        self.flush()
        self.wake()

    def leave(self) -> None:
        """Gives back what is left. In a warm shutdown, waits for the database for as long as a lease may be valid."""
        self.is_closed = True
        for lease in self.tasks():
            lease.abandon()
        self.wake()
        # Even if nothing is held, a take may be under way.
        deadline = monotonic() + (1 if not self.held and self.error else _FLUSH_TIMEOUT)
        while self in _running and (monotonic() < deadline or self._is_worth_waiting()):
            time.sleep(0.1 if self.error else 0.005)
        _running.discard(self)
        _log.flush()
        if self.tasks():
            _log.logger.warning("The outcomes of some jobs could not be recorded; they count as lost with this worker")

    def _is_worth_waiting(self) -> bool:
        is_warm = self.node is not None and not _node.is_terminating()
        return is_warm and not all(lease.has_expired for lease in self.tasks())

    # ---- the thread ----

    @property
    def _is_needed(self) -> bool:
        return self.is_wanted or bool(self.held)

    def _run_while_needed(self) -> None:
        while True:
            self._needed_at = monotonic()
            with self.database.precedence():
                self.run()
                if self.pid != os.getpid():
                    return
            with self._lifecycle:
                # A worker that has said goodbye can come back only as another.
                self.session, self.error = Session(), None
                self.take = self.seen = self.failures = 0
                self.is_over = self.is_introduced = False
                if not self._is_needed:
                    self._has_thread = False
                    return _running.discard(self)

    def state(self) -> State:
        if self._is_needed:
            self._needed_at = monotonic()
        elif self.is_closed or monotonic() >= self._needed_at + _IDLE_EXIT:
            return "stopped"
        return "stopping" if self.node and self.node.is_stopping else "working"

    def round(self) -> None:
        is_worker = self.is_introduced or self.node or self.mailbox.intakes or self.held
        if not is_worker and self.state() != "stopped":
            return self._serve_feeds(LONGEST_WAIT)
        if self._gets_no_deliveries and not self._has_listener:
            self._has_listener = True
            start_thread("commands", self._listen_for_commands)
        try:
            super().round()
        except Outdated as error:
            if not self._awaited_update:
                _log.warn_later("No tasks are taken yet, because %s", error)
            self._awaited_update = str(error)
            self._serve_feeds(1)

    def receive(self, result: Result, sent_at: float) -> None:
        super().receive(result, sent_at)
        self._is_alone = "alone" in result or any("alone_ms" in taken for taken in result["deliveries"])
        if not self.node:
            self._reported.set()

    def complain(self, error: Exception | None) -> None:
        if error and self.failures >= _MOST_GOODBYES and self.state() == "stopped":
            return self.abandon()
        super().complain(error)

    @property
    def _gets_no_deliveries(self) -> bool:
        return self.node is not None and self.is_wanted and (self.node.is_quiet or self._is_alone)

    def _listen_for_commands(self) -> None:
        """The server delivers nothing to a worker that is quiet or runs a task alone, but it must get its commands."""
        with closing(self.database.new_connection()) as conn:
            while self._gets_no_deliveries and self.pid == os.getpid():
                with suppress(Error, psycopg.Error):
                    if feeds := self.wishes().feeds:
                        _start_wait(conn, feeds, LONGEST_WAIT)
                        if conn.receive() not in _NONE:
                            for feed in feeds:
                                feed.is_ready = True
                            self.hurry(0)
                time.sleep(_FETCH_TIME if conn.is_open else 1)
        self._has_listener = False

    def _serve_feeds(self, longest: float) -> None:
        """Waits for events or commands, without being a worker."""
        self.due_at, self.offered = inf, None
        feeds, mailbox = self.wishes().feeds, self.mailbox
        self.run_errands(feeds)
        if any(feed.is_ready and feed.consumer for feed in feeds):
            return self.note_success()
        if not feeds or (not (mailbox.bell or self.node) and (mailbox.drain_ends is None or mailbox.has_mail())):
            return self.rest(min(longest, _IDLE_EXIT))
        if not (mailbox.is_persistent or mailbox.bell or self.node):
            # The server logs each wait that is broken off, so a program that asks only once waits only for that long.
            longest = min(longest, (mailbox.drain_ends or 0) - monotonic() - 2 * _STOPGAP)
        if longest <= _STOPGAP:
            self.rest(_STOPGAP, heeds_due=False)
        elif not self._await_feeds(feeds, longest):
            return
        for feed in feeds:
            feed.is_ready = True

    def _await_feeds(self, feeds: tuple[Feed, ...], seconds: float) -> bool:
        """Returns whether one is worth a look."""
        assert self.bell
        conn, had_intakes = self.conn, bool(self.mailbox.intakes)
        ends_at = _start_wait(conn, feeds, seconds)
        self.note_success()
        with suppress(QueryCanceled):  # the role's statement_timeout is shorter than the wait
            while self.pid == os.getpid():
                self.bell.wait(conn.overdue_at - monotonic(), conn)
                if (found := conn.poll()) is not None:
                    return found not in _NONE
                has_news = self.held or bool(self.mailbox.intakes) != had_intakes or {*self.wishes().feeds} - {*feeds}
                if self.is_closed or (has_news and ends_at > monotonic() + 1):
                    conn.close()  # a cancel request would block, and some versions of pgbouncer crash on one
                    break
        return False


def _start_wait(conn: Connection, feeds: tuple[Feed, ...], seconds: float) -> float:
    """Returns when it ends. As in worker_wait, a pool's other clients get a turn each second."""
    conn.open()
    seconds = seconds if conn.is_direct else min(seconds, 1)
    names = Sources((it.target.queue, it.target.group) for it in feeds)
    conn.send("CALL queen.wait_any($1, $2, $3)", [*names.arrays, f"{seconds:.3f} s"], seconds)
    return monotonic() + seconds


_running: set[ConsumerLoop] = set()


@signals.worker_shutdown.connect
def _on_shutdown(sender: Any, **_: Any) -> None:
    """A worker that restarts itself after SIGHUP, or runs in multiprocessing, would not get as far as _on_exit."""
    if node := _node.node_of(sender):
        for loop in list(_running):
            if loop.node is node and loop.pid == os.getpid():
                loop.leave()
        node.end_health_checks()


@atexit.register
def _on_exit() -> None:
    for loop in list(_running):
        if loop.pid == os.getpid():
            loop.leave()
