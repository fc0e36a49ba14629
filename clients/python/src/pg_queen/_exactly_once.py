"""Handlers whose writes commit together with their completion."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import cache, partial, wraps
from typing import Any

from . import _django
from ._blocks import Blocks
from ._deliveries import Job
from ._drivers import Connection, is_django
from ._encoding import to_json
from ._threads import is_async_function, run_now
from ._using import Transaction, Using
from ._verdicts import Fail
from .errors import EncodeError, Lost, TransactionWarning, warn


def in_transaction(function: Callable[..., Any], using: Using) -> Callable[[Any], object]:
    """Makes a handler of a function that also takes a connection or session."""
    if isinstance(using, str | bool) or getattr(using, "__module__", None) == "django.db.transaction":
        raise TypeError(
            f"transaction must be a sessionmaker, an Engine, a pool, a function or django.db.connection, not {using!r}"
        )
    alias = using.alias if is_django(using) and not _django.is_proxy(using) else None

    async def handle_async(given: Any) -> Any:
        return await settle_with(partial(function, given), given, using, True)

    def handle(given: Any) -> Any:
        of_thread = _django.connection_named(alias) if alias else using
        return run_now(settle_with(partial(function, given), given, of_thread, False))

    return wraps(function)(handle_async if is_async_function(function) else handle)


def in_django_transaction(function: Callable[[Any], Any]) -> Callable[[Any], object]:
    """For a function with @exactly_once, which takes no connection."""
    from django.db import connection

    return in_transaction(wraps(function)(lambda given, conn: confined(partial(function, given), conn)), connection)


def confined(function: Callable[[], Any], own: Any) -> Any:
    """Calls a function with @exactly_once, whose promise holds only for writes on Django's connection own."""
    if _django.has_one_alias():
        return function()
    refusals: list[Fail] = []

    @cache
    def notice(other: Any) -> None:
        text = f"@exactly_once commits on the alias {own.alias!r}, so a write to {other.alias!r} could repeat"
        if not _django.is_same_database(other, own):
            advice = "remove the decorator, and make the writes safe to repeat"
            refusals.append(Fail(f"{text}. That is another database, so the write is refused: {advice}"))
            raise refusals[0]
        warn(f"{text}. They are the same database, so use one alias for both", TransactionWarning)

    try:
        with _django.watch_writes(own.alias, notice):
            return function()
    finally:
        if refusals:  # even if the function has caught it
            raise refusals[0]


async def settle_with(work: Callable[[Connection], Any], given: Any, using: Using, is_async: bool) -> Any:
    """given is a job, a message, or a batch of messages."""
    deliveries = list(given) if isinstance(given, list) else [given]
    steps = given._steps if isinstance(given, Job) else None
    is_test = deliveries[0]._is_in_test  # the helper completes the delivery, which other connections may not see
    if steps:
        steps.is_one_transaction = True
    transaction = Transaction(using, deliveries[0])
    async with Blocks() as stack:
        await transaction.open(stack, is_async, is_test)
        if transaction.has_joined and not is_test:
            raise Fail("the handler's connection is in a transaction already: pass a pool, Engine or sessionmaker")
        result = await transaction.call(work, is_async)
        if result is not None and inspect.isawaitable(result):
            raise TypeError("a handler with a transaction must be an async def itself, if it returns an awaitable")
        if isinstance(error := (steps and steps.refusal) or result, BaseException):
            raise error
        for delivery in deliveries:
            if delivery._cancelled.is_set():  # it may have returned early
                raise Lost(f"the handler of queue {delivery.queue!r} was told to stop")
        if is_test:
            return result
        if not steps:
            for last in {it.partition: it for it in deliveries}.values():
                if not last._is_settled:
                    await last._settle(transaction.conn, last._acknowledgement(), is_async)
                    last._commits.unconfirmed = None  # a commit that fails raises below
        elif not given._is_settled:
            stored = None if result is None else _storable(result, steps.is_needed)
            await given._settle(transaction.conn, given._completion(stored, transaction.may_commit), is_async)
    return result


def _storable(result: object, is_needed: bool) -> object:
    """As with any handler, a result that is not JSON is left out, and the worker logs that."""
    try:
        to_json(result)
    except EncodeError as error:
        if is_needed:
            raise Fail(f"other jobs need its result: {error}") from error
        return None
    return result
