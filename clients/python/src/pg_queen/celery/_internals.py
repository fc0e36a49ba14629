"""Checks, before a worker takes a task, the private parts of Celery that _watch, _pool and _ending rely on."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType
from typing import Any

import celery
from kombu.utils.imports import symbol_by_name

NEWEST_TESTED = 5, 7

# Attributes by class. A method that is replaced by one with fixed parameters lists them, and must have as many.
# "..." allows optional ones.
_OF_ALL_POOLS = {
    "celery.worker.request:Request": """execute_using_pool:pool on_accepted:pid,time_accepted on_success on_failure
        on_timeout:soft,timeout reject:requeue terminate cancel time_limits worker_pid _already_cancelled _payload""",
    "celery.concurrency.base:BasePool": "on_apply on_stop: flush: limit uses_semaphore",
}
_BY_POOL = {
    "celery.concurrency.prefork": {
        "celery.concurrency.prefork:TaskPool": "_pool",
        "celery.concurrency.asynpool:AsynPool": """_cache _result_handler maintain_pool on_partial_read:job,proc
            process_flush_queues:proc""",
        "celery.concurrency.asynpool:ResultHandler": """_recv_message:add_reader,fd,callback,... fileno_to_outq
            _make_methods register_with_event_loop""",
        "billiard.pool:ApplyResult": "_accept_callback _accepted _write_to",
    },
    "celery.concurrency.thread": {"celery.concurrency.thread:TaskPool": "executor"},
    "celery.concurrency.gevent": {"celery.concurrency.gevent:TaskPool": "_pool grow spawn_n"},
    "celery.concurrency.eventlet": {"celery.concurrency.eventlet:TaskPool": "_pool grow spawn_n"},
}
_ADVICE = f'upgrade pg-queen, or install "celery>=5.2,<{NEWEST_TESTED[0]}.{NEWEST_TESTED[1] + 1}"'


def refuse_unknown(pool_class: type) -> None:
    """Exits, because Celery would only log an exception from a signal's receiver, and go on."""
    wanted = dict(_OF_ALL_POOLS)
    if _release() >= (5, 7):
        wanted["celery.worker.request:Request"] += " _context _retry_worker_lost _success_was_stored:"
    for base in pool_class.__mro__:
        wanted |= _BY_POOL.get(base.__module__, {})
    changed = [
        f"{path}.{member.partition(':')[0]}"
        for path, members in wanted.items()
        for member in members.split()
        if not _has(_class_at(path), *member.split(":"))
    ]
    if not _has_known_tracer():
        changed.append("celery.app.trace:build_tracer")
    if changed:
        raise SystemExit(f"pg-queen cannot run tasks on Celery {celery.__version__}, which has changed "
                         f"{', '.join(changed)}: {_ADVICE}")


def untested() -> Iterator[tuple[str, str]]:
    if _release() > NEWEST_TESTED:
        yield f"pg-queen has not been tested with Celery {celery.__version__}", _ADVICE


def _release() -> tuple[int, ...]:
    return tuple(map(int, celery.__version__.split(".")[:2]))


def _class_at(path: str) -> type:
    with suppress(AttributeError, ImportError):
        return symbol_by_name(path)
    return object


def _has(owner: Any, name: str, parameters: str | None = None) -> bool:
    if not hasattr(owner, name):
        return parameters is None and any(name in code.co_names for code in _constructors(owner))
    if parameters is None:
        return True
    signature = inspect.signature(getattr(owner, name))
    known = ["self", *filter(str.isidentifier, parameters.split(","))]
    with suppress(TypeError):
        signature.bind(*known)
        named = [it for it in signature.parameters.values() if it.kind not in (it.VAR_POSITIONAL, it.VAR_KEYWORD)]
        return parameters.endswith("...") or len(named) <= len(known)
    return False


def _constructors(owner: type) -> Iterator[CodeType]:
    for base in owner.__mro__:
        for name in ("__init__", "on_start"):
            if code := getattr(inspect.unwrap(vars(base).get(name, object)), "__code__", None):
                yield code


def _has_known_tracer() -> bool:
    """Reads the module's own code, since error trackers replace its functions."""
    spec = symbol_by_name("celery.app.trace:__spec__")
    if not hasattr(spec.loader, "get_code"):
        return True  # a program that was compiled to machine code has none
    functions = list(_nested(spec.loader.get_code(spec.name)))
    has_state = any(code.co_name == "trace_task" and "state" in code.co_varnames for code in functions)
    return has_state and any(code.co_name == "on_error" for code in functions)


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _nested(constant)
