import asyncio

import psycopg
import pytest

import pg_queen
from pg_queen import testing


@pytest.fixture
def conn(db):
    with db.transaction(force_rollback=True):
        yield db


def test_assertions_match_a_part_of_the_message_and_show_what_waits(conn, q):
    testing.assert_not_enqueued(conn, q.name)  # the queue does not exist
    later = pg_queen.enqueue(conn, q.name, {"to": {"name": "Ada", "id": 1}, "n": 2}, delay=3600)
    assert [job.id for job in testing.assert_enqueued(conn, q.name, {"to": {"id": 1}})] == [later]
    pg_queen.enqueue(conn, q.name, None)
    testing.assert_enqueued(conn, q.name, None, count=1)
    with pytest.raises(AssertionError, match="(?s)found 0 among 2.*Ada"):
        testing.assert_enqueued(conn, q.name, {"to": {"id": 2}})
    with pytest.raises(AssertionError, match="expected 0 jobs"):
        testing.assert_not_enqueued(conn, q.name, {"n": 2})


def test_a_failed_assertion_points_to_a_misspelt_queue(conn, q):
    pg_queen.enqueue(conn, q.name, 1)
    with pytest.raises(AssertionError, match=f"similar names: '{q.name}'"):
        testing.assert_enqueued(conn, f"{q.name}s")


def test_run_jobs_runs_a_job_again_only_if_it_asks_for_a_retry_at_once(conn, q, jobs):
    q.create(retry_delay=0, max_delivery_attempts=3)
    errors = [pg_queen.Postpone(0), OSError(), pg_queen.Retry(0)]
    jobs.work(q.name)(lambda job: errors[job.message])
    pg_queen.enqueue_many(conn, q.name, range(3))
    assert testing.run_jobs(conn, jobs, raise_errors=False) == 1 + 1 + 3
    assert sorted((job.message, job.attempts) for job in testing.enqueued_jobs(conn, q.name)) == [(0, 0), (1, 1)]


def test_run_jobs_follows_a_chain_and_runs_scheduled_jobs_on_request(conn, q, other, jobs):
    seen = []
    jobs.work_batch(other.name)(lambda batch: seen.extend(job.message for job in batch))

    @jobs.work(q.name)
    def handle(job):
        pg_queen.enqueue(conn, other.name, job.message)
        pg_queen.enqueue(conn, q.name, job.message + 1, delay=3600)
        job.complete(conn)

    pg_queen.enqueue(conn, q.name, 1)
    assert (testing.run_jobs(conn, jobs), seen) == (2, [1])
    assert (testing.run_jobs(conn, jobs, scheduled=True), seen) == (2, [1, 2])
    assert [job.message for job in testing.enqueued_jobs(conn, q.name)] == [3]


def test_run_jobs_raises_or_records_the_error_of_a_handler(conn, q, jobs):
    q.create(retry_delay="1 hour")
    jobs.work(q.name)(lambda job: conn.execute("SELECT 1 / 0") if job.attempt == 3 else {}[job.attempt])
    pg_queen.enqueue(conn, q.name, 1)
    assert testing.run_jobs(conn, jobs, raise_errors=False) == 1
    assert testing.enqueued_jobs(conn, q.name)[0].last_error.startswith("KeyError: 1")
    with pytest.raises(KeyError, match="2"):
        testing.run_jobs(conn, jobs, scheduled=True)
    with pytest.raises(psycopg.errors.DivisionByZero):
        testing.run_jobs(conn, jobs, scheduled=True)
    assert testing.enqueued_jobs(conn, q.name)[0].last_error.startswith("psycopg.errors.DivisionByZero")


@pytest.mark.parametrize("autocommit", [False, True], ids=["a handler that commits", "autocommit"])
def test_run_jobs_needs_no_lasting_transaction(q, table, jobs, autocommit):
    with psycopg.connect(autocommit=autocommit) as conn:

        @jobs.work(q.name)
        def handle(job):
            conn.commit()
            conn.execute(f"INSERT INTO {table} VALUES (1)")

        pg_queen.enqueue_many(conn, q.name, [1, 2])
        assert testing.run_jobs(conn, jobs) == 2
        assert conn.execute(f"SELECT count(*) FROM {table}").fetchone() == (2,)
    assert q.messages() == []


def test_run_jobs_never_swallows_an_interrupt(conn, q, jobs):
    @jobs.work(q.name)
    def handle(job):
        raise KeyboardInterrupt

    pg_queen.enqueue(conn, q.name, 1)
    with pytest.raises(KeyboardInterrupt):
        testing.run_jobs(conn, jobs, raise_errors=False)


def test_the_helpers_work_under_asyncio(q, jobs):
    seen = []

    @jobs.work(q.name)
    async def handle(job):
        await asyncio.sleep(0)
        seen.append(job.message)

    async def main():
        async with await psycopg.AsyncConnection.connect() as conn, conn.transaction(force_rollback=True):
            await pg_queen.aio.enqueue(conn, q.name, 1)
            await testing.assert_enqueued_async(conn, q.name, 1)
            assert await testing.run_jobs_async(conn, jobs) == 1
            await testing.assert_not_enqueued_async(conn, q.name)

    asyncio.run(main())
    assert seen == [1]


def test_made_up_deliveries_need_no_database():
    job, message = testing.make_job(1, headers={"queen_key": "k"}), testing.make_message(2, partition="p")
    job.complete(None)
    message.ack(None)
    assert (job.key, job.idempotency_key, message.partition) == ("k", job.id, "p")


def test_run_jobs_ignores_rate_limits(conn, q, jobs):
    q.create(rate_limit=1, rate_interval="1 hour")
    jobs.work(q.name)(lambda job: None)
    pg_queen.enqueue_many(conn, q.name, range(3))
    assert testing.run_jobs(conn, jobs) == 3


def test_run_jobs_runs_consumers_of_committed_and_uncommitted_events(db, q, other, table, jobs):
    batches = []
    jobs.work(other.name)(lambda job: str(pg_queen.push(db, q.name, job.message)))
    jobs.consume_batch(q.name, group="batches")(lambda events: batches.extend(it.message for it in events))

    @jobs.consume(q.name, transaction=db)
    def book(event, conn):
        conn.execute(f"INSERT INTO {table} VALUES (%s)", [event.message])

    pg_queen.push(db, q.name, 1)
    with db.transaction(force_rollback=True):
        pg_queen.push(db, q.name, 2)
        pg_queen.enqueue(db, other.name, 3)
        assert (testing.run_jobs(db, jobs), testing.run_jobs(db, jobs)) == (1 + 3 + 3, 0)
        assert batches == [n for (n,) in db.execute(f"SELECT n FROM {table}")] == [1, 2, 3]


def test_a_partition_waits_at_a_failing_event_in_run_jobs(conn, q, jobs):
    seen = []
    jobs.consume(q.name, options={"retry_delay": 0})(lambda event: seen.append(event.message) or 1 / event.message)
    pg_queen.push_many(conn, q.name, [1, 0, 2])
    assert (testing.run_jobs(conn, jobs, raise_errors=False), seen) == (2, [1, 0])


def test_run_jobs_says_that_it_has_nothing_to_run(conn, jobs):
    with pytest.warns(RuntimeWarning, match="no handler"):
        testing.run_jobs(conn, jobs)
