"""Which nodes there are and what they own, as a thread keeps reading it from the proxy."""

from __future__ import annotations

import asyncio
import copy
import json
import logging
import threading
from concurrent import futures
from typing import Any, NamedTuple

from .._app import Conninfo
from .._calls import Call, Rows
from .._threads import start_thread
from ..errors import Error
from .links import Node, Proxy

BUCKETS = 1024
TIMEOUT = 30.0
# How long a call waits for a new map, before it goes on with the old one.
MAP_PATIENCE = 3.0

_READ_INTERVAL = 2.0
_WATCH_INTERVAL = 0.5
_READ: Call[Any] = Call("SELECT to_json(m)::text FROM queen_cluster.bucket_map() m", [])

log = logging.getLogger("pg_queen")


class Owner(NamedTuple):
    node: Node
    epoch: int


class BucketMap:
    """Its collections are replaced and never changed, so that any thread can read them."""

    def __init__(self, conninfo: Conninfo, size: int, timeout: float) -> None:
        self.proxy = Proxy(conninfo, size, timeout)
        self.nodes: dict[int, Node] = {}
        self.owners: list[Owner] = []
        self.owner_of: dict[int | None, Owner] = {}
        self.closing = threading.Event()
        self._limits = size, timeout
        self._error: Exception | None = None
        self._lock = threading.Lock()
        self._is_wanted = threading.Event()
        self._next_reading: futures.Future[None] = futures.Future()
        self._next_reading.set_running_or_notify_cancel()
        self._watchdog = start_thread("watchdog", self._watch)
        start_thread("map", self._keep_reading)

    def close(self) -> None:
        self.closing.set()
        self._watchdog.join()

    async def load(self, is_async: bool) -> None:
        """Waits for the first map."""
        if not self.nodes:
            await self.refresh(None, is_async)
        if not self.nodes:
            raise copy.copy(self._error) or Error("the Cluster is closed")

    async def refresh(self, patience: float | None, is_async: bool) -> None:
        """Waits for a reading that begins after this call, whether or not it succeeds."""
        with self._lock:
            reading = self._next_reading
            self._is_wanted.set()
        if not is_async:
            futures.wait([reading], patience)
            return
        own = asyncio.wrap_future(reading)
        try:
            await asyncio.wait([own], timeout=patience)
        finally:
            own.cancel()

    def _keep_reading(self) -> None:
        while True:
            self._is_wanted.wait(_READ_INTERVAL)
            if self.closing.is_set():
                break
            with self._lock:
                self._is_wanted.clear()
                reading, self._next_reading = self._next_reading, futures.Future()
                self._next_reading.set_running_or_notify_cancel()  # so that no caller can cancel it for all
            try:
                rows = self.proxy.run_anyway(_READ)
                with self._lock:
                    self._adopt(rows)
                self._error = None
            except Exception as error:
                if self.nodes and not self._error and not self.closing.is_set():
                    log.warning("could not read the map of the cluster: %s; going on with the last one", error)
                self._error = error
            reading.set_result(None)
        self._next_reading.set_result(None)

    def _adopt(self, rows: Rows) -> None:
        if not rows:
            raise Error("this database is no proxy of a cluster: connect to one, or call queen_cluster.add_node()")
        if self.closing.is_set():
            return
        # A bucket that nobody claims keeps its owner with the old epoch. That node is away, or will refuse the call.
        nodes, owners, owner_of = {}, [], dict(self.owner_of)
        for row in (json.loads(text) for text, in rows):
            node = nodes[row["node"]] = self.nodes.get(row["node"]) or Node(row["node"], self.proxy, *self._limits)
            node.follow(row["options"] or {}, row["epoch"])
            absence = "the proxy finds it away, out of date or closed to this role" if row["epoch"] is None else ""
            if absence and not node.absence:
                log.warning("going on without %s: %s", node.name, absence)
            elif node.absence and not absence:
                log.info("%s is back", node.name)
            node.absence = absence
            if row["buckets"]:
                owners.append(Owner(node, row["epoch"]))
                owner_of.update(dict.fromkeys(row["buckets"], owners[-1]))
        gone = [node for number, node in self.nodes.items() if number not in nodes]
        self.owner_of, self.owners, self.nodes = owner_of, owners, nodes
        for node in gone:
            node.close("it has left the cluster")

    def _watch(self) -> None:
        while not self.closing.wait(_WATCH_INTERVAL):
            for link in (self.proxy, *self.nodes.values()):
                link.watch()
        with self._lock:
            self._is_wanted.set()
            for link in (self.proxy, *self.nodes.values()):
                link.close("the Cluster is closed")
