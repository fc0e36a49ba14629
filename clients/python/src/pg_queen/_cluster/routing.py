"""Sends messages to the nodes that own them, and follows the buckets when they move."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any

import psycopg

from .._calls import Call
from ..errors import CannotConnect, OutcomeUnknown
from .bucket_map import BUCKETS, BucketMap, Owner

_LONGEST_MOVE = 30.0

# How long a call waits for a new map, before it tries the old one again.
MAP_PATIENCE = 3.0


@lru_cache(4096)
def bucket(queue: str | None, partition: str | None, encoding: str) -> int | None:
    """As queen.bucket. None leaves it to the server: for a missing name, or one that Python cannot encode."""
    from xxhash import xxh3_128_intdigest

    name = queue if partition == "Default" else partition
    if name is None:
        return None
    codec = "utf8" if name.isascii() or encoding == "SQL_ASCII" else encoding
    try:
        encoded = name.encode(codec.replace("WIN", "cp").replace("KOI8", "koi8_"))
    except (LookupError, UnicodeEncodeError):
        return None
    return int(xxh3_128_intdigest(encoded) >> 112) % BUCKETS


def buckets_of(known: BucketMap, call: Call[Any]) -> list[int] | None:
    found = [bucket(call.params[0], name, known.proxy.encoding) for name in call.route[1]]
    return None if None in found else [number for number in found if number is not None]


async def send(known: BucketMap, call: Call[Any], is_async: bool) -> Any:
    buckets = buckets_of(known, call) if call.route[0] in ("work", "log") else None
    if buckets is None:
        return await known.proxy.send(call, is_async)
    count = len(buckets) or 1
    ids: dict[int, object] = {}  # by their places in a batch that is split
    began = time.monotonic()
    unreachable: set[Owner] = set()
    while len(ids) < count:
        owner = None
        try:
            for owner, places in _plan(known, buckets, [n for n in range(count) if n not in ids]).items():
                if len(places) == count:
                    return await _send_to(known, owner, call, is_async)
                part = [[param[n] for n in places] if isinstance(param, list) else param for param in call.params]
                ids.update(zip(places, await _send_to(known, owner, replace(call, params=part), is_async), strict=True))
        except CannotConnect as error:
            if owner is None or owner in unreachable:
                if ids:
                    raise OutcomeUnknown(f"only {len(ids)} of {count} messages were pushed: {error}") from error
                raise
            unreachable.add(owner)
            if buckets and known.proxy.is_up:  # a standby may have taken over
                await known.refresh(MAP_PATIENCE, is_async)
        except psycopg.Error as error:
            waited = time.monotonic() - began
            if error.sqlstate != "QN005" or waited > _LONGEST_MOVE:
                raise
            if is_async:
                await asyncio.sleep(min(waited / 2, 0.25))
            else:
                time.sleep(min(waited / 2, 0.25))
            await known.refresh(MAP_PATIENCE if known.proxy.is_up else 0, is_async)
    return [ids[n] for n in range(count)]


def _plan(known: BucketMap, buckets: Sequence[int], places: list[int]) -> dict[Owner | None, list[int]]:
    """Returns the places by their node, or by None for the proxy. Raises if one of the nodes is known to be away."""
    plan: dict[Owner | None, list[int]] = {}
    if buckets:
        owner_of = known.owner_of  # one map for all, or the messages of a partition could overtake each other
        for place in places:
            plan.setdefault(owner_of.get(buckets[place]), []).append(place)
    else:
        healthy = [owner for owner in known.owners if owner.node.is_up]
        plan[random.choice(healthy) if healthy else None] = places
    for owner in plan:
        for node in [owner.node] if owner else known.nodes.values():
            node.check()
    return plan


async def _send_to(known: BucketMap, owner: Owner | None, call: Call[Any], is_async: bool) -> Any:
    try:
        if owner:
            return await owner.node.send(call.on_node(owner.node.number, owner.epoch), is_async)
    except psycopg.Error as error:
        if error.sqlstate != "QN006":
            raise
    return await known.proxy.send(call, is_async)
