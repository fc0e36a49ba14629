"""Celery's pools, as far as the transport must tell them apart."""

from __future__ import annotations

import selectors
import sys
from collections.abc import Callable, Generator
from contextlib import suppress
from inspect import GEN_SUSPENDED, getgeneratorstate
from typing import Any

from ._node import is_terminating, note_pool_stop

_KINDS = {f"celery.concurrency.{kind}": kind for kind in ("prefork", "thread", "solo", "gevent", "eventlet")}
# A process that sends no more of its result for so long is taken for dead.
_READ_TIMEOUT = 5.0


class Pool:
    def __init__(self, pool: Any, hub: Any) -> None:
        self.celery = pool
        kind = next((_KINDS[it.__module__] for it in type(pool).__mro__ if it.__module__ in _KINDS), None)
        # This pool is given a task only when a process is free, and reports its start after the fact.
        self.is_prefork = kind == "prefork"
        self.is_green = kind in ("gevent", "eventlet")
        self.has_threads = kind == "thread" or self.is_green
        self.has_time_limits = kind in ("prefork", "gevent")
        self._kind = kind
        self._apply, pool.on_apply = pool.on_apply, self._apply_wrapped
        if self.is_prefork and pool.flush:
            self._flush, pool.flush = pool.flush, self._flush_unsent
            self._join, pool.on_stop = pool.on_stop, self._join_processes
            self._pipes = _Pipes(pool._pool, hub)
        if self.is_green:
            self._join, pool.on_stop = pool.on_stop, self._join_unless_cold

    @property
    def size(self) -> int:
        """Celery itself keeps tasks from a prefork pool that is full."""
        if self.is_green:
            return self.celery._pool.size
        return self.celery.limit if self._kind in ("thread", "solo") else sys.maxsize

    def resize(self, change: int) -> None:
        """Makes up for a thread or greenlet whose task cannot be stopped."""
        if self.is_green:
            self.celery.grow(change)
        else:
            self.celery.executor._max_workers += change
            self.celery.limit += change

    def _apply_wrapped(self, target: Callable[..., Any], *args: Any, **options: Any) -> Any:
        wrap = _method_beside(options.get("accept_callback"), "wrap_tracer")
        return self._apply(wrap(target) if wrap else target, *args, **options)

    def _join_unless_cold(self) -> None:
        """A cold shutdown would wait for the greenlets inside its signal handler, which is an error."""
        note_pool_stop()
        if not is_terminating():
            self._join()

    def _join_processes(self) -> None:
        """A cold shutdown gets here before any flush."""
        note_pool_stop()
        self._pipes.finish_reads()
        self._pipes.finish_writes()
        jobs = list(self.celery._pool._cache.values()) if self.celery._pool else []
        for job in jobs if is_terminating() else ():
            if job._write_to and (kill := _method_beside(job._accept_callback, "kill_if_unseen")):
                kill(job._write_to.pid)
        self._join()
        for job in jobs:
            if skip := _method_beside(job._accept_callback, "skip_if_unsent"):
                skip()

    def _flush_unsent(self) -> None:
        """When its consumer stops, the pool drops the tasks that no process has, so those go back.

        Its list of tasks does not tell which they are: Celery also forgets some that a process has, which would run
        twice, and 5.5 keeps the dropped ones, which would count as interrupted.
        """
        self._pipes.finish_reads()
        if not is_terminating():
            self._pipes.finish_writes()
        if pool := self.celery._pool:
            pool.maintain_pool()  # the flush would look for dead processes only after it has forgotten their tasks
        cache = pool._cache if pool else {}
        before = cache.copy()
        self._flush()
        for key, job in before.items():
            if not job.ready() and (skip := _method_beside(job._accept_callback, "skip_task")):
                if was_sent(job):
                    cache[key] = job
                else:
                    cache.pop(key, None)
                    skip()


class _Pipes:
    """When Celery's event loop ends, it drops half-read results and half-written tasks, on which the pool hangs."""

    def __init__(self, pool: Any, hub: Any) -> None:
        self._pool, handler = pool, pool._result_handler
        self._processes = handler.fileno_to_outq
        self._reads: dict[int, tuple[Any, Any]] = {}
        self._read, handler._recv_message = handler._recv_message, self._begin_read
        handler.register_with_event_loop(hub)
        self._put_back, pool.on_partial_read = pool.on_partial_read, self._on_process_gone
        pool.process_flush_queues = self._read_rest

    def _on_process_gone(self, job: Any, process: Any) -> None:
        """A process accepts a task before it begins it, so its last words tell whether the task may go elsewhere."""
        self._read_rest(process)
        self._put_back(job, process)
        if not job._accepted:
            job._write_to = None

    def _read_rest(self, process: Any) -> None:
        """In Celery 5.2, the pool's own process_flush_queues never finds the pipe readable."""
        if (pipe := process.outq._reader).closed:
            return
        self._finish_read(pipe.fileno(), 0)
        with suppress(OSError, EOFError):
            while pipe.poll() and (report := pipe.recv()):
                self._pool._result_handler.on_state_change(report)

    def _begin_read(self, add_reader: Any, fd: int, callback: Any) -> Generator[None, None, None]:
        read = self._read(add_reader, fd, callback)
        self._reads[fd] = self._processes[fd], read
        return read

    def finish_reads(self) -> None:
        for fd in list(self._reads):
            self._finish_read(fd, _READ_TIMEOUT)

    def _finish_read(self, fd: int, timeout: float) -> None:
        process, read = self._reads.pop(fd, (None, None))
        if process and read and self._processes.get(fd) is process and getgeneratorstate(read) == GEN_SUSPENDED:
            with suppress(StopIteration, OSError, EOFError):
                while process.outq._reader.poll(timeout):
                    next(read)

    def finish_writes(self) -> None:
        for job in list(self._pool._cache.values()):
            write = job._write_to and job._writer()
            if write and getgeneratorstate(write) == GEN_SUSPENDED:
                # In Celery 5.2, the pool's own _flush_writer never finds the pipe writable.
                with suppress(StopIteration, OSError), selectors.DefaultSelector() as selector:
                    selector.register(job._write_to.inq._writer, selectors.EVENT_WRITE)
                    while job._write_to._is_alive():
                        if selector.select(0.5):
                            next(write)


def was_sent(job: Any) -> bool:
    """Has the prefork pool written the task to a process?"""
    return bool(job._accepted or job._write_to)


def _method_beside(callback: object, name: str) -> Any:
    """A task's callbacks are all that the pool has of its request."""
    return getattr(getattr(callback, "__self__", None), name, None)
