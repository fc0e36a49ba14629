"""What a worker declares when it starts: its queues, its consumer groups and the app's cron rules."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence

import psycopg

from .._app import Handler
from .._calls import Call, unschedule_cron
from .._cluster.links import Proxy
from ..errors import CannotConnect, Error, NotAllowed
from . import calls
from .database import Database
from .handling import log


def announce(handlers: Sequence[Handler], concurrency: int) -> None:
    queues = list(dict.fromkeys(handler.queue for handler in handlers))
    names = ", ".join(map(repr, queues[:10])) + (f" and {len(queues) - 10} more" if len(queues) > 10 else "")
    log.info("worker started with concurrency %d on %s", concurrency, names)


def declare_queues(database: Database | Proxy, handlers: Sequence[Handler]) -> None:
    for handler in handlers:
        try:
            database.run(handler.declaration())
        except (NotAllowed, psycopg.errors.UndefinedObject) as error:
            report = log.warning if handler.options else log.info
            report("could not declare the options of queue %r: %s", handler.queue, error)
        except psycopg.DataError as error:
            raise Error(f"the options of queue {handler.queue!r} are invalid: {error}") from error
        try:
            if handler.group is not None:
                database.run(calls.subscribe(handler))
        except (NotAllowed, psycopg.errors.UndefinedObject) as error:
            log.warning("could not subscribe to queue %r: %s", handler.queue, error)


def update_cron_rules(
    database: Database | Proxy,
    handlers: Sequence[Handler],
    declarations: Mapping[tuple[str, str], Call[str]],
    is_stopping: Callable[[], bool],
) -> bool:
    """Declares the app's rules, and deletes those on the handlers' work queues that it no longer has.

    Returns false if the node of a rule was away.
    """
    missed = []

    def change(queue: str, name: str, call: Call[str]) -> str | None:
        try:
            while (verdict := database.run(call)) == "too_late" and not is_stopping():
                time.sleep(0.1)
        except (CannotConnect, NotAllowed, psycopg.errors.UndefinedObject) as error:
            log.warning("could not update the cron rule %r of queue %r: %s", name, queue, error)
            if isinstance(error, CannotConnect):
                missed.append(name)
            return None
        except psycopg.DataError as error:
            raise Error(f"the cron rule {name!r} of queue {queue!r} is invalid: {error}") from error
        return verdict

    for (queue, name), declaration in declarations.items():
        change(queue, name, declaration)
    for queue in (handler.queue for handler in handlers if handler.group is None):
        try:
            names = database.run(calls.own_cron_rules(queue))
        except (NotAllowed, psycopg.errors.UndefinedObject, psycopg.errors.WrongObjectType):
            continue  # no rule can be there, or be deleted by this role
        except psycopg.errors.QueryCanceled as error:  # millions of scheduled jobs, and a statement_timeout
            log.warning("could not look for outdated cron rules of queue %r: %s", queue, error)
            continue
        for name in names:
            if (queue, name) not in declarations and change(queue, name, unschedule_cron(queue, name)) == "cancelled":
                log.info("deleted the cron rule %r of queue %r, which the app no longer has", name, queue)
    return not missed
