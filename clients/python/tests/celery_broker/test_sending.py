import datetime
import json
import os
import subprocess
import sys

import psycopg
import pytest
from kombu import Connection, Queue, serialization
from kombu.exceptions import ContentDisallowed
from kombu.utils import json as kombu_json
from shop import make_app, sql
from workers import job_of, jobs, unique

from pg_queen.celery import Unroutable, using
from pg_queen.errors import EncodeError, NotAllowed, NotInstalled


def test_the_url_is_all_that_an_application_needs(queue):
    program = f"from celery import Celery; Celery(broker='queen://').send_task('add', [1, 2], queue='{queue}')"
    subprocess.run([sys.executable, "-c", program], check=True)
    assert len(jobs(queue)) == 1


@pytest.mark.any_celery
def test_other_brokers_do_not_load_the_driver():
    program = """import sys, celery
celery.Celery(broker="memory://").send_task("add")
assert "kombu_queen" in sys.modules and not {"psycopg", "pg_queen"} & set(sys.modules)"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_the_url_takes_a_socket_and_options_of_libpq(database, queue, monkeypatch):
    host, name = os.environ["PGHOST"], unique()
    with monkeypatch.context() as patch:
        patch.setenv("PGHOST", "/nonexistent")
        patch.setenv("PGDATABASE", "none")
        app = make_app(f"queen:///{database}?host={host}&application_name={name}")
        app.send_task("add", queue=queue)
    assert jobs(queue) and sql("SELECT 1 FROM pg_stat_activity WHERE application_name = %s", name)


@pytest.mark.parametrize(
    "url",
    [
        "queen://ada:s%40cret@db:5432/app",
        "queen://ada:s@cret@db/app?application_name=a@b",
        "queen://ada@db/app?password=s%40cret&port=1",
    ],
)
def test_the_password_is_shown_nowhere(url):
    conn = Connection(url)
    info = conn.info()
    assert info.pop("password") == conn.clone().password == "s@cret"
    assert "cret" not in f"{info} {conn.as_uri()} {conn!r}"
    assert Connection(conn.as_uri(include_password=True)).info()["password"] == "s@cret"


def test_a_waiting_task_shows_its_name_and_arguments(app, queue):
    result = app.send_task("add", [1], {"y": {"zip": "ü", "a": 2}}, queue=queue)
    expected = {"task": "add", "args": [1], "kwargs": {"y": {"zip": "ü", "a": 2}}, "task_id": result.id}
    assert job_of(queue, result)["message"] == expected


def test_a_pickled_task_is_readable_too(app, queue):
    message = job_of(queue, app.send_task("add", [{1}], queue=queue, serializer="pickle"))["message"]
    assert (message["task"], message["args"]) == ("add", "[{1}]")


def test_eta_and_countdown_make_scheduled_jobs(app, queue):
    job = job_of(queue, app.send_task("add", queue=queue, eta=datetime.datetime(2999, 1, 1, 12)))
    assert job["state"] == "scheduled"
    assert datetime.datetime.fromisoformat(job["run_at"]).timestamp() == 32472187200
    assert job_of(queue, app.send_task("add", queue=queue, countdown=86400))["state"] == "scheduled"


def test_expires_is_no_time_to_live(app, queue):
    app.send_task("add", queue=queue, expires=600)
    assert sql("SELECT expires_at IS NULL FROM queen.list_jobs(%s)", queue) == [(True,)]


@pytest.mark.parametrize(("order", "first", "last"), [("amqp", "low", "high"), ("redis", "high", "low")])
def test_numbers_map_onto_three_priorities(queue, order, first, last):
    app = make_app(broker_transport_options={"priorities": order})
    sent = [app.tasks["add"].apply_async([1, 2], queue=queue, priority=n) for n in (0, 3, 4, None, 6, 7, 9)]
    assert [job_of(queue, it)["priority"] for it in sent] == [first] * 2 + ["medium"] * 3 + [last] * 2


def test_key_and_dedup_key_are_options(app, queue):
    for n, action in enumerate(["drop", "replace", "drop"]):
        app.send_task("add", [n], queue=queue, key=7, dedup_key="sum", on_duplicate=action)
    assert [(job["key"], job["message"]["args"]) for job in jobs(queue)] == [("7", [1])]


def test_a_task_commits_and_rolls_back_with_psycopg(app, queue):
    with psycopg.connect() as conn, using(conn):
        app.send_task("add", ["rolled back"], queue=queue)
        conn.rollback()
        with pytest.raises(EncodeError):
            app.send_task("add", queue=queue, task_id="\0")
        app.send_task("add", ["committed"], queue=queue)
        assert not jobs(queue)
    assert [job["message"]["args"] for job in jobs(queue)] == [["committed"]]


def test_a_task_commits_and_rolls_back_with_sqlalchemy(app, queue):
    import sqlalchemy.orm

    with sqlalchemy.orm.Session(sqlalchemy.create_engine("postgresql+psycopg2://")) as session, using(session):
        app.send_task("add", ["rolled back"], queue=queue)
        session.rollback()
        app.send_task("add", ["committed"], queue=queue)
        session.commit()
    assert [job["message"]["args"] for job in jobs(queue)] == [["committed"]]


def test_a_task_commits_and_rolls_back_with_django(database, queue):
    program = f"""import celery, django.conf, pg_queen.celery
from django.db import transaction
engine = {{"ENGINE": "django.db.backends.postgresql"}}
names = {{"default": "{database}", "other": "postgres"}}
django.conf.settings.configure(DATABASES={{alias: {{**engine, "NAME": name}} for alias, name in names.items()}})
app = celery.Celery(broker="queen://")
for alias, task in [("default", "rolled back"), ("other", "in another database")]:
    with transaction.atomic(alias):
        app.send_task(task, queue="{queue}")
        transaction.set_rollback(True, alias)
with transaction.atomic():
    with pg_queen.celery.using(None):
        app.send_task("at once", queue="{queue}")
    transaction.set_rollback(True)
with transaction.atomic():
    app.send_task("committed", queue="{queue}")
"""
    subprocess.run([sys.executable, "-c", program], check=True)
    assert [job["message"]["task"] for job in jobs(queue)] == ["at once", "committed"]


def test_sending_survives_the_loss_of_its_connection(queue):
    name = unique()
    app = make_app(f"queen://?application_name={name}")
    app.send_task("add", queue=queue)
    assert sql("SELECT pg_terminate_backend(pid, 100000) FROM pg_stat_activity WHERE application_name = %s", name)
    app.send_task("add", queue=queue)
    assert len(jobs(queue)) == 2


@pytest.mark.filterwarnings("ignore:.*fork")
def test_a_forked_process_opens_a_connection_of_its_own(queue):
    name = unique()
    sessions = f"SELECT pid FROM pg_stat_activity WHERE application_name = '{name}'"
    app = make_app(f"queen://?application_name={name}")
    app.send_task("add", queue=queue)
    before = sql(sessions)
    if (child := os.fork()) == 0:
        try:
            app.send_task("add", queue=queue)
            os._exit(len(sql(sessions)))
        finally:
            os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2
    app.send_task("add", queue=queue)
    assert before[0] in sql(sessions) and len(jobs(queue)) == 3


def test_a_task_without_a_route_is_refused(app):
    with pytest.raises(Unroutable, match="task_queues"):
        app.send_task("add", exchange="nowhere", routing_key="at.all")


def test_a_name_is_not_cut_off_at_a_nul(app, queue):
    with pytest.raises(psycopg.DataError):
        app.send_task("add", queue=f"{queue}\0")


@pytest.mark.any_celery
def test_kombu_can_get_single_messages(queue):
    with Connection("queen://") as conn, conn.SimpleQueue(queue) as simple:
        simple.put({"order": 1})
        simple.get_nowait().requeue()
        message = simple.get_nowait()
        assert message.payload == {"order": 1} and message.delivery_info["redelivered"]
        message.ack()
    assert not jobs(queue)


def test_errors_say_what_to_do(queue):
    with pytest.raises(NotInstalled, match="CREATE EXTENSION queen"):
        make_app("queen:///postgres").send_task("add")
    role = unique("role")
    sql(f"CREATE ROLE {role} LOGIN")
    app = make_app(f"queen://{role}@")
    with pytest.raises(NotAllowed, match="grant_producer"):
        app.send_task("add", queue=queue)
    sql("SELECT queen.grant_producer(%s)", role)
    assert job_of(queue, app.send_task("add", queue=queue))


@pytest.mark.any_celery
def test_purge_cancels_the_waiting_tasks(app, queue):
    for countdown in (None, None, 3600):
        app.send_task("add", queue=queue, countdown=countdown)
    sql("SELECT queen.fail(message_id, receipt, 'no') FROM queen.dequeue(%s)", queue)
    command = [sys.executable, "-m", "celery", "-b", "queen://", "purge", "-f", "-Q", queue]
    assert "Purged 2 messages" in subprocess.check_output(command, text=True)
    assert [job["state"] for job in jobs(queue)] == ["dead"]


@pytest.mark.any_celery
def test_a_bad_key_leaves_the_transaction_alone_and_priorities_may_be_names(app, queue):
    with psycopg.connect() as conn, using(conn):
        with pytest.raises(ValueError, match="no valid name or key"):
            app.send_task("add", queue=queue, key="")
        app.send_task("add", queue=queue, priority="high")
    assert [job["priority"] for job in jobs(queue)] == ["high"]


@pytest.mark.parametrize(
    ("body", "is_readable"),
    [
        (' [\n["], {"],{"b":{}} ,{}] ', True),
        ('[["\\u00e9"], {}, {}]', True),
        ("[[], {}, {}] 1", False),
        ("[[], {}, {}, 1]", False),
        ("[[] {}, {}]", False),
        ("[{}, {}, {}]", False),
    ],
)
def test_only_a_body_of_celerys_shape_is_taken_apart(queue, body, is_readable):
    with Connection("queen://") as conn, conn.SimpleQueue(queue) as simple:
        simple.put(body, headers={"task": "add", "id": "1"}, content_type="application/json", content_encoding="utf-8")
        assert ("body" not in jobs(queue)[0]["message"]) == is_readable
        message = simple.get_nowait()
        assert message.payload[:2] == json.loads(body)[:2] if is_readable else message.body == body.encode()


def test_a_task_is_decoded_as_kombu_would(app, queue):
    def received(value, accept="json"):
        app.send_task("show", [value], queue=queue)
        with Connection("queen://") as conn:
            return Queue(queue)(conn).get(no_ack=True, accept=[accept])

    message = received(datetime.datetime(2030, 1, 2))
    assert message.payload == kombu_json.loads(message.body)
    (message := received(1)).body = b"[2]"
    assert message.payload == [2]
    with pytest.raises(ContentDisallowed):
        received(1, accept="pickle").decode()
    serialization.register("json", kombu_json.dumps, lambda text: "its own", "application/json")
    try:
        assert received(1).payload == "its own"
    finally:
        serialization.register_json()
