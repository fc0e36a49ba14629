"""The loop's log. Another thread writes it, so that a full pipe or a slow log handler delays no heartbeat."""

from __future__ import annotations

import logging
import traceback
from contextlib import suppress
from queue import Empty, SimpleQueue

log = logging.getLogger("pg_queen")

_MOST_UNWRITTEN = 10_000


def mark_reported(error: BaseException) -> None:
    """For a framework that has logged a handler's exception as an error, which trackers should not get twice."""
    vars(error)["_queen_is_reported"] = True


def take_reported_mark(error: BaseException) -> bool:
    return bool(vars(error).pop("_queen_is_reported", False))


class Logbook(logging.Logger):
    def __init__(self) -> None:
        super().__init__(log.name)
        self._records: SimpleQueue[logging.LogRecord | None] = SimpleQueue()
        self._dropped = 0

    def isEnabledFor(self, level: int) -> bool:
        return log.isEnabledFor(level)

    def handle(self, record: logging.LogRecord) -> None:
        if self._records.qsize() >= _MOST_UNWRITTEN:
            self._dropped += 1
            return
        if isinstance(record.args, tuple):  # a lease would change meanwhile, and keep its messages in memory
            record.args = tuple(it if isinstance(it, (int, float)) else str(it) for it in record.args)
        self._records.put(record)

    def close(self) -> None:
        self._records.put(None)

    def write_until_closed(self) -> None:
        admitted = 0
        while record := self._next():
            try:
                log.handle(record)
            except Exception:  # a handler that mails errors may raise, which must not end the worker
                traceback.print_exc()
            if self._records.qsize() <= 1 and (dropped := self._dropped - admitted):
                admitted += dropped
                log.warning("dropped %d log records, because the log could not keep up", dropped)

    def _next(self) -> logging.LogRecord | None:
        while True:
            with suppress(Empty):  # a signal that has reached another thread is handled only when this one wakes up
                return self._records.get(timeout=1)
