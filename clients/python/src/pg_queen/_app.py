"""An application's handlers, middleware and cron rules."""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from pathlib import Path
from typing import Any, Concatenate, Literal, ParamSpec, TypeAlias, TypeVar, cast
from weakref import WeakSet

import psycopg

from . import _calls
from ._codec import DEFAULT, Codec, CodecOption, check_option, default_codec
from ._defaults import check_defaults
from ._deliveries import Delivery, Job, Message
from ._encoding import Duration, seconds, timestamp, to_name
from ._exactly_once import in_django_transaction, in_transaction
from ._json import from_json
from ._threads import is_async_function
from ._using import Using
from .errors import warn

Conninfo: TypeAlias = str | Callable[[], psycopg.Connection[Any]]
Middleware: TypeAlias = Callable[[Sequence[Delivery[Any]]], AbstractContextManager[Any]]
Decode: TypeAlias = Callable[[Any], object]
Options: TypeAlias = Mapping[str, object]
Start: TypeAlias = Literal["earliest", "latest"] | datetime
Retries: TypeAlias = Literal["standard", "unlimited"]

P = ParamSpec("P")
F = TypeVar("F", bound=Callable[..., object])
OfJob = TypeVar("OfJob", bound="Callable[Concatenate[Job[Any], ...], object]")
OfJobs = TypeVar("OfJobs", bound=Callable[[list[Job[Any]]], object])
OfMessage = TypeVar("OfMessage", bound="Callable[Concatenate[Message[Any], ...], object]")
OfMessages = TypeVar("OfMessages", bound="Callable[Concatenate[list[Message[Any]], ...], object]")
M = TypeVar("M", bound=Middleware)

LARGEST_BATCH = 10000
_MOST_PARTITIONS = 1000


@dataclass(eq=False)
class Handler:
    function: Callable[[Any], object]
    queue: str
    group: str | None
    """None for a work queue."""
    batch_size: int | None
    """None if the function takes one delivery instead of a list."""
    options: Options
    decode: Decode | None
    timeout: float | None = None
    concurrency: int | None = None
    start: str = "earliest"
    max_partitions: int = 1
    middleware: Sequence[Middleware] = field(default_factory=list)
    own_codec: CodecOption = field(default=DEFAULT, repr=False)
    parse: Callable[[str], Any] = from_json

    @property
    def codec(self) -> Codec | None:
        return default_codec() if self.own_codec is DEFAULT else self.own_codec

    @cached_property
    def is_async(self) -> bool:
        return is_async_function(self.function)

    @cached_property
    def leases_per_task(self) -> int:
        return (self.batch_size or 1) if self.group is None else min(self.max_partitions, self.batch_size or 1)

    @cached_property
    def has_limits(self) -> bool:
        """Otherwise, any one job of its queue fits into any free slot."""
        return bool(self.group or self.batch_size or self.concurrency)


def _cron_method(build: Callable[P, _calls.Call[str]]) -> Callable[Concatenate[App, P], None]:
    """Makes App.cron, so that it has the arguments of declare_cron and their types without repeating them."""

    def cron(self: App, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Adds a cron rule, which each worker declares when it starts. The arguments are those of declare_cron."""
        # The message is encoded only when it is declared, since a ciphertext would differ from that of an equal rule.
        codec, kwargs["codec"] = check_option(cast(CodecOption, kwargs.get("codec", DEFAULT))), None
        rule = _calls.cron_rule(build(*args, **kwargs))
        queue, name = rule["queue"], rule["name"]
        if self._running_workers:
            warn(f"the worker that is already running will not declare the cron rule {name!r}: add rules first")
        if self._cron_rules.setdefault((queue, name), (rule, codec))[0] != rule:
            raise ValueError(f"queue {queue!r} already has another cron rule named {name!r}")

    return cron


def _group(name: str, retries: object) -> str:
    if retries not in ("standard", "unlimited"):
        raise ValueError(f"retries cannot be {retries!r}: to limit them, pass options={{'max_deliveries': ...}}")
    if name is None:  # it would make the handler that of a work queue
        raise TypeError("group must be a name, not None")
    return to_name(name)


def _calling_module() -> str:
    """Returns the name of the module that creates an App, whether that is imported or run."""
    frame = sys._getframe(1)
    while frame.f_back and frame.f_code.co_name == "__init__" and isinstance(frame.f_locals.get("self"), App):
        frame = frame.f_back
    name, spec, path = (frame.f_globals.get(it) for it in ("__name__", "__spec__", "__file__"))
    if name not in ("__main__", "__mp_main__"):
        return str(name)
    return str(spec.name) if spec else Path(path or name).stem


class App:
    """The handlers of an application. Creating one does not connect.

    conninfo is for its workers: a connection string or URL, which the PG* variables complete, or a function that opens
    a psycopg connection. codec is for its messages, results and cron rules, and for what its handlers send.
    application marks its cron rules, so that its workers delete no others; the default is the calling module's name.
    With parse_float=Decimal, all fractions in messages are Decimals, and not only those that a float would change.
    """

    def __init__(
        self,
        conninfo: Conninfo = "",
        *,
        application: str | None = None,
        codec: CodecOption = DEFAULT,
        defaults: str | None = None,
        parse_float: Decode | None = None,
    ) -> None:
        check_defaults(defaults)
        self.conninfo = conninfo
        self._codec = check_option(codec)
        self._parse = json.JSONDecoder(parse_float=parse_float).decode if parse_float else from_json
        self._rule_mark = {"declared_by": f"pg_queen:{to_name(application) or _calling_module()}"}
        self._handlers: list[Handler] = []
        self._middleware: list[Middleware] = []
        self._cron_rules: dict[tuple[str, str], tuple[dict[str, Any], CodecOption]] = {}
        self._running_workers: WeakSet[object] = WeakSet()

    def work(
        self,
        queue: str,
        *,
        options: Options | None = None,
        decode: Decode | None = None,
        timeout: Duration | None = None,
        concurrency: int | None = None,
        transaction: Using = None,
    ) -> Callable[[OfJob], OfJob]:
        """Makes a function the handler of a work queue. It gets a Job, and returns the job's result or None.

        A call that takes longer than timeout is a failed attempt. concurrency limits its calls at once in a worker.
        With transaction, such as a sessionmaker or a pool, it also gets a session or connection, whose writes commit
        together with the job's completion.
        """
        return self._decorator(queue, None, None, options, decode, timeout, concurrency, using=transaction)

    def work_batch(
        self,
        queue: str,
        *,
        batch_size: int = 100,
        options: Options | None = None,
        decode: Decode | None = None,
        timeout: Duration | None = None,
        concurrency: int | None = None,
    ) -> Callable[[OfJobs], OfJobs]:
        """Like work, for a function that gets a list of jobs. It may return a result or an exception for each."""
        return self._decorator(queue, None, batch_size, options, decode, timeout, concurrency)

    def consume(
        self,
        queue: str,
        *,
        group: str = "default",
        start: Start = "earliest",
        retries: Retries = "standard",
        options: Options | None = None,
        decode: Decode | None = None,
        timeout: Duration | None = None,
        concurrency: int | None = None,
        transaction: Using = None,
    ) -> Callable[[OfMessage], OfMessage]:
        """Makes a function a group's handler of a log. It gets each Message of a partition after the one before.

        A partition waits at a failing message until that succeeds or is skipped. retries changes nothing.
        """
        settings = (options, decode, timeout, concurrency, start)
        return self._decorator(queue, _group(group, retries), None, *settings, using=transaction)

    def consume_batch(
        self,
        queue: str,
        *,
        group: str = "default",
        batch_size: int = 100,
        max_partitions: int = 1,
        start: Start = "earliest",
        retries: Retries = "standard",
        options: Options | None = None,
        decode: Decode | None = None,
        timeout: Duration | None = None,
        concurrency: int | None = None,
        transaction: Using = None,
    ) -> Callable[[OfMessages], OfMessages]:
        """Like consume, for a function that gets a list of up to batch_size messages.

        They come from up to max_partitions partitions. Those of each partition are consecutive and in order.
        """
        if not isinstance(max_partitions, int) or not 1 <= max_partitions <= _MOST_PARTITIONS:
            raise ValueError(f"max_partitions must be an integer between 1 and {_MOST_PARTITIONS}")
        settings = (options, decode, timeout, concurrency, start, max_partitions)
        return self._decorator(queue, _group(group, retries), batch_size, *settings, using=transaction)

    def middleware(self, function: M) -> M:
        """Wraps every call of a handler in the context manager that the function returns for its deliveries."""
        self._middleware.append(function)
        return function

    cron = _cron_method(_calls.declare_cron)

    def _decorator(
        self,
        queue: str,
        group: str | None,
        batch_size: int | None,
        options: Options | None,
        decode: Decode | None,
        timeout: Duration | None,
        concurrency: int | None,
        start: Start = "earliest",
        max_partitions: int = 1,
        *,
        using: Using = None,
    ) -> Callable[[F], F]:
        if not isinstance(queue, str):
            raise TypeError('a handler needs the name of its queue, as in @app.work("mail")')
        if batch_size is not None and not 1 <= batch_size <= LARGEST_BATCH:
            raise ValueError(f"batch_size must be between 1 and {LARGEST_BATCH}")
        limit = None if timeout is None else seconds(timeout)
        if limit is not None and limit <= 0:
            raise ValueError("timeout must be positive, or None for no limit")
        if concurrency is not None and concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        queue, options = to_name(queue), options or {}
        since = str(timestamp(start)) if isinstance(start, datetime) else start

        def register(function: F) -> F:
            if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
                raise TypeError("a handler cannot be a generator: calling it would do nothing")
            for other in self._handlers:
                if other.queue == queue and (other.group == group or None in (other.group, group)):
                    raise ValueError(f"queue {queue!r} already has the handler {other.function!r}")
            if self._running_workers:
                warn(f"the worker that is already running will not serve queue {queue!r}: add handlers first")
            call = function if using is None else in_transaction(function, using)
            if using is None and getattr(function, "_queen_exactly_once", False):
                if group is None and batch_size:
                    raise TypeError("@exactly_once cannot complete a batch of jobs: use @app.work")
                call = in_django_transaction(function)
            with suppress(TypeError):
                vars(function)["_queen_is_handler"] = True
            settings = (options, decode, limit, concurrency, since, max_partitions, self._middleware, self._codec)
            handler = Handler(call, queue, group, batch_size, *settings, self._parse)
            self._handlers.append(handler)
            return function

        return register

    def _declared_rules(self, codec: CodecOption) -> list[dict[str, Any]]:
        """Marks only those on the app's own work queues, since its workers delete no others."""
        worked_on = {handler.queue for handler in self._handlers if handler.group is None}
        # The server tells releases apart by this list, so it must not depend on the order of imports.
        rules = [
            _calls.sealed_rule(rule, codec if own_codec is DEFAULT else own_codec)
            for _, (rule, own_codec) in sorted(self._cron_rules.items())
        ]
        return [
            rule | {"headers": rule.get("headers", {}) | self._rule_mark} if rule["queue"] in worked_on else rule
            for rule in rules
        ]

    def _handlers_of(self, queues: Iterable[str] | None) -> list[Handler]:
        if queues is None:
            return list(self._handlers)
        wanted = {to_name(queue) for queue in ([queues] if isinstance(queues, str) else queues)}
        if unknown := wanted - {handler.queue for handler in self._handlers}:
            raise ValueError(f"the app has no handler for {', '.join(map(repr, sorted(unknown)))}")
        return [handler for handler in self._handlers if handler.queue in wanted]
