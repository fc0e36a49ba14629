import json
from base64 import b64encode

import psycopg
import pytest
from celery.exceptions import TaskRevokedError
from kombu import Connection
from shop import Mirror, make_app, sql
from workers import PATIENCE, Worker, create_queue, jobs, open_gate, unique, until

import pg_queen
from pg_queen.celery import using
from pg_queen.celery.testing import run_tasks

pytestmark = pytest.mark.any_celery

SECRET = "4111-secret"
# The workers of other tests cannot read these commands.
SETTINGS = {"control_exchange": "sealed", "event_exchange": "sealed.events"}


@pytest.fixture(scope="module")
def worker():
    settings = {**SETTINGS, "broker_transport_options": {"codec": "shop.codec"}}
    with Worker(create_queue(), "prefork", concurrency=1, settings=settings, task_events=True) as worker:
        yield worker.ready()


@pytest.fixture
def shop():
    with make_app(**SETTINGS, broker_transport_options={"codec": Mirror()}) as app:
        yield app


def job_in(queue, result, state):
    ids = lambda job: (job["message_id"], (job["headers"] or {}).get("celery_task_id"))  # noqa: E731
    return until(lambda: next((it for it in jobs(queue) if str(result) in ids(it) and it["state"] == state), None))


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle"}, {"argsrepr": SECRET, "shadow": SECRET}])
def test_a_task_is_stored_encoded_and_arrives_unchanged(shop, worker, options):
    args, kwargs = ({SECRET: 1, "a": "ü"},), {"card": SECRET}
    result = shop.send_task("show", args, kwargs, queue=worker.queue, countdown=3600, **options)
    job = job_in(worker.queue, result, "scheduled")
    assert set(job["message"]) == {"queen_codec", "json"} and SECRET not in str(job)
    sql("SELECT queen.run_job(%s, %s)", worker.queue, job["message_id"])
    assert result.get(PATIENCE) == ascii((args, kwargs))


def test_chains_retries_results_and_events_are_encoded(shop, worker, queue):
    with shop.connection() as conn, shop.events.Receiver(conn).consumer_context(wakeup=True):
        assert shop.control.inspect([worker.node], timeout=PATIENCE).stats()[worker.node]["broker"]
        shop.send_task("show", [SECRET], queue=worker.queue, chain=[shop.signature("show", [SECRET], queue=queue)])
        dead = job_in(worker.queue, shop.send_task("give_up", [SECRET], queue=worker.queue), "dead")
        assert "MaxRetriesExceededError" in dead["last_error"] and dead["attempts"] == 2
        query = "SELECT m::text FROM queen.list_messages(%s, max_rows => 10000) m"
        until(lambda: "task." in str(sql(query, "celery.exchange.sealed.events")))
        logs = [sql(query, log) for log in ("celery.replies", "celery.exchange.sealed.events")]
    for stored in (dead, until(lambda: jobs(queue)), *logs):
        assert "queen_codec" in str(stored) and SECRET not in str(stored)


def test_a_task_that_cannot_be_decoded_is_dead_until_its_key_is_there(shop, worker):
    result = shop.send_task("show", [key := unique("key-")], queue=worker.queue)
    job = job_in(worker.queue, result, "dead")
    assert job["last_error"].startswith("could not decode the message with codec 'mirror'") and job["attempts"] == 1
    assert "DecodeError" in worker.log()
    open_gate(key)
    sql("SELECT queen.run_job(%s, %s)", worker.queue, job["message_id"])
    assert key in result.get(PATIENCE)


def test_a_worker_without_the_codec_makes_a_dead_letter(shop, solo):
    sql("SELECT queen.configure(%s, %s)", solo.queue, json.dumps({"encrypted": False}))  # other tests share it
    job = job_in(solo.queue, shop.send_task("add", [1, 2], queue=solo.queue), "dead")
    assert "no codec is configured" in job["last_error"]


@pytest.mark.parametrize(("verdict", "attempts"), [("Retry", 1), ("Postpone", 0)])
def test_a_codec_can_ask_for_another_delivery(worker, verdict, attempts):
    message = json.dumps({"queen_codec": "mirror", "json": b64encode(verdict.encode()).decode()})
    [(job_id,)] = sql("SELECT queen.enqueue(%s, %s)", worker.queue, message)
    query = "SELECT attempts FROM queen.get_job(%s, %s) WHERE state IN ('retrying', 'scheduled')"
    assert until(lambda: sql(query, worker.queue, job_id)) == [(attempts,)]


def test_a_plain_task_runs_and_a_result_that_cannot_be_decoded_raises(app, worker):
    sql("SELECT queen.configure(%s, %s)", worker.queue, json.dumps({"encrypted": False}))
    with pytest.raises(pg_queen.DecodeError, match="no codec is configured"):
        app.send_task("add", [1, 2], queue=worker.queue).get(PATIENCE)


def test_an_encoded_task_stays_revoked(shop, worker):
    result = shop.send_task("add", [1, 2], queue=worker.queue, countdown=3600)
    make_app(control_exchange="unheard").control.revoke(result.id)
    sql("SELECT queen.run_job(%s, %s)", worker.queue, job_in(worker.queue, result, "scheduled")["message_id"])
    with pytest.raises(TaskRevokedError):
        result.get(PATIENCE)


def test_a_codec_may_leave_a_task_plain(queue):
    codec = Mirror()
    codec.encode = lambda _: None
    make_app(broker_transport_options={"codec": codec}).send_task("add", [1, 2], queue=queue)
    assert jobs(queue)[0]["message"]["args"] == [1, 2]


def test_the_default_codec_also_encodes_the_bytes_of_kombu(queue):
    pg_queen.set_default_codec(Mirror())
    try:
        with Connection("queen://") as conn, conn.SimpleQueue(queue) as simple:
            simple.put(b"\xff\x00")
            assert jobs(queue)[0]["message"] == {"queen_codec": "mirror", "bytes": "AP8="}
            assert simple.get_nowait().body == b"\xff\x00"
    finally:
        pg_queen.set_default_codec(None)


def test_run_tasks_decodes(shop, queue):
    with psycopg.connect() as conn, conn.transaction(force_rollback=True), using(conn):
        shop.send_task("retry_once", [unique()], {"countdown": 0}, queue=queue)
        assert run_tasks(conn, shop, queue) == 2


@pytest.mark.parametrize("options", [{"codex": Mirror()}, {"codec": Mirror}, {"codec": SECRET}], ids=range(3))
def test_a_slip_in_the_option_sends_nothing(queue, options):
    with pytest.raises((TypeError, ValueError), match="codec") as refusal:
        make_app(broker_transport_options=options).send_task("add", queue=queue)
    assert SECRET not in str(refusal.value) and not jobs(queue)
