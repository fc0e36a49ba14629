"""Consumers that wait at a failing message, and retries that share a call."""

import pytest

import pg_queen
from pg_queen import NewMessage
from pg_queen._worker import worker

ATTEMPTS = 1001


def test_a_partition_waits_at_a_failing_event(db, q, jobs, drain, caplog):
    seen = []

    @jobs.consume(q.name)
    def handle(message):
        seen.append((message.message, message.attempt))
        if message.message == "bad" and message.attempt < ATTEMPTS:
            raise pg_queen.Retry(0)

    drain()
    pg_queen.push_many(db, q.name, ["bad", "next"])
    failure = f"PERFORM queen.nack(lease, delay => '0') FROM queen.pop('{q.name}', max_messages => 1)"
    db.execute(f"DO $$ BEGIN FOR i IN 1..{ATTEMPTS - 2} LOOP {failure}; END LOOP; END $$")
    drain()
    assert seen == [("bad", ATTEMPTS - 1), ("bad", ATTEMPTS), ("next", 1)] and q.dead() == []
    assert {record.levelname for record in caplog.records} == {"WARNING"}  # a last attempt would be an error


@pytest.mark.parametrize("trouble", ["decode", "codec", "parser"])
def test_a_partition_waits_at_an_unreadable_event(db, q, jobs, drain, trouble):
    q.create("log", retry_delay="1 hour", encrypted=False)
    seen = []
    jobs.consume(q.name, decode=int)(lambda message: seen.append(message.message))
    first = {"decode": '"one"', "codec": '{"queen_codec": "absent", "json": "MQ=="}', "parser": "[" * 5000 + "]" * 5000}
    db.execute("SELECT queen.push_many(%s, ARRAY[%s, '2'])", [q.name, first[trouble]])
    drain()
    assert (seen, q.dead(), q.lag()) == ([], [], 2)
    q.column("SELECT queen.skip(%s, 'default', 'Default')")
    drain()
    assert seen == [2]


def test_a_worker_declares_no_retries(q):
    app = pg_queen.App()
    app.consume(q.name, group="plain")(print)
    app.consume_batch(q.name, group="waiting", retries="unlimited")(print)
    assert "defaults" not in str(worker.declaration_of(app, app._handlers, "python", "test", 1))


@pytest.mark.parametrize("retries", ["forever", 5, None])
def test_other_retries_are_refused(jobs, retries):
    with pytest.raises(ValueError, match=f"retries cannot be {retries!r}.*max_deliveries"):
        jobs.consume("q", retries=retries)


def test_of_retries_that_share_a_take_only_the_culprit_uses_an_attempt(db, q, jobs, drain):
    q.create("log", max_deliveries=2, retry_delay="1 hour")
    failing, done = set(range(8)), []

    @jobs.consume_batch(q.name, max_partitions=10)
    def handle(messages):
        if any(it.message in failing for it in messages):
            raise KeyError
        done.extend((it.message, it.attempt) for it in messages)

    pg_queen.push_many(db, q.name, [NewMessage(n, str(n)) for n in range(8)])
    drain(concurrency=1)
    failing = {5}
    pg_queen.push(db, q.name, 8, partition="8")
    assert q.column("SELECT queen.retry_blocked(%s, 'default')") == [8]
    drain(concurrency=1)
    assert [message for message, _ in q.dead()] == [5]
    assert sorted(done) == [(n, 2) for n in range(8) if n != 5] + [(8, 1)]
