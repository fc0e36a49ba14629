"""Fetches rpc:// results and answers to commands for all the threads of a process.

Each thread has a partition, and a connection can wait for only one. So one connection of the pool sleeps in the server
for a lone thread. For several, one statement fetches when a listener has news, or at intervals where nothing can be
heard. All this runs in threads of its own, so that a caller's timeout holds during an outage, and no interrupted caller
loses the replies of others.
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic

from psycopg.errors import QueryCanceled

from .._retries import backoff
from .._threads import start_thread
from ..errors import NotAllowed
from . import _calls, _node
from ._calls import Entry
from ._database import Database, is_permanent
from ._listener import Listener
from ._log import logger
from ._mailbox import Mailbox
from ._sources import BATCH, Feed

# A pooler's other clients must get a turn.
_LONGEST_SLEEP = 1.0
# The server logs a wait that is broken off, so each ends this long before its caller may leave.
_MARGIN = 0.05
# Polls slow down while nothing happens.
_MIN_INTERVAL = 0.005
_MAX_INTERVAL = 0.1


class Replies:
    def __init__(self, database: Database) -> None:
        self._database = database
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._unread: dict[str, deque[Entry]] = {}
        self._mailboxes: set[Mailbox] = set()
        self._slept_on: Feed | None = None
        self._is_polling = False
        self._hurry = threading.Event()
        self._changed = threading.Event()
        self._listener = Listener(database, lambda: self._is_polling, self._changed.set)
        self._active_at = 0.0
        self._failures = 0

    def unread(self, address: str) -> deque[Entry]:
        """The replies that were fetched, but not yet handed out. Any kombu connection may ask for them."""
        return self._unread.setdefault(address, deque())

    def serve(self, mailbox: Mailbox) -> None:
        """Fills the mailbox for as long as somebody waits at it."""
        if not (feeds := mailbox.awaited_replies()):
            return
        with self._lock:
            self._mailboxes.add(mailbox)
            self._changed.set()
            if any(feed.is_ready for feed in feeds):
                self._active_at = monotonic()
                self._hurry.set()
            if not self._is_polling:
                self._assign()

    def _can_spare_connection(self) -> bool:
        return self._database.pool_size > 2 and not _node.in_main_process()

    def _assign(self) -> dict[Feed, Mailbox]:
        """Starts the threads that are needed, and returns the feeds that are left to be polled."""
        awaited = {feed: mailbox for mailbox in self._mailboxes for feed in mailbox.awaited_replies()}
        self._mailboxes = set(awaited.values())
        if self._pid != os.getpid():  # unlike a thread, a greenlet lives on after a fork
            return {}
        if self._slept_on:
            awaited.pop(self._slept_on, None)
        elif len(awaited) == 1 and self._can_spare_connection():
            [(feed, mailbox)] = awaited.items()
            seconds = min((mailbox.drain_ends or 0) - monotonic() - _MARGIN, _LONGEST_SLEEP)
            if seconds > _MARGIN:
                start_thread("replies", partial(self._sleep, feed, mailbox, seconds))
                self._slept_on = feed
                return {}
        if awaited and not self._is_polling:
            start_thread("replies", self._poll)
            self._is_polling = True
        return awaited

    def _sleep(self, feed: Feed, mailbox: Mailbox, seconds: float) -> None:
        # The role's statement_timeout may be shorter than the wait.
        with self._recovering({feed: mailbox}), suppress(QueryCanceled):
            if not feed.is_ready:
                feed.is_ready = self._database.run(_calls.WAIT, [*feed.target, f"{seconds:.3f} s"], seconds) == "t"
            if feed.is_ready and feed.consumer:
                self._fetch(feed.target.queue, {feed: mailbox})
        with self._lock, suppress(RuntimeError):  # the interpreter is exiting
            self._slept_on = None
            self._changed.set()
            self._assign()

    def _poll(self) -> None:
        while True:
            with self._lock:
                self._hurry.clear()
                self._changed.clear()
                if not (awaited := self._assign()):
                    self._is_polling = False
                    return
                is_crowded = len(awaited) > 1 or self._slept_on
                if is_crowded and self._can_spare_connection() and any(map(_is_for_results, awaited)):
                    with suppress(RuntimeError):  # the interpreter is exiting
                        self._listener.start()
            if news := self._listener.news:
                awaited = {it: box for it, box in awaited.items() if it.is_ready or it.news is not news}
            if not awaited:
                self._changed.wait(_LONGEST_SLEEP)
                continue
            started_at = monotonic()
            for log in {feed.target.queue for feed in awaited}:
                with self._recovering(feeds := {it: box for it, box in awaited.items() if it.target.queue == log}):
                    self._fetch(log, feeds)
            # Hundreds of waiting threads must not keep a backend busy.
            time.sleep(min(_MIN_INTERVAL + 2 * (monotonic() - started_at), _MAX_INTERVAL))
            self._hurry.wait(min((monotonic() - self._active_at) / 10, _MAX_INTERVAL))

    def _fetch(self, log: str, feeds: dict[Feed, Mailbox]) -> None:
        news = self._listener.news if log == _calls.REPLIES else None
        addresses = {str(feed.target.partition) for feed in feeds}
        for address, entry in self._database.pop_replies(log, _calls.pop_replies(log, addresses, BATCH)):
            self.unread(address).append(entry)
            self._active_at = monotonic()
        for feed, mailbox in feeds.items():
            feed.is_ready, feed.news = feed.room <= 0, None if feed.unread else news
            if feed.unread:
                mailbox.announce()

    @contextmanager
    def _recovering(self, feeds: dict[Feed, Mailbox]) -> Iterator[None]:
        try:
            yield
            self._failures = 0
        except Exception as error:
            self._failures += 1
            if isinstance(error, NotAllowed) and _node.in_worker():
                self._database.warn_once("This worker gets no answers or rpc:// results", error)
                for feed in feeds:
                    feed.consumer = None
            elif is_permanent(error):
                for mailbox in feeds.values():
                    if not mailbox.calls:
                        mailbox.raise_soon(error)
            elif self._failures & (self._failures - 1) == 0:
                logger.warning("Cannot use the broker, trying again: %s", error)
            time.sleep(backoff(self._failures, 1.0))


def _is_for_results(feed: Feed) -> bool:
    return feed.target.queue == _calls.REPLIES


_replies: dict[tuple[Database, int], Replies] = {}


def replies_for(database: Database) -> Replies:
    key = database, os.getpid()
    return _replies.get(key) or _replies.setdefault(key, Replies(database))
