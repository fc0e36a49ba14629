"""Threads, and how they run code that is written once for them and for asyncio."""

from __future__ import annotations

import inspect
import os
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")


class LazyEvent:
    """A threading.Event is slow to make, and few handlers ask for theirs."""

    _is_set = False
    _event: threading.Event | None = None

    def is_set(self) -> bool:
        return self._is_set or (self._event is not None and self._event.is_set())

    def set(self) -> None:
        self._is_set = True
        if self._event is not None:
            self._event.set()

    def event(self) -> threading.Event:
        event: threading.Event = self._event or vars(self).setdefault("_event", threading.Event())
        if self._is_set:
            event.set()
        return event


def start_thread(name: str, target: Callable[[], object]) -> threading.Thread:
    """Threads are daemons, so that a handler that ignores the stop timeout cannot keep the process alive."""
    thread = threading.Thread(target=target, name=f"pg-queen-{name}", daemon=True)
    thread.start()
    return thread


def join_thread(thread: threading.Thread, seconds: float) -> None:
    """Under eventlet, since Python 3.13, a join raises when its time is up."""
    eventlet = sys.modules.get("eventlet.timeout")
    with suppress(*[eventlet.Timeout] if eventlet else []):
        thread.join(seconds)


def exit_soon(status: int) -> None:
    """At its exit, Python would wait for threads that handlers have left behind, such as those of asyncio.to_thread."""
    timer = threading.Timer(5, os._exit, [status])
    timer.daemon = True
    timer.start()


def quiet_signals() -> list[signal.Signals]:
    """SIGTSTP, unless the application handles it, or it is Ctrl-Z at a terminal."""
    number = getattr(signal, "SIGTSTP", None)
    return [number] if number and signal.getsignal(number) == signal.SIG_DFL and not os.isatty(0) else []


def run_now(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("the coroutine has suspended")


def is_async_function(function: Callable[..., object]) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)
