"""Jobs that wait, in workers and in the test helpers."""

import asyncio
import subprocess
import sys
import threading
from contextlib import closing, suppress
from pathlib import Path

import psycopg
import pytest
from support import PATIENCE, Reports, Scrambler, cut_off, need, until

import pg_queen
from pg_queen import NewJob, aio, enqueue, enqueue_flow, get_job, list_steps, signal_job, wait_job
from pg_queen._steps.store import Store
from pg_queen._worker.slots import Slots
from pg_queen.testing import assert_enqueued, make_job, run_jobs, run_jobs_async

QUICK_HEARTBEATS = '{"visibility_timeout": 1, "worker_timeout": "1 hour"}'
HOUR = 3600


@pytest.fixture(autouse=True)
def history(q):
    q.create(keep_finished="1 day", retry_delay="1 hour", visibility_timeout="1 hour")


@pytest.fixture(params=["worker", "run_jobs"])
def play(request, db, jobs, drain):
    """Returns a connection, and a function that runs what is ready."""
    if request.param == "worker":
        yield db, drain
    else:
        with db.transaction(force_rollback=True):
            yield db, lambda: run_jobs(db, jobs, raise_errors=False)


def effects(db, table):
    return [n for (n,) in db.execute(f"SELECT n FROM {table} ORDER BY n")]


def test_steps_run_once_across_a_retry_a_signal_and_a_sleep(q, jobs, play, caplog):
    (conn, run), charges, seen = play, [], set()

    @jobs.work(q.name)
    def order(job):
        seen.add(repr(job.step("charge", lambda: charges.append(1) or {"long": (1,), "a": None})))
        if job.attempt == 1:
            raise pg_queen.Retry(0)
        with suppress(Exception):
            approval = job.wait_for_signal("approval", timeout=HOUR)
        job.sleep("rest", HOUR)
        return approval

    job_id = enqueue(conn, q.name, 1)
    run()
    assert assert_enqueued(conn, q.name)[0].wait_reason == "signal"
    assert [signal_job(conn, q.name, job_id, "approval", it) for it in ("ada", "bob")] == ["signalled", "too_late"]
    run()
    steps = {it.step: it.state for it in list_steps(conn, q.name, job_id)}
    assert steps == {"charge": "saved", "approval": "signalled", "rest": "waiting"}
    q.column("SELECT queen.run_job(%s, %s)", job_id)
    run()
    job = get_job(conn, q.name, job_id)
    assert (job.result, job.attempts, charges, seen) == ("ada", 2, [1], {"{'a': None, 'long': [1]}"})
    assert all("attempt 1" in text for text in caplog.messages)


def test_an_early_signal_is_kept_and_differs_from_a_timeout(db, q, jobs, drain, role):
    jobs.work(q.name)(lambda job: [job.step("s", int), *(job.wait_for_signal(name, timeout=0) for name in "abc")])
    job_id = enqueue(db, q.name, 1)
    signal_job(db, q.name, job_id, "a")
    signal_job(db, q.name, job_id, "b", False)
    drain(role("consumer"))
    assert repr(get_job(db, q.name, job_id).result) == "[0, True, False, None]"


def test_a_job_gets_the_results_of_its_needs_and_children(q, other, jobs, play):
    conn, run = play
    jobs.work(other.name)(lambda job: 12 // job.message)

    @jobs.work(q.name)
    def parent(job):
        parts = [NewJob(n, queue=other.name, max_attempts=1) for n in (job.needs()["first"].result, 0, 1)]
        ends = job.children("parts", parts, on_failure="run")
        return [job.children("none", []), *([it.state, it.result] for it in ends)]

    flow = [NewJob(3, queue=other.name, name="first"), NewJob(b"last", needs=["first"])]
    _, last = enqueue_flow(conn, flow, queue=q.name)
    run()
    assert get_job(conn, q.name, last).result == [[], ["completed", 3], ["dead", None], ["completed", 12]]


def test_results_are_read_beyond_the_first_page(db, q, other, jobs, drain):
    jobs.work_batch(other.name, batch_size=10000)(lambda batch: [job.message for job in batch])

    @jobs.work(q.name)
    def parent(job):
        return [it.result for it in job.children("all", (NewJob(n, queue=other.name) for n in range(10001)))]

    job_id = enqueue(db, q.name, 1)
    assert until(lambda: drain() or get_job(db, q.name, job_id).result) == list(range(10001))


def test_a_needed_job_whose_result_is_not_json_holds_up_its_flow(db, q, jobs, drain):
    jobs.work(q.name)(lambda job: {1})
    first, last = enqueue_flow(db, [NewJob(1, name="a"), NewJob(2, needs="a")], queue=q.name)
    drain()
    assert (get_job(db, q.name, first).state, get_job(db, q.name, last).state) == ("dead", "waiting")


def test_a_codec_covers_steps_signals_and_children(db, q, jobs, drain):
    @jobs.work(q.name)
    def handler(job):
        if job.message == "secret":
            return job.message
        return [job.step("a", lambda: "secret"), job.wait_for_signal("b"), job.children("c", ["secret"])[0].result]

    codec = Scrambler()
    (job_id,) = enqueue_flow(db, [NewJob(1, queue=q.name)], codec=codec)
    signal_job(db, q.name, job_id, "b", "secret", codec=codec)
    assert until(lambda: drain(codec=codec) or get_job(db, q.name, job_id, codec=codec).result) == ["secret"] * 3
    assert "secret" not in repr([list_steps(db, q.name, job_id), q.messages()])
    assert repr(list_steps(db, q.name, job_id, codec=codec)).count("secret") == 3


def connect(driver):
    """Returns a connection, and a function that runs a statement on it."""
    if driver == "sqlalchemy":
        alchemy = need("sqlalchemy")
        engine = alchemy.create_engine("postgresql+psycopg2://", poolclass=alchemy.pool.NullPool)
        return (session := need("sqlalchemy.orm").Session(engine)), lambda sql: session.execute(alchemy.text(sql))
    return (conn := need(driver).connect("")), lambda sql: conn.cursor().execute(sql)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "sqlalchemy"])
def test_a_step_commits_with_its_data(db, q, jobs, drain, table, driver):
    @jobs.work(q.name)
    def handler(job):
        conn, run = connect(driver)

        def write(n):
            run(f"INSERT INTO {table} VALUES ({n})")
            return 1 / n

        with closing(conn):
            with suppress(ZeroDivisionError):
                job.step("zero", lambda: write(0), conn)
            job.step("one", lambda: write(job.attempt), conn)
            job.step("ten", lambda: write(10), conn)
            if job.attempt == 1:
                raise pg_queen.Retry(0)
            conn.commit()
            job.wait_for_signal("never")

    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("waiting", [1, 10])


def test_a_wait_outlasts_the_rollback_that_it_causes(q, jobs, play):
    (conn, run), charges = play, []

    @jobs.work(q.name)
    def handler(job):
        if job.message == "child":
            return 7
        with conn.transaction():
            job.step("charge", lambda: charges.append(1))
            return job.children("parts", ["child"])[0].result

    job_id = enqueue(conn, q.name, 1)
    assert (until(lambda: [run(), get_job(conn, q.name, job_id).result][1]), charges) == (7, [1])


def test_a_handler_that_swallows_its_wait_does_no_more_steps(q, jobs, play):
    (conn, run), shipped = play, []

    @jobs.work(q.name)
    def handler(job):
        with suppress(BaseException):
            job.wait_for_signal("approval")
        with suppress(BaseException):
            job.step("ship", lambda: shipped.append(1))

    job_id = enqueue(conn, q.name, 1)
    run()
    assert (get_job(conn, q.name, job_id).state, shipped) == ("waiting", [])


def test_the_step_of_a_cancelled_job_rolls_back(db, q, jobs, drain, table):
    @jobs.work(q.name)
    def handler(job):
        pg_queen.cancel_job(db, q.name, job.id)
        job.step("write", lambda: db.execute(f"INSERT INTO {table} VALUES (1)").rowcount, db)

    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("cancelled", [])


def test_a_handler_that_was_told_to_stop_begins_no_step(db, q, jobs, drain):
    ends = Reports()

    @jobs.work(q.name, timeout=0.01)
    def handler(job):
        job.cancelled.wait(PATIENCE)
        try:
            job.step("ship", lambda: ends.put("shipped"))
        finally:
            ends.put("stopped")

    enqueue(db, q.name, 1)
    drain()
    assert ends.next() == "stopped"


def test_a_step_that_was_told_to_stop_is_not_saved(db, q, jobs, drain):
    ends = Reports()

    @jobs.work(q.name)
    def handler(job):
        try:
            job.step("half", job.cancelled.set)
        except pg_queen.Suspended:
            pg_queen.cancel_job(db, q.name, job.id)
        finally:
            ends.put(list_steps(db, q.name, job.id))

    enqueue(db, q.name, 1)
    drain()
    assert ends.next() == []


@pytest.mark.parametrize("order", [1, -1])
def test_a_step_beside_a_wait_runs_once(db, q, jobs, drain, order):
    charges = []

    async def charge():
        charges.append(1)
        await asyncio.sleep(0.1)

    @jobs.work(q.name)
    async def handler(job):
        await asyncio.gather(*[job.step_async("charge", charge), job.wait_for_signal_async("go")][::order])

    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "go")
    drain()
    assert (get_job(db, q.name, job_id).state, charges) == ("completed", [1])


def wait_before_the_commit(job):
    with psycopg.connect() as conn, conn.transaction():
        job.step("a", int, conn)
        job.sleep("b", HOUR)


@pytest.mark.parametrize(
    "handler, state, error",
    [
        (lambda job: [job.step("a", int), job.sleep("a", 1)], "retrying", "already has a step named"),
        (lambda job: job.step("a", 1), "dead", "needs a function"),
        (lambda job: job.step("a", set), "dead", "cannot be saved"),
        (lambda job: job.children("a", [1]), "retrying", "NotAllowed"),
        (lambda job: job.step("a", lambda: job.sleep("b", 1)), "dead", "inside a step"),
        (wait_before_the_commit, "dead", "inside an open transaction"),
    ],
)
def test_mistakes_are_named(db, q, jobs, drain, role, handler, state, error):
    jobs.work(q.name)(handler)
    job_id = enqueue(db, q.name, 1)
    drain(role("consumer"))
    job = get_job(db, q.name, job_id)
    assert job.state == state and error in job.last_error


def test_a_batch_can_have_steps_but_cannot_wait(db, q, jobs):
    jobs.work_batch(q.name)(lambda batch: batch[0].sleep("b", batch[0].step("a", int)))
    enqueue(db, q.name, 1)
    with pytest.raises(TypeError, match="batch"):
        run_jobs(db, jobs)


def test_a_step_is_saved_after_an_outage(db, q, jobs, start, role, monkeypatch):
    conninfo, outages, pauses = role("consumer"), Reports(), Reports()
    monkeypatch.setattr("pg_queen._worker.step_pool.backoff", lambda *_: pauses.put(1) or 0.02)
    jobs.work(q.name)(lambda job: [job.step("a", int), job.step("b", lambda: outages.put(cut_off(db, conninfo)))])
    job_id = enqueue(db, q.name, 1)
    start(conninfo)
    pauses.next()
    outages.next()()
    assert wait_job(db, q.name, job_id, PATIENCE).result == [0, None] and outages.empty()


def test_a_step_outlasts_its_worker(db, q, jobs, start):
    code = f"""if True:
        import os, pg_queen
        app = pg_queen.App()
        app.work({q.name!r})(lambda job: [print(job.receipt, flush=True), job.step("a", lambda: 1), os._exit(0)])
        pg_queen.Worker(app).run()"""
    job_id = enqueue(db, q.name, 1)
    receipt = subprocess.check_output([sys.executable, "-Bc", code], cwd=Path(pg_queen.__file__).parents[1], text=True)
    db.execute("SELECT queen.change_visibility(%s, %s, '0')", [job_id, receipt.strip()])
    jobs.work(q.name)(lambda job: job.step("a", lambda: 2))
    start()
    assert wait_job(db, q.name, job_id, PATIENCE).result == 1


def test_many_async_jobs_race_with_their_signals(db, q, jobs, start, caplog):
    db.execute("SELECT queen.configure(%s, %s)", [q.name, QUICK_HEARTBEATS])
    charged = Reports()

    @jobs.work(q.name)
    async def handler(job):
        if job.message is None:
            return 1
        await asyncio.gather(job.step_async("a", lambda: charged.put(job.id)), job.step_async("b", job.needs_async))
        value = await job.wait_for_signal_async("go")
        await job.sleep_async("rest", 0.01)
        return value + sum(it.result for it in await job.children_async("parts", [None, None]))

    ids = pg_queen.enqueue_many(db, q.name, range(60))
    start(concurrency=20)
    start(prefetch=10)
    for _ in ids:
        assert signal_job(db, q.name, charged.next(), "go", 40) == "signalled"
    assert {(it.result, it.attempts) for it in (wait_job(db, q.name, it, PATIENCE) for it in ids)} == {(42, 1)}
    assert charged.empty() and "job " not in caplog.text


def test_a_wait_whose_answer_is_read_late_is_no_loss(db, q, jobs, start, monkeypatch, caplog):
    db.execute("SELECT queen.configure(%s, %s)", [q.name, QUICK_HEARTBEATS])
    unwind, watch, seen, reports = Store._unwind, Slots._watch_task, threading.Event(), Reports()

    def unwind_late(store, end):
        reports.put(seen.wait(PATIENCE))
        unwind(store, end)

    def watch_and_tell(slots, task, now):
        is_lost, due = task.is_lost, watch(slots, task, now)
        if is_lost:
            seen.set()
        return due

    monkeypatch.setattr(Store, "_unwind", unwind_late)
    monkeypatch.setattr(Slots, "_watch_task", watch_and_tell)
    jobs.work(q.name)(lambda job: job.sleep("rest", HOUR))
    enqueue(db, q.name, 1)
    start()
    assert reports.next() and "job " not in caplog.text


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_flows_work_on_asynchronous_connections(db, q, jobs, table, driver):
    async def main():
        is_psycopg = driver == "psycopg"
        conn = await (psycopg.AsyncConnection.connect(autocommit=True) if is_psycopg else need(driver).connect())

        async def write():
            await conn.execute(f"INSERT INTO {table} VALUES (1)")

        @jobs.work(q.name)
        async def handler(job):
            await job.step_async("write", write, conn)
            return await job.wait_for_signal_async("go")

        (job_id,) = await aio.enqueue_flow(conn, [NewJob(1, queue=q.name)])
        await run_jobs_async(conn, jobs)
        assert (await aio.wait_job(conn, q.name, job_id, 0)).state == "waiting"
        await aio.signal_job(conn, q.name, job_id, "go", "yes")
        await run_jobs_async(conn, jobs)
        assert (await aio.wait_job(conn, q.name, job_id)).result == "yes"
        assert len(await aio.list_steps(conn, q.name, job_id)) == 2
        await conn.close()

    asyncio.run(main())
    assert effects(db, table) == [1]


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_a_step_cancelled_during_begin_leaves_no_transaction_open(db, table, driver):
    async def main():
        is_psycopg = driver == "psycopg"
        conn = await (psycopg.AsyncConnection.connect(autocommit=True) if is_psycopg else need(driver).connect())

        async def write():
            await conn.execute(f"INSERT INTO {table} VALUES (1)")

        step = asyncio.create_task(make_job(1).step_async("stall", asyncio.Event().wait, conn))
        await asyncio.sleep(0)
        step.cancel()
        with pytest.raises(asyncio.CancelledError):
            await step
        await make_job(2).step_async("write", write, conn)
        await conn.close()

    asyncio.run(main())
    assert effects(db, table) == [1]


def test_run_jobs_lets_time_pass_but_skips_no_need_or_endless_wait(db, q, jobs):
    jobs.work(q.name)(lambda job: [job.sleep("a", HOUR), job.wait_for_signal("b", HOUR), job.wait_for_signal("c")])
    with db.transaction(force_rollback=True):
        enqueue_flow(db, [NewJob(1, name="a"), NewJob(2, needs=["a"])], queue=q.name)
        assert [run_jobs(db, jobs, scheduled=True) for _ in range(4)] == [1, 1, 1, 0]
    assert not q.messages()


def test_a_made_up_job_runs_its_steps():
    job = make_job(1)
    assert (job.step("a", lambda: (1,)), job.sleep("b", HOUR), job.needs()) == ([1], None, {})
    with pytest.raises(pg_queen.Error, match="run_jobs"):
        job.wait_for_signal("c")


def test_producers_hear_of_their_mistakes(db, q):
    with pytest.raises(ValueError, match="use enqueue_flow"):
        pg_queen.enqueue_many(db, q.name, [NewJob(1, needs=["a"])])
    with pytest.raises(ValueError, match="needs a queue"):
        enqueue_flow(db, [NewJob(1)])
    with pytest.raises(TypeError, match="must be a NewJob"):
        enqueue_flow(db, [{"message": 1, "needs": ["a"]}], queue=q.name)
    with pytest.raises(pg_queen.Error, match="autocommit"), db.transaction():
        wait_job(db, q.name, enqueue(db, q.name, 1))
    with pytest.warns(RuntimeWarning, match="keep_finished"):
        assert wait_job(db, q.name, "no id") is None
    assert list_steps(db, q.name, "no id") == []
