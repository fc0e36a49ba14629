"""A handler's connection to a node. What is sent on it commits there, so it must be something that belongs there."""

from __future__ import annotations

from typing import Any, Literal, TypeVar

import psycopg

from .._calls import Call, declare_queue, first_value
from .._drivers import Router, execute, execute_async
from ..errors import WrongNode
from .bucket_map import MAP_PATIENCE, BucketMap
from .links import Node
from .routing import owner_for

T = TypeVar("T")

_IS_PROXY: Call[bool] = Call("SELECT EXISTS (SELECT FROM queen_cluster.bucket_map())", [], first_value)


class _OnNode(Router):
    _known: BucketMap
    _node: Node

    async def _route(self, call: Call[T], is_async: bool) -> T:
        kind, node = call.route[0], self._node
        if kind == "proxy":
            return await self._known.proxy.send(call, is_async)
        if kind == "work" or kind == "log":
            return await self._add(call, kind, is_async)
        if kind == "flow":
            for queue in set(call.route[1]) - node.queues:
                await self._known.proxy.send(declare_queue(queue), is_async)
                node.queues.add(queue)
        if kind == "outbox" and not node.is_known_as_proxy:
            if not await self._run(_IS_PROXY, is_async):
                raise WrongNode(f"{node.name} is no proxy, so nothing would forward its outbox")
            node.is_known_as_proxy = True
        return await self._run(call, is_async)

    async def _add(self, call: Call[T], kind: Literal["work", "log"], is_async: bool) -> T:
        """Does not wait for a move to end, because the move may be waiting for this transaction."""
        queue, remedied = str(call.params[0]), set()
        if queue in self._node.queues and self._is_at_home(call):
            return await self._add_unguarded(call, is_async)
        while True:
            try:
                result = await self._try(call.on_node(self._node.number, await self._epoch(call, is_async)), is_async)
                self._node.queues.add(queue)
                return result
            except psycopg.Error as error:
                if error.sqlstate == "QN006" and "QN006" not in remedied:
                    await self._known.proxy.send(declare_queue(queue, kind), is_async)
                elif error.sqlstate != "QN005":
                    raise
                elif kind == "work" and "QN005" not in remedied:
                    await self._known.refresh(MAP_PATIENCE, is_async)
                else:
                    raise _elsewhere(str(error.diag.message_primary)) from error
                remedied.add(error.sqlstate)

    def _is_at_home(self, call: Call[Any]) -> bool:
        """Never so for a job with a key, which the node refuses after the move of any of its buckets."""
        if call.route[0] == "work":
            return not call.route[1]
        owner = owner_for(self._known, call)
        return owner is not None and owner.node is self._node

    async def _add_unguarded(self, call: Call[T], is_async: bool) -> T:
        """A savepoint would cost two round trips. Only a hand-over or a dropped queue makes the node refuse this."""
        try:
            return await self._run(call.on_node(self._node.number), is_async)
        except psycopg.Error as error:
            if error.sqlstate not in ("QN005", "QN006"):
                raise
            self._node.queues.discard(str(call.params[0]))
            raise WrongNode(f"{error.diag.message_primary}, so this transaction has failed: repeat it") from error

    async def _epoch(self, call: Call[Any], is_async: bool) -> int | None:
        """A node checks the bucket of a partition, but for a job with a key, only that the caller's map is current."""
        if call.route[0] == "log" or not call.route[1]:
            return None
        owner = owner_for(self._known, call) or self._known.owner_of.get(
            await self._run(Call("SELECT queen_cluster.bucket(%s::text)", call.params[:1], first_value), is_async)
        )
        if owner is None or owner.node is not self._node:
            raise _elsewhere(
                f"jobs of queue {call.params[0]!r} with a key, dedup key or delay do not belong to {self._node.name}"
            )
        return owner.epoch

    async def _try(self, call: Call[T], is_async: bool) -> T:
        """In a savepoint, so that the transaction can go on after a refusal."""
        conn: Any = self
        if isinstance(conn, psycopg.Connection):
            with conn.transaction():
                return await self._run(call, is_async)
        if not is_async:
            return await self._run(call, is_async)  # raises the error for the wrong kind of connection
        async with conn.transaction():
            return await self._run(call, is_async)

    async def _run(self, call: Call[T], is_async: bool) -> T:
        return await execute_async(self, call, may_route=False) if is_async else execute(self, call, may_route=False)


def _elsewhere(reason: str) -> WrongNode:
    return WrongNode(f"{reason}, so this transaction cannot send the message: pass the Cluster, or use the outbox")


class NodeConnection(_OnNode, psycopg.Connection[Any]):
    pass


class AsyncNodeConnection(_OnNode, psycopg.AsyncConnection[Any]):
    pass
