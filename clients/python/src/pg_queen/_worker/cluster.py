"""Keeps a Server for each node of the map, and declares on the proxy. Only the loop's thread uses this."""

from __future__ import annotations

import math

from .._app import Conninfo
from .._cluster.bucket_map import TIMEOUT, BucketMap
from .._cluster.links import Node
from .._threads import run_now
from .channel import Channel
from .connection import Connection
from .declaration import Problems
from .protocol import Result, Session, check_version
from .server import Server, Shared, Trouble
from .step_pool import StepPool


class Nodes:
    def __init__(self, shared: Shared, conninfo: Conninfo) -> None:
        self.servers: dict[Node, Server] = {}
        self.trouble = Trouble(shared, "the proxy: ", is_essential=True)
        self._shared = shared
        self._session = Session(shared.worker)
        self.channel = Channel(conninfo, self._session, shared.inbox, self._fail)
        self._problems = Problems(shared.log, "")
        self._map = BucketMap(conninfo, 1, TIMEOUT, shared.inbox.wake)
        self._step_pool = StepPool(conninfo)
        self._seen: dict[Node, tuple[int, int | None]] = {}
        self._has_declared = False

    def close(self) -> None:
        self.channel.close()
        self._map.close()
        self._step_pool.disconnect()

    def follow(self, now: float, is_stopping: bool) -> float:
        """Returns when to call it again."""
        if self._has_declared:
            self._follow_map(list(self._map.nodes.values()))
        if is_stopping or not self.channel.is_free:
            return math.inf
        if now < (due_at := max(self._session.declare_at, self.trouble.retry_at)):
            return due_at
        self.channel.lend(self._declare, self._on_declared)
        return math.inf

    def present(self) -> list[Server]:
        return [server for node, server in self.servers.items() if node.is_up]

    def end_burst(self) -> None:
        away = [node for node in self.servers if not node.is_up]
        if len(away) == len(self.servers):
            away[0].check()
        for node in away:
            self._shared.log.warning("%s is away, and may still have messages", node.name)

    def _follow_map(self, nodes: list[Node]) -> None:
        is_first = not self.servers
        for node in self.servers.keys() - nodes:
            self._shared.log.info("%s has left the cluster", node.name)
            gone = self.servers.pop(node)
            gone.disconnect()
            gone.session.witness.close()
            gone.leases.lose_all()
            del self._seen[node]
        for node in nodes:
            if node not in self.servers:
                self.servers[node] = Server(self._shared, node.connect_for_worker, node.number, self._step_pool)
                if not is_first:  # it has the options of the others, which a newer worker may have declared
                    self.servers[node].session.resume(self._session)
            self._follow_node(node, self.servers[node])

    def _follow_node(self, node: Node, server: Server) -> None:
        state, is_absent = (node.disconnections, node.epoch), bool(node.absence)
        seen = self._seen.setdefault(node, state)
        # After a failover, the connections may still lead to the old primary. But a move changes the epoch, too, so
        # for that alone no call is broken off.
        if state[0] != seen[0] or (state != seen and server.channel.is_free):
            self._seen[node] = state
            server.disconnect()
        if server.lacks_group or (server.is_absent and not is_absent):
            self._session.declare_soon()
        server.is_absent, server.lacks_group = is_absent, False

    def _declare(self, conn: Connection) -> Result:
        if not self._has_declared:
            check_version(conn, "queen")
            check_version(conn, "queen_cluster")
        run_now(self._map.load(False))
        return self._session.declare(conn, self._shared.declaration, schema="queen_cluster")

    def _on_declared(self, result: Result) -> None:
        self._has_declared = True
        self.trouble.clear()
        self._problems.of_declaration(result)
        if result.get("done"):
            self.channel.close()
            for server in self.servers.values():  # a queue that has only now reached a node needs its options there
                server.session.declare_soon()

    def _fail(self, error: Exception) -> None:
        self._session.declare_soon()
        self.trouble.note(error, 5)
