"""The transport's SQL, and the names of the log queues that it keeps."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from .._calls import Call

ANSWERS = "celery.answers"
BINDINGS = "celery.bindings"
REPLIES = "celery.replies"
REVOKED = "celery.revoked"
STARTED = "celery.started"
EXCHANGE_PREFIX = "celery.exchange."

# Celery retries failed tasks itself. A job is delivered again only if the process that had it was lost.
TASK_QUEUE_OPTIONS = {"max_delivery_attempts": 10, "retry_delay": "1 second"}
_LOG_OPTIONS: dict[str, object] = {
    # Answers to commands often come after the asker has left. They must go before monitoring takes them for a backlog.
    ANSWERS: {"retention": "20 seconds", "completed_retention": 0},
    REPLIES: {"retention": "1 day", "completed_retention": 0},
    REVOKED: {"retention": "1 year"},
    STARTED: {"retention": 0},
}
_EXCHANGE_OPTIONS = {"retention": "5 minutes", "completed_retention": 0}

# Asks for no flush at the commit, as a broker does not for transient messages.
_TRANSIENT = "set_config('synchronous_commit', 'off', true)"
# One job that an open transaction has locked, by cancelling it for instance, must not hold up all the others.
# As a subquery, this condition is evaluated once, before anything else.
_IMPATIENT = "(SELECT set_config('lock_timeout', '200', true)) <> ''"


class Job(NamedTuple):
    """A row of queen.dequeue_any. Without a receipt, it names a job that could not be completed."""

    message: str | None
    id: str
    receipt: str | None
    queue: str
    attempt: int
    lease: float
    idempotency_key: str
    headers: str | None
    payload: str | None


class Entry(NamedTuple):
    """A message of a log."""

    message: str | None
    id: str
    headers: str | None
    payload: str | None


# Characters stay as they are, because a database in SQL_ASCII refuses their escapes.
to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


def _uuids(values: Iterable[str]) -> str:
    return "{" + ",".join(values) + "}"


def text_array(values: Iterable[str]) -> str:
    return "{" + ",".join('"' + value.replace("\\", "\\\\").replace('"', '\\"') + '"' for value in values) + "}"


def _column(rows: Sequence[Sequence[Any]]) -> list[Any]:
    return [row[0] for row in rows]


def identity() -> Call[list[Any]]:
    """Equal on two connections if they see the same queues, whatever poolers and host names are in between."""
    return Call(
        "SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database(),"
        " nullif(current_setting('queen.tenant', true), ''))",
        [],
        _column,
    )


def declare(queue: str, kind: str, options: object) -> Call[Any]:
    """What the application has declared stays."""
    return Call(
        "SELECT queen.declare_queue(%s::text, %s::text,"
        " %s::text::jsonb || coalesce((SELECT declared FROM queen.describe_queues(%s::text)), '{}'))",
        [queue, kind, to_json(options), queue],
    )


def log_options(log: str) -> object:
    return _LOG_OPTIONS.get(log, _EXCHANGE_OPTIONS)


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
        f"{', ' + _TRANSIENT if transient else ''} FROM (SELECT %s::text::json) s(j)",
        [log, partition, job],
    )


def take(queues: str, count: int, ids: Sequence[str], receipts: Sequence[str]) -> Call[list[Job]]:
    """Completes jobs and takes the next. The driver pays for each column, so most of them travel in one."""
    return Call(
        "SELECT message::text, json_build_array(message_id, receipt, queue, attempt,"
        " extract(epoch FROM visible_until - statement_timestamp()), queen.idempotency_key(message_id, headers),"
        " headers::text, encode(payload, 'base64'))::text"
        " FROM queen.dequeue_any(%s::text::text[], %s::text::int,"
        f" message_ids => %s::text::uuid[], receipts => %s::text::uuid[]){' WHERE ' + _IMPATIENT if ids else ''}",
        [queues, str(count), _uuids(ids), _uuids(receipts)],
        lambda rows: [Job(message, *json.loads(rest)) for message, rest in rows],
    )


def settle(outcomes: Sequence[tuple[str, str, str, str | None]]) -> Call[list[str]]:
    """Takes the id, receipt, action and error of each job. Returns the ids of those that are no longer ours."""
    return Call(
        "SELECT id::text FROM (SELECT (j->>0)::uuid, (j->>1)::uuid, j->>2, j->>3"
        " FROM json_array_elements(%s::text::json) j) o(id, receipt, action, error)"
        f" WHERE {_IMPATIENT} AND NOT CASE action WHEN 'complete' THEN queen.acknowledge(id, receipt)"
        " WHEN 'fail' THEN queen.fail(id, receipt, error) WHEN 'reject' THEN queen.reject(id, receipt, error)"
        " WHEN 'repeat' THEN queen.retry(id, receipt, '0', 'rejected by its consumer')"
        " WHEN 'postpone' THEN queen.postpone(id, receipt, '1 second') ELSE queen.requeue(id, receipt) END",
        [to_json(outcomes)],
        _column,
    )


def extend(leases: Sequence[tuple[str, str, float]]) -> Call[list[str]]:
    """Takes the id, receipt and seconds of each job. Returns the ids of those that are no longer ours."""
    return Call(
        f"SELECT j->>0 FROM json_array_elements(%s::text::json) j WHERE {_IMPATIENT} AND queen.change_visibility("
        "(j->>0)::uuid, (j->>1)::uuid, least(make_interval(secs => (j->>2)::float8), '6 hours')) IS NULL",
        [to_json(leases)],
        _column,
    )


def max_attempts(job: Job) -> Call[list[int]]:
    return Call(
        "SELECT coalesce(substring(%s::text::jsonb->>'queen_max_attempts' FROM '^[0-9]{1,5}$'),"
        " options->>'max_delivery_attempts')::int FROM queen.describe_queues(%s::text)",
        [job.headers, job.queue],
        _column,
    )


def is_withdrawn(queue: str, job_id: str) -> Call[bool]:
    return Call(
        "SELECT 1 FROM queen.describe_queues(%s::text) q, queen.get_job(q.queue, %s::text::uuid) j"
        " WHERE j.wait_reason IN ('cancelling', 'replacing')",
        [queue, job_id],
        bool,
    )


def mark(started: Iterable[str], ended: Iterable[str]) -> Call[Any]:
    """Notes which jobs have started, as timers: they are found by key, and a forgotten one goes away by itself."""
    return Call(
        f"SELECT (SELECT count(*) FROM unnest(%s::text::text[]) id, queen.schedule('{STARTED}', id, 'null',"
        f" delay => '7 days')), (SELECT count(queen.cancel('{STARTED}', id)) FROM unnest(%s::text::text[]) id),"
        f" {_TRANSIENT}",
        [_uuids(started), _uuids(ended)],
    )


def fail_if_marked(job: Job, error: str) -> Call[bool]:
    return Call(
        f"SELECT CASE queen.cancel('{STARTED}', %s::text) WHEN 'cancelled'"
        " THEN queen.fail(%s::text::uuid, %s::text::uuid, %s::text) IS NOT NULL ELSE false END",
        [job.id, job.id, job.receipt, error],
        lambda rows: bool(rows[0][0]),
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
    partition = _partition_of("coalesce(j.message->>'task_id', j.message_id::text)")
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


def unsubscribe(log: str, group: str) -> Call[Any]:
    return Call("SELECT queen.unsubscribe(%s::text, %s::text)", [log, group])


def pop(log: str, group: str, partition: str | None, count: int) -> Call[list[Entry]]:
    return Call(
        f"SELECT message::text, message_id::text, headers::text, encode(payload, 'base64'), {_TRANSIENT}"
        " FROM queen.pop(%s::text, %s::text, %s::text::int, %s::text, auto_ack => true)",
        [log, group, str(count), partition],
        lambda rows: [Entry(*row[:4]) for row in rows],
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


def count_ready(queue: str) -> Call[list[int]]:
    """Returns no row if there is no such queue."""
    return Call(
        "SELECT c.count FROM queen.describe_queues(%s::text) q, queen.count_jobs(q.queue, 'ready') c", [queue], _column
    )


def purge(queue: str) -> Call[list[int]]:
    return Call(
        "SELECT queen.cancel_jobs(queue, 'scheduled, ready, retrying') FROM queen.describe_queues(%s::text)",
        [queue],
        _column,
    )


def drop(queue: str) -> Call[Any]:
    return Call("SELECT queen.drop_queue(%s::text)", [queue])
