"""Carries a running task's state and progress to the worker's main process, which stores them with a heartbeat."""

from __future__ import annotations

import json
import os
import socket
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from celery import signals
from celery._state import get_current_worker_task
from celery.concurrency import get_implementation

from .._progress import Reading, to_reading
from .._threads import start_thread
from .._worker.protocol import encode
from . import _node
from ._leases import lease_of, receipt_of
from ._result_calls import Write

_LARGEST_DATAGRAM = 100_000
_FORWARD_INTERVAL = 0.1
_to_main: socket.socket | None = None
# In a process of the pool: the latest readings by receipt, and by process id what wakes the thread that sends them.
_unsent: dict[str, Reading] = {}
_bells: dict[int, threading.Event] = {}


@signals.worker_init.connect
def _listen_to_children(sender: Any, **_: Any) -> None:
    """The pool has not forked yet."""
    global _to_main
    is_prefork = _node.node_of(sender) and get_implementation(sender.pool_cls).uses_semaphore
    if is_prefork and _to_main is None and hasattr(socket, "AF_UNIX"):
        from_children, _to_main = socket.socketpair(type=socket.SOCK_DGRAM)
        _to_main.settimeout(1)
        start_thread("progress", partial(_relay, from_children))


def _relay(from_children: socket.socket) -> None:
    while True:
        receipt, news = json.loads(from_children.recv(_LARGEST_DATAGRAM))
        if isinstance(news, list):
            _hear_reading(receipt, tuple(news))
        else:
            _hear(receipt, news)


def _hear(receipt: str, write: Write | None) -> bool:
    if (lease := lease_of(receipt)) and write:
        lease.set_state(write)
    elif lease and lease.states:
        lease.states.stored = lease.states.latest
    return lease is not None


def tell(receipt: str, write: Write) -> bool:
    """Returns false if the caller must store it."""
    if _node.in_main_process():
        return _hear(receipt, write)
    if _to_main:
        fits = len(data := encode([receipt, write]).encode()) <= _LARGEST_DATAGRAM
        with suppress(OSError):
            # An earlier state that still waits for its heartbeat must not overwrite this one.
            _to_main.send(data if fits else encode([receipt, None]).encode())
            return fits
    return False


def _hear_reading(receipt: str, reading: Reading) -> None:
    if lease := lease_of(receipt):
        lease.set_progress(reading)


def _forward(to_main: socket.socket, bell: threading.Event) -> None:
    """A task that sent each reading itself would be slow, and wait whenever the main process is behind."""
    while bell.wait():
        bell.clear()
        for receipt in list(_unsent):
            reading = _unsent.pop(receipt)
            try:
                to_main.send(encode([receipt, reading]).encode())
            except OSError:
                _unsent.setdefault(receipt, reading)
                bell.set()
        time.sleep(_FORWARD_INTERVAL)


def progress(done: float | None, total: float | None = None, text: str | None = None) -> None:
    """Says how far the current task is. It returns at once; a heartbeat carries the latest values."""
    reading, task = to_reading(done, total, text), get_current_worker_task()
    if task is None or not (receipt := receipt_of(task.request)):
        return
    if _node.in_main_process():
        _hear_reading(receipt, reading)
    elif _to_main:
        _unsent[receipt] = reading
        if not (bell := _bells.get(os.getpid())):
            bell = _bells[os.getpid()] = threading.Event()
            start_thread("progress", partial(_forward, _to_main, bell))
        if not bell.is_set():
            bell.set()


def note_state(task_id: str, meta: object) -> None:
    """Celery's manual shows progress as the state PROGRESS, with these two numbers."""
    task = get_current_worker_task()
    if task is not None and task.request.id == task_id and isinstance(meta, Mapping) and "current" in meta:
        with suppress(TypeError, ValueError):
            progress(meta["current"], meta.get("total"))
