"""Takes a send straight to its node. The proxy gets whatever needs more, such as a split, a wait or a new queue."""

from __future__ import annotations

import random
from dataclasses import replace
from functools import lru_cache
from typing import Any

import psycopg

from .._calls import Call
from ..errors import CannotConnect
from .bucket_map import BUCKETS, BucketMap, Owner

# The proxy waits so long for a hand-over.
_LONGEST_MOVE = 30.0


@lru_cache(4096)
def bucket(queue: str | None, partition: str | None, encoding: str) -> int | None:
    """As queen.bucket. None leaves it to the server: for a missing name, or one that the server converts."""
    from xxhash import xxh3_128_intdigest

    name = queue if partition == "Default" else partition
    if name is None or not (name.isascii() or encoding in ("UTF8", "SQL_ASCII")):
        return None
    return int(xxh3_128_intdigest(name.encode()) >> 112) % BUCKETS


def owner_for(known: BucketMap, call: Call[Any]) -> Owner | None:
    """Returns the node that takes all of a send, if the map shows one."""
    if not call.route[1]:
        return random.choice([owner for owner in known.owners if owner.node.is_up] or [None])
    owners = {known.owner_of.get(bucket(call.params[0], name, known.proxy.encoding)) for name in call.route[1]}
    return owners.pop() if len(owners) == 1 else None


async def send(known: BucketMap, call: Call[Any], is_async: bool) -> Any:
    is_send = call.route[0] in ("work", "log")
    while is_send and (owner := owner_for(known, call)):
        try:
            return await owner.node.send(call.on_node(owner.node.number, owner.epoch), is_async)
        except CannotConnect:
            if call.route[1] or owner.node.is_up:  # otherwise another node will do
                raise
        except psycopg.Error as error:
            if error.sqlstate not in ("QN005", "QN006"):
                raise
            if error.sqlstate == "QN005":
                await known.refresh(0, is_async)
            break
    return await known.proxy.send(replace(call, sleep=_LONGEST_MOVE) if is_send else call, is_async)
