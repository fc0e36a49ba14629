"""Keeps a loop for each node of the map, and declares on the proxy."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable
from time import monotonic

from .._app import Conninfo, Handler
from .._cluster.bucket_map import TIMEOUT, BucketMap
from .._cluster.links import Node
from .._retries import backoff
from .._threads import run_now
from .connection import Connection
from .declaration import Problems
from .loop import Offer
from .protocol import Result, Session, check_version, explain
from .server import ServerLoop, Shared, complain
from .step_pool import StepPool

# A node that is so late with an answer loses its slots, and its place in the lines for them.
_PATIENCE = 1.0
FOLLOW_INTERVAL = 0.25
_DECLARATION_INTERVAL = 1.0


class NodeLoop(ServerLoop):
    """The nodes share the slots, so none is offered them during a sleep. It looks, and then takes without sleeping."""

    def __init__(self, nodes: Nodes, node: Node) -> None:
        super().__init__(nodes.shared, node.connect_for_worker, node.number, nodes.step_pool)
        self.reserved: dict[Handler | None, int] = {}
        """The slots of the take in progress, of single handlers and of all."""
        self.is_alone = self.lacks_group = False
        self._nodes = nodes
        self._is_ready = True

    @property
    def is_late(self) -> bool:
        expected_at = self.sent_at if self.reserved else max(self.sent_at, self.due_at)
        return bool(self.error or self.is_absent) or monotonic() > expected_at + _PATIENCE

    def round(self) -> None:
        if self.is_absent and not (self.is_introduced or self.shared.is_stopping):
            return self.rest(FOLLOW_INTERVAL, heeds_due=False)
        try:
            super().round()
        finally:
            self._release()

    def offer(self) -> Offer:
        nodes, slots = self._nodes, self.shared.slots
        with slots.lock:
            if self.is_absent:
                return self.offer_of(0, 0, slots.room_for)
            if self._is_ready or self.wants_last_look:
                if room := nodes.claim(self, None, slots.room + slots.prefetched.room):
                    offer = self.offer_of(min(room, slots.room), max(room - slots.room, 0), self._claim_for)
                    return offer._replace(may_sleep=False)
                offer = self.offer_of(0, 0, slots.room_for)
            else:
                # It is known to have messages for the handlers in whose lines it waits.
                offer = self.offer_of(1, 0, lambda handler: 0 if nodes.is_in_line(self, handler) else None)
            offer.options.pop("burst", None)
            offer.options["look"] = True
            return offer

    def _claim_for(self, handler: Handler) -> int | None:
        room = self.shared.slots.room_for(handler)
        return None if room is None else self._nodes.claim(self, handler, room)

    def receive(self, result: Result, sent_at: float) -> None:
        with self.shared.slots.lock:
            has_looked = not self.reserved
            self._is_ready = bool("is_ready" in result or result["deliveries"] or (has_looked and "more" in result))
            self.lacks_group |= any(problem["sqlstate"] == "42704" for problem in result["problems"])
            self.is_alone = "alone" in result
            if self.is_alone:
                self.shared.slots.give_back()
            super().receive(result, sent_at)
            self._release()

    def _release(self) -> None:
        with self.shared.slots.lock:
            if self.reserved:
                self.reserved = {}
                self._nodes.call_next()


class Nodes:
    """The loops and the lines need the lock of the slots."""

    def __init__(self, shared: Shared, conninfo: Conninfo, launch: Callable[[ServerLoop], None]) -> None:
        self.shared = shared
        self.loops: dict[Node, NodeLoop] = {}
        self.error: Exception | None = None
        self.step_pool = StepPool(conninfo)
        self._launch = launch
        self._session = Session(shared.worker)
        self._conn = Connection(conninfo)
        self._problems = Problems(shared.log, "")
        self._map = BucketMap(conninfo, 1, TIMEOUT)
        self._seen: dict[Node, tuple[int, int | None]] = {}
        # The loops that wait for a slot, of one handler or of any. So a busy node does not starve the others.
        self._lines: defaultdict[Handler | None, list[NodeLoop]] = defaultdict(list)
        self._must_declare, self._closed = threading.Event(), threading.Event()
        self._has_declared = False

    def close(self) -> None:
        self._closed.set()
        self._must_declare.set()
        self._map.close()
        self.step_pool.disconnect()

    def claim(self, loop: NodeLoop, handler: Handler | None, room: int) -> int:
        """Reserves what is left of the room for the loop's take, if it is first in line."""
        line = self._lines[handler]
        if loop not in line:
            line.append(loop)
        room = self._unreserved(handler, room)
        if room <= 0 or next(it for it in line if it is loop or not it.is_late) is not loop:
            return 0
        line.remove(loop)
        loop.reserved[handler] = room
        return room

    def is_in_line(self, loop: NodeLoop, handler: Handler) -> bool:
        return loop in self._lines[handler]

    def call_next(self) -> None:
        """Hurries the first in each line for which there is room."""
        slots = self.shared.slots
        for handler, line in self._lines.items():
            room = slots.room + slots.prefetched.room if handler is None else slots.room_for(handler) or 0
            if self._unreserved(handler, room) > 0 and (handler is None or slots.room):
                if first := next((it for it in line if not it.is_late), None):
                    first.hurry(0)

    def _unreserved(self, handler: Handler | None, room: int) -> int:
        others = [loop for loop in self.loops.values() if not loop.is_late]
        return 0 if any(it.is_alone for it in others) else room - sum(it.reserved.get(handler, 0) for it in others)

    def present(self) -> list[ServerLoop]:
        return [loop for node, loop in self.loops.items() if node.is_up]

    def end_burst(self) -> None:
        away = [node for node in self.loops if not node.is_up]
        if len(away) == len(self.loops):
            away[0].check()
        for node in away:
            self.shared.log.warning("%s is away, and may still have messages", node.name)

    def follow(self) -> None:
        if not self._has_declared:
            return
        nodes, is_first = list(self._map.nodes.values()), not self.loops
        with self.shared.slots.lock:
            for node in self.loops.keys() - nodes:
                self._drop(node)
            for node in nodes:
                if node not in self.loops and not self.shared.is_stopping:
                    self.loops[node] = loop = NodeLoop(self, node)
                    loop.is_absent = bool(node.absence)
                    if not is_first:  # it has the options of the others, which a newer worker may have declared
                        loop.session.resume(self._session)
                    self._launch(loop)
            for node, loop in self.loops.items():
                self._follow_node(node, loop)
            if not self.shared.takes_no_more:
                self.call_next()

    def _drop(self, node: Node) -> None:
        self.shared.log.info("%s has left the cluster", node.name)
        gone = self.loops.pop(node)
        gone.is_absent = True
        gone.abandon()
        for lease in gone.leases():
            gone.forget(lease)
            self.shared.slots.note_loss(lease)
        for line in self._lines.values():
            line[:] = [it for it in line if it is not gone]
        self._seen.pop(node, None)

    def _follow_node(self, node: Node, loop: NodeLoop) -> None:
        state, is_absent = (node.disconnections, node.epoch), bool(node.absence)
        seen = self._seen.setdefault(node, state)
        # After a failover, the connections may still lead to the old primary. But a move changes the epoch, too, so
        # for that alone no take is broken off.
        if state[0] != seen[0] or (state != seen and not loop.reserved):
            self._seen[node] = state
            loop.disconnect()
        is_back = loop.is_absent and not is_absent
        if loop.lacks_group or is_back:
            self._must_declare.set()
        loop.is_absent, loop.lacks_group = is_absent, False
        if is_back:
            loop.hurry(0)

    def keep_declared(self) -> None:
        """Runs in a thread of its own."""
        failures = 0
        while not self._closed.is_set():
            self._must_declare.clear()
            error, is_done = None, False
            try:
                is_done = self._declare()
            except Exception as raised:
                error = explain(raised, self._conn)
            if error or self.error:
                complain(self.shared, error, self.error, "the proxy: ", is_essential=True)
            self.error, failures = error, failures + 1 if error else 0
            self.shared.review()
            self._closed.wait(backoff(failures) if error else _DECLARATION_INTERVAL)
            if is_done:
                self._must_declare.wait()
        self._conn.close()

    def _declare(self) -> bool:
        if not self._has_declared:
            check_version(self._conn, "queen")
            check_version(self._conn, "queen_cluster")
        run_now(self._map.load(False))
        result = self._session.declare(self._conn, self.shared.declaration, schema="queen_cluster")
        self._problems.of_declaration(result)
        self._has_declared = True
        if is_done := result.get("done", False):
            self._conn.close()
            for loop in list(self.loops.values()):  # a queue that has only now reached a node needs its options there
                loop.must_declare = True
                loop.hurry(0)
        return is_done
