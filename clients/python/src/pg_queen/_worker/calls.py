"""The worker's SQL. As in pg_queen._calls, these functions only describe statements."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import repeat
from typing import TypeVar

from .._app import OWN_RULE, Handler
from .._calls import Call, Rows, first_value
from .._encoding import interval, to_json
from .leases import RETURNED, Content, Lease

T = TypeVar("T")

# Unlike bucket_map, this needs neither the extension nor a right, and waits for no node.
IS_PROXY: Call[bool] = Call(
    "SELECT EXISTS (SELECT FROM pg_foreign_server JOIN pg_extension ON extname = srvname WHERE srvname = %s::text)",
    ["queen_cluster"],
    first_value,
)


def _array(elements: Iterable[object]) -> str:
    """The literal of an array, which is quicker to write than a list is for the driver to convert."""
    quoted = (
        "NULL" if element is None else '"' + str(element).replace("\\", "\\\\").replace('"', '\\"') + '"'
        for element in elements
    )
    return "{" + ",".join(quoted) + "}"


def _ids(leases: Sequence[Lease]) -> str:
    return "{" + ",".join([lease.contents[0].id for lease in leases]) + "}"


def _tokens(leases: Sequence[Lease]) -> str:
    return "{" + ",".join([lease.token for lease in leases]) + "}"


def _column(rows: Rows) -> list[bool]:
    return [bool(row[0]) for row in rows]


def impatient(call: Call[T], milliseconds: int) -> Call[T]:
    """Keeps one lease that a transaction has locked from holding up the heartbeats of all others."""
    # As a subquery, the condition is evaluated once, before anything else.
    sql = f"{call.sql} WHERE (SELECT set_config('lock_timeout', '{milliseconds}', true)) <> ''"
    return Call(sql, call.params, call.parse)


def subscribe(handler: Handler) -> Call[None]:
    return Call(
        "SELECT queen.subscribe(%s::text, %s::text, %s::text)::text",
        [handler.queue, handler.group, handler.start],
        lambda rows: None,
    )


def own_cron_rules(queue: str) -> Call[list[str]]:
    """Returns the names of the rules that workers of the queue have declared. Only an admin may call list_crons."""
    return Call(
        "SELECT DISTINCT timer_key"
        " FROM queen.list_jobs(%s::text, 'scheduled', headers => %s::text::jsonb, max_rows => 10000)"
        " WHERE timer_key IS NOT NULL",
        [queue, to_json(OWN_RULE)],
        lambda rows: [row[0] for row in rows],
    )


def wait(handlers: Sequence[Handler], seconds: float) -> Call[list[Handler]]:
    """Sleeps until some of the handlers may have messages, and returns those."""
    named = {(handler.queue, handler.group or "default"): handler for handler in handlers}
    return Call(
        "CALL queen.wait_any(%s::text::text[], %s::text::text[], %s::text::interval)",
        [_array(queue for queue, _ in named), _array(group for _, group in named), interval(seconds)],
        lambda rows: [named[ready] for ready in zip(rows[0][0], rows[0][1] or (), strict=True)],
    )


def take_jobs(
    handlers: Mapping[str, Handler], most: int, completed: Sequence[Lease], visibility: float | None = None
) -> Call[tuple[list[Lease], list[Lease]]]:
    """Completes jobs and takes the next ones. Returns these, and those that could not be completed."""

    def parse(rows: Rows) -> tuple[list[Lease], list[Lease]]:
        taken, late = [], set()
        for queue, job_id, receipt, key, message, payload, headers, priority, attempt, duration in rows:
            if receipt is None:
                late.add(job_id)
                continue
            content = Content(job_id, key, message, None if payload is None else bytes(payload), headers)
            taken.append(Lease(handlers[queue or first], receipt, [content], attempt, duration, priority))
        return taken, [lease for lease in completed if lease.contents[0].id in late] if late else []

    first = next(iter(handlers))
    if len(handlers) == 1:
        column, function, queues = "NULL", "dequeue_many(%s::text", first
    else:
        column, function, queues = "queue", "dequeue_any(%s::text::text[]", _array(handlers)
    results = [lease.outcome and lease.outcome.text for lease in completed]
    return Call(
        f"SELECT {column}, message_id::text, receipt::text,"
        " CASE WHEN headers IS NOT NULL THEN queen.idempotency_key(message_id, headers)::text END,"
        " message::text, payload, headers::text, priority, attempt,"
        " greatest(1, date_part('epoch', visible_until - clock_timestamp()))"
        f" FROM queen.{function}, %s::text::integer, %s::text::interval, message_ids => %s::text::uuid[],"
        " receipts => %s::text::uuid[], results => %s::text::jsonb[])",
        [
            *(queues, str(most), interval(visibility)),
            *(_ids(completed), _tokens(completed), _array(results) if any(results) else None),
        ],
        parse,
    )


def take_messages(
    handler: Handler, partitions: int, most: int, completed: Sequence[Lease]
) -> Call[tuple[list[Lease], list[Lease]]]:
    """Like take_jobs, for a log. A completed lease that is lost fails the statement (QN001)."""

    def parse(rows: Rows) -> tuple[list[Lease], list[Lease]]:
        taken = []
        for token, partition, offset, attempt, duration, ids, *arrays in rows:
            contents = list(map(Content, ids.split(","), *(array or repeat(None) for array in arrays)))
            taken.append(Lease(handler, token, contents, attempt, duration, partition=partition, first_offset=offset))
        return taken, []

    return Call(
        "SELECT lease::text, partition, first_offset, attempt,"
        " greatest(1, date_part('epoch', lease_until - clock_timestamp())), array_to_string(message_ids, ','),"
        " CASE WHEN headers IS NOT NULL THEN"
        " ARRAY(SELECT queen.idempotency_key(id, own::jsonb)::text FROM unnest(message_ids, headers) m (id, own)) END,"
        " messages::text[], payloads, headers::text[]"
        " FROM queen.pop_many(%s::text, %s::text, %s::text::integer, max_partitions => %s::text::integer,"
        " ack => %s::text::uuid[])",
        [handler.queue, handler.group, str(most), str(partitions), _tokens(completed)],
        parse,
    )


def extend(leases: Sequence[Lease]) -> Call[list[bool]]:
    """Returns for each lease whether it is still held."""
    return Call(
        "SELECT CASE WHEN is_job THEN queen.change_visibility(id, token, span) IS NOT NULL"
        " ELSE queen.extend_all(ARRAY[token], span) <> '{}' END"
        " FROM unnest(%s::text::uuid[], %s::text::uuid[], %s::text::interval[], %s::text::boolean[])"
        " held (id, token, span, is_job)",
        [
            _ids(leases),
            _tokens(leases),
            _array(interval(lease.duration) for lease in leases),
            _array(lease.partition is None for lease in leases),
        ],
        _column,
    )


def _outcomes(leases: Sequence[Lease]) -> list[str]:
    outcomes = [lease.outcome or RETURNED for lease in leases]
    return [
        _tokens(leases),
        _array(outcome.kind for outcome in outcomes),
        _array(outcome.text for outcome in outcomes),
        _array(interval(outcome.delay) for outcome in outcomes),
    ]


def record_jobs(leases: Sequence[Lease]) -> Call[list[bool]]:
    """Records outcomes, and returns for each job whether it was still held."""
    return Call(
        "SELECT CASE kind WHEN 'completed' THEN queen.complete(id, receipt, text::jsonb)"
        " WHEN 'failed' THEN queen.retry(id, receipt, delay, text) WHEN 'dead' THEN queen.fail(id, receipt, text)"
        " WHEN 'postponed' THEN queen.postpone(id, receipt, delay) ELSE queen.requeue(id, receipt) END"
        " FROM unnest(%s::text::uuid[], %s::text::uuid[], %s::text::text[], %s::text::text[], %s::text::interval[])"
        " held (id, receipt, kind, text, delay)",
        [_ids(leases), *_outcomes(leases)],
        _column,
    )


def record_messages(leases: Sequence[Lease]) -> Call[list[bool]]:
    """Like record_jobs, for logs. They know no postponing, so such a lease stays held until it is returned."""
    return Call(
        "SELECT CASE WHEN queen.extend_all(ARRAY[lease]) = '{}' THEN false"
        " WHEN kind = 'completed' THEN queen.ack(lease) >= 0"
        " WHEN kind IN ('failed', 'dead') THEN queen.nack(lease, first + done, delay, text, kind = 'dead') <> ''"
        " WHEN CASE WHEN done > 0 THEN queen.ack(lease, first + done - 1) < 0 END THEN false"
        " WHEN kind = 'returned' THEN queen.release_all(ARRAY[lease]) >= 0 ELSE true END"
        " FROM unnest(%s::text::uuid[], %s::text::text[], %s::text::text[], %s::text::interval[],"
        " %s::text::bigint[], %s::text::bigint[]) held (lease, kind, text, delay, first, done)",
        [*_outcomes(leases), _array(lease.first_offset for lease in leases), _array(lease.done for lease in leases)],
        _column,
    )


def has_default_retries(queue: str) -> Call[bool]:
    """Has nobody said how the queue retries?"""
    return Call(
        "SELECT EXISTS (SELECT FROM queen.describe_queues(%s::text)"
        " WHERE options ->> 'retry_delay' = 'exponential' AND options ->> 'retry_jitter' = '0'"
        " AND coalesce(options ->> 'max_delivery_attempts', options ->> 'max_deliveries') = '5'"
        " AND (options ->> 'retry_delay_base')::interval = '1 s'"
        " AND (options ->> 'retry_delay_max')::interval = '1 min')",
        [queue],
        first_value,
    )


def is_suspect(lease: Lease) -> Call[bool]:
    """Is this a last attempt after others that may have ended with the death of their worker?"""
    if lease.partition is None:
        return Call(
            "SELECT EXISTS (SELECT FROM queen.list_jobs(%s::text, message_ids => %s::text::uuid[])"
            " WHERE attempts >= max_attempts AND (last_error IS NULL OR starts_with(last_error, 'timed out')))",
            [lease.handler.queue, _ids([lease])],
            first_value,
        )
    return Call(
        "SELECT EXISTS (SELECT FROM queen.describe_queues(%s::text)"
        " WHERE (options ->> 'max_deliveries')::integer <= %s::text::integer)",
        [lease.handler.queue, str(lease.attempt)],
        first_value,
    )
