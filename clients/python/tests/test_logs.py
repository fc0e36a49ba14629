import threading
from collections import defaultdict
from contextlib import suppress

import psycopg
import pytest
from support import PATIENCE, Reports, until

import pg_queen
from pg_queen import Fail, NewMessage, Postpone, Retry


def test_each_group_gets_each_partition_in_order(db, q, jobs, drain):
    seen, sizes = defaultdict(list), set()

    @jobs.consume(q.name, group="single")
    def one(message):
        seen[message.group, message.partition].append((message.offset, message.message))

    @jobs.consume_batch(q.name, group="batch", batch_size=7)
    async def many(messages):
        sizes.add(len(messages))
        for message in messages:
            one(message)

    pg_queen.push_many(db, q.name, [NewMessage(n, f"p{p}") for n in range(120) for p in range(4)])
    drain(concurrency=3)
    assert len(seen) == 8 and all(found == list(enumerate(range(120))) for found in seen.values())
    assert max(sizes) == 7 and q.lag("single") == q.lag("batch") == 0


def test_a_failed_message_is_retried_before_the_next(db, q, jobs, drain):
    q.create("log", retry_delay=0)
    seen = []

    @jobs.consume(q.name)
    def handle(message):
        seen.append((message.message, message.attempt))
        if seen[-1] == (1, 1):
            raise KeyError
        if message.message == 2:
            raise Fail("no")

    pg_queen.push_many(db, q.name, range(4))
    drain()
    assert seen == [(0, 1), (1, 1), (1, 2), (2, 1), (3, 1)]
    assert q.dead() == [(2, "no")]


def test_retry_holds_up_its_partition_alone(db, q, jobs, drain):
    @jobs.consume(q.name)
    def handle(message):
        if message.message == "bad":
            raise Retry(3600)

    pg_queen.push_many(db, q.name, [1, "bad", 3, NewMessage(4, "free")])
    drain()
    assert q.column("SELECT state || ' ' || lag FROM queen.lag(%s, 'default') ORDER BY 1") == ["blocked 2", "idle 0"]


def test_postponing_uses_no_attempt_and_repeats_nothing(db, q, jobs, start):
    seen = []

    @jobs.consume(q.name)
    def handle(message):
        seen.append((message.message, message.attempt))
        if len(seen) == 2:
            raise Postpone(0.05)

    pg_queen.push_many(db, q.name, range(3))
    start()
    until(lambda: len(seen) == 4)
    assert seen == [(0, 1), (1, 1), (1, 1), (2, 1)]


def test_a_postponed_partition_frees_its_slot_and_stays_postponed_after_a_stop(db, q, jobs, start):
    reports = Reports()

    @jobs.consume(q.name)
    def handle(message):
        reports.put(message.partition)
        raise Postpone(3600)

    pg_queen.push_many(db, q.name, [NewMessage(1, "a"), NewMessage(2, "b")])
    worker = start(concurrency=1)
    assert {reports.next(), reports.next()} == {"a", "b"}
    worker.finish()
    assert q.column("SELECT attempt FROM queen.pop(%s, 'default', 2, max_partitions => 2)") == []


def test_only_the_culprit_of_a_failed_batch_dies(db, q, jobs, drain):
    done = []

    def decode(message):
        if message == "five":
            raise Fail("no number")
        return message

    @jobs.consume_batch(q.name, decode=decode)
    def handle(messages):
        if any(message.message == 3 for message in messages):
            raise Fail("three")
        done.extend(message.message for message in messages)

    pg_queen.push_many(db, q.name, [0, 1, 2, 3, 4, "five", 6])
    drain()
    assert done == [0, 1, 2, 4, 6]
    assert [message for message, _ in q.dead()] == [3, "five"]


def test_an_error_that_is_returned_does_not_pass_for_a_success(db, q, jobs, drain):
    jobs.consume_batch(q.name)(lambda messages: [Fail("odd") if one.message % 2 else None for one in messages])
    pg_queen.push_many(db, q.name, range(3))
    drain()
    assert (q.dead(), q.lag()) == ([(1, "odd")], 0)


def test_a_timeout_fails_the_message_that_is_slow(db, q, jobs, drain):
    q.create("log", max_deliveries=1)
    jobs.consume(q.name, timeout=0.01)(lambda message: message.cancelled.wait(PATIENCE))
    pg_queen.push_many(db, q.name, range(2))
    drain()
    assert sorted((message, error[:12]) for message, error in q.dead()) == [(0, "TimeoutError"), (1, "TimeoutError")]


def test_ack_in_the_transaction_makes_each_effect_happen_once(db, q, table, jobs, drain):
    q.create("log", retry_delay=0)

    @jobs.consume(q.name)
    def handle(message):
        with psycopg.connect() as conn:
            conn.execute(f"INSERT INTO {table} VALUES (%s)", [message.message])
            message.ack(conn)
            if (message.message, message.attempt) == (1, 1):
                raise OSError("before the commit")
        if message.message in (2, 4):
            raise OSError("after the commit")

    pg_queen.push_many(db, q.name, range(5))
    drain()
    assert db.execute(f"SELECT array_agg(n ORDER BY n) FROM {table}").fetchone()[0] == [0, 1, 2, 3, 4]
    assert q.lag() == 0


@pytest.mark.parametrize("is_batch", [False, True])
def test_an_ack_whose_commit_fails_does_not_count(db, q, table, jobs, drain, is_batch):
    q.create("log", retry_delay="1 hour")
    db.execute(f"ALTER TABLE {table} ADD UNIQUE (n) DEFERRABLE INITIALLY DEFERRED")

    def handle(given):
        with suppress(psycopg.Error), psycopg.connect() as conn:
            for message in given if is_batch else [given]:
                conn.execute(f"INSERT INTO {table} VALUES (%s)", [message.message])
            message.ack(conn)

    (jobs.consume_batch if is_batch else jobs.consume)(q.name)(handle)
    pg_queen.push_many(db, q.name, [1, 1, 2])
    drain()
    assert (db.execute(f"TABLE {table}").fetchall(), q.lag()) == ([(1,)], 2)


def test_a_lost_partition_is_not_started_again_while_its_handler_runs(db, q, jobs, start):
    reports, go_on = Reports(), threading.Event()

    @jobs.consume(q.name)
    def handle(message):
        reports.put(("start", message.message))
        if message.message == "slow":
            go_on.wait(PATIENCE)
            try:
                with psycopg.connect() as conn:
                    message.ack(conn)
            except pg_queen.Lost:
                reports.put(("lost", message.message))

    pg_queen.push_many(db, q.name, ["slow", "next"])
    start()
    assert reports.next() == ("start", "slow")
    q.column("SELECT queen.skip(%s, 'default', 'Default')")
    until(lambda: q.column("SELECT state FROM queen.lag(%s, 'default')") == ["leased"])
    go_on.set()
    assert [reports.next(), reports.next()] == [("lost", "slow"), ("start", "next")]
    until(lambda: q.lag() == 0)


def test_a_stop_keeps_the_progress_and_gives_the_rest_back(db, q, jobs):
    @jobs.consume(q.name)
    def handle(message):
        if message.message == 2:
            worker.stop()

    pg_queen.push_many(db, q.name, range(5))
    worker = pg_queen.Worker(jobs)
    worker.run()
    rest = db.execute("SELECT message, attempt FROM queen.pop(%s, max_messages => 9)", [q.name])
    assert rest.fetchall() == [(3, 1), (4, 1)]


def test_a_slow_partition_takes_turns_with_others(db, q, jobs, drain, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.handling._LONGEST_TURN", 0)
    lags = []
    jobs.consume(q.name)(lambda message: lags.append(q.lag()))
    pg_queen.push_many(db, q.name, range(3))
    drain()
    assert lags == [3, 2, 1]


def test_a_group_can_start_at_the_end_with_a_right_to_that_group_alone(db, q, jobs, drain, role):
    conninfo, seen = role(), []
    db.execute("SELECT queen.grant_consumer(%s, %s, 'late')", [conninfo.removeprefix("user="), q.name])

    @jobs.consume(q.name, group="late", start="latest")
    def handle(message):
        seen.append(message.message)
        raise Retry(0 if message.attempt < 10 else None)

    pg_queen.push(db, q.name, "old")
    drain(conninfo)
    pg_queen.push(db, q.name, "new")
    drain(conninfo)
    assert seen == ["new"] * 10
    query = "SELECT blocked_until > now() + '1 min' FROM queen.list_blocked(%s)"
    assert q.column(query) == [True]
