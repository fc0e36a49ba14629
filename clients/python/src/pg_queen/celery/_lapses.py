"""Keeps the outage of another result backend from failing a task that has ended.

Celery would take the backend's error for the task's. So a write that meets an outage is put aside, and repeated in a
thread for a while. A process that ends before then loses it, and the result stays pending.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any, NamedTuple

from celery import signals, states
from celery.backends.base import DisabledBackend
from celery.backends.rpc import RPCBackend

from .. import _django
from .._retries import backoff
from .._threads import start_thread
from . import _ending
from ._backend import Backend
from ._log import logger

# The methods that write, with the position of their argument "state".
_STATE_AT = {"store_result": 2, "on_chord_part_return": 1}
_PATIENCE = 600.0
_MOST_WAITING = 1000
# Each backend has its driver's exceptions, which share only their names.
_OUTAGES = {"ConnectionError", "ConnectionFailure", "InterfaceError", "OperationalError", "TimeoutError"}


class _Write(NamedTuple):
    task: Any
    method: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    give_up_at: float


_waiting: dict[int, deque[_Write]] = {}


def _is_outage(error: BaseException | None) -> bool:
    for _ in range(5):
        if error is None or any(kind.__name__ in _OUTAGES for kind in type(error).__mro__):
            break
        error = error.__cause__ or (error.__context__ if type(error).__name__ == "BackendStoreError" else None)
    return error is not None


@signals.task_prerun.connect
def _guard(task: Any, **_: Any) -> None:
    if _ending.running() and not isinstance(backend := task.backend, Backend | DisabledBackend | RPCBackend):
        for method in _STATE_AT.keys() - vars(backend).keys():
            setattr(backend, method, partial(_write, task, method, getattr(backend, method)))


def _write(task: Any, method: str, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    ending, state = _ending.running(), args[at] if (at := _STATE_AT[method]) < len(args) else kwargs.get("state")
    if not ending or not (state == states.STARTED or _ending.current(ending.broker)):
        return original(*args, **kwargs)
    if not ending.has_lapsed:  # or else a chord could count a result that is not stored yet
        try:
            return original(*args, **kwargs)
        except Exception as error:
            if not _is_outage(error):
                raise
            logger.warning("The result backend cannot be reached, and the task goes on without it: %r", error)
    # Any other state could overwrite a later one.
    if state in states.READY_STATES:
        ending.has_lapsed = True
        _put_aside(_Write(task, method, args, kwargs, monotonic() + _PATIENCE))
    return None


def _put_aside(write: _Write) -> None:
    if (waiting := _waiting.get(pid := os.getpid())) is None:
        mine: deque[_Write] = deque(maxlen=_MOST_WAITING)
        if (waiting := _waiting.setdefault(pid, mine)) is mine:
            start_thread("lapses", partial(_repeat, waiting))
    waiting.append(write)


def _repeat(waiting: deque[_Write]) -> None:
    while _waiting.get(os.getpid()) is waiting:
        if not waiting:
            _django.close_connections()
            time.sleep(1)
            continue
        write, failures = waiting.popleft(), 0
        while True:
            try:
                getattr(write.task.backend, write.method)(*write.args, **write.kwargs)
                break
            except Exception as error:
                if not _is_outage(error) or monotonic() > write.give_up_at:
                    logger.error("A result could not be stored, and stays pending: %r", error)
                    break
            _django.close_connections()
            time.sleep(backoff(failures := failures + 1, 5.0))
