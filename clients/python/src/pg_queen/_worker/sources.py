"""Which of the worker's queues may have messages on one server, and how much to ask of them."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from time import monotonic

from .._app import LARGEST_BATCH, Handler
from .._retries import backoff
from .leases import Lease
from .protocol import Sources, Taken

# The messages that are asked for each slot, if a log's handler takes them one at a time.
_MESSAGES_PER_LEASE = 100

_MOST_SUSPECTS = 10_000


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
        self.has_backlog = False
        """The server has said so, whereas a source is also ready on a guess."""
        self.suspects: dict[str, int] = {}
        """By partition, the offset up to which the culprit of a failed batch is still to be found."""

    def leave_out(self, paused: frozenset[Handler]) -> None:
        self.names = names_of(handler for handler in self.handlers.values() if handler not in paused)

    def request(self, slots: int, ahead: int) -> tuple[int, dict[str, int]]:
        """Returns the number of deliveries and the options for a take that also prefetches `ahead` messages."""
        if self.failures:  # a rollback costs each message of the call an attempt
            return 1, {}
        handler = self.first
        count = (slots + math.ceil(ahead / handler.leases_per_task)) * handler.leases_per_task
        if handler.group is None:
            return count, {}
        per_task = handler.batch_size or self.per_lease
        most = LARGEST_BATCH
        if ahead or handler.max_partitions > 1:
            most = min(most, (slots + math.ceil(ahead / per_task)) * per_task)
        return count, {"batch_size": min(per_task * self.depth, LARGEST_BATCH), "max_messages": most}

    def lease_of(self, taken: Taken, node: int | None) -> Lease:
        lease = Lease(self.handlers[taken["queue"]], taken, node)
        if lease.handler.max_partitions > 1:
            # A message that has failed before would probably spoil another batch.
            suspects = self.suspects.pop(taken["partition"], 0) - taken["offset"]
            lease.singly_until = max(suspects, int(taken["attempt"] > 1))
        return lease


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

    def source_of(self, taken: Taken) -> Source:
        return self._by_name[taken["queue"], taken.get("group")]

    def request_from_all(self, slots: int, ahead: int) -> tuple[int, dict[str, int]]:
        """Like Source.request, for what fits whichever queue has messages. That may be nothing."""
        if self.paused or any(source.failures for source in self.all):
            return 0, {}
        if len(self.all) > 1 and any(it.has_backlog or it.first.leases_per_task > 1 for it in self.all):
            return 0, {}
        requests = [source.request(min(slots, source.first.concurrency or slots), ahead) for source in self.all]
        options = max((options for _, options in requests), key=lambda options: options.get("batch_size", 0))
        return min(count for count, _ in requests), options

    def mark_ready(self, names: Iterable[Mapping[str, str]]) -> None:
        for name in names:
            self.ready.add(source := self._by_name[name["queue"], name.get("group")])
            source.has_backlog = True

    def note_take(self, source: Source, slots: int, count: int, has_more: bool) -> None:
        source.failures, source.depth = 0, min(slots // count, 10) or 1 if count else 1
        source.has_backlog = has_more
        if has_more:
            self.ready.add(source)
        else:
            self.ready.discard(source)

    def note_end(self, lease: Lease) -> None:
        if lease.handler.group is not None:
            source = self._by_name[lease.handler.queue, lease.handler.group]
            managed = lease.done if lease.done < len(lease.contents) else source.per_lease
            source.per_lease = min(max(2 * managed, 2), _MESSAGES_PER_LEASE)
            self.ready.add(source)  # the call that reports it can take the partition's next messages
            if lease.handler.max_partitions > 1 and lease.done < lease.singly_until:
                source.suspects[lease.taken["partition"]] = lease.taken["offset"] + lease.singly_until
                if len(source.suspects) > _MOST_SUSPECTS:
                    del source.suspects[next(iter(source.suspects))]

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
