import psycopg
import pytest
from support import PATIENCE, until

import pg_queen
from pg_queen import Fail, NewMessage, Postpone, Retry


@pytest.fixture(autouse=True)
def long_turns(monkeypatch):
    monkeypatch.setattr("pg_queen._worker.handling._LONGEST_TURN", 3600)


def push(db, q, partitions, each):
    pg_queen.push_many(db, q.name, [NewMessage(100 * p + n, str(p)) for n in range(each) for p in range(partitions)])
    return [100 * p + n for p in range(partitions) for n in range(each)]


def by_partition(numbers):
    return sorted(numbers, key=lambda number: number // 100)


def test_one_call_gets_many_partitions(db, q, jobs, drain):
    batches = []
    jobs.consume_batch(q.name, max_partitions=50)(batches.append)
    push(db, q, 200, 1)
    drain(concurrency=2)
    assert list(map(len, batches)) == [50] * 4 and q.lag() == 0


@pytest.mark.parametrize("prefetch", [0, 50])
def test_batches_keep_their_limits_and_each_partitions_order(db, q, jobs, drain, prefetch):
    batches = []
    jobs.consume_batch(q.name, batch_size=20, max_partitions=3)(batches.append)
    pushed = push(db, q, 12, 27)
    drain(concurrency=3, prefetch=prefetch)
    assert by_partition(it.message for batch in batches for it in batch) == pushed
    assert all(len(batch) <= 20 and len({it.partition for it in batch}) <= 3 for batch in batches)


@pytest.mark.parametrize("error", [KeyError(), Fail(), Retry(0), "a timeout", "decoding"], ids=repr)
def test_only_the_culprit_uses_an_attempt(db, q, jobs, start, go_on, monkeypatch, error):
    monkeypatch.setattr("pg_queen._worker.slots._WATCH_INTERVAL", 0.01)
    q.create("log", max_deliveries=1)
    done = []

    @jobs.consume_batch(q.name, max_partitions=100, decode=lambda n: 1 / 0 if (n, error) == (501, "decoding") else n)
    def handle(messages):
        if all(it.message != 501 for it in messages):
            done.extend(it.message for it in messages)
        elif error == "a timeout":
            go_on.wait()
            next(iter(worker._supervisor.slots.running)).deadline = 0
            messages[0].cancelled.wait(PATIENCE)
        else:
            raise error

    pushed = push(db, q, 9, 3)
    worker = start(concurrency=1)
    go_on.set()
    until(lambda: q.dead() and q.lag() == 0)
    assert [message for message, _ in q.dead()] == [501]
    assert by_partition(done) == [it for it in pushed if it != 501]


def test_a_postponed_message_holds_up_only_those_behind_it(db, q, jobs, drain):
    @jobs.consume_batch(q.name, max_partitions=100)
    def handle(messages):
        if any(it.message == 501 for it in messages):
            raise Postpone(3600)

    push(db, q, 9, 3)
    drain()
    assert q.lag() == 2


def test_a_call_that_hangs_keeps_only_its_own_partitions(db, q, jobs, start, go_on, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.slots._GRACE", 0)
    hung = []

    @jobs.consume_batch(q.name, max_partitions=100)
    def handle(messages):
        if len(messages) > 1:
            raise KeyError
        if not hung:
            hung.append(messages)
            go_on.wait()

    push(db, q, 9, 1)
    worker = start(concurrency=1)
    until(lambda: hung)
    next(iter(worker._supervisor.slots.running)).deadline = 0
    until(lambda: q.lag() == 1)


def test_a_batch_is_completed_in_the_handlers_transaction(db, q, table, jobs, drain, caplog):
    @jobs.consume_batch(q.name, batch_size=10, max_partitions=10)
    def handle(messages):
        with psycopg.connect() as conn:
            conn.execute(f"INSERT INTO {table} SELECT unnest(%s::int[])", [[it.message for it in messages]])
            for last in {it.partition: it for it in messages}.values():
                last.ack(conn)

    pushed = push(db, q, 9, 3)
    drain()
    assert db.execute(f"SELECT array_agg(n ORDER BY n) FROM {table}").fetchone()[0] == pushed and not caplog.text


@pytest.mark.parametrize("most", [0, 1001, None])
def test_an_invalid_number_of_partitions_is_refused(jobs, most):
    with pytest.raises(ValueError, match="between 1 and 1000"):
        jobs.consume_batch("events", max_partitions=most)


@pytest.mark.parametrize("culprits", [{1500}, set(range(0, 1600, 100))], ids=["one", "all"])
def test_a_slow_handlers_turn_lasts_until_a_culprit_is_found(db, q, jobs, drain, statements, monkeypatch, culprits):
    monkeypatch.setattr("pg_queen._worker.handling._LONGEST_TURN", 0)

    @jobs.consume_batch(q.name, max_partitions=100)
    def handle(messages):
        if any(it.message in culprits for it in messages):
            raise Fail

    push(db, q, 16, 1)
    drain(concurrency=1)
    assert next(it for it in statements if '"fail"' in it or '"requeue"' in it).count('"fail"') == 1
    assert {message for message, _ in q.dead()} == culprits
