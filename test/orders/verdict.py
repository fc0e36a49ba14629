"""Compares what the shop has recorded with what the senders did and were told."""
import json
import re
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from plans import STEPS, Order

ANSWERS = {"early": {"signalled"}, "first": {"signalled"}, "between": {"kept"}, "racing": {"kept", "signalled"},
           "second": {"signalled"}, "late": {"kept", "finished", "absent"}}
PROMISES = ONCE, TOLD, KEYS, FINAL, REPEATS = (
    "each order is charged once, and then shipped or refunded once",
    "approvals and reminders take effect as their senders were told",
    "each charge has its own key, in all attempts",
    "no order is shipped once its refund has begun",
    "only failures, kills and the crash repeat a step")


class Call(NamedTuple):
    order: int
    step: str
    outcome: str
    key: str | None
    transaction: str
    is_exposed: bool    # to a later kill or crash


def calls_in(log: str, calm_from: int) -> list[Call]:
    return [Call(*json.loads(found[1]), found.start() < calm_from) for found in re.finditer(r"LOG:  shop: (.*)", log)]


def broken_promises(order: Order, events: list[str], calls: list[Call], commits_each_step: bool) -> Iterator[str]:
    if not re.fullmatch("charge (remind )*(ship|refund)", " ".join(events)):
        yield ONCE

    first, *duplicates = order.answers or [None]
    is_approved = order.moment not in ("late", "never")
    was_sold_out = any(call.outcome == "out of stock" for call in calls)
    if (first not in ANSWERS.get(order.moment, {None}) or "signalled" in duplicates
            or events.count("remind") != (order.timeouts > 0)
            or "ship" in events and not is_approved
            or "refund" in events and is_approved and not was_sold_out):
        yield TOLD

    # A SQL handler's error rolls back all steps of its call.
    undone = {call.transaction for call in calls if call.outcome == "error"}
    steps = [call.step for call in calls if commits_each_step or call.transaction not in undone and not call.is_exposed]
    if "refund" in steps and "ship" in steps[steps.index("refund"):]:
        yield FINAL

    for step in STEPS:
        earlier = [call for call in calls if call.step == step][:-1]
        if any(call.transaction not in undone and not call.is_exposed for call in earlier):
            yield REPEATS
            break


def judge(orders: list[Order], events: dict[int, list[str]], calls: list[Call],
          commits_each_step: bool) -> dict[str, list[str]]:
    """The orders that break each promise."""
    calls_of, owners = defaultdict(list), defaultdict(set)
    for call in calls:
        calls_of[call.order].append(call)
        owners[call.key].add(call.order)
    findings = {promise: [] for promise in PROMISES}
    for order in orders:
        own, written = calls_of[order.id], events.get(order.id, [])
        broken = list(broken_promises(order, written, own, commits_each_step))
        keys = {call.key for call in own if call.step == "charge"}
        if len(keys) != 1 or None in keys or owners[keys.pop()] != {order.id}:
            broken.append(KEYS)
        for promise in broken:
            history = ", ".join(f"{call.step} {call.outcome}" for call in own)
            findings[promise].append(
                f"order {order.id}, approval {order.moment}, told {order.answers}, events {written}, calls: {history}")
    return findings
