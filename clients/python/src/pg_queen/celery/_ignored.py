"""Finds the settings, arguments and options that have no effect here, each with what to do instead.

One is refused if its neglect would run a task wrongly, or expose it. The others are only warned of, so that an
application can change just its broker's URL.
Their values are never shown: some are credentials.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from difflib import get_close_matches
from typing import Any, NamedTuple

from celery.app.defaults import DEFAULTS

from ._connections import DEFAULT_SIZE
from ._format import Parts

Findings = Iterator[tuple[str, str]]


class Harmful(NamedTuple):
    what: str
    hint: str


_HARMFUL = {
    *"global_keyprefix queue_name_prefix is_secure ssl sslmode".split(),
    *"x-message-ttl x-single-active-consumer".split(),
    *"delay DelaySeconds deliver_at run_at ttl MessageGroupId MessageDeduplicationId codec conn session using".split(),
}
# A misspelling of these is harmful, too.
_ESSENTIAL = set("codec countdown dedup_key dedup_window expires join_atomic on_duplicate priorities".split())


def refuse_harmful(findings: Iterable[tuple[str, str]]) -> None:
    for finding in findings:
        if isinstance(finding, Harmful):
            raise ValueError(f"queen cannot honour {finding.what}: {finding.hint}")


def _by_name(hints: Mapping[str, str]) -> dict[str, str]:
    return {name: hint for names, hint in hints.items() for name in names.split()}


_KEEPALIVES = "TCP keepalives find dead connections. Tune keepalives_idle and tcp_user_timeout in the broker's URL"
_LOGIN = "PostgreSQL decides how to log in. Give the password in the broker's URL, PGPASSWORD or ~/.pgpass"
_PRIORITIES = 'there are three priorities: 0 to 3, 4 to 6, and 7 and more, or "low", "medium" and "high"'

_TRANSPORT_OPTIONS = {
    *"codec defaults idle_timeout join_atomic max_connections priorities".split(),
    # kombu reads these itself.
    *"callback connect_retries_timeout errback interval_max interval_start interval_step max_retries".split(),
}
# What these ask for is always so.
_GRANTED: dict[str, list[Any]] = {
    **dict.fromkeys("ack_emulation confirm_publish fanout_patterns fanout_prefix socket_keepalive".split(), [True]),
    **dict.fromkeys("is_secure ssl x-single-active-consumer".split(), [False]),
    "queue_order_strategy": ["round_robin"],
    "x-max-priority": [9, 10],
    "x-queue-mode": ["default", "lazy"],
    "x-queue-type": ["classic", "quorum"],
}
_TRANSPORT_HINTS = _by_name(
    {
        "global_keyprefix queue_name_prefix": "remove it. To keep applications apart, give each a database of its"
        " own, or a role with a tenant of its own: ALTER ROLE … SET queen.tenant = '<a new UUID>'",
        "visibility_timeout": "workers extend their leases for as long as a task runs. Remove it",
        "priority_steps sep": _PRIORITIES,
        "queue_order_strategy": "a worker's queues take turns. Use priorities in one queue, or separate workers",
        "polling_interval wait_time_seconds": "the database wakes the workers. Remove it",
        "health_check_interval read_timeout socket_keepalive_options socket_settings socket_timeout write_timeout": (
            _KEEPALIVES
        ),
        "connect_timeout socket_connect_timeout": "set broker_connection_timeout",
        "retry_on_timeout retry_policy": "set task_publish_retry_policy",
        "master_name min_other_sentinels sentinel_kwargs": "list the hosts in the broker's URL: queen://db1,db2/app",
        "application_name client_name client_properties": "set application_name in the broker's URL",
        "is_secure ssl sslmode": "remove it, and set sslmode in the broker's URL",
    }
)
_ARGUMENT_HINTS = _by_name(
    {
        "x-message-ttl": "remove it, and set the queue's message_ttl with queen.configure, or give the tasks expires",
        "x-expires": "a queue stays until queen.drop_queue, and a temporary one for two minutes",
        "x-max-length x-max-length-bytes x-overflow": "queues have no maximum length. Alert on their backlog",
        "x-max-priority": _PRIORITIES,
        "x-dead-letter-exchange x-dead-letter-routing-key": "dead letters stay in their queue: see queen.search_dead",
        "x-delivery-limit": "set the queue's max_delivery_attempts with queen.configure",
        "x-consumer-timeout": "set the queue's time_limit with queen.configure",
        "x-single-active-consumer": "remove it, and set the queue's max_in_flight to 1 with queen.configure",
        "x-delayed-type": "use countdown or eta",
        "alternate-exchange": "a task that no binding matches raises Unroutable",
    }
)
_SETTING_HINTS = _by_name(
    {
        "broker_heartbeat broker_heartbeat_checkrate": _KEEPALIVES,
        "broker_native_delayed_delivery_queue_type": "scheduled tasks wait in the database. Remove it",
        "control_queue_expires event_queue_expires": "a temporary queue outlasts a lost consumer by two minutes",
        "control_queue_ttl event_queue_ttl": "set the retention of the logs celery.exchange.* with queen.configure",
        "worker_cancel_long_running_tasks_on_connection_loss": "a task is stopped only when its lease runs out",
    }
)

JOB_OPTIONS = ("key", "dedup_key", "on_duplicate")
_TASK_OPTIONS = [
    *JOB_OPTIONS,
    *"countdown dedup_window eta expires headers ignore_result link priority queue time_limit".split(),
]
# Celery passes on whatever it does not consume, so that a task's properties include its misspelt options.
_PROPERTIES = {
    *JOB_OPTIONS,
    *"dedup_window idempotency_key queen_attempts replaced_task_nesting".split(),
    *"app_id cluster_id correlation_id delivery_mode expiration message_id priority reply_to timestamp type".split(),
    *"argsrepr chord_size kwargsrepr origin periodic_task_name redelivered stamped_headers stamps user_id".split(),
}
_OPTION_HINTS = _by_name(
    {
        "delay DelaySeconds deliver_at run_at": "use countdown or eta",
        "ttl": "use expires",
        "MessageGroupId": "use key, and set the queue's max_in_flight_per_key to 1",
        "MessageDeduplicationId": "use dedup_key",
        "acks_late autoretry_for max_retries rate_limit retry_backoff": "set it in the task's decorator",
        "max_attempts": "set max_retries in the task's decorator",
        "codec": "set it in broker_transport_options",
        "conn session using": "the task is not part of that transaction. Send it inside pg_queen.celery.using(…)",
        "confirm_timeout timeout": "set statement_timeout for the role, and tcp_user_timeout in the broker's URL",
        "immediate": "a message waits until it has a consumer. Use expires",
    }
)


def _finding(what: str, name: str, hints: Mapping[str, str], known: Iterable[str], otherwise: str) -> tuple[str, str]:
    meant = [] if name in hints else get_close_matches(str(name), list(known), 1, 0.75)
    hint = f"did you mean {meant[0]!r}?" if meant else hints.get(name, otherwise)
    is_harmful = (name in _HARMFUL and name in hints) or not _ESSENTIAL.isdisjoint(meant)
    return Harmful(what, hint) if is_harmful else (what, hint)


def of_connection(client: Any) -> Findings:
    options, otherwise = client.transport_options, "it is for another broker. Remove it"
    if options.get("priority_steps") and "priorities" not in options:
        hint = 'set "priorities" in its place: to "redis" if 0 is the highest, or to "amqp" if 9 is'
        yield Harmful("the transport option 'priority_steps'", hint)
    for name, value in options.items():
        if name not in _TRANSPORT_OPTIONS and value not in (None, "", *_GRANTED.get(name, ())):
            yield _finding(f"the transport option {name!r}", name, _TRANSPORT_HINTS, _TRANSPORT_OPTIONS, otherwise)
    if client.login_method:
        yield "broker_login_method", _LOGIN
    if getattr(client, "credential_provider", None):
        yield "credential_provider", _LOGIN


def of_app(app: Any) -> Findings:
    """Covers the settings that Celery does not pass to a transport."""
    conf = app.conf
    for name, hint in _SETTING_HINTS.items():
        if conf.get(name) and conf.get(name) != DEFAULTS.get(name):
            yield name, hint
    if int(conf.broker_pool_limit or 0) > DEFAULT_SIZE and "max_connections" not in conf.broker_transport_options:
        yield f"a broker_pool_limit above {DEFAULT_SIZE}", 'also set the transport option "max_connections"'
    if str(conf.result_backend).startswith("rpc") and conf.result_expires != DEFAULTS["result_expires"]:
        yield "result_expires", "set the retention of the log celery.replies with queen.configure"
    for key in list(conf.keys()):
        name = str(key).lower().removeprefix("celery_")
        if name.startswith("broker_") and name.removeprefix("broker_") in _TRANSPORT_OPTIONS:
            finding = key, f"set {(option := name.removeprefix('broker_'))!r} in broker_transport_options"
            yield Harmful(*finding) if option in _ESSENTIAL - conf.broker_transport_options.keys() else finding
    for task in app.tasks.values():
        for name in JOB_OPTIONS:
            if isinstance(getattr(type(task), name, None), str):
                finding = f"{name} in the decorator of task {task.name}", "pass it to apply_async, or in task_routes"
                yield Harmful(*finding) if name in _ESSENTIAL else finding


def of_schedule(app: Any) -> Findings:
    for entry in (app.conf.beat_schedule or {}).values():
        for name in (entry.get("options") or {}).keys() - _TASK_OPTIONS - _PROPERTIES:
            yield _finding(f"the option {name!r} in beat_schedule", name, _OPTION_HINTS, _TASK_OPTIONS, "")


def of_arguments(owner: str, arguments: Mapping[str, Any] | None) -> Findings:
    for name, value in (arguments or {}).items():
        if value not in (None, *_GRANTED.get(name, ())):
            yield _finding(f"the argument {name!r} of {owner}", name, _ARGUMENT_HINTS, (), "it is for RabbitMQ")


def of_message(parts: Parts, options: Mapping[str, Any]) -> Findings:
    """Takes the options of basic_publish."""
    properties = parts.properties
    names = [name for name, value in options.items() if value]
    if parts.is_task:
        stamps = parts.headers.get("stamped_headers") or ()
        names += (it for it in properties.keys() - _PROPERTIES if properties[it] is not None and it not in stamps)
        if properties.get("expiration") and not parts.headers.get("expires"):
            yield Harmful("the option 'expiration' of a task", "use expires")
    for name in names:
        otherwise = "it only appears in request.properties. Put your own data into headers"
        yield _finding(f"the option {name!r}", name, _OPTION_HINTS, _TASK_OPTIONS, otherwise)
    for name in ("on_duplicate", "dedup_window"):
        if properties.get(name) and properties.get("dedup_key") is None:
            yield Harmful(f"{name} without dedup_key", "name the key that makes the task unique")
    priority = properties.get("priority")
    if isinstance(priority, str) and not priority.isdecimal() and priority not in ("low", "medium", "high"):
        yield Harmful(f"the priority {priority[:40]!r}", _PRIORITIES)
    if "x-delay" in parts.headers:
        yield Harmful("the header 'x-delay'", "use countdown or eta")
