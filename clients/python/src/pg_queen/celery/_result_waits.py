"""Waits for results: one thread sleeps in the server for all the threads of a process.

It is a thread of its own, so that a caller's timeout holds during an outage.
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from time import monotonic
from uuid import uuid4

import psycopg

from .._retries import backoff
from .._threads import start_thread
from ..errors import Error, translate
from . import _node, _result_calls
from ._database import Database, is_permanent
from ._log import logger
from ._result_calls import ONLY_FAILED, Stored

_LONGEST_SLEEP = 10.0
# A pooler's other clients must get a turn.
_POOLED_SLEEP = 1.0
_IDLE_EXIT = 5.0
# Each call reads all that it waits for, so the results of a large group come in batches.
_REST_FOR_EACH = 0.00005


class Inbox:
    """What one caller waits for, with the versions that it has."""

    def __init__(self, versions: dict[str, int], deadline: float) -> None:
        self.versions, self.deadline = versions, deadline
        self.news: deque[Stored | Exception] = deque()
        self.has_news = threading.Event()

    def offer(self, stored: Stored) -> None:
        known = self.versions.get(stored["id"], stored["version"])
        if known != stored["version"] and (known != ONLY_FAILED or stored["state"] in ("failed", "cancelled")):
            self.versions[stored["id"]] = stored["version"]
            if stored["state"] != "pending":
                del self.versions[stored["id"]]
            self.put(stored)

    def put(self, news: Stored | Exception) -> None:
        self.news.append(news)
        self.has_news.set()


class Waits:
    def __init__(self, database: Database, queue: str) -> None:
        self._database, self._queue, self._pid = database, queue, os.getpid()
        # A worker's heartbeats, and the sends of a small pool, must not queue behind a sleep.
        self._sleeper = database.apart() if _node.in_main_process() or database.pool_size <= 2 else database
        self._sleeper.attach(self, connect=False)
        self._changed = threading.Condition()
        self._inboxes: list[Inbox] = []
        self._is_running = False
        # A sleep also waits for this result, so that writing it lets the sleep take on more.
        self._bell = Inbox({f"bell {uuid4()}": 0}, 0)
        self._must_ring = False

    @contextmanager
    def watching(self, inbox: Inbox) -> Iterator[None]:
        with self._changed:
            self._inboxes.append(inbox)
            must_ring, self._must_ring = self._must_ring, False
            if not self._is_running:
                start_thread("results", self._run)
                self._is_running = True
            self._changed.notify()
        try:
            if must_ring:
                start_thread("bell", self._ring)
            yield
        finally:
            with self._changed:
                self._inboxes.remove(inbox)

    def _ring(self) -> None:
        write = {"queue": self._queue, "id": next(iter(self._bell.versions)), "state": "pending", "ttl": 60}
        with suppress(Error, psycopg.Error):  # the sleep soon ends anyway
            self._database.execute(_result_calls.write([write], transient=True))

    def _awaited(self) -> list[Inbox]:
        return [inbox for inbox in self._inboxes if inbox.versions]

    def _run(self) -> None:
        failures = 0
        while self._pid == os.getpid():  # unlike a thread, a greenlet lives on after a fork
            with self._changed:
                if not self._changed.wait_for(self._awaited, _IDLE_EXIT):
                    self._is_running = False
                    return
            try:
                self._sleep()
                failures = 0
            except Exception as error:
                failures += 1
                self._recover(translate(error) or error, failures)

    def _sleep(self) -> None:
        with self._sleeper.connection() as conn:
            with self._changed:
                inboxes, self._must_ring = [*self._awaited(), self._bell], True
            try:
                awaited = {pair for inbox in inboxes for pair in inbox.versions.items()}
                # The server logs a wait that is broken off, so none outlasts its callers.
                left = max(max(inbox.deadline for inbox in inboxes) - monotonic(), 0.01)
                seconds = min(left, _LONGEST_SLEEP if conn.is_direct else _POOLED_SLEEP)
                params = _result_calls.wait_parameters(self._queue, awaited, seconds)
                reply = conn.run(_result_calls.WAIT, params, seconds)
            finally:
                self._must_ring = False
        for stored in _result_calls.parse(reply):
            for inbox in inboxes:
                inbox.offer(stored)
        self._bell.news.clear()
        if (count := sum(version != ONLY_FAILED for it in inboxes for version in it.versions.values())) > 20:
            time.sleep(min(count * _REST_FOR_EACH, 1))

    def _recover(self, error: Exception, failures: int) -> None:
        if is_permanent(error):
            for inbox in self._awaited():
                inbox.versions.clear()
                inbox.put(error)
            return
        if failures & (failures - 1) == 0:
            logger.warning("Cannot wait for results, trying again: %s", error)
        time.sleep(backoff(failures, 1.0))


_waits: dict[tuple[Database, str, int], Waits] = {}


def waits_for(database: Database, queue: str) -> Waits:
    key = database, queue, os.getpid()
    return _waits.get(key) or _waits.setdefault(key, Waits(database, queue))
