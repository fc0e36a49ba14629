"""Which of the worker's queues may have messages on one server, and how much to ask of them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from time import monotonic

from .._app import LARGEST_BATCH, Handler
from .._retries import backoff
from .leases import Lease
from .protocol import Sources

# The messages that are asked for each slot, if a log's handler takes them one at a time.
_MESSAGES_PER_LEASE = 100


def names_of(handlers: Iterable[Handler]) -> Sources:
    return Sources((handler.queue, handler.group) for handler in handlers)


class Source:
    """The queues that one call takes from."""

    def __init__(self, handlers: Sequence[Handler]) -> None:
        self.handlers = {handler.queue: handler for handler in handlers}
        self.first = handlers[0]
        self.names = names_of(handlers)
        self.last_turn = self.resume_at = 0.0
        self.failures = 0
        self.per_lease = _MESSAGES_PER_LEASE
        """Fewer for a slow handler, which would give most of them back after its turn."""
        self.depth = 1
        """If there are fewer partitions than slots, each brings the messages for so many slots."""

    def leave_out(self, paused: frozenset[Handler]) -> None:
        self.names = names_of(handler for handler in self.handlers.values() if handler not in paused)

    def request(self, slots: int) -> tuple[int, dict[str, int]]:
        """Returns the number of deliveries and the options for a take."""
        if self.failures:  # a rollback costs each message of the call an attempt
            return 1, {}
        if self.first.group is None:
            return slots * (self.first.batch_size or 1), {}
        size = min((self.first.batch_size or self.per_lease) * self.depth, LARGEST_BATCH)
        return slots, {"batch_size": size, "max_messages": LARGEST_BATCH}


class SourceSet:
    def __init__(self, handlers: Sequence[Handler]) -> None:
        self.names = names_of(handlers)
        self.ready: set[Source] = set()
        self.all: list[Source] = []
        self.paused: frozenset[Handler] = frozenset()
        self._by_name: dict[tuple[str, str | None], Source] = {}
        if shared := [handler for handler in handlers if handler.shares_takes]:
            self._add(Source(shared))
        for handler in handlers:
            if not handler.shares_takes:
                self._add(Source([handler]))

    def pause(self, handlers: frozenset[Handler]) -> None:
        self.paused = handlers
        for source in self.all:
            source.leave_out(handlers)

    def mark_ready(self, names: Iterable[Mapping[str, str]]) -> None:
        self.ready.update(self._by_name[name["queue"], name.get("group")] for name in names)

    def note_take(self, source: Source, slots: int, count: int, has_more: bool) -> None:
        source.failures, source.depth = 0, min(slots // count, 10) or 1 if count else 1
        if not has_more:
            self.ready.discard(source)

    def note_end(self, lease: Lease) -> None:
        if lease.handler.group is not None:
            source = self._by_name[lease.handler.queue, lease.handler.group]
            managed = lease.done if lease.done < len(lease.contents) else source.per_lease
            source.per_lease = min(max(2 * managed, 2), _MESSAGES_PER_LEASE)
            self.ready.add(source)  # the call that reports it can take the partition's next messages

    def set_aside(self, source: Source) -> None:
        """A take has failed. If that goes on, its queues are tried apart, so that one cannot stop the others."""
        source.failures += 1
        source.resume_at = monotonic() + backoff(source.failures)
        if source.failures > 3 and len(source.handlers) > 1:
            self.all.remove(source)
            self.ready.discard(source)
            for handler in source.handlers.values():
                self._add(Source([handler]))

    def _add(self, source: Source) -> None:
        self.all.append(source)
        self._by_name.update(dict.fromkeys(source.names.pairs, source))
        source.leave_out(self.paused)
