"""A cluster's worker: an engine for each node of the map. Once it has started, its own thread waits for no server."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Mapping, Sequence

import psycopg

from .._app import Conninfo, Handler
from .._calls import Call
from .._cluster.bucket_map import TIMEOUT, BucketMap
from .._cluster.links import Node
from .._threads import run_now, start_thread
from ..errors import Error
from . import calls
from .bell import Bell
from .database import fatal
from .engine import UNRECORDED
from .handling import log
from .leases import Task
from .node_engine import NodeEngine
from .places import Places
from .preparation import announce, declare_queues, update_cron_rules

# How long a worker that is otherwise done waits for a node that is away, or on which it holds nothing.
_PARTING_TIME = 3.0


class Fleet:
    """To the supervisor, it is an Engine."""

    def __init__(
        self,
        conninfo: Conninfo,
        handlers: Sequence[Handler],
        cron_rules: Mapping[tuple[str, str], Call[str]],
        concurrency: int,
        burst: bool,
        loop: asyncio.AbstractEventLoop | None,
        on_change: Callable[[], None],
    ) -> None:
        self.is_started = self.is_stopping = self.is_unwatched = False
        self.error: Exception | None = None
        self._handlers = handlers
        self._cron_rules = cron_rules
        self._concurrency = concurrency
        self._burst = burst
        self._on_change = on_change
        self._bell = Bell()
        self._declarer_bell = Bell()
        self._places = Places(concurrency, loop, lambda: self.is_stopping, self._on_places_change, self._fail)
        self._engines: dict[Node, NodeEngine] = {}  # replaced and never changed, since other threads read it
        self._unsubscribed: set[Handler] = set()
        self._undeclared: set[Node] = set()  # that may have missed the declarations
        self._has_given_up = False
        self._map = BucketMap(conninfo, 1, TIMEOUT, self._wake_all)

    def tasks(self) -> list[Task]:
        return self._places.tasks()

    def write_off(self, task: Task) -> None:
        for engine in self._engines.values():
            engine.write_off(task)
        self._places.free(task)

    def stop(self) -> None:
        self.is_stopping = True
        for engine in self._engines.values():
            engine.stop()
        self._wake_all()

    def abandon(self) -> None:
        for engine in self._engines.values():
            engine.abandon()

    def give_up(self) -> None:
        self._has_given_up = True
        self._bell.ring()

    def run(self) -> None:
        try:
            self._set_up()
            self.is_started = True
            self._on_change()
            while not self.is_stopping:
                self._follow_map()
                if any(engine.error for engine in self._engines.values()) or (self._burst and self._is_drained()):
                    break
                self._bell.wait_until(math.inf)
            self.stop()
            self._on_change()
            self._wind_down()
        except psycopg.Error as error:
            self._fail(fatal(error) or Error(str(error)))
        except Exception as error:
            self._fail(error)
        finally:
            for engine in self._engines.values():
                engine.give_up()
            self._map.close()
            self._places.close()

    def _set_up(self) -> None:
        run_now(self._map.load(False))
        # This refuses a bad name and a missing right before anything is changed.
        self._map.proxy.run(calls.wait(self._handlers, 0))
        self._declare()
        start_thread("declarer", self._keep_declaring)
        announce(self._handlers, self._concurrency)

    def _fail(self, error: Exception) -> None:
        self.error = self.error or error
        self.stop()

    def _wake_all(self) -> None:
        self._bell.ring()
        self._declarer_bell.ring()
        for engine in self._engines.values():
            engine.wake()

    def _on_places_change(self) -> None:
        if self.is_unwatched:
            self.is_unwatched = False
            self._on_change()
        if self._burst or self.is_stopping:
            self._wake_all()

    def _follow_map(self) -> None:
        before = self._engines
        settings = self._places, self._handlers, self._concurrency, self._burst, self._bell.ring, self._subscribe
        self._engines = {node: before.get(node) or NodeEngine(node, *settings) for node in self._map.nodes.values()}
        for node in self._engines.keys() - before.keys():
            start_thread(f"node-{node.number}", self._engines[node].run)
        for node in before.keys() - self._engines.keys():
            log.info("%s has left the cluster", node.name)
            before[node].stop()
            before[node].give_up()

    def _is_drained(self) -> bool:
        rest = self._places.rest()
        left = [node for node, engine in self._engines.items() if engine.drained_in != rest]
        if rest is None or any(node.is_up for node in left):
            return False
        if len(left) == len(self._engines):
            left[0].check()
        for node in left:
            log.warning("%s is away, and may still have messages", node.name)
        return True

    def _wind_down(self) -> None:
        parting_at = math.inf
        while not self._has_given_up and time.monotonic() < parting_at:
            left = [(node, engine) for node, engine in self._engines.items() if not engine.has_ended]
            if not left:
                break
            is_at_work = self._places.rest() is None
            if any(engine.has_leases and (node.is_up or is_at_work) for node, engine in left):
                parting_at = math.inf
            else:
                parting_at = min(parting_at, time.monotonic() + _PARTING_TIME)
            self._bell.wait_until(parting_at)
        for engine in self._engines.values():
            self.error = self.error or engine.error
        if any(engine.has_leases for engine in self._engines.values()):
            raise Error(UNRECORDED)

    def _declare(self) -> None:
        missed = {node for node in self._map.nodes.values() if node.absence}
        declare_queues(self._map.proxy, self._handlers)
        has_rules = update_cron_rules(self._map.proxy, self._handlers, self._cron_rules, lambda: self.is_stopping)
        run_now(self._map.refresh(None, False))
        missed |= {node for node in self._map.nodes.values() if node.absence}
        self._undeclared = missed if missed or has_rules else set(self._map.nodes.values())

    def _subscribe(self, handler: Handler) -> None:
        self._unsubscribed.add(handler)
        self._declarer_bell.ring()

    def _keep_declaring(self) -> None:
        """In a thread of its own, so that a proxy that hangs delays no heartbeat."""
        while not self.is_stopping:
            try:
                while self._unsubscribed:
                    self._map.proxy.run(calls.subscribe(self._unsubscribed.pop()))
                if any(not node.absence or node not in self._map.nodes.values() for node in self._undeclared):
                    self._declare()
            except (Error, psycopg.Error) as error:
                if not self.is_stopping:
                    log.warning("could not declare a queue or group on all nodes: %s; trying again", error)
            self._declarer_bell.wait_until(math.inf)
