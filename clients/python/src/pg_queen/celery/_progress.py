"""Carries a running task's state to the worker's main process, which stores it with a heartbeat."""

from __future__ import annotations

import json
import socket
from contextlib import suppress
from functools import partial

from .._threads import start_thread
from .._worker.protocol import encode
from . import _node
from ._leases import lease_of
from ._result_calls import Write

_LARGEST_DATAGRAM = 100_000
_to_main: socket.socket | None = None


def listen_to_children() -> None:
    """Call it before the pool forks."""
    global _to_main
    if _to_main is None and hasattr(socket, "AF_UNIX"):
        from_children, _to_main = socket.socketpair(type=socket.SOCK_DGRAM)
        _to_main.settimeout(1)
        start_thread("progress", partial(_relay, from_children))


def _relay(from_children: socket.socket) -> None:
    while True:
        _hear(*json.loads(from_children.recv(_LARGEST_DATAGRAM)))


def _hear(receipt: str, write: Write | None) -> bool:
    if (lease := lease_of(receipt)) and write:
        lease.leases.progressed(lease, write)
    elif lease:
        lease.stored_progress = lease.progress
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
