"""Waits that report and take, prepared statements, and threads for short handlers."""

import math
import threading
from contextlib import closing

import psycopg
import pytest
from support import PATIENCE, Reports, cut_off, until

import pg_queen
from pg_queen._worker import width
from pg_queen._worker.connection import Connection
from pg_queen._worker.loop import Loop

PREPARED = "SELECT count(*) FROM pg_prepared_statements"


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    for name in ("LONGEST_WAIT", "_SHORT_WAIT"):
        monkeypatch.setattr(f"pg_queen._worker.loop.{name}", 3600)


@pytest.fixture
def pooled(monkeypatch):
    monkeypatch.setattr(psycopg.ConnectionInfo, "backend_pid", 1)


def await_sleep(db, conninfo):
    query = "SELECT FROM pg_stat_activity WHERE usename = %s AND wait_event_type = 'Extension'"
    until(lambda: db.execute(query, [conninfo.removeprefix("user=")]).rowcount)


@pytest.mark.parametrize("kinds, concurrency", [("work", 10), ("work", 1), ("work_batch", 10), ("work consume", 10)])
def test_a_message_costs_one_statement(db, q, other, jobs, start, statements, monkeypatch, kinds, concurrency):
    def rest_until_due(loop, seconds, heeds_due=True):
        """To this worker, every handler is short, however slow the machine is."""
        until(lambda: all(lease.verdict() for lease in loop.leases()))
        with loop.shared.slots.lock:
            pass

    monkeypatch.setattr(Loop, "rest", rest_until_due)

    def send_one_each():
        pg_queen.enqueue(db, q.name, 1)
        until(lambda: not q.messages())
        if "consume" in kinds:
            pg_queen.push(db, other.name, 1)
            until(lambda: not other.lag())

    for kind, queue in zip(kinds.split(), (q, other), strict=False):
        getattr(jobs, kind)(queue.name)(lambda delivery: None)
    start(concurrency=concurrency)
    send_one_each(), send_one_each()
    statements.clear()
    for _ in range(5):
        send_one_each()
    assert [it.partition("(")[0] for it in statements] == ["CALL queen.worker_wait"] * 5 * len(kinds.split())


def test_a_backlog_does_not_hide_another_queue(db, q, other, jobs, start):
    reports = Reports()
    jobs.work(q.name)(lambda job: pg_queen.enqueue(db, q.name, job.message + 1) and None)
    jobs.consume(other.name)(reports.put)
    pg_queen.enqueue(db, q.name, 0)
    start(concurrency=1)
    until(lambda: max(q.messages(), default=0) > 3)
    pg_queen.push(db, other.name, 1)
    reports.next()


def test_an_outcome_outlasts_the_wait_that_carries_it(db, q, jobs, start, role, go_on):
    q.create(visibility_timeout="1 hour", worker_timeout="1 hour")
    conninfo, reports = role("consumer"), Reports()
    jobs.work(q.name)(lambda job: reports.put(job) or go_on.wait())
    start(conninfo)
    await_sleep(db, conninfo)
    pg_queen.enqueue(db, q.name, 1)
    reports.next()
    cut_off(db, conninfo)()
    go_on.set()
    until(lambda: not q.messages())
    assert reports.empty()


def test_a_repeated_outcome_is_no_cause_for_a_warning(db, q, jobs, start, role, statements, caplog):
    conninfo = role("consumer", "producer")
    jobs.work(q.name)(lambda job: None)
    worker = start(conninfo)
    await_sleep(db, conninfo)
    pg_queen.enqueue(db, q.name, 1)
    until(lambda: not q.messages())
    waiting = worker._supervisor.loops[0].conn.backend_pid
    db.execute("SELECT pg_terminate_backend(%s, %s)", [waiting, PATIENCE * 1000])
    worker.finish()
    assert sum('"complete"' in it for it in statements) > 1 and "no longer" not in caplog.text


def test_an_idle_worker_stops_during_an_outage(db, q, jobs, start, role, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.supervisor._PARTING_TIME", 0)
    conninfo = role("consumer", "producer")
    jobs.work(q.name)(print)
    worker = start(conninfo, stop_timeout=2 * PATIENCE)
    await_sleep(db, conninfo)
    cut_off(db, conninfo)
    worker.finish()


def test_behind_a_pooler_a_call_sleeps_beside_a_handler(db, q, jobs, start, role, go_on, pooled):
    conninfo, reports = role("consumer", "producer"), Reports()
    jobs.work(q.name)(lambda job: reports.put(job) or go_on.wait())
    pg_queen.enqueue(db, q.name, 1)
    start(conninfo)
    reports.next()
    await_sleep(db, conninfo)


def test_behind_a_pooler_nothing_is_prepared(pooled):
    with closing(Connection("")) as conn:
        assert [conn.run("SELECT $1", [n]) for n in "123"] == ["1", "2", "3"]
        assert conn.run(PREPARED) == "0"


@pytest.mark.parametrize("trouble", ["DISCARD ALL", "ALTER TABLE {} ALTER n TYPE bigint", "a name in use"])
def test_a_prepared_statement_runs_once_after(table, trouble):
    insert = f"INSERT INTO {table} VALUES ($1) RETURNING n"
    with closing(Connection("")) as conn:
        assert [conn.run(insert, [n]) for n in "123"] == ["1", "2", "3"]
        assert conn.run(PREPARED) == "1"
        if trouble == "a name in use":
            conn._names.clear()
        else:
            conn.run(trouble.format(table))
        assert [conn.run(insert, [n]) for n in "456"] == ["4", "5", "6"]
        assert conn.run(f"SELECT count(*) FROM {table}") == "6"


@pytest.mark.parametrize(
    ("ended", "seconds", "used", "limit"),
    [
        (200, 0.004, 0.010, 1),  # instant handlers
        (30, 0.180, 0.019, 8),  # ten threads queue for the GIL
        (35, 0.036, 0.016, 2),  # two nearly fill the processor
        (40, 0.200, 0.004, math.inf),  # they mostly wait
        (80, 0.090, 0.080, math.inf),  # they compute without the GIL
        (5, 0.020, 0.020, math.inf),  # each computes for long
        (2, 0.001, 0.001, math.inf),  # a trickle
        (0, 0.0, 0.0, math.inf),
    ],
)
def test_only_short_handlers_that_queue_for_the_gil_get_fewer_threads(ended, seconds, used, limit):
    assert width.limit_for(ended, seconds, used, width.INTERVAL) == limit


def test_after_handlers_have_blocked_all_threads_a_few_short_ones_do_not_narrow_it_again(monkeypatch):
    now, it = 0.0, width.Width()
    monkeypatch.setattr(width, "monotonic", lambda: now)

    def limit_after_short_handlers():
        nonlocal now
        for _ in range(30):
            now += 0.0001
            it.note_end(None, now - 0.0001, 0.0001)
        if it.review_at < math.inf:
            it.review()
        return it.limit

    assert limit_after_short_handlers() == 1
    it.began_at["blocking"], now = now, now + width.INTERVAL
    it.review()
    assert limit_after_short_handlers() == math.inf
    now += 1
    assert limit_after_short_handlers() == 1


def test_a_narrow_worker_runs_handlers_in_turn(db, q, jobs, drain, monkeypatch):
    narrow, slots, peaks = width.Width(), set(), []
    narrow.limit, narrow.note_end = 1, lambda task, *_: narrow.began_at.pop(task) and False
    monkeypatch.setattr("pg_queen._worker.runner.Width", lambda: narrow)

    @jobs.work(q.name)
    def handle(job):
        slots.add(job)
        with psycopg.connect():  # other threads get the GIL meanwhile
            peaks.append(len(slots))
        slots.remove(job)

    pg_queen.enqueue_many(db, q.name, range(15))
    drain(concurrency=5)
    assert peaks == [1] * 15


def test_handlers_that_block_after_short_ones_still_run_side_by_side(db, q, jobs, drain, monkeypatch):
    monkeypatch.setattr(width, "limit_for", lambda ended, *_: 1 if ended else math.inf)
    all_running, arrivals = threading.Barrier(5), []
    jobs.work(q.name)(lambda job: arrivals.append(all_running.wait(PATIENCE)) if job.message else None)
    pg_queen.enqueue_many(db, q.name, [False] * 50 + [True] * 5)
    drain(concurrency=5)
    assert sorted(arrivals) == list(range(5))
