import asyncio
import base64
import json

import psycopg
import pytest
from support import Scrambler

import pg_queen
from pg_queen import NewJob, NewMessage, _calls, aio, testing

MESSAGES = [{"secret": "é"}, b"\x00secret", b"", None, {"queen_codec": "secret", "json": ""}]


@pytest.fixture
def codec():
    return Scrambler()


@pytest.fixture
def jobs(codec):
    return pg_queen.App(codec=codec)


def are_sealed(values):
    return values and all(value["queen_codec"] == "scrambler" for value in values)


def test_jobs_results_and_what_handlers_send_are_encoded(db, q, other, jobs, drain, codec):
    seen = []

    @jobs.work(q.name, options={"keep_finished": "1 day"})
    def handle(job):
        seen.append(job.message)
        pg_queen.enqueue(db, other.name, "secret", delay=3600)
        with db.transaction():
            return job.complete(db, "secret") if job.message is None else "secret"

    async def send():
        async with await psycopg.AsyncConnection.connect() as conn:
            return [await aio.enqueue(conn, q.name, message, codec=codec) for message in MESSAGES]

    ids = asyncio.run(send())
    pg_queen.enqueue_many(db, q.name, MESSAGES, codec=codec)
    pg_queen.enqueue_many(db, q.name, [NewJob(message, ttl=3600) for message in MESSAGES], codec=codec)
    drain(concurrency=1)
    assert seen == MESSAGES * 3
    assert are_sealed(q.messages()) and are_sealed(other.messages())
    assert are_sealed(q.column("SELECT result FROM queen.list_jobs(%s)"))
    found = [pg_queen.get_job(db, q.name, job_id, codec=codec) for job_id in ids]
    assert [(job.message, job.result) for job in found] == [(message, "secret") for message in MESSAGES]
    assert are_sealed([pg_queen.get_job(db, q.name, ids[0]).message])


def test_the_outbox_encodes(codec):
    for build in (_calls.enqueue_outbox, _calls.push_outbox):
        assert are_sealed([json.loads(build("q", message, codec=codec).params[1]) for message in MESSAGES])


@pytest.mark.parametrize("kind", ["work", "log"])
def test_an_undecodable_message_is_a_dead_letter_that_spares_its_batch(kind, db, q, jobs, drain, codec):
    q.create(kind, encrypted=False, **({"max_deliveries": 1} if kind == "log" else {}))
    seen = []
    register, send = (jobs.work_batch, pg_queen.enqueue) if kind == "work" else (jobs.consume_batch, pg_queen.push)
    register(q.name)(lambda batch: seen.extend(it.message for it in batch))
    no_json = base64.b64encode(codec.encode(b"{secret")).decode()
    for name, text in [("other", ""), ("scrambler", "é!"), ("scrambler", no_json)]:
        send(db, q.name, "encoded", codec=codec)
        send(db, q.name, {"queen_codec": name, "json": text})
        send(db, q.name, "plain")
    drain()
    assert seen == ["encoded", "plain"] * 3 and len(q.dead()) == 3
    for message, error in q.dead():
        assert error.startswith(f"could not decode the message with codec '{message['queen_codec']}'")
        assert "secret" not in error


def test_a_dead_letter_runs_once_its_codec_is_there(db, q, jobs, drain, codec):
    seen = []
    jobs.work(q.name)(lambda job: seen.append(job.message))
    pg_queen.enqueue(db, q.name, 1, codec=codec)
    drain(codec=None)
    assert "no codec is configured" in q.dead()[0][1]
    q.column("SELECT queen.retry_dead(%s, before => 'infinity')")
    drain()
    assert seen == [1]


@pytest.mark.parametrize("verdict, attempts", [(pg_queen.Retry, 1), (pg_queen.Postpone, 0)])
def test_a_codec_can_ask_for_another_try(verdict, attempts, db, q, jobs, drain, codec):
    jobs.work(q.name)(print)
    job_id = pg_queen.enqueue(db, q.name, 1, codec=codec)
    codec.trouble = verdict(3600, "the key service is down")
    drain()
    job = pg_queen.get_job(db, q.name, job_id, codec=codec)
    assert job.attempts == attempts and "key service" in job.last_error and not q.dead()


def test_only_the_log_gets_the_text_of_a_codecs_error(db, q, jobs, drain, codec, caplog):
    jobs.work(q.name)(print)
    pg_queen.enqueue(db, q.name, 1, codec=codec)
    codec.trouble = KeyError("secret")
    drain()
    assert q.dead()[0][1].endswith("KeyError") and "secret" in caplog.text


def test_a_validator_leaks_no_plaintext(db, q, jobs, drain, codec):
    jobs.work(q.name, decode=int)(print)
    pg_queen.enqueue(db, q.name, "secret", codec=codec)
    drain()
    assert "ValueError" in q.dead()[0][1] and "secret" not in q.dead()[0][1]


def test_an_encoded_cron_rule_keeps_its_time(db, q, jobs, drain, codec):
    jobs.work(q.name)(print)
    times = []
    for _ in range(2):
        jobs.cron(q.name, "json", "@every 1h", "secret")
        jobs.cron(q.name, "bytes", "@every 1h", b"secret")
        pg_queen.declare_cron(db, q.name, "direct", "@every 1h", "secret", codec=codec)
        drain()
        times.append(sorted(q.column("SELECT next_at FROM queen.list_cron_rules(%s)")))
    assert times[0] == times[1] and are_sealed(q.messages())
    testing.assert_enqueued(db, q.name, "secret", count=2, codec=codec)
    testing.assert_enqueued(db, q.name, b"secret", codec=codec)


def test_the_default_codec_holds_where_none_is_named(db, q, other, codec, request):
    q.create(encrypted=False)
    app, seen = pg_queen.App(), []
    app.work(q.name)(lambda job: seen.append(job.message))
    request.addfinalizer(lambda: pg_queen.set_default_codec(None))
    pg_queen.set_default_codec(codec)
    pg_queen.push_many(db, other.name, [1, NewMessage(b"2", "p")])
    assert are_sealed(other.column("SELECT message FROM queen.list_messages(%s)"))
    pg_queen.enqueue(db, q.name, 1)
    pg_queen.enqueue(db, q.name, 2, codec=None)
    codec.encode = lambda data: None
    pg_queen.enqueue(db, q.name, 3)
    assert are_sealed(q.messages()[:1]) and q.messages()[1:] == [2, 3]
    with pytest.raises(AssertionError, match="pass their codec"):
        testing.assert_not_enqueued(db, q.name, 1, codec=None)
    testing.run_jobs(db, app)
    assert seen == [1, 2, 3]


def test_a_wrong_codec_is_refused_without_being_shown(db, q, codec):
    for wrong in ("secret", Scrambler):
        with pytest.raises(TypeError, match="codec") as caught:
            pg_queen.App(codec=wrong)
        assert "secret" not in str(caught.value)
    codec.encode = bytes.hex
    with pytest.raises(pg_queen.EncodeError, match="must return bytes"):
        pg_queen.enqueue(db, q.name, 1, codec=codec)
