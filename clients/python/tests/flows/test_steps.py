"""The slips that ordinary code makes with steps."""

import asyncio
import builtins
import threading
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import partial
from uuid import UUID

import pytest
from support import PATIENCE, Scrambler, until

import pg_queen
from pg_queen import NewJob, enqueue, enqueue_flow, get_job, list_steps, signal_by_key, signal_job, wait_job
from pg_queen.testing import make_job, run_jobs

HOUR = 3600


class OutOfStock(Exception):
    def __init__(self, item, *, shelf):
        super().__init__(item)
        self.item, self.shelf = item, shelf

    def __str__(self):
        return f"no {self.item} on {self.shelf.__name__}"


def fail(error):
    raise error


@pytest.fixture(autouse=True)
def history(q):
    q.create(keep_finished="1 day", retry_delay="1 hour", visibility_timeout="1 hour")


@pytest.fixture
def step_calls(monkeypatch):
    calls, run = [], pg_queen._worker.step_pool.StepPool._run
    monkeypatch.setattr("pg_queen._worker.step_pool.StepPool._run", lambda *it: calls.append(it[1].sql) or run(*it))
    return calls


@pytest.mark.parametrize("codec", [None, Scrambler()])
def test_a_result_has_the_same_types_in_each_run(db, q, jobs, drain, codec):
    value = [
        {"at": datetime(2030, 1, 2, 3, 4, 5, 6, timezone.utc)},
        *(date(2030, 1, 2), time(3, 4), timedelta(days=-1, microseconds=1), Decimal("9.90"), UUID(int=7)),
        {"$queen": "Decimal", "value": "1"},
    ]
    lookalike, seen = {"$queen": "typed", "step": "b", "value": 1}, []

    @jobs.work(q.name)
    def handler(job):
        seen.append([job.step("a", lambda: value), job.step("b", lambda: lookalike)])
        job.wait_for_signal("go")

    job_id = enqueue(db, q.name, 1)
    drain(codec=codec)
    assert list_steps(db, q.name, job_id, step="a", codec=codec)[0].result == value
    signal_job(db, q.name, job_id, "go")
    drain(codec=codec)
    assert seen == [[value, lookalike]] * 2


def test_an_old_result_that_looks_like_a_tag_stays_as_it_is(db, q, jobs, drain):
    jobs.work(q.name)(lambda job: job.step("a", int))
    job_id = enqueue(db, q.name, 1)
    query = """SELECT queen.save_step(message_id, receipt, 'a', '{"$queen": "Decimal", "value": "1"}'),
        queen.postpone(message_id, receipt, '0') FROM queen.dequeue(%s)"""
    q.column(query)
    drain()
    assert get_job(db, q.name, job_id).result == {"$queen": "Decimal", "value": "1"}


def test_a_caught_failure_stays_a_failure(db, q, jobs, play):
    events, seen = [], []

    @jobs.work(q.name)
    def handler(job):
        for _ in range(2):
            try:
                return job.step("ship", lambda: events.append("ship") or fail(OutOfStock("ink", shelf=dict)))
            except OutOfStock as error:
                seen.append((str(error), error.item, error.args))
        job.step("refund", lambda: events.append("refund"))
        job.wait_for_signal("go")

    job_id = enqueue(db, q.name, 1)
    play()
    signal_job(db, q.name, job_id, "go")
    play()
    assert (get_job(db, q.name, job_id).state, events) == ("completed", ["ship", "ship", "refund"])
    assert seen == [("no ink on dict", "ink", ("ink",))] * 4


def test_a_saved_failure_that_escapes_is_final_until_it_is_forgotten(db, q, jobs, drain):
    errors = [KeyError("second"), KeyError("first")]

    @jobs.work(q.name)
    def handler(job):
        try:
            return job.step("ship", lambda: fail(errors.pop()) if errors else "shipped")
        except KeyError:
            if not errors:
                job.step("alert", int)
            raise

    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, list_steps(db, q.name, job_id)) == ("retrying", [])
    q.column("SELECT queen.run_job(%s, %s)", job_id)
    drain()
    job = get_job(db, q.name, job_id)
    assert job.state == "dead" and "--forget ship" in job.last_error and "KeyError: 'second'" in job.last_error
    assert pg_queen.forget_failure(db, q.name, job_id, "ship") == 1
    q.column("SELECT queen.run_job(%s, %s)", job_id)
    drain()
    assert get_job(db, q.name, job_id).result == "shipped"


def test_a_saved_step_makes_the_attempts_count_anew(db, q, jobs, drain):
    tried, last = set(), []

    @jobs.work(q.name)
    def handler(job):
        for page in range(5):
            try:
                job.step(f"page {page}", lambda it=page: it in tried or tried.add(it) or fail(pg_queen.Retry(0)))
            except pg_queen.Retry:
                last.append(job.is_last_attempt)
                raise

    job_id = enqueue(db, q.name, 1, max_attempts=2)
    drain()
    assert (get_job(db, q.name, job_id).state, last) == ("completed", [False] * 5)


def test_a_stopping_worker_gives_the_job_back_between_two_steps(db, q, jobs, drain):
    worker, sent = None, []

    @jobs.work(q.name)
    def handler(job):
        for n in range(3):
            job.step(f"mail {n}", lambda it=n: sent.append(it) or worker.stop())

    job_id = enqueue(db, q.name, 1, max_attempts=1)
    (worker := pg_queen.Worker(jobs)).run()
    assert (get_job(db, q.name, job_id).state, sent) == ("ready", [0])
    drain()
    assert (get_job(db, q.name, job_id).state, sent) == ("completed", [0, 1, 2])


def test_a_replay_reads_its_steps_in_one_call(db, q, jobs, drain, step_calls):
    jobs.work(q.name)(lambda job: [[job.step(f"{n}", int), n % 10 or job.wait_for_signal("go")] for n in range(30)])
    job_id = enqueue(db, q.name, 1)
    for _ in range(3):
        drain()
        assert signal_job(db, q.name, job_id, "go") == "signalled"
    drain()
    assert (get_job(db, q.name, job_id).state, len(step_calls)) == ("completed", 30 + 3 + 3)


def test_a_job_can_wait_again_and_be_signalled_by_its_key(db, q, jobs, play):
    jobs.work(q.name)(lambda job: [job.wait_for_signal("approval", timeout) for timeout in (0, HOUR, HOUR)])
    job_id = enqueue(db, q.name, 1, dedup_key="order-17")
    play()
    answers = [signal_by_key(db, q.name, "order-17", "approval", "ada")]
    answers += [signal_job(db, q.name, job_id, "approval", "bob", keep=keep) for keep in (False, True)]
    play()
    assert answers == ["signalled", "too_late", "kept"]
    assert get_job(db, q.name, job_id).result == [None, "ada", "bob"]


def test_a_renamed_signal_wakes_the_job(db, q, jobs, drain):
    names = ["new", "old"]
    jobs.work(q.name)(lambda job: job.wait_for_signal(names.pop()))
    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "new")
    drain()
    assert get_job(db, q.name, job_id).result is True


@pytest.mark.filterwarnings("ignore:.*without coming back to")
@pytest.mark.parametrize("has_guard", [False, True])
def test_a_guard_clause_that_skips_the_wait_is_reported(db, q, jobs, play, caplog, has_guard):
    paid = []

    @jobs.work(q.name)
    def handler(job):
        if not (has_guard and paid):
            job.step("charge", lambda: paid.append(1))
            job.wait_for_signal("approval")

    job_id = enqueue(db, q.name, 1)
    play()
    signal_job(db, q.name, job_id, "approval")
    play()
    assert ("without coming back to the wait 'approval'" in caplog.text) == has_guard


def test_run_jobs_can_replay_between_any_two_steps(db, q, jobs):
    events = []
    jobs.work(q.name)(lambda job: [events.append("-"), *(job.step(it, partial(events.append, it)) for it in "abc")])
    enqueue(db, q.name, 1)
    assert (run_jobs(db, jobs, replay=True), "".join(events)) == (3, "-a-b-c")


def test_a_refusal_cannot_be_compensated(db, q, jobs, play):
    refunds = []

    @jobs.work(q.name)
    def handler(job):
        try:
            job.step("ship", lambda: job.sleep("rest", HOUR))
        except Exception:
            job.step("refund", lambda: refunds.append(1))

    job_id = enqueue(db, q.name, 1)
    play()
    job = get_job(db, q.name, job_id)
    assert (job.state, refunds) == ("dead", []) and "inside a step" in job.last_error


def test_a_loop_that_catches_its_wait_holds_up_neither_the_worker_nor_its_job(db, q, jobs, start, go_on, caplog):
    @jobs.work(q.name)
    async def handler(job):
        while not go_on.is_set():
            with suppress(BaseException):
                return await job.wait_for_signal_async("approval")

    job_id = enqueue(db, q.name, 1)
    start()
    until(lambda: "keeps catching Suspended" in caplog.text)
    signal_job(db, q.name, job_id, "approval")
    assert wait_job(db, q.name, job_id, PATIENCE).result is True


def test_each_branch_goes_on_when_its_own_wait_ends(db, q, jobs, play):
    done = []

    @jobs.work(q.name)
    async def handler(job):
        async def branch(name):
            await job.wait_for_signal_async(name, HOUR)
            await job.step_async(f"after {name}", lambda: done.append(name))

        await asyncio.gather(*map(branch, "abc"))

    job_id = enqueue(db, q.name, 1)
    play()
    assert {it.step for it in list_steps(db, q.name, job_id) if it.wait_until} == set("abc")
    for count, name in enumerate("cab", 1):
        signal_job(db, q.name, job_id, name)
        play()
        assert "".join(done) == "cab"[:count]
    assert get_job(db, q.name, job_id).state == "completed"


def test_a_race_of_waits_has_the_same_winner_in_each_run(db, q, jobs, drain):
    @jobs.work(q.name)
    async def handler(job):
        waits = [asyncio.create_task(job.wait_for_signal_async(name)) for name in "ab"]
        done, pending = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        for task in pending:
            task.cancel()
        return [task.exception() or task.result() for task in done]

    job_id = enqueue(db, q.name, 1)
    drain()
    for name in "ba":
        signal_job(db, q.name, job_id, name, name)
    drain()
    assert get_job(db, q.name, job_id).result == ["b"]


def test_a_step_beside_a_failing_one_is_saved_and_the_failure_is_not(db, q, jobs, drain):
    @jobs.work(q.name)
    async def handler(job):
        has_begun, has_left = asyncio.Event(), asyncio.Event()

        async def charge():
            has_begun.set()
            await has_left.wait()

        async def reserve():
            await has_begun.wait()
            raise ConnectionError

        async def pay():
            await job.step_async("charge", charge)
            await job.step_async("book", int)

        try:
            await asyncio.gather(pay(), job.step_async("reserve", reserve))
        finally:
            has_left.set()

    job_id = enqueue(db, q.name, 1)
    drain()
    assert get_job(db, q.name, job_id).state == "retrying"
    assert [it.step for it in list_steps(db, q.name, job_id)] == ["charge"]


def test_a_retried_child_lets_its_parent_finish(db, q, other, jobs, drain):
    is_repaired = threading.Event()
    jobs.work(other.name)(lambda job: is_repaired.is_set() or fail(pg_queen.Fail()))
    jobs.work(q.name)(lambda job: job.children("parts", [NewJob(1, queue=other.name)])[0].state)
    job_id = enqueue(db, q.name, 1)
    until(lambda: drain() or other.dead())
    is_repaired.set()
    other.column("SELECT queen.retry_dead(%s, before => 'infinity')")
    assert until(lambda: drain() or get_job(db, q.name, job_id).result) == "completed"


def test_a_duplicate_flow_adds_nothing(db, q):
    flow = [NewJob("charge", name="charge"), NewJob("receipt", needs=["charge"], dedup_key="order-17")]
    _, receipt = enqueue_flow(db, flow, queue=q.name)
    assert enqueue_flow(db, flow, queue=q.name) == [None, receipt]
    assert None not in enqueue_flow(db, flow, queue=q.name, duplicates="job")


def test_each_step_has_its_own_key(db):
    job = make_job(1)
    (expected,) = db.execute("SELECT queen.step_key(%s, 'Zoë')::text", [job.idempotency_key]).fetchone()
    assert job.step("Zoë", job.step_key) == job.step_key("Zoë") == expected != job.step_key("refund")
    with pytest.raises(ValueError, match="outside a step"):
        job.step_key()


@dataclass(frozen=True, slots=True)
class Declined(Exception):
    code: tuple


class Picky(OSError):
    def __new__(cls, *, status):
        return super().__new__(cls)

    def __init__(self, *, status):
        super().__init__(status, "busy")
        self.problems = {1: [self, KeyError("seat")]}


def chained():
    error = RuntimeError("outer")
    error.__cause__ = FileNotFoundError(2, "missing", "a.txt")
    return error


@pytest.mark.parametrize(
    ("make", "look"),
    [
        (lambda: Declined((5, b"1")), lambda it: it.code),
        (lambda: Picky(status=7), lambda it: (it.errno, it.problems[1][0] is it, repr(it.problems[1][1]))),
        (chained, lambda it: (type(it.__cause__), it.__cause__.errno, it.__cause__.filename)),
        (lambda: UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), lambda it: (it.object, it.reason)),
        (lambda: builtins.ExceptionGroup("two", [KeyError(1), chained()]), lambda it: repr(it.split(KeyError))),
    ],
)
@pytest.mark.skipif(not hasattr(builtins, "ExceptionGroup"), reason="Python 3.11")
def test_a_replayed_error_has_what_the_first_had(db, q, jobs, drain, make, look):
    seen = []

    @jobs.work(q.name)
    def handler(job):
        try:
            job.step("ship", lambda: fail(make()))
        except Exception as error:
            seen.append((type(error), str(error), look(error)))
        job.wait_for_signal("go")

    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "go")
    drain()
    assert seen == [seen[0]] * 2


def test_an_attribute_that_a_replayed_error_lacks_is_not_retried(db, q, jobs, drain):
    @jobs.work(q.name)
    def handler(job):
        try:
            job.step("ship", lambda: fail(OutOfStock("ink", shelf=dict)))
        except OutOfStock as error:
            job.wait_for_signal(error.shelf.__name__)

    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "dict")
    drain()
    assert get_job(db, q.name, job_id).state == "dead"


def test_a_step_that_was_cancelled_does_not_run_in_a_replay(db, q, jobs, drain):
    events = []

    @jobs.work(q.name)
    async def handler(job):
        async def ship():
            events.append("ship")
            shipping.cancel()
            await asyncio.Event().wait()

        shipping = asyncio.create_task(job.step_async("ship", ship))
        with suppress(asyncio.CancelledError, asyncio.TimeoutError):
            await shipping
        await job.step_async("refund", lambda: events.append("refund"))
        await job.wait_for_signal_async("go")

    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "go")
    drain()
    assert (get_job(db, q.name, job_id).state, events) == ("completed", ["ship", "refund"])


@pytest.mark.skipif(not hasattr(asyncio, "TaskGroup"), reason="Python 3.11")
def test_a_step_that_a_task_group_has_cancelled_stays_cancelled(db, q, jobs, drain):
    events = []

    @jobs.work(q.name)
    async def handler(job):
        has_begun = asyncio.Event()

        async def ship():
            events.append("ship")
            has_begun.set()
            await asyncio.Event().wait()

        async def reserve():
            await has_begun.wait()
            raise KeyError

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(job.step_async("ship", ship))
                group.create_task(job.step_async("reserve", reserve))
        except Exception as error:
            events.append([type(it) for it in error.exceptions])
        await job.wait_for_signal_async("go")

    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "go")
    drain()
    assert events == ["ship", [KeyError], [KeyError]]


def test_trouble_with_a_saved_step_cannot_be_compensated(db, q, jobs, drain):
    codec, refunds = Scrambler(), []

    @jobs.work(q.name)
    def handler(job):
        codec.trouble = ConnectionError() if job.attempt == 1 else None
        try:
            return job.step("ship", lambda: "shipped")
        except Exception:
            job.step("refund", lambda: refunds.append(1))

    job_id = enqueue(db, q.name, 1)
    drain(codec=codec)
    q.column("SELECT queen.run_job(%s, %s)", job_id)
    drain(codec=codec)
    assert (get_job(db, q.name, job_id, codec=codec).result, refunds) == ("shipped", [])


def test_large_results_are_replayed_one_by_one(db, q, jobs, drain, step_calls):
    large, events = "x" * (9 << 20), []  # load_steps has room for only one

    @jobs.work(q.name)
    def handler(job):
        saved = job.step("render", lambda: events.append("render") or large)
        return [saved == large, *(job.wait_for_signal("go") == large for _ in range(2))]

    job_id = enqueue(db, q.name, 1)
    for _ in range(2):
        drain()
        signal_job(db, q.name, job_id, "go", large)
    step_calls.clear()
    drain()
    assert (get_job(db, q.name, job_id).result, events, len(step_calls)) == ([True] * 3, ["render"], 1 + 2)
