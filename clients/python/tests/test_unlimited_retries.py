"""Consumers that wait at a failing message, and retries that share a call."""

import pytest

import pg_queen
from pg_queen import NewMessage
from pg_queen._worker import worker

# One more than the standard retries allow.
ATTEMPTS = 1001


@pytest.mark.parametrize("choice", [{"retries": "unlimited"}, {"options": {"max_deliveries": "unlimited"}}], ids=str)
def test_a_partition_outwaits_the_standard_retries(db, q, jobs, drain, caplog, choice):
    seen = []

    @jobs.consume(q.name, **choice)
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


def test_only_a_consumer_that_asks_declares_unlimited_retries(q):
    app = pg_queen.App()
    app.consume(q.name, group="plain")(print)
    app.consume(q.name, group="standard", retries="standard")(print)
    app.consume_batch(q.name, group="waiting", retries="unlimited")(print)
    sources = worker.declaration_of(app, app._handlers, "python", "test", 1)["sources"]
    assert [it.get("defaults", "absent") for it in sources] == ["absent", "absent", "unlimited"]


@pytest.mark.parametrize("retries", ["forever", 5, None])
def test_other_retries_are_refused(jobs, retries):
    with pytest.raises(ValueError, match=f"retries must be 'standard' or 'unlimited', not {retries!r}"):
        jobs.consume("q", retries=retries)


def test_a_queues_limit_that_prevails_is_logged(q, jobs, drain, caplog):
    q.create("log", max_deliveries=3)
    jobs.consume(q.name, retries="unlimited")(print)
    drain()
    assert "gives up on a message after 3 deliveries" in caplog.text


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
