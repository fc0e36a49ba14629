"""Handlers whose writes commit together with their completion."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial, wraps
from typing import Any

from . import _django
from ._deliveries import Job
from ._drivers import Connection, is_django
from ._encoding import to_json
from ._threads import is_async_function, run_now
from ._using import Transaction, Using, called
from ._verdicts import Fail
from .errors import EncodeError, Lost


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

    return in_transaction(wraps(function)(lambda given, _: function(given)), connection)


async def settle_with(work: Callable[[Connection], Any], given: Any, using: Using, is_async: bool) -> Any:
    """given is a job, a message, or a batch of messages."""
    deliveries = list(given) if isinstance(given, list) else [given]
    steps = given._steps if isinstance(given, Job) else None
    is_test = bool(steps and steps.test)  # the helper completes the job, which other connections may not see
    if steps:
        steps.is_one_transaction = True
    transaction = Transaction(using, deliveries[0])
    async with transaction.open(is_async, is_test):
        if transaction.has_joined and not is_test:
            raise Fail("the handler's connection is in a transaction already: pass a pool, Engine or sessionmaker")
        result = await transaction.call(work, is_async)
        if inspect.isawaitable(result):
            raise TypeError("a handler with a transaction must be an async def itself, if it returns an awaitable")
        if isinstance(error := (steps and steps.refusal) or result, BaseException):
            raise error
        if any(it.cancelled.is_set() for it in deliveries):  # it may have returned early
            raise Lost(f"the handler of queue {deliveries[0].queue!r} was told to stop")
        if not steps:
            for last in {it.partition: it for it in deliveries}.values():
                if not last._is_settled:
                    await called(partial(last.ack_async if is_async else last.ack, transaction.conn), is_async)
        elif not (is_test or given._is_settled):
            complete = given.complete_async if is_async else given.complete
            await called(partial(complete, transaction.conn, _storable(result, steps.is_needed)), is_async)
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
