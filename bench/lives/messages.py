"""What is sent: JSON texts, which are the same in each run."""
import json
import os
import random
from collections.abc import Iterable
from typing import Any

draw = random.Random(1)


def _compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def orders_of(customer_ids: Iterable[str]) -> list[str]:
    """About 200 bytes. 64 are random digits, so that compression gains no more than in an application."""
    return [_compact({"order": draw.randrange(10**11, 10**12), "customer": int(customer), "state": "paid",
                      "amount": draw.randrange(1000, 9999), "note": "as an application would send it, with some text",
                      "token": draw.randbytes(32).hex()}) for customer in customer_ids]


def orders(count: int) -> list[str]:
    return orders_of(customers(count, 100_000))


def customers(count: int, among: int) -> list[str]:
    return [str(draw.randrange(among)) for _ in range(count)]


def _examples() -> list[dict[str, Any]]:
    with open(os.environ["WEBHOOKS"], encoding="utf-8") as file:
        return [example for kind in json.load(file) for example in kind["examples"]]


def _pick(count: int, values: Iterable[object], sizes: range) -> list[str]:
    return draw.choices([text for text in map(_compact, values) if len(text) in sizes], k=count)


def webhooks(count: int) -> list[str]:
    """GitHub's example webhooks, 8 kB on average."""
    return _pick(count, _examples(), range(1000, 20_000))


def records(count: int) -> list[str]:
    """Parts of them, of about 1.5 kB: just too small for PostgreSQL to compress."""
    return _pick(count, (part for example in _examples() for part in example.values()), range(1100, 1850))
