import asyncio
import contextvars
import enum
import gc
import sys
import threading
import weakref
from contextlib import contextmanager, suppress
from datetime import timedelta

import psycopg
import pytest
from support import PATIENCE, Reports, need, until

import pg_queen
from pg_queen import Fail, Postpone, Retry


def test_a_handler_gets_the_job_and_its_result_is_kept(db, q, jobs, drain):
    @jobs.work(q.name, options={"keep_finished": timedelta(days=1)})
    def handle(job):
        return [job.queue, job.attempt, job.priority, job.key, job.headers["h"], job.traceparent, str(job.id)]

    job_id = pg_queen.enqueue(db, q.name, 1, priority="low", key="k", headers={"h": "\\\"", "traceparent": "t"})
    drain()
    job = pg_queen.get_job(db, q.name, job_id)
    assert (job.state, job.result) == ("completed", [q.name, 1, "low", "k", "\\\"", "t", str(job_id)])


def test_a_result_that_cannot_be_encoded_does_not_repeat_the_work(db, q, jobs, drain):
    jobs.work(q.name)(lambda job: object())
    pg_queen.enqueue(db, q.name, 1)
    drain()
    assert q.messages() == []


def test_the_handler_chooses_the_outcome(db, q, jobs, drain):
    q.create(retry_delay="1 hour")
    errors = [KeyError("a\0b\udcff"), Retry(timedelta(days=30), "busy"), Postpone(86400, "closed")]
    errors += [Fail("no"), SystemExit(1)]

    @jobs.work(q.name)
    def handle(job):
        raise errors[job.message]

    ids = pg_queen.enqueue_many(db, q.name, range(len(errors)))
    drain()
    raised, retried, postponed, failed, exited = (pg_queen.get_job(db, q.name, job_id) for job_id in ids)
    assert raised.state == exited.state == "retrying"
    assert raised.last_error.startswith("KeyError: 'a\\x00b\\udcff'\nTraceback") and "in handle" in raised.last_error
    assert (retried.last_error, (retried.run_at - retried.created_at).days) == ("busy", 30)
    assert (postponed.state, postponed.attempts, postponed.last_error) == ("scheduled", 0, "postponed: closed")
    assert (failed.state, failed.last_error) == ("dead", "no")


def test_fail_records_its_cause_even_with_a_nul(db, q, jobs, drain):
    @jobs.work(q.name)
    def handle(job):
        raise Fail() from OSError("a\0b\udcff")

    pg_queen.enqueue(db, q.name, 1)
    drain()
    assert q.dead()[0][1].startswith("OSError: a\\x00b\\udcff\n")


@pytest.mark.parametrize("is_log", [False, True])
def test_the_idempotency_key_survives_the_retry_of_a_dead_letter(db, q, jobs, drain, is_log):
    seen = []

    @(jobs.consume if is_log else jobs.work)(q.name)
    def handle(delivery):
        seen.append((delivery.id, delivery.idempotency_key))
        raise Fail()

    sent_id = (pg_queen.push if is_log else pg_queen.enqueue)(db, q.name, 1)
    drain()
    q.column("SELECT queen.retry_dead(%s, before => 'infinity')")
    drain()
    assert [key for _, key in seen] == [sent_id, sent_id] and (seen[1][0] != sent_id) == is_log


def test_an_undecodable_job_is_dead_and_its_batch_goes_on(db, q, jobs, drain):
    seen = []
    jobs.work_batch(q.name, decode=lambda message: message["n"])(lambda batch: seen.extend(j.message for j in batch))
    pg_queen.enqueue_many(db, q.name, [{"n": 1}, {"m": 2}, {"n": 3}])
    drain()
    assert seen == [1, 3]
    [(message, error)] = q.dead()
    assert message == {"m": 2} and error.startswith("cannot decode the message: KeyError: 'n'")


def test_defaults_retry_for_days_and_the_operator_prevails(q, other, jobs, drain):
    other.create(max_delivery_attempts=2)
    jobs.work(q.name)(print)
    jobs.work(other.name, options={"max_delivery_attempts": 9, "retry_jitter": 1})(print)
    drain()
    assert (q.options()["max_delivery_attempts"], q.options()["retry_delay_max"]) == (25, "1 day")
    assert (other.options()["max_delivery_attempts"], other.options()["retry_jitter"]) == (2, 1)


def test_defaults_do_not_replace_what_the_application_has_declared(db, q, jobs, drain):
    pg_queen.declare_queue(db, q.name, options={"max_delivery_attempts": 3, "retry_jitter": 5})
    jobs.work(q.name, options={"retry_jitter": 1})(print)
    drain()
    names = ("max_delivery_attempts", "retry_jitter", "retry_delay_max")
    assert [q.options()[name] for name in names] == [3, 1, "1 day"]


@pytest.mark.parametrize(("kind", "declared", "given", "delay"), [
    ("work", {"retry_delay_max": 1}, {}, "00:00:01"),
    ("work", {"retry_delay_base": 2, "retry_delay_max": "1 day"}, {"retry_delay_max": "1 second"}, "00:00:01"),
    ("work", {}, {"retry_delay_base": "2 days"}, "2 days"),
    ("log", {}, {"retry_delay_max": 0.5}, "00:00:00.5"),
    ("log", {}, {"retry_delay_base": 600}, "00:10:00"),
])
def test_one_end_of_the_retry_delays_moves_the_other(db, q, other, jobs, drain, kind, declared, given, delay):
    other.create(kind, retry_delay_max=1)
    for queue in (q, other):
        pg_queen.declare_queue(db, queue.name, kind, declared)
        (jobs.work if kind == "work" else jobs.consume)(queue.name, options=given)(print)
    drain()
    assert q.options()["retry_delay_base"] == q.options()["retry_delay_max"] == delay
    assert other.options()["retry_delay_base"] == other.options()["retry_delay_max"] == "00:00:01"


def test_a_consumer_that_may_not_declare_still_gets_the_default_retries(db, q, other, jobs, drain, role):
    other.create(retry_delay=0, max_delivery_attempts=4)

    def handle(job):
        raise Retry(0 if job.queue == q.name and job.attempt < 13 else None)

    jobs.work(q.name)(handle)
    jobs.work(other.name)(handle)
    job_id = pg_queen.enqueue(db, q.name, 1)
    pg_queen.enqueue(db, other.name, 2)
    drain(role("consumer"))
    job = pg_queen.get_job(db, q.name, job_id)
    assert job.attempts == 13 and job.run_at - job.created_at > timedelta(hours=1)
    assert other.messages("dead") == [2]


def test_a_batch_has_an_outcome_for_each_job(db, q, jobs, drain):
    sizes = []

    @jobs.work_batch(q.name, batch_size=4, options={"keep_finished": "1 day"})
    def handle(batch):
        sizes.append(len(batch))
        return [Fail("odd") if job.message % 2 else job.message * 10 for job in batch]

    ids = pg_queen.enqueue_many(db, q.name, range(10))
    drain(concurrency=2)
    assert sorted(sizes) == [2, 4, 4]
    assert [pg_queen.get_job(db, q.name, job_id).result for job_id in ids[::2]] == [0, 20, 40, 60, 80]
    assert sorted(q.messages("dead")) == [1, 3, 5, 7, 9]


BAD_BATCH_HANDLERS = {
    "raises": lambda batch: 1 / 0,
    "miscounts": lambda batch: [None],
    "returns an error": lambda batch: OSError(),
    "returns a tuple of errors": lambda batch: (OSError(),) * len(batch),
    "returns a generator that raises": lambda batch: (1 / 0 for _ in batch),
}


@pytest.mark.parametrize("handler", BAD_BATCH_HANDLERS.values(), ids=BAD_BATCH_HANDLERS)
def test_a_whole_batch_fails_if_its_handler(db, q, jobs, drain, handler):
    q.create(retry_delay="1 hour")
    jobs.work_batch(q.name)(handler)
    pg_queen.enqueue_many(db, q.name, [1, 2])
    drain()
    assert sorted(q.messages("retrying")) == [1, 2]


def test_concurrency_is_reached_and_nothing_more_is_taken(db, q, other, jobs, start):
    together, go_on = threading.Barrier(4, timeout=PATIENCE), threading.Event()

    def handle(job):
        if not go_on.is_set():
            together.wait()
            go_on.wait(PATIENCE)

    for queue in (q, other):
        jobs.work(queue.name)(handle)
        pg_queen.enqueue_many(db, queue.name, range(5))
    start(concurrency=3)
    together.wait()
    assert sorted(len(queue.messages("running")) for queue in (q, other)) == [1, 2]
    go_on.set()
    until(lambda: q.messages() == other.messages() == [])


def test_a_handler_takes_no_more_slots_than_its_own_concurrency(db, q, other, jobs, start):
    reports, go_on = Reports(), threading.Event()
    jobs.work(q.name, concurrency=2)(lambda job: reports.put("limited") or go_on.wait(PATIENCE))
    jobs.work(other.name)(lambda job: reports.put("other"))
    pg_queen.enqueue_many(db, q.name, range(5))
    start()
    assert [reports.next(), reports.next()] == ["limited"] * 2
    for _ in range(2):
        pg_queen.enqueue(db, other.name, 1)
        assert reports.next() == "other"
    assert len(q.messages("running")) == 2
    go_on.set()
    until(lambda: q.messages() == [])


@pytest.mark.parametrize("kind", ["plain", "async", "disguised"])
def test_a_timeout_stops_the_handler_and_uses_an_attempt(db, q, jobs, drain, kind, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.slots._GRACE", 2 * PATIENCE)
    unstopped = []

    async def coroutine(job):
        await asyncio.sleep(PATIENCE)
        unstopped.append(job)

    plain = {"plain": lambda job: job.cancelled.wait(PATIENCE), "disguised": lambda job: coroutine(job)}
    jobs.work(q.name, timeout=0.01)(plain.get(kind, coroutine))
    job_id = pg_queen.enqueue(db, q.name, 1, max_attempts=1)
    drain()
    assert not unstopped
    assert pg_queen.get_job(db, q.name, job_id).last_error.startswith("TimeoutError: the handler took longer than 0.01")


def test_handlers_that_ignore_their_timeout_lose_their_slots_and_at_last_end_the_worker(db, q, jobs, monkeypatch):
    for name, value in {"_GRACE": 0, "_MOST_OVERDUE": 2}.items():
        monkeypatch.setattr(f"pg_queen._worker.slots.{name}", value)
    go_on = threading.Event()
    jobs.work(q.name, timeout=0.01)(lambda job: go_on.wait(2 * PATIENCE))
    pg_queen.enqueue_many(db, q.name, range(4), max_attempts=1)
    with pytest.raises(pg_queen.Error, match="3 handlers are still running"):
        pg_queen.Worker(jobs, concurrency=1, burst=True, stop_timeout=PATIENCE).run()
    go_on.set()
    assert [error.startswith("TimeoutError") and "File" in error for _, error in q.dead()] == [True] * 3
    assert q.messages("ready") == [3]


def test_an_enum_names_the_queue_of_its_value(db, q, jobs, drain):
    name = enum.Enum("Queues", {"MAIL": q.name}, type=str).MAIL
    jobs.work(name)(lambda job: Fail("it ran"))
    pg_queen.enqueue(db, name, 1)
    drain(queues=[name])
    assert q.dead() == [(1, "it ran")]


def test_a_busy_queue_does_not_starve_one_that_was_empty(db, q, other, jobs, start):
    turns = Reports()

    @jobs.work(q.name)
    def never_done(job):
        turns.put(None)
        raise Postpone(0)

    jobs.work_batch(other.name)(lambda batch: None)
    pg_queen.enqueue_many(db, q.name, range(5))
    start(concurrency=1)
    for _ in range(3):
        turns.next()
    pg_queen.enqueue(db, other.name, 1)
    until(lambda: other.messages() == [])


@pytest.mark.parametrize("is_async", [False, True], ids=["plain", "async"])
def test_a_heartbeat_tells_the_handler_of_a_cancellation(db, q, jobs, start, is_async, quick_heartbeats):
    reports = Reports()

    def plain(job):
        reports.put("started")
        reports.put(job.cancelled.wait(PATIENCE))

    async def coroutine(job):
        reports.put("started")
        try:
            await asyncio.sleep(PATIENCE)
        finally:
            reports.put(job.cancelled.is_set())

    jobs.work(q.name)(coroutine if is_async else plain)
    job_id = pg_queen.enqueue(db, q.name, 1)
    start(concurrency=1)
    assert reports.next() == "started"
    pg_queen.cancel_job(db, q.name, job_id)
    assert reports.next() is True
    until(lambda: q.messages() == [])


def test_heartbeats_go_on_while_an_async_handler_blocks_the_loop(db, q, jobs, start, quick_heartbeats):
    started, go_on = threading.Event(), threading.Event()

    @jobs.work(q.name)
    async def handle(job):
        started.set()
        go_on.wait(2 * PATIENCE)

    job_id = pg_queen.enqueue(db, q.name, 1)
    start()
    started.wait(PATIENCE)
    before = pg_queen.get_job(db, q.name, job_id).visible_until
    until(lambda: pg_queen.get_job(db, q.name, job_id).visible_until > before + timedelta(seconds=0.05))
    go_on.set()


def test_a_handler_learns_of_a_cancellation_after_its_completion_has_rolled_back(db, q, jobs, start, quick_heartbeats):
    reports = Reports()

    @jobs.work(q.name)
    def handle(job):
        with psycopg.connect() as conn, conn.transaction(force_rollback=True):
            job.complete(conn)
        reports.put(None)
        reports.put(job.cancelled.wait(PATIENCE))

    job_id = pg_queen.enqueue(db, q.name, 1)
    start()
    reports.next()
    deadlines = set()  # the first heartbeat may have been sent before the completion
    until(lambda: deadlines.add(pg_queen.get_job(db, q.name, job_id).visible_until) or len(deadlines) > 2)
    pg_queen.cancel_job(db, q.name, job_id)
    assert reports.next() is True


def test_a_job_that_its_transaction_has_locked_holds_up_no_other(db, q, jobs, start):
    with psycopg.connect() as left_open:

        @jobs.work(q.name)
        def handle(job):
            if job.message == "locked":
                job.complete(left_open)

        pg_queen.enqueue_many(db, q.name, ["locked", "free"])
        start(concurrency=1)
        until(lambda: q.messages() == ["locked"])


def test_a_middleware_can_swallow_the_refusal_of_an_inner_one(db, q, jobs, drain):
    jobs.middleware(lambda _: suppress(KeyError))
    jobs.middleware(lambda _: {}["skip"])
    jobs.work(q.name)(lambda job: 1 / 0)
    q.create(keep_finished="1 day")
    job_id = pg_queen.enqueue(db, q.name, 1)
    drain()
    assert pg_queen.get_job(db, q.name, job_id).state == "completed"


def test_an_async_job_is_freed_without_a_garbage_collection(db, q, jobs, drain, request):
    handled = []

    @jobs.work(q.name)
    async def handle(job):
        handled.append(weakref.ref(job))

    pg_queen.enqueue_many(db, q.name, [1, 2, 3])
    gc.disable()
    request.addfinalizer(gc.enable)
    drain()
    assert [job() for job in handled] == [None] * 3


def test_middleware_wraps_plain_and_async_handlers_in_order(db, q, other, jobs, drain):
    path, seen = contextvars.ContextVar("path", default=""), []

    def layer(name):
        @contextmanager
        def middleware(deliveries):
            path.set(path.get() + name)
            try:
                yield
            except KeyError as error:
                raise Fail(f"{name} saw {deliveries[0].message}") from error

        return middleware

    def plain(job):
        seen.append(path.get())
        raise KeyError

    async def coroutine(job):
        await asyncio.sleep(0)
        plain(job)

    jobs.middleware(layer("a"))
    jobs.work(q.name)(plain)
    jobs.work(other.name)(coroutine)
    jobs.middleware(layer("b"))
    pg_queen.enqueue_many(db, q.name, [1, 1])
    pg_queen.enqueue(db, other.name, 2)
    drain(concurrency=1)
    assert seen == ["ab"] * 3
    assert q.dead() + other.dead() == [(1, "b saw 1"), (1, "b saw 1"), (2, "b saw 2")]


def test_an_async_handler_behind_a_plain_decorator_is_awaited(db, q, jobs, drain):
    async def handle(job):
        await asyncio.sleep(0)
        raise Fail("it ran")

    jobs.work(q.name)(lambda job: handle(job))
    pg_queen.enqueue(db, q.name, 1)
    drain()
    assert q.dead() == [(1, "it ran")]


def test_last_attempts_after_a_crash_do_not_run_together(db, q, jobs, drain):
    q.create(max_delivery_attempts=2)
    pg_queen.enqueue_many(db, q.name, range(4))
    for job in db.execute("SELECT message_id, receipt FROM queen.dequeue(%s, 4)", [q.name]).fetchall():
        db.execute("SELECT queen.change_visibility(%s, %s, '0')", job)
    running = []

    @jobs.work(q.name)
    def handle(job):
        with psycopg.connect() as conn:  # takes long enough for the worker to take more, if it would
            running.append(conn.execute("SELECT count FROM queen.count_jobs(%s, 'running')", [q.name]).fetchone()[0])

    drain()
    assert running == [1] * 4


def test_the_trace_continues_in_the_handler(db, q, jobs, drain, monkeypatch):
    trace, sdk = need("opentelemetry.trace"), need("opentelemetry.sdk.trace")
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", sdk.TracerProvider())
    spans = []

    @jobs.work(q.name)
    def handle(job):
        spans.append(trace.get_current_span())
        raise Postpone(3600)

    with trace.get_tracer("test").start_as_current_span("request") as request:
        pg_queen.enqueue(db, q.name, 1)
    drain()
    assert spans[0].parent.span_id == request.get_span_context().span_id
    assert spans[0].status.is_ok and q.messages("scheduled") == [1]


def test_mistakes_in_handlers_are_refused_at_once(q, jobs):
    jobs.work(q.name)(sys.exit)
    for decorator in (jobs.work(q.name), jobs.consume(q.name)):
        with pytest.raises(ValueError, match="already has"):
            decorator(print)
    with pytest.raises(TypeError, match="name of its queue"):
        jobs.work(print)
    with pytest.raises(TypeError, match="generator"):
        jobs.work("other")(lambda job: (yield))
    for options in ({"timeout": 0}, {"concurrency": 0}):
        with pytest.raises(ValueError, match="must be"):
            jobs.work("other", **options)
    jobs.cron(q.name, "rule", "@daily")
    with pytest.raises(ValueError, match="another cron rule"):
        jobs.cron(q.name, "rule", "@hourly")
    with pytest.raises(ValueError, match="no handler for 'typo'"):
        pg_queen.Worker(jobs, queues=["typo"])
