import re
from functools import partial

import pytest
from support import Reports, until

import pg_queen
from pg_queen import NewJob, NewMessage
from pg_queen._worker.handler_lease import HandlerLease
from pg_queen._worker.prefetched import Prefetched


@pytest.fixture
def started(q, jobs, go_on):
    """The messages that have reached a handler, which then waits for go_on."""
    messages = []
    jobs.work(q.name)(lambda job: messages.append(job.message) or go_on.wait())
    return messages


def promised(statements):
    return max((it.count('"started":false') for it in statements), default=0)


@pytest.fixture
def no_timers(monkeypatch):
    monkeypatch.setenv("QUEEN_PACE", "1000")
    monkeypatch.setattr("pg_queen._worker.leases.Lease.heartbeat_interval", 3600)
    for name in ("prefetched._REFILL_INTERVAL", "prefetched._LOOKAHEAD"):
        monkeypatch.setattr(f"pg_queen._worker.{name}", 3600)


def test_a_backlog_is_taken_and_reported_in_batches(db, q, drain, started, go_on, statements, no_timers):
    go_on.set()
    pg_queen.enqueue_many(db, q.name, range(500))
    drain(concurrency=1, prefetch=100)
    assert started == list(range(500)) and not q.messages() and len(statements) < 30


def test_starts_after_a_heartbeat_are_confirmed_in_batches(db, q, start, started, go_on, statements, no_timers):
    pg_queen.enqueue_many(db, q.name, range(300))
    worker = start(concurrency=1, prefetch=500)
    until(lambda: started)
    # A broken connection would do, but the keeper then locks the jobs, and one that is locked gives way.
    [loop] = worker._supervisor.loops
    for lease in loop.leases():
        lease.promise()
    loop.hurry(0)
    until(lambda: promised(statements) == 299)
    statements.clear()
    go_on.set()
    until(lambda: not q.messages())
    assert started == list(range(300)) and sum('"start":"now"' in it for it in statements) < 30
    assert sum(it.count('"start":"now"') for it in statements) == 299


def test_a_stop_gives_prefetched_jobs_back_at_once(db, q, start, started):
    pg_queen.enqueue_many(db, q.name, range(10))
    worker = start(concurrency=1, prefetch=4, stop_timeout=3600)
    until(lambda: started)
    assert len(q.messages("running")) == 5
    worker.stop()
    until(lambda: q.column("SELECT attempts FROM queen.list_jobs(%s, 'ready')") == [0] * 9)
    assert started == [0]


def test_a_cancelled_job_does_not_start(db, q, start, started, go_on, quick_heartbeats):
    ids = pg_queen.enqueue_many(db, q.name, range(3))
    worker = start(concurrency=1, prefetch=5)
    until(lambda: started)
    pg_queen.cancel_job(db, q.name, ids[1])
    until(lambda: len(worker._supervisor.slots.prefetched) == 1)
    go_on.set()
    until(lambda: not q.messages())
    assert started == [0, 2]


def test_an_urgent_job_overtakes_prefetched_ones(db, q, start, started, go_on):
    pg_queen.enqueue_many(db, q.name, range(4))
    worker = start(concurrency=1, prefetch=4)
    until(lambda: started)
    pg_queen.enqueue(db, q.name, "urgent", priority="high")
    until(lambda: len(worker._supervisor.slots.prefetched) == 4)
    go_on.set()
    until(lambda: not q.messages())
    assert started == [0, "urgent", 1, 2, 3]


@pytest.mark.parametrize("cause", ["an outage", "a long silence"])
def test_a_job_that_may_be_lost_does_not_start_after(db, q, start, started, go_on, role, no_timers, caplog, cause):
    q.create(worker_timeout="30 minutes")
    conninfo = role("consumer")
    ids = pg_queen.enqueue_many(db, q.name, range(3))
    worker = start(conninfo, concurrency=1, prefetch=5)
    until(lambda: started)
    slots = worker._supervisor.slots
    if cause == "an outage":
        db.execute(f"ALTER ROLE {conninfo.removeprefix('user=')} NOLOGIN")
        worker._supervisor.loops[0].disconnect()
        until(lambda: "cannot connect" in caplog.text)
    else:
        for lease in worker._supervisor.loops[0].leases():
            lease.cleared_at -= 3600
    pg_queen.cancel_job(db, q.name, ids[1], force=True)
    go_on.set()
    if cause == "an outage":
        until(lambda: len(slots.prefetched) < 2)
        db.execute(f"ALTER ROLE {conninfo.removeprefix('user=')} LOGIN")
    until(lambda: not q.messages())
    assert started == [0, 2]


def test_last_attempts_are_safe_from_a_crash_before_any_job_starts(db, q, start, started, statements, no_timers):
    *_, last = pg_queen.enqueue_many(db, q.name, [0, 1, NewJob(2, max_attempts=1)])
    start(concurrency=1, prefetch=5)
    until(lambda: started)
    asking = next(it for it in statements if '"start":"now"' in it)
    assert re.search(f'"{last}"[^}}]*"started":false', asking)


def test_a_job_that_must_run_alone_sends_the_prefetched_ones_back(db, q, start, started):
    q.create(visibility_timeout="1 hour")
    job_id = pg_queen.enqueue(db, q.name, "suspect", max_attempts=2)
    [receipt] = q.column("SELECT receipt FROM queen.dequeue(%s)")
    pg_queen.enqueue_many(db, q.name, range(3))
    start(concurrency=1, prefetch=10)
    until(lambda: started)
    db.execute("SELECT queen.change_visibility(%s, %s, '0')", [job_id, receipt])
    until(lambda: q.messages("ready") == [1, 2])


def test_short_leases_limit_what_is_prefetched(db, q, start, started, statements, quick_heartbeats):
    pg_queen.enqueue_many(db, q.name, range(2000))
    start(concurrency=1, prefetch=10_000)
    until(lambda: sum('"started"' in it for it in statements) > 3)
    assert q.messages("ready")


def test_a_handlers_concurrency_holds_and_leaves_slots_to_others(db, q, other, jobs, start, go_on):
    reports = Reports()
    jobs.work(q.name, concurrency=1)(lambda job: reports.put("slow") or go_on.wait())
    jobs.consume(other.name)(lambda message: reports.put(message.message))
    pg_queen.enqueue_many(db, q.name, range(20))
    start(concurrency=2, prefetch=5)
    assert reports.next() == "slow"
    pg_queen.push_many(db, other.name, [NewMessage("quick", str(n)) for n in range(3)])
    assert [reports.next() for _ in range(3)] == ["quick"] * 3


@pytest.mark.parametrize("prefetch", [-1, 10_001, 1.5, None])
def test_an_invalid_prefetch_is_refused(jobs, started, prefetch):
    with pytest.raises(ValueError, match="between 0 and 10000"):
        pg_queen.Worker(jobs, prefetch=prefetch)


@pytest.mark.parametrize("kind", ["work", "log"])
def test_messages_that_arrive_one_by_one_share_batches(db, q, jobs, start, go_on, kind):
    batches = Reports()
    register = jobs.work_batch if kind == "work" else partial(jobs.consume_batch, max_partitions=100)
    register(q.name, batch_size=4)(lambda batch: batches.put([it.message for it in batch]) or go_on.wait())
    worker = start(concurrency=1, prefetch=100)
    for n in range(7):
        pg_queen.enqueue(db, q.name, n) if kind == "work" else pg_queen.push(db, q.name, n, partition=str(n))
        until(lambda n=n: not batches.empty() and len(worker._supervisor.slots.prefetched) == n)
    go_on.set()
    assert [batches.next() for _ in range(3)] == [[0], [1, 2, 3, 4], [5, 6]]


def test_a_cancelled_job_leaves_its_prefetched_batch(db, q, jobs, start, go_on, quick_heartbeats):
    batches = Reports()
    jobs.work_batch(q.name, batch_size=2)(lambda batch: batches.put([it.message for it in batch]) or go_on.wait())
    ids = pg_queen.enqueue_many(db, q.name, range(5))
    start(concurrency=1, prefetch=10)
    assert batches.next() == [0, 1]
    pg_queen.cancel_job(db, q.name, ids[2])
    until(lambda: len(q.messages()) == 4)
    go_on.set()
    batch = batches.next()
    # The worker may hear of the cancellation only after it has formed that batch.
    assert (batch if len(batch) > 1 else batch + batches.next()) == [3, 4]


def test_a_batch_has_the_jobs_of_one_node_by_priority(jobs):
    jobs.work_batch("mail", batch_size=3)(print)
    [handler], prefetched = jobs._handlers, Prefetched(10)
    for job_id, node in zip("abcdefg", [1, 2, 2, 1, 1, 2, 1], strict=True):
        taken = {"id": job_id, "priority": "high" if job_id == "g" else "low", "lease_ms": 3000, "heartbeat_ms": 1000}
        prefetched.add([HandlerLease(handler, taken, node)])
    assert ["".join(it.taken["id"] for it in prefetched.pop({handler: 0})) for _ in range(3)] == ["gad", "bcf", "e"]
