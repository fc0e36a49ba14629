"""How calls and return values are stored: as readable JSON where jsonb gives them back exactly, else as JSON text."""

import dataclasses
import math
import re
from collections.abc import Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any

from django.tasks.base import TASK_MAX_PRIORITY, TASK_MIN_PRIORITY
from django.utils.json import normalize_json

from pg_queen._json import encoder, from_json

_UNSTORABLE = re.compile("[\0\ud800-\udfff]")
_VALUE, _TEXT = "queen_return_value", "queen_return_value_json"
_PLAIN = frozenset({str, int, float, bool, type(None)})
_dumps = encoder()


@dataclasses.dataclass(frozen=True)
class Call:
    path: str
    args: list[Any]
    kwargs: dict[str, Any]
    priority: int | None = None
    run_after: datetime | None = None


def normalized(value: Any, *, any_decimal: bool = False) -> Any:
    """Like Django's function, which refuses all Decimals. This keeps one that will arrive as a Decimal."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, Mapping):
        return {normalize_json(key): normalized(item, any_decimal=any_decimal) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [normalized(item, any_decimal=any_decimal) for item in value]
    if isinstance(value, Decimal) and (any_decimal or isinstance(from_json(_dumps(value)), Decimal)):
        return value
    return normalize_json(value)


def encode_call(call: Call) -> dict[str, Any] | bytes:
    arguments = normalized([call.args, call.kwargs])
    _require_string_keys(arguments)
    message = {"task": call.path, "args": arguments[0], "kwargs": arguments[1]}
    if call.priority:
        message["priority"] = int(call.priority)
    if call.run_after is not None:
        message["run_after"] = call.run_after.isoformat()
    orders = _key_orders(arguments)
    if orders is None:
        return _dumps(message).encode()
    return message | {"key_order": orders} if orders else message


def decode_call(message: Any) -> Call:
    """Raises ValueError if the message is not the call of a task."""
    try:
        fields = from_json(message.decode()) if isinstance(message, bytes) else message
        match {"args": [], "kwargs": {}, "priority": None, "run_after": None, "key_order": []} | fields:
            case {
                "task": str(path),
                "args": list(args),
                "kwargs": dict(kwargs),
                "priority": int() | None as priority,
                "run_after": run_after,
                "key_order": orders,
            } if TASK_MIN_PRIORITY <= (priority or 0) <= TASK_MAX_PRIORITY:
                args, kwargs = _reorder([args, kwargs], orders)
                return Call(path, args, kwargs, priority, datetime.fromisoformat(run_after) if run_after else None)
    except (TypeError, ValueError, RecursionError):
        pass
    raise ValueError('The message is not a task. It must look like {"task": "app.tasks.f", "args": [], "kwargs": {}}.')


def encode_result(value: Any) -> Any:
    if value is None:
        return None
    # As in JSON, keys become strings: it is too late to refuse them, since the task has done its work.
    text = _dumps(normalized(value, any_decimal=True))
    value = from_json(text)
    orders = _key_orders(value)
    if orders is None:
        return {_TEXT: text}
    if orders or (isinstance(value, dict) and (_VALUE in value or _TEXT in value)):
        return {_VALUE: value, "key_order": orders}
    return value


def decode_result(result: Any) -> Any:
    if isinstance(result, dict) and _TEXT in result:
        return from_json(result[_TEXT])
    if isinstance(result, dict) and _VALUE in result:
        return _reorder(result[_VALUE], result["key_order"])
    return result


def _require_string_keys(value: Any) -> None:
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise TypeError(f"Unsupported type of dictionary key: {type(key)}. JSON has only strings as keys.")
            _require_string_keys(item)
    elif isinstance(value, list):
        for item in value:
            _require_string_keys(item)


def _key_orders(value: Any) -> list[list[str]] | None:
    """Returns the keys of the dictionaries that jsonb would reorder, or None if it would lose more than that."""
    orders: dict[frozenset[str], list[str]] = {}

    def fits(item: Any) -> bool:
        if isinstance(item, str):
            return not _UNSTORABLE.search(item)
        if isinstance(item, float):
            # jsonb has no NaN and no negative zero, and it turns 1e+16 into an integer.
            return abs(item) < 1e16 and (item != 0 or math.copysign(1, item) > 0)
        if isinstance(item, list):
            return all(map(fits, item))
        if isinstance(item, dict):
            keys = list(item)
            return orders.setdefault(frozenset(keys), keys) == keys and fits(keys) and all(map(fits, item.values()))
        return True

    if not fits(value):
        return None
    return [keys for keys in orders.values() if keys != sorted(keys, key=lambda key: (len(key.encode()), key))]


def _reorder(value: Any, orders: list[list[str]]) -> Any:
    by_keys = {frozenset(keys): keys for keys in orders}

    def restore(item: Any) -> Any:
        if isinstance(item, list):
            return [restore(element) for element in item]
        if isinstance(item, dict):
            return {key: restore(item[key]) for key in by_keys.get(frozenset(item), item)}
        return item

    return restore(value) if by_keys else value
