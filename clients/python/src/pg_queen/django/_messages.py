"""How calls and return values are stored: as readable JSON where jsonb gives them back exactly, else as JSON text."""

import math
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any, NamedTuple

from django.tasks.base import TASK_MAX_PRIORITY, TASK_MIN_PRIORITY
from django.utils.json import normalize_json

from pg_queen._json import encoder, from_json

_UNSTORABLE = re.compile("[\0\ud800-\udfff]")
_VALUE, _TEXT = "queen_return_value", "queen_return_value_json"
_PLAIN = frozenset({str, int, float, bool, type(None)})
_dumps = encoder()


class Call(NamedTuple):
    path: str
    args: list[Any]
    kwargs: dict[str, Any]
    priority: int | None = None
    run_after: datetime | None = None


def normalized(value: Any, is_result: bool = False) -> Any:
    """Like Django's function, which refuses all Decimals. This keeps one that will arrive as a Decimal.

    It is too late to refuse a result, so that may have any Decimal, and its keys become strings, as in JSON.
    """
    if isinstance(value, (list, tuple)):
        return [it if type(it) in _PLAIN else normalized(it, is_result) for it in value]
    if isinstance(value, (dict, Mapping)):
        return {
            key if type(key) is str else _key(key, is_result): it if type(it) in _PLAIN else normalized(it, is_result)
            for key, it in value.items()
        }
    if isinstance(value, Decimal) and (is_result or isinstance(from_json(_dumps(value)), Decimal)):
        return value
    return normalize_json(value)


def _key(given: object, is_result: bool) -> object:
    if not (isinstance(key := normalize_json(given), str) or is_result):
        raise TypeError(f"Unsupported type of dictionary key: {type(key)}. JSON has only strings as keys.")
    return key


def encode_call(call: Call) -> dict[str, Any] | bytes:
    arguments = normalized([call.args, call.kwargs])
    message = {"task": call.path, "args": arguments[0], "kwargs": arguments[1]}
    if call.priority:
        message["priority"] = int(call.priority)
    if call.run_after is not None:
        message["run_after"] = call.run_after.isoformat()
    orders = _key_orders(arguments)
    if orders is None:
        return _dumps(message).encode()
    return message | {"key_order": orders} if orders else message


def arguments_of(message: Any) -> tuple[list[Any], dict[str, Any]]:
    """For what encode_call has returned."""
    fields = from_json(message.decode()) if isinstance(message, bytes) else message
    return fields["args"], fields["kwargs"]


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
    text = _dumps(normalized(value, is_result=True))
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


def _key_orders(value: Any) -> list[list[str]] | None:
    """Returns the keys of the dictionaries that jsonb would reorder, or None if it would lose more than that."""
    orders: dict[frozenset[str], list[str]] = {}
    if not _all_fit([value], orders):
        return None
    return [keys for keys in orders.values() if keys != sorted(keys, key=lambda key: (len(key.encode()), key))]


def _all_fit(items: Iterable[Any], orders: dict[frozenset[str], list[str]]) -> bool:
    for item in items:
        if isinstance(item, str):
            fits = not _UNSTORABLE.search(item)
        elif isinstance(item, float):
            # jsonb has no NaN and no negative zero, and it turns 1e+16 into an integer.
            fits = abs(item) < 1e16 and (item != 0 or math.copysign(1, item) > 0)
        elif isinstance(item, dict):
            is_in_order = orders.setdefault(frozenset(keys := list(item)), keys) == keys
            fits = is_in_order and _all_fit(["".join(keys), *item.values()], orders)
        else:
            fits = not isinstance(item, list) or _all_fit(item, orders)
        if not fits:
            return False
    return True


def _reorder(value: Any, orders: list[list[str]]) -> Any:
    by_keys = {frozenset(keys): keys for keys in orders}
    return _restore(value, by_keys) if by_keys else value


def _restore(item: Any, by_keys: dict[frozenset[str], list[str]]) -> Any:
    if isinstance(item, list):
        return [it if type(it) in _PLAIN else _restore(it, by_keys) for it in item]
    if isinstance(item, dict):
        keys = by_keys.get(frozenset(item), item)
        return {key: it if type(it := item[key]) in _PLAIN else _restore(it, by_keys) for key in keys}
    return item
