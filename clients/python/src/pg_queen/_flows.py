"""The calls for jobs that wait, as their producers make them. Those of handlers are in _steps."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, fields, replace
from datetime import datetime
from typing import Any, Literal, TypeAlias
from uuid import UUID

from . import _calls
from ._calls import Call, JobInfo, NewJob, Rows
from ._codec import DEFAULT, Codec, CodecOption, peek, resolve_codec, seal
from ._drivers import Connection, awaitable, blocking, execute, execute_async
from ._encoding import Duration, interval, seconds, to_choice, to_content, to_json, to_name
from ._json import from_json
from ._tracing import with_trace
from ._values import unpack
from .errors import NoSuchJob, warn

Signalling: TypeAlias = Literal["signalled", "kept", "too_late", "finished", "absent"]


@dataclass(frozen=True, slots=True)
class StepInfo:
    """A row of queen.list_steps: a step, a job that it needs, or a dependent."""

    step: str
    kind: str
    state: str
    result: Any
    total: int | None
    ended: int | None
    completed: int | None
    name: str | None
    queue: str | None
    id: UUID | None
    created_at: datetime | None
    finished_at: datetime | None
    wait_until: datetime | None
    resume_after: str | None


def flow_json(jobs: Iterable[object], queue: str | None, codec: Codec | None) -> str:
    shared = NewJob(None, priority="medium", on_duplicate="drop", headers=with_trace(None))

    def element(job: NewJob) -> str:
        if job.queue is None and queue is None:
            raise ValueError("a job of a flow needs a queue: write NewJob(message, queue=...)")
        needs = [job.needs] if isinstance(job.needs, str) else job.needs
        links = {
            "queue": to_name(queue if job.queue is None else job.queue),
            "name": to_name(job.name),
            "needs": None if needs is None else [to_name(name) for name in needs],
            "on_failure": job.on_failure and to_choice(job.on_failure, "wait", "run"),
        }
        return _calls.job_object(seal(codec, *to_content(job.message)), job, shared, **links)

    return f"[{','.join(element(it if isinstance(it, NewJob) else NewJob(it)) for it in _calls.listed(jobs))}]"


def enqueue_flow(
    jobs: Iterable[NewJob],
    *,
    queue: str | None = None,
    codec: CodecOption = DEFAULT,
    duplicates: Literal["job", "flow"] | None = None,
) -> Call[list[UUID | Any]]:
    """Adds jobs that need each other in the connection's transaction, and returns their ids in the same order.

    queue is for those that name none. A duplicate also drops the jobs that are connected with it, whose ids are then
    None. With duplicates="job", those are enqueued.
    """
    elements = _calls.listed(jobs)
    if not all(isinstance(job, NewJob) for job in elements):
        raise TypeError("each job of a flow must be a NewJob: write NewJob(message, name=..., needs=[...])")
    queues = {getattr(job, "queue", None) or queue for job in elements}
    options = None if duplicates is None else to_json({"duplicates": to_choice(duplicates, "job", "flow")})
    return Call(
        "SELECT message_id::text FROM queen.enqueue_flow(%s::text::jsonb, %s::text::jsonb)",
        [flow_json(elements, queue, resolve_codec(codec)), options],
        lambda rows: [row[0] and UUID(row[0]) for row in rows],
        route=("flow", [to_name(name) for name in queues if name]),
        ids=len(elements),
    )


def signal_job(
    queue: str,
    job_id: UUID | str,
    name: str,
    value: object = None,
    *,
    codec: CodecOption = DEFAULT,
    keep: bool = False,
    missing_ok: bool = False,
) -> Call[Signalling]:
    """Sends a job a signal in the connection's transaction. One that comes before Job.wait_for_signal is kept.

    With keep, one that would be too late is kept for the job's next wait of that name. If there is no such job, it
    raises NoSuchJob, or with missing_ok returns "absent".
    """
    call = _signal("signal_job(%s::text, %s::text::uuid", queue, _calls.id_text(job_id), name, value, codec, keep)
    return call if missing_ok else _needing_job(call, queue, "id", job_id)


def signal_by_key(
    queue: str,
    dedup_key: str,
    name: str,
    value: object = None,
    *,
    codec: CodecOption = DEFAULT,
    keep: bool = False,
    missing_ok: bool = False,
) -> Call[Signalling]:
    """Like signal_job, for the job that holds the dedup_key."""
    call = _signal("signal_by_key(%s::text, %s::text", queue, to_name(dedup_key), name, value, codec, keep)
    return call if missing_ok else _needing_job(call, queue, "dedup key", dedup_key)


def _signal(
    start: str, queue: str, job: str | None, name: str, value: object, codec: CodecOption, keep: bool
) -> Call[Signalling]:
    """Passes missing_ok, since the server's error would end the caller's transaction."""
    text = None if value is None else seal(resolve_codec(codec), to_json(value))[0]
    return Call(
        f"SELECT queen.{start}, %s::text, %s::text::jsonb, %s::text::jsonb)" if job else "",
        [to_name(queue), job, to_name(name), text, to_json({"keep": bool(keep), "missing_ok": True})],
        lambda rows: rows[0][0] if rows else "absent",
    )


def _needing_job(call: Call[Signalling], queue: str, kind: str, job: object) -> Call[Signalling]:
    def parse(rows: Rows) -> Signalling:
        if (answer := call.parse(rows)) == "absent":
            raise no_such_job(f"queue {queue!r} has no job with the {kind}", job)
        return answer

    return replace(call, parse=parse)


def no_such_job(text: str, job: object) -> NoSuchJob:
    return NoSuchJob(f"{text} {str(job)[:80]!r}: signal it after it is enqueued, or pass missing_ok=True")


def forget_failure(queue: str, job_id: UUID | str, step: str) -> Call[int]:
    """Deletes the saved failures of a dead job's step, so that a retry runs the step again. Returns their number."""
    known = _calls.id_text(job_id)
    return Call(
        "SELECT queen.forget_failure(%s::text, %s::text::uuid, %s::text)" if known else "",
        [to_name(queue), known, to_name(step)],
        lambda rows: rows[0][0] if rows else 0,
    )


def list_steps(
    queue: str,
    job_id: UUID | str,
    *,
    step: str | None = None,
    only: Literal["steps", "jobs", "unfinished", "dead", "dependents"] | None = None,
    max_rows: int | None = None,
    after: str | None = None,
    codec: CodecOption = DEFAULT,
) -> Call[list[StepInfo]]:
    """Returns a job's steps, the jobs that they need, and its dependents. after is a row's resume_after."""
    known, chosen = _calls.id_text(job_id), resolve_codec(codec)

    def parse(rows: Rows) -> list[StepInfo]:
        steps = [_calls.with_times(from_json(row[0])) for row in rows]
        for it in steps:
            result = unpack(it["step"], peek(chosen, it["result"]))
            it.update(id=it["message_id"] and UUID(it["message_id"]), result=result)
        return [StepInfo(*(it[field.name] for field in fields(StepInfo))) for it in steps]

    return Call(
        "SELECT to_json(it)::text FROM queen.list_steps(%s::text, %s::text::uuid, %s::text::jsonb) it" if known else "",
        [to_name(queue), known, to_json({"step": to_name(step), "only": only, "max_rows": max_rows, "after": after})],
        parse,
        only_looks=True,
    )


def await_end(queue: str, job_id: UUID | str, timeout: Duration) -> Call[Any]:
    """Its row is not read, because a CALL cannot return the result as text."""
    known, longest = _calls.id_text(job_id), max(seconds(timeout), 0)
    sql = "CALL queen.wait_job(%s::text, %s::text::uuid, %s::text::interval)" if known else ""
    return Call(sql, [to_name(queue), known, interval(longest)], has_rows=False, only_looks=True, sleep=longest)


_get_job, _get_job_async = blocking(_calls.get_job), awaitable(_calls.get_job)


def _warn_if_absent(queue: str, job: JobInfo | None) -> JobInfo | None:
    if job is None:
        warn(f"wait_job has not found its job in queue {queue!r}. A finished one needs the option keep_finished")
    return job


def wait_job(
    conn: Connection, /, queue: str, job_id: UUID | str, timeout: Duration = 30, *, codec: CodecOption = DEFAULT
) -> JobInfo | None:
    """Like get_job, once the job has finished or is dead, or after the timeout. The connection needs autocommit."""
    execute(conn, await_end(queue, job_id, timeout))
    return _warn_if_absent(queue, _get_job(conn, queue, job_id, codec=codec))


async def wait_job_async(
    conn: Connection, /, queue: str, job_id: UUID | str, timeout: Duration = 30, *, codec: CodecOption = DEFAULT
) -> JobInfo | None:
    """Like get_job, once the job has finished or is dead, or after the timeout. The connection needs autocommit."""
    await execute_async(conn, await_end(queue, job_id, timeout))
    return _warn_if_absent(queue, await _get_job_async(conn, queue, job_id, codec=codec))
