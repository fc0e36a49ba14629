"""The transport's logger, and a way to use it that cannot block."""

from __future__ import annotations

import logging
import os
import threading
from collections import deque
from contextlib import suppress

from .._threads import start_thread

logger = logging.getLogger("pg_queen.celery")

_backlog: deque[tuple[int, str, tuple[object, ...]]] = deque(maxlen=1000)
_writing = threading.Lock()


def warn_later(message: str, *args: object, level: int = logging.WARNING) -> None:
    """Logs in another thread, because a full pipe or a slow handler must not hold up heartbeats."""
    _backlog.append((level, message, args))
    if not _writing.locked():
        with suppress(RuntimeError):  # the interpreter is exiting, and will flush
            start_thread("log", flush)


def flush() -> None:
    while _backlog and _writing.acquire(blocking=False):
        try:
            if _backlog:
                level, message, args = _backlog.popleft()
                logger.log(level, message, *args)
        finally:
            _writing.release()


def _after_fork() -> None:
    global _writing
    _writing = threading.Lock()
    _backlog.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
