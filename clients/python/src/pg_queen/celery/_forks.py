"""Gives a forked process its own address for rpc:// results.

Celery keeps the address and the backend in a thread-local, which a child inherits. If the application has sent a task
while loading, all the processes of a web server would take each other's results.
"""

from __future__ import annotations

import os
import threading
from typing import Any

from celery._state import _get_active_apps
from celery.backends.rpc import RPCBackend


class _ProcessLocal:
    """Goes by the process id, because servers such as uWSGI fork without Python's hooks."""

    def __init__(self, local: object) -> None:
        vars(self)["_locals"] = {os.getpid(): local}

    def _current(self) -> object:
        return self._locals.get(pid := os.getpid()) or self._locals.setdefault(pid, threading.local())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._current(), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._current(), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(self._current(), name)


def keep_from_children(address: object) -> None:
    for app in _get_active_apps().data.copy():  # another thread may be adding to the WeakSet
        local = getattr(app(), "_local", None)
        if not isinstance(local, _ProcessLocal) and getattr(local, "oid", "") == address:
            if isinstance(getattr(local, "backend", None), RPCBackend):
                app()._local = _ProcessLocal(local)
