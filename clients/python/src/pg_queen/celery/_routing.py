"""Exchanges and their bindings.

An ordinary queue is a work queue. Temporary queues are none, so that nothing stays when their consumer dies: those that
listen to an exchange are expiring consumer groups of its log, and those for replies are partitions of one log.

A temporary queue with a fixed name is shared, and is both. Senders that have declared it put tasks into a work queue of
that name. No binding of it is stored, so other senders reach only its group, and stop doing so when that expires.
"""

from __future__ import annotations

import re
import time
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any, NamedTuple

from celery import current_app
from kombu.common import Broadcast
from psycopg import DataError

from ..errors import NotAllowed
from . import _calls, _ending, _node
from ._database import ConnectionLost, Database

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_DIRECT_EXCHANGE = "C.dq2"
_DIRECT_SUFFIX = ".dq2"


def is_reply_address(routing_key: str) -> bool:
    """Celery addresses results and the answers to commands by the UUID of the asking thread."""
    return bool(_UUID.fullmatch(routing_key))


def is_worker_direct(queue: str) -> bool:
    """Celery names these after a worker, so there is no end of them. They leave no trace until they get a task."""
    return queue.endswith(_DIRECT_SUFFIX)


def is_built_in(queue: str) -> bool:
    """Is it one of Celery's queues for commands, events or replies?"""
    return queue.endswith(".pidbox") or queue.startswith("celeryev.") or is_reply_address(queue)


def is_per_consumer(queue: str) -> bool:
    """Every worker gets the tasks of a Broadcast, as with Redis, even if its queue has a name."""
    return is_built_in(queue) or bool(_UUID.search(queue)) or isinstance(current_app.amqp.queues.get(queue), Broadcast)


def _words_match(pattern: list[str], words: list[str]) -> bool:
    if not pattern:
        return not words
    if pattern[0] == "#":
        return any(_words_match(pattern[1:], words[skipped:]) for skipped in range(len(words) + 1))
    return bool(words) and pattern[0] in ("*", words[0]) and _words_match(pattern[1:], words[1:])


class Binding(NamedTuple):
    """Without a queue, it stands for the temporary queues that listen to the exchange."""

    type: str
    routing_key: str
    queue: str | None

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _words_match(self.routing_key.split("."), routing_key.split("."))
        return self.type == "fanout" or self.routing_key == routing_key


@dataclass
class _Exchange:
    type: str | None = None
    local: frozenset[Binding] = frozenset()
    # Of the shared temporary queues that this process has declared.
    shared: frozenset[Binding] = frozenset()
    # The stored bindings and the offset to read on from are replaced together, so threads need no lock.
    log: tuple[frozenset[Binding], int | None] = (frozenset(), None)
    read_at: float = float("-inf")
    was_read: bool = False
    readable: bool = True

    @property
    def stored(self) -> frozenset[Binding]:
        return self.log[0]


class Router:
    """What this process has declared, together with the bindings that all processes have left in a log."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._exchanges: dict[str, _Exchange] = {}
        self.queues: set[str] = set()
        self.shared_queues: set[str] = set()

    def _exchange(self, name: str) -> _Exchange:
        return self._exchanges.get(name) or self._exchanges.setdefault(name, _Exchange())

    def declare(self, name: str, type: str) -> None:
        self._exchange(name).type = type

    def type_of(self, name: str) -> str | None:
        return self._exchange(name).type

    def _refresh(self, name: str, max_age: float) -> _Exchange:
        exchange = self._exchange(name)
        now, (stored, offset) = monotonic(), exchange.log
        if exchange.readable and now - exchange.read_at >= max_age:
            try:
                changes = self._read(name, offset, exchange.was_read)
            except NotAllowed:
                exchange.readable, changes = False, []
            for position, change in changes:
                binding = {Binding(change["type"], change["routing_key"], change["queue"])}
                stored, offset = stored | binding if change["bound"] else stored - binding, position + 1
            exchange.log, exchange.read_at, exchange.was_read = (stored, offset), now, True
        return exchange

    def _read(self, name: str, offset: int | None, was_read: bool) -> list[tuple[int, Any]]:
        """A task's end outlasts an outage: it uses the bindings that were read last, or else waits."""
        while True:
            try:
                return self._database.execute(_calls.read_bindings(name, offset))
            except ConnectionLost:
                if not _ending.current(self._database.fingerprint):
                    raise
                if was_read:
                    return []
                time.sleep(1)

    def forget(self) -> None:
        """Makes the next message look for new bindings."""
        for exchange in list(self._exchanges.values()):
            exchange.read_at = float("-inf")

    def bind(self, name: str, routing_key: str, queue: str | None, bound: bool = True) -> None:
        exchange = self._exchange(name)
        binding = Binding(exchange.type or "direct", routing_key, queue)
        # What Celery binds by default needs no record, because route() assumes it.
        if queue is None or (binding.type, queue) != ("direct", _default_queue(name, routing_key)):
            self._refresh(name, 0)
            if exchange.readable and (binding in exchange.stored) != bound:
                try:
                    self._database.execute(_calls.write_binding(name, {**binding._asdict(), "bound": bound}))
                except NotAllowed as error:
                    self._database.warn_once("Other processes will not learn of this one's bindings", error)
                except ConnectionLost:
                    if not _ending.current(self._database.fingerprint):
                        raise
                self._refresh(name, 0)
        keep = bound and binding not in exchange.stored
        exchange.local = exchange.local | {binding} if keep else exchange.local - {binding}

    def bind_shared(self, name: str, routing_key: str, queue: str, bound: bool = True) -> None:
        exchange = self._exchange(name)
        binding = {Binding(exchange.type or "direct", routing_key, queue)}
        exchange.shared = exchange.shared | binding if bound else exchange.shared - binding
        self.shared_queues.add(queue)

    def is_bound(self, name: str) -> bool:
        known = self._refresh(name, 0)
        return any(binding.queue for binding in known.local | known.stored | known.shared)

    def unbind_all(self, exchange: str | None = None, queue: str | None = None) -> None:
        for name in [exchange] if exchange else [it for it in list(self._exchanges) if it]:
            known = self._exchange(name)
            with suppress(DataError):  # nothing is stored under a name that the server refuses
                self._refresh(name, 0)
            known.shared = frozenset(it for it in known.shared if not exchange and it.queue != queue)
            for binding in known.local | known.stored:
                if exchange or binding.queue == queue:
                    self.bind(name, binding.routing_key, binding.queue, bound=False)

    def route(self, name: str, routing_key: str, is_task: bool, is_transient: bool) -> tuple[list[str], bool]:
        """Returns the work queues that get a message, and whether the exchange's log does."""
        if name == _DIRECT_EXCHANGE:
            return [routing_key + _DIRECT_SUFFIX], False
        # Workers send an event every two seconds. While nobody listens, that should not cost a statement.
        is_event = is_transient and not is_task
        for max_age in (30,) if is_event else (1, 0):
            exchange = self._refresh(name, max_age)
            bindings = exchange.local | exchange.stored | (_configured(name) | exchange.shared if is_task else set())
            if exchange.type in ("topic", "fanout") and not (exchange.readable or is_event or _configured(name)):
                why = f"its role needs the consumer right on {_calls.BINDINGS!r}, or list the queues in task_queues"
                self._database.warn_once(f"This process does not know what others have bound to {name!r}", why)
            if targets := {binding.queue for binding in bindings if binding.matches(routing_key)}:
                return sorted(queue for queue in targets if queue), None in targets
        if exchange.type in ("direct", None) and routing_key == name:
            return [name], False
        return [], exchange.type == "fanout" or (is_event and not exchange.readable)


def _default_queue(exchange: str, routing_key: str) -> str | None:
    if exchange == _DIRECT_EXCHANGE:
        return routing_key + _DIRECT_SUFFIX
    return exchange if routing_key == exchange else None


def _configured(name: str) -> set[Binding]:
    """The bindings in task_queues, which hold even if no worker has declared them yet."""
    found = set()
    for queue in current_app.amqp.queues.values():
        for source in (queue, *queue.bindings):
            if source.exchange is not None and source.exchange.name == name:
                listens = queue.auto_delete and source.exchange.type != "direct"
                found.add(Binding(source.exchange.type, source.routing_key or "", None if listens else queue.name))
                if listens and _is_shared_by_worker(queue):
                    found.add(Binding(source.exchange.type, source.routing_key or "", queue.name))
    return found


def _is_shared_by_worker(queue: Any) -> bool:
    """The processes of a worker's pool, which send the retries, do not see what it declares."""
    is_consumed = _node.in_worker() and queue.name in current_app.amqp.queues.consume_from
    return is_consumed and not (queue.exclusive or is_per_consumer(queue.name))


_routers: dict[str, Router] = {}


def router_for(database: Database) -> Router:
    return _routers.get(database.fingerprint) or _routers.setdefault(database.fingerprint, Router(database))
