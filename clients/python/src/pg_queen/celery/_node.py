"""The Celery workers of this process, which Celery calls nodes: who they are, and whether they are well or stopping."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol
from weakref import WeakSet

from celery import signals
from celery.concurrency import get_implementation
from celery.exceptions import WorkerTerminate

from .._threads import quiet_signals
from .._worker import health
from .._worker.protocol import pace_option
from ._internals import refuse_unknown

_nodes: WeakSet[Node] = WeakSet()
_worker_pid: int | None = None
_node_name = ""


class _Loop(Protocol):
    def wake(self) -> None:
        ...

    def call_soon(self, call: Callable[[], object]) -> None:
        ...

    def why_not_live(self) -> str | None:
        ...

    def why_not_ready(self) -> str | None:
        ...


class Node:
    def __init__(self, controller: Any) -> None:
        refuse_unknown(get_implementation(controller.pool_cls))
        pace_option()  # refuses an invalid one
        self.controller = controller
        # Celery's consumer gets a new one each time that it restarts.
        self.loop: _Loop | None = None
        self.is_signalled = self.is_quiet = False
        # The name under which its results are stored, if the result backend is queen's.
        self.results_queue: str | None = None
        self.end_health_checks = health.serve(self._why_not_live, self._why_not_ready)
        controller._queen_node = self
        _nodes.add(self)

    @property
    def slots(self) -> int:
        return self.controller.max_concurrency or self.controller.pool.limit

    @property
    def is_stopping(self) -> bool:
        # The command "shutdown" sets no flag. It shows only in the state of the steps, where 1 means running.
        return self.is_signalled or _is_set("should_stop") or is_terminating() or self.controller.blueprint.state > 1

    @property
    def is_prefork(self) -> bool:
        return bool(self.controller.pool.uses_semaphore)

    @property
    def may_block(self) -> bool:
        """Only beside processes and threads does the main thread never wait for a task, until the worker stops."""
        return self.is_stopping or not (self.is_prefork or hasattr(self.controller.pool, "executor"))

    def call_soon(self, call: Callable[[], object]) -> None:
        """Calls it in Celery's main thread, unless that has stopped consuming."""
        if self.loop:
            self.loop.call_soon(call)

    def _why_not_live(self) -> str | None:
        return self.loop.why_not_live() if self.loop else None

    def _why_not_ready(self) -> str | None:
        if self.loop is None:
            return "the worker has not connected to the database yet"
        return "the worker is stopping" if self.is_stopping else self.loop.why_not_ready()


def _is_set(name: str) -> bool:
    # These flags hold exit codes, and 0 is one.
    flag = getattr(sys.modules.get("celery.worker.state"), name, None)
    return flag is not None and flag is not False


def is_terminating() -> bool:
    return _is_set("should_terminate")


def note_pool_stop() -> None:
    """Only a cold shutdown stops the pool in a signal handler, and Celery 5.5 sets its flag only afterwards."""
    from celery.utils import log
    from celery.worker import state

    if getattr(log, "_in_sighandler", False) and not is_terminating():
        state.should_terminate = True


def in_worker() -> bool:
    return _worker_pid is not None


def in_main_process() -> bool:
    return _worker_pid == os.getpid()


def session_name() -> str | None:
    """Names a worker's connections by node and process, within PostgreSQL's 63 bytes."""
    if not in_worker():
        return None
    return f"{_node_name.encode()[:55].decode(errors='ignore')}:{os.getpid()}"


def node_of(controller: Any) -> Node | None:
    return getattr(controller, "_queen_node", None)


def node_using(transport: object) -> Node | None:
    """Returns the worker that gets its tasks through this transport."""
    for node in list(_nodes) if in_main_process() else ():
        tasks = getattr(getattr(node.controller, "consumer", None), "task_consumer", None)
        if tasks and tasks.channel.connection is transport:
            return node
    return None


@signals.worker_init.connect
def _on_worker_init(sender: Any, **_: Any) -> None:
    global _node_name, _worker_pid
    from celery.worker.consumer import Mingle

    _node_name, _worker_pid = sender.hostname, os.getpid()
    # A new worker must learn from the others which tasks are revoked.
    Mingle.compatible_transports.add("queen")
    try:
        if sender.app.connection_for_read().transport.driver_type != "queen":
            return
        Node(sender)
    except Exception as error:
        sys.exit(str(error))  # Celery would only log an exception, and go on
    for number in quiet_signals():
        with suppress(ValueError):  # a test runs the worker in a thread
            signal.signal(number, lambda *_: _on_signal(is_quiet=True) if in_main_process() else None)


@signals.celeryd_after_setup.connect
def _on_setup(instance: Any, **_: Any) -> None:
    if node_of(instance):
        instance.consumer.loop = partial(_run_event_loop, instance.consumer.loop)


def _run_event_loop(loop: Callable[..., None], *args: Any) -> None:
    """A cold shutdown closes the pool in a signal handler, and the code that it has interrupted may then fail."""
    try:
        loop(*args)
    except Exception as error:
        if is_terminating():
            raise WorkerTerminate from error
        raise


@signals.worker_shutting_down.connect
def _on_signal(is_quiet: bool = False, **_: Any) -> None:
    """Prefetched tasks go back at once, even if a task keeps Celery's main thread from stopping."""
    for node in list(_nodes):
        node.is_quiet, node.is_signalled = is_quiet, True
        if node.loop:
            node.loop.wake()
