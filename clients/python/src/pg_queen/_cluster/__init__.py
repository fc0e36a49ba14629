"""The public Cluster, which takes messages straight to the nodes of queen_cluster."""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from importlib.util import find_spec
from typing import Any, TypeVar

import psycopg
from psycopg.conninfo import make_conninfo

from .._app import Conninfo
from .._calls import Call
from .._codec import DEFAULT, CodecOption, check_option
from .._deliveries import Delivery
from .._drivers import Router
from .._encoding import Duration, seconds
from .._threads import run_now
from ..errors import CannotConnect, Error
from .bucket_map import MAP_PATIENCE, TIMEOUT, BucketMap
from .links import Node
from .routing import send
from .transactions import AsyncNodeConnection, NodeConnection

T = TypeVar("T")


class Cluster(Router):
    """Stands for the connection in the functions of pg_queen and pg_queen.aio. Each call commits by itself.

    conninfo leads to a proxy. At most max_connections calls to a server are in progress at once, each for at most
    timeout. It connects at its first use in a process; threads and event loops can share it.
    """

    def __init__(
        self,
        conninfo: Conninfo = "",
        *,
        max_connections: int = 10,
        timeout: Duration = TIMEOUT,
        codec: CodecOption = DEFAULT,
    ) -> None:
        if not (isinstance(conninfo, str) or callable(conninfo)):
            raise TypeError(f"expected a connection string or a function that connects, not {type(conninfo).__name__}")
        if max_connections < 1:
            raise ValueError("max_connections must be at least 1")
        if seconds(timeout) <= 0:
            raise ValueError("timeout must be positive")
        if not find_spec("xxhash"):
            raise ImportError("a Cluster needs the package xxhash: install it, or pg-queen[cluster]", name="xxhash")
        self._codec = check_option(codec)
        self._settings = conninfo, max_connections, seconds(timeout)
        self._maps: dict[int, BucketMap] = {}  # by process: a child has neither the threads nor a right to the sockets
        self._lock = threading.Lock()
        self._is_closed = False

    def close(self) -> None:
        """Closes the connections, also those of calls in progress."""
        with self._lock:
            self._is_closed = True
            known = self._maps.pop(os.getpid(), None)
        if known:
            known.close()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    @contextmanager
    def transaction(self, delivery: Delivery[Any]) -> Iterator[psycopg.Connection[Any]]:
        """Lends a connection to the node of a job or message, in a transaction that commits unless the block raises."""
        known, node = run_now(self._node_of(delivery, False))
        conn = node.reuse(NodeConnection) or node.connect(NodeConnection)
        conn._known, conn._node, conn._codec = known, node, self._codec
        with node.using(conn, NodeConnection), conn.transaction():
            yield conn
            _check_alive(conn)

    @asynccontextmanager
    async def transaction_async(self, delivery: Delivery[Any]) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        """Like transaction, for asyncio."""
        known, node = await self._node_of(delivery, True)
        conn = node.reuse(AsyncNodeConnection) or await node.connect_async(AsyncNodeConnection)
        conn._known, conn._node, conn._codec = known, node, self._codec
        with node.using(conn, AsyncNodeConnection):
            async with conn.transaction():
                yield conn
                _check_alive(conn)

    def conninfo(self, delivery: Delivery[Any]) -> str:
        """Returns the connection string of the node of a job or message, with the password, for a pool of your own."""
        return make_conninfo(**run_now(self._node_of(delivery, False))[1].keywords())

    async def _route(self, call: Call[T], is_async: bool) -> T:
        if call.route[0] == "lease":
            raise TypeError("complete and ack need the connection of Cluster.transaction, not the Cluster")
        result: T = await send(await self._map(is_async), call, is_async)
        return result

    async def _map(self, is_async: bool) -> BucketMap:
        pid = os.getpid()
        if not (known := self._maps.get(pid)):
            with self._lock:
                if self._is_closed:
                    raise Error("the Cluster is closed")
                if pid not in self._maps:
                    self._maps[pid] = BucketMap(*self._settings)
                    weakref.finalize(self, self._maps[pid].closing.set).atexit = False
                known = self._maps[pid]
        await known.load(is_async)
        return known

    async def _node_of(self, delivery: Delivery[Any], is_async: bool) -> tuple[BucketMap, Node]:
        if not isinstance(delivery, Delivery):
            raise TypeError(f"expected a Job or a Message, not {type(delivery).__name__}; of a batch, pass the first")
        if delivery.node is None:
            raise ValueError("this job or message has no node: start its worker with --cluster or cluster=True")
        known = await self._map(is_async)
        node = known.nodes.get(delivery.node)
        if node is None or not node.is_up:  # the worker's map may be newer
            await known.refresh(MAP_PATIENCE, is_async)
            node = known.nodes.get(delivery.node)
        if node is None:
            raise CannotConnect(f"the proxy has no node {delivery.node}")
        if node.absence:
            node.check()
        return known, node


def _check_alive(conn: psycopg.BaseConnection[Any]) -> None:
    """psycopg would end such a block in silence, and the worker would complete a job whose work is undone."""
    if conn.info.transaction_status != psycopg.pq.TransactionStatus.INTRANS:
        raise Error("the transaction cannot commit, because one of its statements or its connection has failed")
