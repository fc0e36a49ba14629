"""The transport's SQL besides the worker protocol, and the names of the log queues that it keeps."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from .._calls import Call
from .._worker.protocol import Taken, text_array

ANSWERS = "celery.answers"
BINDINGS = "celery.bindings"
REPLIES = "celery.replies"
REVOKED = "celery.revoked"
EXCHANGE_PREFIX = "celery.exchange."

_LOG_OPTIONS: dict[str, dict[str, object]] = {
    # Answers to commands often come after the asker has left. They must go before monitoring takes them for a backlog.
    ANSWERS: {"retention": "20 seconds", "completed_retention": 0},
    REPLIES: {"retention": "1 day", "completed_retention": 0, "notify": True},
    REVOKED: {"retention": "1 year"},
}
_EXCHANGE_OPTIONS: dict[str, object] = {"retention": "5 minutes", "completed_retention": 0}

WAIT = "CALL queen.wait($1, $2, partition => $3, timeout => $4)"
# No row if nothing would be heard: behind a pooler, without the option, or without preloading.
REPLY_CHANNEL = (
    f"SELECT queen.notify_channel(queue) FROM queen.describe_queues('{REPLIES}')"
    " WHERE pg_backend_pid() = $1::bigint AND (options->>'notify')::boolean"
    " AND EXISTS (SELECT FROM pg_settings WHERE name ^@ 'queen.' AND context = 'postmaster')"
)
# Equal on two connections if they see the same queues, whatever poolers and host names are in between.
# Each send in using() computes it, and as one text it would add a sixth to the server's work.
_IDENTITY = (
    "(date_part('epoch', pg_postmaster_start_time()) * 1e6)::bigint, current_database()::text,"
    " current_setting('queen.tenant', true)"
)
# Asks for no flush at the commit, as a broker does not for transient messages.
TRANSIENT = "set_config('synchronous_commit', 'off', true)"
# A retry notes how many attempts its job has used. The envelope may be a string, with escaped quotes.
_EARLIER_ATTEMPTS = re.compile(r'"queen_attempts\\?": ([0-9]{1,9})')


class Job(NamedTuple):
    """A delivery of the worker protocol. Times are in seconds."""

    message: str | None
    id: str
    receipt: str
    queue: str
    attempt: int
    idempotency_key: str
    headers: str | None
    payload: str | None
    time_limit: float = 0
    after_crash: bool = False
    is_needed: bool = False
    has_steps: bool = False

    @classmethod
    def of(cls, taken: Taken) -> Job:
        return cls(
            taken.get("message"),
            taken["id"],
            taken["lease"],
            taken["queue"],
            taken["attempt"],
            taken.get("idempotency_key", taken["id"]),
            taken.get("headers"),
            taken.get("payload"),
            taken.get("time_limit_ms", 0) / 1000,
            "after_crash" in taken,
            "is_needed" in taken,
            "has_steps" in taken,
        )

    @property
    def is_redelivery(self) -> bool:
        """To Celery, a retry is a new message. The server drops its count of them when the attempts start anew."""
        if self.attempt == 1:
            return False
        earlier = self.headers and '"queen_retries"' in self.headers and _EARLIER_ATTEMPTS.search(self.headers)
        return self.after_crash or not earlier or self.attempt > int(earlier[1]) + 1


class Entry(NamedTuple):
    """A message of a log."""

    message: str | None
    id: str
    headers: str | None
    payload: str | None


# Characters stay as they are, because a database in SQL_ASCII refuses their escapes.
to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


def _column(rows: Sequence[Sequence[Any]]) -> list[Any]:
    return [row[0] for row in rows]


class Identity(NamedTuple):
    server: int
    database: str
    tenant: str


def _identity(rows: Sequence[Sequence[Any]]) -> Identity:
    server, database, tenant = rows[0][:3]
    is_default = not (tenant or "").strip("0-{}")  # a role that may choose its tenant names that one, too
    return Identity(server, database, "" if is_default else tenant)


def identity() -> Call[Identity]:
    return Call(f"SELECT {_IDENTITY}", [], _identity)


def with_identity(send: Call[Any], notice: Callable[[Identity, str], None]) -> Call[None]:
    """Passes on where a send has gone to, and in which transaction, without another round trip."""
    sql = f"SELECT {_IDENTITY}, pg_current_xact_id()::text FROM ({send.sql}) sent"
    return Call(sql, send.params, lambda rows: notice(_identity(rows), rows[0][3]) if rows else None)


def is_in_progress(xid: str) -> Call[bool]:
    return Call("SELECT pg_xact_status(%s::text::xid8)", [xid], lambda rows: bool(rows[0][0] == "in progress"))


def has_written() -> Call[bool]:
    return Call("SELECT pg_current_xact_id_if_assigned() IS NOT NULL", [], lambda rows: bool(rows[0][0]))


def declare_log(log: str) -> Call[Any]:
    """What the application has declared stays. Applications with and without a codec share these logs."""
    return Call(
        "SELECT queen.declare_queue(%s::text, 'log',"
        " %s::text::jsonb || coalesce((SELECT declared FROM queen.describe_queues(%s::text)), '{}'))",
        [log, to_json({**_LOG_OPTIONS.get(log, _EXCHANGE_OPTIONS), "encrypted": False}), log],
    )


def reply_log(name: str) -> str:
    """Takes the exchange or the queue of a reply."""
    return ANSWERS if name.endswith(".pidbox") else REPLIES


def enqueue(queues: Sequence[str], job: str) -> Call[Any]:
    if len(queues) == 1:
        return Call("SELECT 1 FROM queen.enqueue_many(%s::text, %s::text::jsonb)", [queues[0], f"[{job}]"])
    return Call(
        "SELECT 1 FROM unnest(%s::text::text[]) q, queen.enqueue_many(q, %s::text::jsonb)",
        [text_array(queues), f"[{job}]"],
    )


def push(log: str, partition: str, job: str, transient: bool) -> Call[Any]:
    return Call(
        "SELECT queen.push_many(%s::text, ARRAY[(j->'message')::text], headers => ARRAY[j->>'headers'],"
        " payloads => ARRAY[decode(j->>'payload', 'base64')], partition => %s::text)::text"
        f"{', ' + TRANSIENT if transient else ''} FROM (SELECT %s::text::json) s(j)",
        [log, partition, job],
    )


def _partition_of(task_id: str) -> str:
    """A task's id can be any text, but a partition's name cannot."""
    return f"encode(sha256(convert_to({task_id}, 'UTF8')), 'hex')"


def revoke(task_ids: Iterable[str]) -> Call[Any]:
    return Call(
        f"SELECT count(queen.push('{REVOKED}', jsonb_build_object('task_id', id), {_partition_of('id')}))"
        " FROM unnest(%s::text::text[]) id",
        [text_array(task_ids)],
    )


def find_revoked(jobs: Iterable[Job]) -> Call[list[str]]:
    """Returns the ids of the jobs that were revoked after they were sent. A task's id may be used again later."""
    partition = _partition_of("coalesce(j.message->>'task_id', j.headers->>'celery_task_id', j.message_id::text)")
    return Call(
        f"SELECT j.message_id::text FROM queen.describe_queues('{REVOKED}') q, json_array_elements(%s::text::json) e,"
        " queen.list_jobs(e->>0, message_ids => ARRAY[(e->>1)::uuid]) j"
        f" WHERE EXISTS (SELECT FROM queen.peek(q.queue, {partition}, NULL, 100000) r"
        " WHERE r.enqueued_at >= j.created_at)",
        [to_json([(job.queue, job.id) for job in jobs])],
        _column,
    )


def subscribe(log: str, group: str) -> Call[Any]:
    return Call("SELECT queen.subscribe(%s::text, %s::text, 'latest', '2 minutes')", [log, group])


def subscribe_to_replies(log: str) -> Call[Any]:
    return Call("SELECT queen.subscribe(%s::text, 'default', 'earliest')", [log])


def unsubscribe(log: str, group: str) -> Call[Any]:
    return Call("SELECT queen.unsubscribe(%s::text, %s::text)", [log, group])


def pop(log: str, group: str, partition: str | None, count: int) -> Call[list[Entry]]:
    scope = [] if partition is None else [partition]
    return Call(
        f"SELECT message::text, message_id::text, headers::text, encode(payload, 'base64'), {TRANSIENT}"
        f" FROM queen.pop(%s::text, %s::text, %s::text::int{', %s::text' * len(scope)}, auto_ack => true)",
        [log, group, str(count), *scope],
        lambda rows: [Entry(*row[:4]) for row in rows],
    )


def pop_replies(log: str, addresses: Iterable[str], count: int) -> Call[list[tuple[str, Entry]]]:
    return Call(
        f"SELECT address, message::text, message_id::text, headers::text, encode(payload, 'base64'), {TRANSIENT}"
        " FROM unnest(%s::text::text[]) address,"
        " queen.pop(%s::text, 'default', %s::text::int, address, auto_ack => true)",
        [text_array(addresses), log, str(count)],
        lambda rows: [(row[0], Entry(*row[1:5])) for row in rows],
    )


def read_bindings(exchange: str, offset: int | None) -> Call[list[tuple[int, Any]]]:
    return Call(
        f"SELECT m.msg_offset, m.message::text FROM queen.describe_queues('{BINDINGS}') q,"
        " queen.peek(q.queue, %s::text, %s::text::bigint, 100000) m",
        [exchange, None if offset is None else str(offset)],
        lambda rows: [(position, json.loads(message)) for position, message in rows],
    )


def write_binding(exchange: str, binding: object) -> Call[Any]:
    return Call(f"SELECT queen.push('{BINDINGS}', %s::text::jsonb, %s::text)::text", [to_json(binding), exchange])


def count_jobs(queue: str, states: str) -> Call[list[int]]:
    """Returns no row if there is no such queue."""
    return Call(
        "SELECT c.count FROM queen.describe_queues(%s::text) q, queen.count_jobs(q.queue, %s::text) c",
        [queue, states],
        _column,
    )


def has_workers(queue: str) -> Call[bool]:
    """A worker whose list of queues is cut short may have this one."""
    return Call(
        "SELECT 1 FROM queen.pg_stat_queen_app_workers"
        " WHERE state <> 'gone' AND (%s::text = ANY (queues) OR queue_count > cardinality(queues))",
        [queue],
        bool,
    )


def purge(queue: str) -> Call[list[int]]:
    return Call(
        "SELECT queen.cancel_jobs(queue, 'scheduled, ready, retrying, waiting') FROM queen.describe_queues(%s::text)",
        [queue],
        _column,
    )


def drop(queue: str) -> Call[Any]:
    return Call("SELECT queen.drop_queue(%s::text)", [queue])
