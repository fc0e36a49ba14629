"""Mistakes that must not pass in silence."""

import asyncio
import logging

import pytest

import pg_queen
from pg_queen import aio


def test_a_forgotten_await_is_reported(db, q):
    with pytest.warns(RuntimeWarning, match="'enqueue' was never awaited"):
        aio.enqueue(db, q.name, 1)


def test_dedup_options_that_cannot_work_are_reported(db, q):
    with pytest.raises(TypeError, match="pass its result"):
        pg_queen.enqueue(db, q.name, 1, dedup_key=lambda message: message)
    with pytest.warns(RuntimeWarning, match="no effect without a dedup_key") as caught:
        pg_queen.enqueue(db, q.name, 1, on_duplicate="replace")
    assert caught[0].filename == __file__


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_an_empty_batch_needs_no_dedup_key(db, q):
    assert pg_queen.enqueue_many(db, q.name, [], on_duplicate="replace") == []


@pytest.mark.filterwarnings("ignore:coroutine")
@pytest.mark.parametrize("result", [lambda: [asyncio.sleep(0)], lambda: {1: KeyError()}], ids=["unawaited", "dict"])
def test_work_that_was_not_done_is_not_completed(result, db, q, jobs, drain):
    jobs.work_batch(q.name)(lambda batch: result())
    pg_queen.enqueue(db, q.name, 1, max_attempts=1)
    drain()
    assert len(q.dead()) == 1


def test_a_worker_warns_of_what_it_will_not_do(db, q, other, jobs, caplog):
    jobs.work(q.name, concurrency=50)(lambda job: jobs.cron(q.name, "late", "@daily"))
    worker = pg_queen.Worker(jobs, burst=True)
    jobs.work(other.name)(print)
    pg_queen.enqueue(db, q.name, 1)
    with pytest.warns(RuntimeWarning, match="will not declare the cron rule 'late'"):
        worker.run()
    assert f"queue '{other.name}' is not served" in caplog.text and "the whole worker has only 10" in caplog.text


def test_a_worker_outlives_a_log_handler_that_raises(db, q, jobs, drain, monkeypatch):
    monkeypatch.setattr(logging.getLogger("pg_queen"), "handlers", [logging.Handler(logging.ERROR)])
    jobs.work(q.name)(lambda job: 1 / 0)
    pg_queen.enqueue_many(db, q.name, [1, 2], max_attempts=1)
    drain(concurrency=1)
    assert len(q.dead()) == 2


def test_a_job_that_swallows_its_successor_is_reported(db, q, jobs, drain, caplog):
    jobs.work(q.name)(lambda job: str(pg_queen.enqueue(db, q.name, 2, dedup_key="k")))
    pg_queen.enqueue(db, q.name, 1, dedup_key="k")
    drain()
    assert "with its own job's dedup_key" in caplog.text


def test_a_group_cannot_be_none(jobs):
    with pytest.raises(TypeError, match="group must be a name"):
        jobs.consume("q", group=None)


def test_completing_outside_a_transaction_is_reported(db, q, jobs, drain):
    jobs.work(q.name)(lambda job: job.complete(db))
    pg_queen.enqueue(db, q.name, 1)
    with pytest.warns(pg_queen.TransactionWarning, match="no open transaction"):
        drain()
