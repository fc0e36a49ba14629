"""Sends a message: with queen's options, to its queues, and with the caller's transaction or the task's end."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime, timezone
from functools import partial
from typing import Any

from psycopg.errors import UndefinedObject

from .._django import is_in_test_case
from .._encoding import interval, to_name
from .._tracing import with_trace
from ..errors import Error, NotAllowed, storable
from . import _atomic, _calls, _ending, _forks, _format, _migration, _node, _tasks
from ._database import ConnectionLost, Database
from ._format import Parts
from ._ignored import JOB_OPTIONS, Harmful, refuse_harmful
from ._later import Atomics
from ._routing import is_reply_address, router_for
from ._settings import Settings
from ._transactions import UNCHOSEN, chosen_connection, may_join, send_in, test_connection, transaction_for


class Unroutable(Error):
    """No queue is bound to the exchange and routing key of a task. It was not sent."""


def review(database: Database, findings: Iterable[tuple[str, str]]) -> None:
    """It is too late to refuse what a task sends as it ends, or what is only being moved."""
    if found := list(findings):
        if not (_ending.current(database.fingerprint) or _migration.is_migrating()):
            refuse_harmful(found)
        database.warn_ignored(found)


def _send(
    database: Database,
    settings: Settings,
    job: str,
    queues: list[str],
    log: str | None,
    transactional: bool,
    parts: Parts,
) -> None:
    is_task = parts.is_task or parts.is_old_task
    chosen = chosen_connection.get() if transactional else UNCHOSEN
    conn = transaction_for(database, settings) if transactional else test_connection.get()
    ending, cause = _ending.current(database.fingerprint) or (None, None)
    if ending and (cause == "retry" or (conn is None and chosen is UNCHOSEN)):
        fields = json.loads(job)
        (ending.retries if cause == "retry" else ending.sends).extend({**fields, "queue": it} for it in queues)
    elif ending and isinstance(conn, Atomics):
        conn.follow(partial(ending.sends.extend, [{**json.loads(job), "queue": it} for it in queues]))
    elif queues:
        is_chosen = parts.is_task and conn is not None and conn is chosen
        sent = _atomic.Sent(parts.headers["task"], parts.headers["id"], database) if is_chosen else None
        send_in(conn, database, _calls.enqueue(queues, job), sent)
        if parts.is_task and conn is not None and chosen is UNCHOSEN and test_connection.get() is None:
            first = conn.conns[0] if isinstance(conn, Atomics) else conn
            if _atomic.runs_hooks(first) and (first is not conn or not is_in_test_case(conn)):
                _atomic.note_uncommitted(first, parts.headers["task"], parts.headers["id"])
    if log:
        with _outlasting_outage(database, log, "Default", job):
            database.declare_log(log)
            send_in(conn, database, _calls.push(log, "Default", job, transient=conn is None and not is_task))


@contextmanager
def _outlasting_outage(database: Database, log: str, partition: str, job: str) -> Iterator[None]:
    """If a task's end cannot push a message, the worker's main process does so when the database is back."""
    try:
        yield
    except ConnectionLost:
        if not (found := _ending.current(database.fingerprint)):
            raise
        found[0].pushes.append((log, partition, job))


def _priority(number: object, lowest_first: bool) -> str:
    if number in ("high", "low"):
        return str(number)
    if isinstance(number, str) and number.isdecimal():
        number = int(number)
    if not isinstance(number, int | float) or 4 <= number <= 6:
        return "medium"
    return "high" if (number < 4) == lowest_first else "low"


def _options(parts: Parts, lowest_first: bool) -> dict[str, Any]:
    properties = parts.properties
    options: dict[str, Any] = {"priority": _priority(properties.get("priority"), lowest_first)}
    for name in JOB_OPTIONS:
        if (value := properties.pop(name, None)) is not None:
            options[name] = to_name(value)
    if (window := properties.pop("dedup_window", None)) is not None:
        options["dedup_window"] = interval(window)  # the key outlasts the job, so a retry must not carry it
    elif "dedup_key" in options:
        # A delivery does not show the key, which a retry keeps.
        properties["queen_dedup_key"] = options["dedup_key"]
    if options.get("on_duplicate", "drop") not in ("drop", "replace", "error"):
        raise ValueError('on_duplicate must be "drop", "replace" or "error"')
    if parts.is_task:
        # Celery's "expires" is no time to live: the task must reach a worker, which reports it as revoked.
        if eta := parts.headers.get("eta"):
            moment = datetime.fromisoformat(str(eta).replace("Z", "+00:00"))
            options["deliver_at"] = (moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)).isoformat()
    elif properties.get("expiration") and not parts.is_old_task:
        options["ttl"] = max(int(properties["expiration"]) / 1000, 1)
    return options


def publish(database: Database, settings: Settings, parts: Parts) -> bool:
    """Returns false if no queue is bound for a message that is not a task."""
    is_task = parts.is_task or parts.is_old_task
    is_transient = parts.properties.get("delivery_mode") == 1
    is_event = is_transient and not is_task and "hostname" in parts.headers
    is_notice = is_event or parts.exchange.endswith(".pidbox")
    # A retry is followed by an exception, which rolls the task's own transaction back. The retry must outlive that.
    transactional = not is_notice and not (parts.is_task and _tasks.continue_current_task(parts, database.fingerprint))
    if is_task:
        parts.headers = dict(with_trace(parts.headers) or {})
        _forks.keep_from_children(parts.properties.get("reply_to"))

    exchange, routing_key = parts.exchange, parts.routing_key
    router = router_for(database)
    if not is_task and is_reply_address(routing_key) and router.type_of(exchange) in ("direct", None):
        log, job = _calls.reply_log(exchange), _format.encode(parts, {}, settings.codec)
        with _outlasting_outage(database, log, routing_key, job):
            _notify(database, log, routing_key, job, is_transient)
        return True
    if exchange.endswith(".pidbox") and not parts.headers.get("compression"):
        _record_revocation(database, parts)
    queues, to_log = router.route(exchange, routing_key, is_task, is_transient) if exchange else ([routing_key], False)
    if not queues and not to_log:
        if is_task:
            raise Unroutable(f"no queue is bound to {exchange!r} for the key {routing_key!r}: add one to task_queues")
        return False
    options, log = _options(parts, settings.lowest_first), _calls.EXCHANGE_PREFIX + exchange
    if to_log:
        parts.jobs_in = queues
    if not queues:
        hint = "temporary queues have no keys. Send the task to a queue by its name"
        review(database, [Harmful(f"{it} for exchange {exchange!r}", hint) for it in JOB_OPTIONS if it in options])
    elif _tasks.duplicates_current_task(parts, options) and not _ending.current(database.fingerprint):
        # A task's own next run goes with its outcome. In a transaction, it takes the key over as a scheduled job.
        if (ending := _ending.running(database.fingerprint)) and not (to_log or may_join(settings)):
            fields = json.loads(_format.encode(parts, options, settings.codec))
            ending.sends.extend({**fields, "queue": it} for it in queues)
            return True
        options["deliver_at"] = datetime.now(timezone.utc).isoformat()
    job = _format.encode(parts, options, settings.codec)
    if queues or not is_notice:
        _send(database, settings, job, queues, log if to_log and not is_notice else None, transactional, parts)
    if to_log and is_notice:
        _notify(database, log, "Default", job, True)
    return True


def _record_revocation(database: Database, parts: Parts) -> None:
    """A scheduled task may outlast all the workers that hear of its revocation."""
    command = json.loads(parts.body) if parts.content_type == "application/json" else None
    if not isinstance(command, dict) or command.get("method") != "revoke":
        return
    ids = (command.get("arguments") or {}).get("task_id")
    if not ids or command.get("destination") or command.get("pattern"):
        return
    database.declare_log(_calls.REVOKED)
    try:
        database.execute(_calls.revoke(storable(str(it)) for it in (ids if isinstance(ids, list) else [ids])))
    except (NotAllowed, UndefinedObject) as error:
        database.warn_once("Only the workers that are running now learn of revoked tasks", error)


def _notify(database: Database, log: str, partition: str, job: str, transient: bool) -> None:
    """Sends a command, event or reply. These are part of no transaction."""
    if log in database.refused:
        return
    database.declare_log(log)
    try:
        database.execute(_calls.push(log, partition, job, transient))
    except NotAllowed as error:
        if not _node.in_worker():
            raise
        database.refused.add(log)
        database.warn_once("This worker sends no events, rpc:// results or answers to commands", error)
