"""What reports say of a handler: how far it is, and for how long it has run."""

import asyncio
import math
import time
from datetime import timedelta

import pytest
from support import Reports, until

import pg_queen
from pg_queen._worker.gauges import Gauge
from pg_queen.testing import make_job, run_jobs


@pytest.fixture
def quick_rounds(q, monkeypatch):
    q.create(visibility_timeout="1 hour", keep_finished="1 hour", retry_delay=0)
    monkeypatch.setattr("pg_queen._worker.leases._PROGRESS_INTERVAL", 0.02)


@pytest.fixture
def shown(db, q):
    def read(job_id):
        progress = pg_queen.get_job(db, q.name, job_id).progress
        return progress and (progress.done, progress.total, progress.text)

    return read


def test_the_sender_reads_the_last_progress_before_each_pause(db, q, jobs, start, quick_rounds, go_on, shown):
    running = Reports()

    @jobs.work(q.name)
    def handle(job):
        for done in range(100_001):
            job.progress(done, 100_000)
        running.put(job)
        go_on.wait()

    job_id = pg_queen.enqueue(db, q.name, 1, headers={"h": 1})
    start()
    until(lambda: shown(job_id) == (100_000, 100_000, None))
    running.next().progress(0.5, text="<b>\0\udc80" + "é" * 1000)
    until(lambda: shown(job_id) == (0.5, None, "<b>\\x00\\udc80".ljust(200, "é")))
    job = pg_queen.get_job(db, q.name, job_id)
    assert job.headers["h"] == 1 and job.progress.at > job.started_at


def test_an_async_handler_reports_progress(db, q, jobs, start, quick_rounds, go_on, shown):
    @jobs.work(q.name)
    async def handle(job):
        job.progress(None, text="loading")
        await asyncio.to_thread(go_on.wait)

    job_id = pg_queen.enqueue(db, q.name, 1)
    start()
    until(lambda: shown(job_id) == (None, None, "loading"))


def test_a_progress_that_meets_a_lock_is_sent_again(db, q, jobs, start, quick_rounds, go_on, shown, statements):
    running = Reports()
    jobs.work(q.name)(lambda job: running.put(job) or go_on.wait())
    job_id = pg_queen.enqueue(db, q.name, 1)
    start()
    job = running.next()
    with db.transaction(force_rollback=True):
        db.execute("SELECT queen.change_visibility(%s, %s, '1 hour')", [job.id, job.receipt])
        job.progress(1)
        until(lambda: sum('"progress"' in it for it in statements) > 1)
    until(lambda: shown(job_id) == (1, None, None))


def test_a_gauge_offers_only_what_has_changed_and_is_due(monkeypatch):
    now, hurries = 10, []
    monkeypatch.setattr("pg_queen._worker.gauges.monotonic", lambda: now)
    gauge = Gauge(hurries.append, 0.5, 1)
    gauge.set("a"), gauge.set("b")
    assert gauge.offer() is None and hurries == [0.5, 0.5]
    now = 10.5
    assert gauge.offer() == "b"
    gauge.note_stored()
    gauge.set("c")
    assert gauge.offer() is None
    now = 11
    assert gauge.offer() == "c"
    gauge.note_stored()
    gauge.set("c")
    now = 12
    assert gauge.offer() is None


def test_the_next_attempt_does_not_get_the_header(db, q, jobs, drain, quick_rounds, shown):
    @jobs.work(q.name)
    def handle(job):
        if job.attempt > 1:
            return job.headers
        job.progress(1)
        until(lambda: shown(job.id))
        raise pg_queen.Retry(0)

    job_id = pg_queen.enqueue(db, q.name, 1, headers={"h": 1})
    drain()
    assert pg_queen.get_job(db, q.name, job_id).result == {"h": 1}


@pytest.mark.parametrize("values, error", [
    ([math.nan], ValueError), ([-1], ValueError), ([1, math.inf], ValueError), ([10**400], ValueError),
    (["1"], TypeError), ([True], TypeError), ([1, 2, b"text"], TypeError),
])
def test_a_bad_progress_raises_at_the_call(values, error):
    with pytest.raises(error):
        make_job(1).progress(*values)


def test_progress_does_nothing_in_run_jobs(db, q, jobs):
    jobs.work(q.name)(lambda job: job.progress(1, 2, "half"))
    pg_queen.enqueue(db, q.name, 1)
    assert run_jobs(db, jobs) == 1


@pytest.mark.parametrize("header", ["text", None, [1], {}, {"at": "now"}, {"at": 10**400}, {"at": 1, "done": "all"}])
def test_a_header_that_is_no_progress_reads_as_none(db, q, shown, header):
    assert shown(pg_queen.enqueue(db, q.name, 1, headers={"queen_progress": header})) is None


def test_an_outcome_has_the_run_time(db, q, jobs, drain, statements):
    jobs.work(q.name)(lambda job: None)
    pg_queen.enqueue(db, q.name, 1)
    drain()
    assert [it for it in statements if '"complete","ran_us"' in it]


@pytest.mark.parametrize("is_running", [False, True])
def test_the_wait_in_the_prefetch_buffer_is_no_run_time(db, q, jobs, start, quick_rounds, go_on, shown, is_running):
    @jobs.work(q.name)
    def handle(job):
        if job.message == "slow":
            time.sleep(0.5)
        elif is_running:
            job.progress(1)
            go_on.wait()

    ids = pg_queen.enqueue_many(db, q.name, ["slow", "quick"])
    start(concurrency=1, prefetch=5)
    until(lambda: shown(ids[1]) if is_running else not q.messages("ready, running"))
    slow, quick = (pg_queen.get_job(db, q.name, job_id) for job_id in ids)
    assert quick.started_at - slow.started_at > timedelta(seconds=0.25)
