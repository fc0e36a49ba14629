"""The calls of docs/reference/results.md."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Sequence
from typing import Any, TypedDict

from .._calls import Call
from .._worker.protocol import encode, text_array
from ._calls import TRANSIENT

DEFAULT_QUEUE = "celery.results"
HEADER = "queen_results"
LARGEST_VALUE = 64 << 20
# In place of a version: only a failure or cancellation is wanted.
ONLY_FAILED = -1
WAIT = "CALL queen.wait_results($1, $2, $3, $4, NULL, NULL)"

# Its "value" and "send" are JSON as text.
Write = dict[str, Any]
_RAW = "value", "send"


class Stored(TypedDict, total=False):
    id: str
    state: str
    version: int
    value: str
    error: str


def to_json(writes: Iterable[Write]) -> str:
    def element(write: Write) -> str:
        raw = "".join(f',"{name}":{write[name]}' for name in _RAW if name in write)
        return f"{encode({name: value for name, value in write.items() if name not in _RAW})[:-1]}{raw}}}"

    return f"[{','.join(map(element, writes))}]"


def write(writes: Sequence[Write], transient: bool = False) -> Call[Any]:
    flush = f", {TRANSIENT}" if transient else ""
    return Call(f"SELECT queen.write_results(%s::text::json)::text{flush}", [to_json(writes)])


def wait_parameters(queue: str, awaited: Collection[tuple[str, int]], seconds: float) -> list[str | None]:
    versions = "{" + ",".join(str(version) for _, version in awaited) + "}"
    return [queue, text_array(name for name, _ in awaited), versions, f"{seconds:.3f} s"]


def parse(reply: str) -> list[Stored]:
    return json.loads(reply)
