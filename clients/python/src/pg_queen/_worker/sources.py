"""How much a call asks of each queue."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from .._app import LARGEST_BATCH, Handler
from .handler_lease import HandlerLease
from .protocol import Sources, Taken

# The messages that are asked for each slot, if a log's handler takes them one at a time.
_MESSAGES_PER_LEASE = 100

_MOST_SUSPECTS = 10_000


class Source:
    """A handler's queue on one server."""

    def __init__(self, handler: Handler) -> None:
        self.handler = handler
        self.per_lease = _MESSAGES_PER_LEASE
        """Fewer for a slow handler, which would give most of them back after its turn."""
        self.depth = 1
        """If there are fewer partitions than slots, each brings the messages for so many slots."""
        self.suspects: dict[str, int] = {}
        """By partition, the offset up to which the culprit of a failed batch is still to be found."""

    def limit(self, slots: int | None) -> dict[str, Any]:
        """Returns its element of the option "limits"."""
        handler = self.handler
        limit: dict[str, Any] = {"queue": handler.queue, "slots": slots, "per_slot": handler.leases_per_task}
        if handler.group is not None:
            per_task = handler.batch_size or self.per_lease
            limit.update(group=handler.group, batch_size=min(per_task * self.depth, LARGEST_BATCH))
            if handler.max_partitions > 1:
                limit["messages_per_slot"] = per_task
        return limit

    def lease_of(self, taken: Taken, node: int | None) -> HandlerLease:
        lease = HandlerLease(self.handler, taken, node)
        if self.handler.max_partitions > 1:
            # A message that has failed before would probably spoil another batch.
            suspects = self.suspects.pop(taken["partition"], 0) - taken["offset"]
            lease.singly_until = max(suspects, int(taken["attempt"] > 1))
        return lease

    def note_end(self, lease: HandlerLease) -> None:
        """For a log."""
        managed = lease.done if lease.done < lease.size else self.per_lease
        self.per_lease = min(max(2 * managed, 2), _MESSAGES_PER_LEASE)
        if self.handler.max_partitions > 1 and lease.done < lease.singly_until:
            self.suspects[lease.taken["partition"]] = lease.taken["offset"] + lease.singly_until
            if len(self.suspects) > _MOST_SUSPECTS:
                del self.suspects[next(iter(self.suspects))]


class SourceSet:
    def __init__(self, handlers: Sequence[Handler]) -> None:
        self._by_name = {(handler.queue, handler.group): Source(handler) for handler in handlers}
        self._limited = [source for source in self._by_name.values() if source.handler.has_limits]
        self._names = {frozenset[Handler](): Sources(self._by_name)}

    def of(self, taken: Taken) -> Source:
        return self._by_name[taken["queue"], taken.get("group")]

    def names(self, paused: frozenset[Handler] = frozenset()) -> Sources:
        if paused not in self._names:
            self._names[paused] = Sources(name for name, it in self._by_name.items() if it.handler not in paused)
        return self._names[paused]

    def limits(self, room_for: Callable[[Handler], int | None]) -> list[dict[str, Any]]:
        return [source.limit(room_for(source.handler)) for source in self._limited]

    def note_take(self, deliveries: list[Taken], slots: int) -> None:
        if not self._limited:  # then there is no log
            return
        for source, count in Counter(self.of(it) for it in deliveries if "group" in it).items():
            source.depth = min(min(slots, source.handler.concurrency or slots) // count, 10) or 1
