"""The SQL that runs on the application's connections. These functions only describe a statement; _drivers runs it.

Parameters are text, bytes or arrays of them, and results are text. So every driver sends the same, and the
application's own adapters for JSON, UUIDs and times play no part.
"""

from __future__ import annotations

import base64
import itertools
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from datetime import datetime, timedelta, tzinfo
from functools import partial
from typing import Any, Generic, Literal, TypeAlias, TypeVar
from uuid import UUID

from ._codec import DEFAULT, Codec, CodecOption, peek, resolve_codec, seal
from ._encoding import (
    Duration,
    Headers,
    interval,
    timestamp,
    to_choice,
    to_content,
    to_headers,
    to_json,
    to_name,
    to_options,
    type_in,
    with_type,
)
from ._json import from_json
from ._own_commits import Fragment
from ._progress import Progress, progress_in
from ._tracing import with_trace
from .errors import EncodeError, warn

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
Rows: TypeAlias = Sequence[Sequence[Any]]
Priority: TypeAlias = Literal["high", "medium", "low"]
OnDuplicate: TypeAlias = Literal["drop", "replace", "error"]
OnFailure: TypeAlias = Literal["wait", "run"]
Cancellation: TypeAlias = Literal["cancelled", "cancelling", "finished", "absent"]

# Where a statement runs in a cluster. One that adds messages has the kind of its queue, and the partitions that choose
# the node: none if any node will do. A flow has its queues there.
Route: TypeAlias = tuple[Literal["work", "log", "proxy", "outbox", "lease", "flow"], Sequence[str]]


@dataclass(slots=True)  # a frozen one is slow to make
class Call(Generic[T_co]):
    """A statement with %s for its parameters, and the function that makes a result of its rows.

    An empty statement is not sent, and has no rows.
    """

    sql: str
    params: Sequence[object]
    parse: Callable[[Rows], T_co] = list  # type: ignore[assignment]
    has_rows: bool = True
    route: Route = ("proxy", ())
    only_looks: bool = False
    sleep: float = 0
    ids: Literal["one"] | int | None = None
    """Of a call that sends: it returns one id, or a list of so many. Such a call can wait for a commit."""
    commits: bool = False
    """It ends with COMMIT. See Transaction.may_commit."""

    def numbered_sql(self) -> str:
        numbers = itertools.count(1)
        return re.sub("%s", lambda _: f"${next(numbers)}", self.sql)

    def on_proxy(self) -> Call[T_co]:
        return replace(self, sql=self.sql.replace("queen.", "queen_cluster."))

    def on_node(self, node: int, epoch: int | None = None) -> Call[T_co]:
        """For a statement whose first parameter is the queue."""
        routed = "queen_cluster.routed(%s::text, %s::text::integer, %s::text::bigint)"
        params = [self.params[0], str(node), None if epoch is None else str(epoch), *self.params[1:]]
        return Call(self.sql.replace("%s::text", routed, 1), params, self.parse)


@dataclass(frozen=True, slots=True)
class NewJob:
    """An element of enqueue_many or of a flow, with options of its own. Those that are None are the call's."""

    message: object
    priority: Priority | None = None
    delay: Duration | None = None
    deliver_at: datetime | None = None
    key: str | None = None
    dedup_key: str | None = None
    on_duplicate: OnDuplicate | None = None
    ttl: Duration | None = None
    max_attempts: int | None = None
    headers: Headers | None = None
    type: str | None = None
    # The next four are for enqueue_flow and Job.children.
    queue: str | None = None
    name: str | None = None
    needs: Sequence[str] | None = None
    on_failure: OnFailure | None = None
    dedup_window: Duration | None = None


@dataclass(frozen=True, slots=True)
class NewMessage:
    """An element of push_many with options of its own. Those that are None are taken from the call."""

    message: object
    partition: str | None = None
    dedup_key: str | None = None
    headers: Headers | None = None


@dataclass(frozen=True, slots=True)
class JobInfo:
    """A job in any state: the columns of the type queen.job. The message is a JSON value, or bytes."""

    id: UUID
    queue: str
    state: str
    message: Any
    headers: dict[str, Any]
    priority: Priority
    key: str | None
    attempts: int
    max_attempts: int | None
    wait_reason: str | None
    wait_detail: str | None
    wait_until: datetime | None
    created_at: datetime | None
    enqueued_at: datetime | None
    run_at: datetime | None
    started_at: datetime | None
    visible_until: datetime | None
    finished_at: datetime | None
    expires_at: datetime | None
    duration: timedelta | None
    last_error: str | None
    attempt_history: list[dict[str, Any]] | None
    result: Any
    pid: int | None
    application_name: str | None
    producer: str | None
    timer_key: str | None
    progress: Progress | None = None

    @property
    def type(self) -> str | None:
        return type_in(self.headers)


def first_value(rows: Rows) -> Any:
    return rows[0][0]


def _nothing(rows: Rows) -> None:
    return None


def _id(rows: Rows) -> UUID:
    return UUID(rows[0][0])


def _ids(rows: Rows) -> list[UUID]:
    return [UUID(text) for text in rows[0][0].split(",")] if rows else []


def _array(elements: Iterable[T | None]) -> list[T | None] | None:
    """Leaves out an array of nothing but nulls, whose type a driver could not tell."""
    found = list(elements)
    return found if found.count(None) < len(found) else None


def _content(message: object, codec: CodecOption) -> tuple[str | None, bytes | None]:
    return seal(resolve_codec(codec), *to_content(message))


def _contents(messages: Iterable[object], codec: CodecOption) -> list[tuple[str | None, bytes | None]]:
    contents, chosen = list(map(to_content, messages)), resolve_codec(codec)
    return contents if chosen is None else [seal(chosen, *content) for content in contents]


def _warn_without_dedup_key(on_duplicate: object, dedup_keys: Iterable[object]) -> None:
    if on_duplicate in ("replace", "error") and all(key is None for key in dedup_keys):
        warn(f"on_duplicate={on_duplicate!r} has no effect without a dedup_key")


def _priority(value: object) -> str:
    return to_choice(value, "high", "medium", "low")


def _on_duplicate(value: object) -> str:
    return to_choice(value, "drop", "replace", "error")


def _attempts(value: int | None) -> str | None:
    if value is not None and (type(value) is not int or not 1 <= value <= 32767):
        raise ValueError(f"max_attempts must be an integer from 1 to 32767, not {value!r}")
    return None if value is None else str(value)


def listed(messages: Iterable[object]) -> list[object]:
    if isinstance(messages, (str, bytes, Mapping)):
        raise TypeError(f"expected a list of messages, not one {type(messages).__name__}")
    return list(messages)


def _each_headers(shared: Headers | None, own: Iterable[Headers | None]) -> list[str | None] | None:
    traced = with_trace(shared)
    text = to_headers(traced)
    return _array(to_headers(_merged(traced, headers)) if headers else text for headers in own)


def _merged(shared: Headers | None, own: Headers | None) -> Headers:
    return {**(shared or {}), **(own or {})}


def _is_bound(headers: Headers | None, *options: object) -> bool:
    """Keys, dedup keys and delays work only if all such jobs of a queue are on one node of a cluster."""
    return options.count(None) < len(options) or bool(headers and "queen_key" in headers)


_TO_ANY_NODE: Route = ("work", ())
_TO_NODE_OF_QUEUE: Route = ("work", ("Default",))

_NO_IDS = Call("", [], _ids)

_JOB_OPTIONS = (
    "key => %s::text, priority => %s::text, ttl => %s::text::interval, delay => %s::text::interval,"
    " deliver_at => %s::text::timestamptz, on_duplicate => %s::text, max_attempts => %s::text::integer,"
    " dedup_window => %s::text::interval"
)


def enqueue(
    queue: str,
    message: object,
    *,
    priority: Priority = "medium",
    delay: Duration | None = None,
    deliver_at: datetime | None = None,
    key: str | None = None,
    dedup_key: str | None = None,
    dedup_window: Duration | None = None,
    on_duplicate: OnDuplicate = "drop",
    ttl: Duration | None = None,
    max_attempts: int | None = None,
    headers: Headers | None = None,
    type: str | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[UUID]:
    """Adds a job to a work queue in the connection's transaction, and returns its id."""
    headers = with_type(headers, type)
    _warn_without_dedup_key(on_duplicate, [dedup_key])
    return Call(
        "SELECT (queen.enqueue_array(%s::text, messages => ARRAY[%s::text], payloads => ARRAY[%s::bytea],"
        f" headers => ARRAY[%s::text], dedup_keys => ARRAY[%s::text], {_JOB_OPTIONS}))[1]::text",
        [
            *(to_name(queue), *_content(message, codec), to_headers(with_trace(headers)), to_name(dedup_key)),
            *(to_name(key), _priority(priority), interval(ttl), interval(delay), timestamp(deliver_at)),
            *(_on_duplicate(on_duplicate), _attempts(max_attempts), interval(dedup_window)),
        ],
        _id,
        route=_TO_NODE_OF_QUEUE if _is_bound(headers, key, dedup_key, delay, deliver_at) else _TO_ANY_NODE,
        ids="one",
    )


def enqueue_many(
    queue: str,
    messages: Iterable[object],
    *,
    priority: Priority = "medium",
    delay: Duration | None = None,
    deliver_at: datetime | None = None,
    key: str | None = None,
    dedup_window: Duration | None = None,
    on_duplicate: OnDuplicate = "drop",
    ttl: Duration | None = None,
    max_attempts: int | None = None,
    headers: Headers | None = None,
    type: str | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[list[UUID]]:
    """Adds a job for each message or NewJob in one statement, and returns their ids in the same order."""
    elements = listed(messages)
    if not elements:
        return _NO_IDS
    headers, plain = with_type(headers, type), NewJob(None)
    own = [element if isinstance(element, NewJob) else plain for element in elements]
    contents = _contents((it.message if isinstance(it, NewJob) else it for it in elements), codec)
    special = [job for job in own if job is not plain]
    if any(job.queue or job.name or job.needs or job.on_failure for job in special):
        raise ValueError("enqueue_many does not take a job's queue, name, needs or on_failure: use enqueue_flow")
    _warn_without_dedup_key(on_duplicate, (job.dedup_key for job in special))
    is_bound = _is_bound(headers, key, delay, deliver_at) or any(
        _is_bound(job.headers, job.key, job.dedup_key, job.delay, job.deliver_at) for job in special
    )
    route = _TO_NODE_OF_QUEUE if is_bound else _TO_ANY_NODE
    if any(map(_needs_objects, special)):
        headers = with_trace(headers)
        shared = NewJob(None, priority, delay, deliver_at, key, None, on_duplicate, ttl, max_attempts, headers)
        shared = replace(shared, dedup_window=dedup_window)
        objects = ",".join(job_object(content, job, shared) for content, job in zip(contents, own, strict=True))
        return Call(
            "SELECT string_agg(message_id::text, ',' ORDER BY ordinality)"
            " FROM queen.enqueue_many(%s::text, %s::text::jsonb) WITH ORDINALITY",
            [to_name(queue), f"[{objects}]"],
            _ids,
            route=route,
            ids=len(elements),
        )
    return Call(
        "SELECT array_to_string(queen.enqueue_array(%s::text, messages => %s::text[], payloads => %s::bytea[],"
        f" headers => %s::text[], dedup_keys => %s::text[], keys => %s::text[], {_JOB_OPTIONS}), ',')",
        [
            to_name(queue),
            _array(text for text, _ in contents),
            _array(payload for _, payload in contents),
            _each_headers(headers, (with_type(job.headers, job.type) for job in own)),
            _array(to_name(job.dedup_key) for job in own),
            _array(to_name(job.key) for job in own),
            *(to_name(key), _priority(priority), interval(ttl), interval(delay), timestamp(deliver_at)),
            *(_on_duplicate(on_duplicate), _attempts(max_attempts), interval(dedup_window)),
        ],
        _ids,
        route=route,
        ids=len(elements),
    )


def _needs_objects(job: NewJob) -> bool:
    """enqueue_array is faster than enqueue_many, but takes these options only for all jobs together."""
    options = (job.priority, job.delay, job.deliver_at, job.on_duplicate, job.ttl, job.max_attempts, job.dedup_window)
    return options.count(None) < len(options)


def job_object(content: tuple[str | None, bytes | None], job: NewJob, shared: NewJob, **links: object) -> str:
    def option(name: str) -> Any:
        value = getattr(job, name)
        return getattr(shared, name) if value is None else value

    _attempts(option("max_attempts"))
    _warn_without_dedup_key(job.on_duplicate, [job.dedup_key])
    start = shared if job.delay is None and job.deliver_at is None else job
    options = {
        "priority": _priority(option("priority")),
        "delay": interval(start.delay),
        "deliver_at": timestamp(start.deliver_at),
        "key": to_name(option("key")),
        "dedup_key": to_name(job.dedup_key),
        "dedup_window": interval(job.dedup_window if job.dedup_key is None else option("dedup_window")),
        "on_duplicate": _on_duplicate(option("on_duplicate")),
        "ttl": interval(option("ttl")),
        "max_attempts": option("max_attempts"),
        "headers": _merged(shared.headers, with_type(job.headers, job.type)) or None,
    }
    given = {name: value for name, value in (options | links).items() if value is not None}
    text, payload = content
    field = f'"message":{text}' if payload is None else f'"payload":"\\\\x{payload.hex()}"'
    return f"{{{field},{to_json(given)[1:]}"


def push(
    queue: str,
    message: object,
    *,
    partition: str = "Default",
    headers: Headers | None = None,
    dedup_key: str | None = None,
    delay: Duration | None = None,
    deliver_at: datetime | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[UUID]:
    """Appends a message to a partition of a log when the connection's transaction commits, and returns its id."""
    text, payload = _content(message, codec)
    partition = to_name(partition)
    function = "push(%s::text, %s::text::jsonb" if payload is None else "push_bytes(%s::text, %s::bytea"
    return Call(
        f"SELECT queen.{function}, partition => %s::text, headers => %s::text::jsonb, dedup_key => %s::text,"
        " delay => %s::text::interval, deliver_at => %s::text::timestamptz)::text",
        [
            *(to_name(queue), text or payload, partition, to_headers(with_trace(headers))),
            *(to_name(dedup_key), interval(delay), timestamp(deliver_at)),
        ],
        _id,
        route=("log", (partition,)),
        ids="one",
    )


def push_many(
    queue: str,
    messages: Iterable[object],
    *,
    partition: str = "Default",
    headers: Headers | None = None,
    dedup_window: Duration | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[list[UUID]]:
    """Pushes each message or NewMessage in one statement, in order, and returns their ids."""
    elements = listed(messages)
    if not elements:
        return _NO_IDS
    plain = NewMessage(None)
    own = [element if isinstance(element, NewMessage) else plain for element in elements]
    contents = _contents((it.message if isinstance(it, NewMessage) else it for it in elements), codec)
    partition, partitions = to_name(partition), _array(to_name(message.partition) for message in own)
    return Call(
        "SELECT array_to_string(queen.push_many(%s::text, messages => %s::text[], payloads => %s::bytea[],"
        " headers => %s::text[], dedup_keys => %s::text[], partitions => %s::text[], partition => %s::text,"
        " dedup_window => %s::text::interval), ',')",
        [
            to_name(queue),
            _array(text for text, _ in contents),
            _array(payload for _, payload in contents),
            _each_headers(headers, (message.headers for message in own)),
            _array(to_name(message.dedup_key) for message in own),
            partitions,
            partition,
            interval(dedup_window),
        ],
        _ids,
        route=("log", list({name or partition for name in partitions or [None]})),
        ids=len(elements),
    )


def _outbox_message(message: object, codec: CodecOption) -> str:
    text, _ = _content(message, codec)
    if text is None:
        raise EncodeError("the outbox takes only JSON, not bytes")
    return text


def enqueue_outbox(
    queue: str,
    message: object,
    *,
    priority: Priority = "medium",
    delay: Duration | None = None,
    deliver_at: datetime | None = None,
    key: str | None = None,
    dedup_key: str | None = None,
    dedup_window: Duration | None = None,
    on_duplicate: OnDuplicate = "drop",
    ttl: Duration | None = None,
    max_attempts: int | None = None,
    headers: Headers | None = None,
    type: str | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[None]:
    """Stores a job in the connection's transaction on a cluster's proxy, which takes it to a node after the commit."""
    headers = with_type(headers, type)
    _warn_without_dedup_key(on_duplicate, [dedup_key])
    return Call(
        "SELECT queen_cluster.enqueue_outbox(%s::text, %s::text::jsonb, headers => %s::text::jsonb, key => %s::text,"
        " dedup_key => %s::text, priority => %s::text, on_duplicate => %s::text, ttl => %s::text::interval,"
        " delay => %s::text::interval, deliver_at => %s::text::timestamptz, max_attempts => %s::text::integer,"
        " dedup_window => %s::text::interval)::text",
        [
            *(to_name(queue), _outbox_message(message, codec), to_headers(with_trace(headers)), to_name(key)),
            *(to_name(dedup_key), _priority(priority), _on_duplicate(on_duplicate), interval(ttl)),
            *(interval(delay), timestamp(deliver_at), _attempts(max_attempts), interval(dedup_window)),
        ],
        _nothing,
        route=("outbox", ()),
    )


def push_outbox(
    queue: str,
    message: object,
    *,
    partition: str = "Default",
    headers: Headers | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[None]:
    """Like enqueue_outbox, for a message of a log."""
    return Call(
        "SELECT queen_cluster.push_outbox(%s::text, %s::text::jsonb, %s::text, %s::text::jsonb)::text",
        [to_name(queue), _outbox_message(message, codec), to_name(partition), to_headers(with_trace(headers))],
        _nothing,
        route=("outbox", ()),
    )


_JOB_COLUMNS = "to_json(job)::text, encode(job.payload, 'hex'), extract(epoch FROM job.duration)::text"


def _time(text: str | None) -> datetime | None:
    if text is None or not text[:4].isdigit():
        return None
    if text[4].isdigit():  # Python's years end at 9999
        text = "9999-12-31T00:00:00+00:00"
    # Python 3.10 reads only fractions of three or six digits.
    return datetime.fromisoformat(re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0"), text))


def with_times(row: dict[str, Any]) -> dict[str, Any]:
    return row | {name: _time(value) for name, value in row.items() if name.endswith(("_at", "_until"))}


def _jobs(codec: Codec | None, rows: Rows) -> list[JobInfo]:
    jobs = []
    for text, payload, duration in rows:
        row = with_times(from_json(text))
        row["id"] = UUID(row["message_id"])
        row["headers"] = row["headers"] or {}
        row["progress"] = progress_in(row["headers"])
        row["duration"] = None if duration is None else timedelta(seconds=float(duration))
        row["message"], row["result"] = peek(codec, row["message"]), peek(codec, row["result"])
        if payload is not None:
            row["message"] = bytes.fromhex(payload)
        jobs.append(JobInfo(*(row[field.name] for field in fields(JobInfo))))
    return jobs


def id_text(job_id: UUID | str) -> str | None:
    """Ids often come from URLs. The server answers one that it cannot have made with an error."""
    try:
        parsed = UUID(str(job_id))
    except ValueError:
        return None
    return str(parsed) if parsed.version == 7 else None


def get_job(queue: str, job_id: UUID | str, *, codec: CodecOption = DEFAULT) -> Call[JobInfo | None]:
    """Returns a job in whichever state it is, or None. A finished job is found only if its queue has keep_finished."""
    known, chosen = id_text(job_id), resolve_codec(codec)
    return Call(
        f"SELECT {_JOB_COLUMNS} FROM queen.get_job(%s::text, %s::text::uuid) job" if known else "",
        [to_name(queue), known],
        lambda rows: _jobs(chosen, rows)[0] if rows else None,
        only_looks=True,
    )


def cancel_job(queue: str, job_id: UUID | str, *, force: bool = False) -> Call[Cancellation]:
    """Cancels a job in the connection's transaction. A running handler learns of it at the next heartbeat."""
    known = id_text(job_id)
    return Call(
        "SELECT queen.cancel_job(%s::text, %s::text::uuid, %s::text::boolean)" if known else "",
        [to_name(queue), known, str(force)],
        lambda rows: rows[0][0] if rows else "absent",
    )


def declare_queue(
    queue: str, kind: Literal["work", "log"] = "work", options: Mapping[str, object] | None = None
) -> Call[None]:
    """Creates a queue if it is missing, and declares options. What an admin has configured prevails."""
    return Call(
        "SELECT queen.declare_queue(%s::text, %s::text, %s::text::jsonb)::text",
        [to_name(queue), to_choice(kind, "work", "log"), to_options(options or {})],
        _nothing,
    )


def declare_as_worker(queue: str, options: Mapping[str, object]) -> Call[None]:
    """Gives a work queue the options that its workers would, as far as the role may."""
    source = {"queue": to_name(queue), "options": from_json(to_options(options))}
    declaration = to_json({"sources": [source]})
    return Call("SELECT queen.worker_declare(NULL, %s::text::jsonb)::text", [declaration], _nothing)


def declare_cron(
    queue: str,
    name: str,
    cron: str,
    message: object = None,
    *,
    timezone: str | tzinfo = "UTC",
    misfire: Literal["once", "skip"] = "once",
    headers: Headers | None = None,
    key: str | None = None,
    priority: Priority | None = None,
    ttl: Duration | None = None,
    max_attempts: int | None = None,
    skip_while: Literal["waiting", "unfinished"] | None = None,
    partition: str | None = None,
    dedup_key: str | None = None,
    type: str | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[Literal["scheduled", "rescheduled", "too_late"]]:
    """Declares a rule that enqueues a message again and again, or with a partition, pushes it to a log."""
    given = {"priority": priority, "ttl": interval(ttl), "max_attempts": max_attempts, "skip_while": skip_while}
    given["dedup_key"] = to_name(dedup_key)
    options = {option: value for option, value in given.items() if value is not None}
    if partition is None:
        # Only an option makes the call create a missing queue as a work queue.
        options.setdefault("priority", "medium")
    return Call(
        "SELECT verdict FROM queen.declare_cron(%s::text, %s::text, %s::text, message => %s::text::jsonb,"
        " payload => %s::bytea, timezone => %s::text, misfire => %s::text, partition => %s::text,"
        " headers => %s::text::jsonb, key => %s::text, options => %s::text::jsonb)",
        [
            *(to_name(queue), to_name(name), cron, *_content(message, codec), str(timezone)),
            *(to_choice(misfire, "once", "skip"), to_name(partition) or "Default"),
            *(to_headers(with_type(headers, type)), to_name(key), to_json(options) if options else None),
        ],
        first_value,
    )


def cron_rule(declaration: Call[str]) -> dict[str, Any]:
    """Returns the arguments of declare_cron as a rule for queen.worker_declare."""
    names = "queue name cron message payload timezone misfire partition headers key options".split()
    rule: dict[str, Any] = {name: it for name, it in zip(names, declaration.params, strict=True) if it is not None}
    if "payload" in rule:
        rule["payload"] = base64.b64encode(rule["payload"]).decode()
    return rule | {name: from_json(rule[name]) for name in ("message", "headers", "options") if name in rule}


def sealed_rule(rule: dict[str, Any], codec: CodecOption) -> dict[str, Any]:
    """Encodes the message of what cron_rule has returned."""
    text, _ = _content(base64.b64decode(rule["payload"]) if "payload" in rule else rule["message"], codec)
    if text is None:
        return rule
    return {name: value for name, value in rule.items() if name != "payload"} | {"message": from_json(text)}


def unschedule_cron(queue: str, name: str) -> Call[Literal["cancelled", "too_late", "absent"]]:
    """Deletes a cron rule."""
    return Call("SELECT queen.unschedule_cron(%s::text, %s::text)", [to_name(queue), to_name(name)], first_value)


def complete(job_id: str, receipt: Fragment, result: object, codec: Codec | None) -> Call[bool]:
    return Call(
        f"SELECT queen.complete(%s::text::uuid, {receipt[0]}, %s::text::jsonb)",
        [job_id, *receipt[1], None if result is None else seal(codec, to_json(result))[0]],
        first_value,
    )


def complete_and_commit(job_id: str, receipt: str) -> Call[bool]:
    """Both are UUIDs from the server. If the completion raises, the COMMIT does not run."""
    return Call(f"SELECT queen.complete('{job_id}', '{receipt}', NULL); COMMIT", [], lambda _: True, commits=True)


def ack(lease: Fragment, offset: int) -> Call[bool]:
    """Raises QN001 if the lease is lost, and returns false if the message was completed before."""
    return Call(
        "SELECT queen.ack(lease, %s::text::bigint) > 0"
        f" FROM (SELECT {lease[0]} OFFSET 0) given (lease), queen.extend_all(ARRAY[lease])",
        [str(offset), *lease[1]],
        first_value,
    )


def is_ack_undone(lease: str, offset: int, server_run: str | None) -> Call[bool]:
    """Has the handler rolled it back? One that a failover has lost is left to the report, and uses no attempt.

    The server looks for a commit only if it is from another run than its own, so the first account names none.
    """
    accounts = [run and to_json({"server_run": run, "acked": offset}) for run in ("any", server_run)]
    return Call(
        "SELECT (queen.check_lease(NULL, lease, %s::text::jsonb) <> queen.check_lease(NULL, lease, %s::text::jsonb))"
        "::text FROM (SELECT %s::text::uuid) given (lease)",
        [*accounts, lease],
        lambda rows: rows[0][0] == "true",
    )


def only_on(node: int, queue: str, call: Call[T]) -> Call[T]:
    """Makes complete, ack or a step fail (QN005) on another server, where it would pass for a lost lease."""
    sql = f"{call.sql} WHERE (SELECT queen_cluster.routed(%s::text, %s::text::integer, NULL)) <> ''"
    return Call(sql, [*call.params, queue, str(node)], call.parse, route=("lease", ()))


def list_jobs(queue: str, states: str, codec: CodecOption = None) -> Call[list[JobInfo]]:
    """An unknown queue has no jobs: the error of list_jobs would end the transaction."""
    return Call(
        f"SELECT {_JOB_COLUMNS} FROM (SELECT %s::text AS name) queue,"
        " LATERAL (SELECT name WHERE EXISTS (SELECT FROM queen.describe_queues(name))"
        " OR queen.count_timers(name) > 0 OFFSET 0) known,"
        " queen.list_jobs(known.name, %s::text) job"
        " WHERE job.message_id IS NOT NULL",
        [to_name(queue), states],
        partial(_jobs, resolve_codec(codec)),
        only_looks=True,
    )


def run_job(queue: str, job_id: UUID) -> Call[str]:
    return Call("SELECT queen.run_job(%s::text, %s::text::uuid)", [queue, str(job_id)], first_value)
