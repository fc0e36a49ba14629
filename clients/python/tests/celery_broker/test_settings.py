import socket
import ssl
import struct
import uuid
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from celery import chord, group
from kombu import Connection, Exchange, Producer, Queue
from shop import make_app, sql
from workers import PATIENCE, Process, Role, Worker, jobs, runs, unique, until

from pg_queen.celery import ConnectionLost, Unroutable


@pytest.fixture
def url():
    """A warning is given once for each URL."""
    return f"queen://?application_name={unique()}"


@pytest.mark.parametrize(
    ("option", "hint"),
    [
        ("global_keyprefix", "queen.tenant"),
        ("queue_name_prefix", "queen.tenant"),
        ("priority_steps", '"priorities"'),
        ("join_atomics", "did you mean 'join_atomic'"),
        ("ssl", "sslmode"),
    ],
)
def test_a_transport_option_whose_neglect_does_harm_is_refused(queue, option, hint):
    with pytest.raises(ValueError, match=f"{option}.*{hint}") as refusal:
        make_app(broker_transport_options={option: "secret"}).send_task("add", queue=queue)
    assert "secret" not in str(refusal.value) and not jobs(queue)


@pytest.mark.parametrize(
    ("kind", "settings", "named"),
    [
        ("Worker", {"broker_transport_options": {"global_keyprefix": "staging:"}}, "global_keyprefix"),
        ("Worker", {"broker_codec": "shop.codec"}, "broker_codec"),
        ("Beat", {"beat_schedule": {"a": {"task": "add", "schedule": 1, "options": {"ttl": 5}}}}, "the option 'ttl'"),
    ],
)
@pytest.mark.any_celery
def test_a_process_with_such_a_setting_does_not_start(tmp_path, kind, settings, named):
    with Process(kind, settings, **{"schedule": f"{tmp_path}/beat"} if kind == "Beat" else {}) as process:
        assert process.wait() == 1 and "queen cannot honour" in process.log() and named in process.log()


@pytest.mark.parametrize(
    ("option", "hint"),
    [("visibility_timeout", "leases"), ("max_connection", "did you mean"), ("region", "another broker")],
)
def test_a_transport_option_without_effect_is_warned_of_once(url, queue, caplog, option, hint):
    for _ in range(2):
        make_app(url, broker_transport_options={option: "secret"}).send_task("add", queue=queue)
    [warning] = caplog.messages
    assert option in warning and hint in warning and "secret" not in warning and len(jobs(queue)) == 2


@pytest.mark.parametrize(
    ("option", "value", "hint"),
    [
        ("dedupe_key", "a", "did you mean 'dedup_key'"),
        ("delay", 60, "countdown"),
        ("on_duplicate", "replace", "dedup_key"),
        ("priority", "urgent", "three priorities"),
        ("expiration", 5, "expires"),
    ],
)
def test_an_option_of_a_task_whose_neglect_does_harm_is_refused(app, queue, option, value, hint):
    with pytest.raises(ValueError, match=f"{option}.*{hint}"):
        app.send_task("add", queue=queue, **{option: value})
    assert not jobs(queue)


def test_such_an_option_does_not_cost_a_task_its_retry(app, solo):
    app.send_task("retry_once", [token := unique()], {"countdown": 0, "delay": 60}, queue=solo.queue)
    until(lambda: len(runs(token)) == 2 and "queen ignores the option 'delay'" in solo.log())


@pytest.mark.parametrize("option, value, hint", [("max_retries", 1, "decorator"), ("immediate", True, "consumer")])
def test_an_option_of_a_task_without_effect_is_warned_of(url, queue, caplog, option, value, hint):
    make_app(url).send_task("add", queue=queue, **{option: value})
    [warning] = caplog.messages
    assert option in warning and hint in warning


def test_arguments_of_queues_and_exchanges_are_refused_or_warned_of(url, queue, caplog):
    exchange = Exchange(unique(), arguments={"alternate-exchange": "rest"})
    with Connection(url) as conn:
        for entity in Exchange(unique(), "x-delayed-message"), Queue(queue, message_ttl=5):
            with pytest.raises(ValueError, match="x-delayed-message|x-message-ttl"):
                entity(conn).declare()
        Queue(unique(), Exchange(unique(), "topic"), auto_delete=True, message_ttl=5)(conn).declare()
        Queue(queue, exchange, max_priority=3, binding_arguments={"x-match": "all"})(conn).declare()
    for name in ("alternate-exchange", "x-max-priority", "x-match"):
        assert name in caplog.text


def test_a_worker_warns_of_settings_that_never_reach_a_transport(threads):
    until(lambda: "queen ignores broker_heartbeat" in threads.log())


def test_what_works_is_not_warned_of(url, queue, caplog):
    settings = {"broker_transport_options": {"confirm_publish": True, "max_retries": 1}, "task_queue_max_priority": 10}
    app = make_app(url, task_default_queue=queue, result_backend="cache+memory://", **settings)
    add = app.tasks["add"]
    add.apply_async([1, 2], priority="9", countdown=1, expires=60, time_limit=5, shadow="sum", argsrepr="…", key="a")
    (add.s(1, 2) | group(add.s(1), add.s(2))).delay()
    chord([add.s(1, 1), add.s(2, 2)], app.tasks["total"].s(), app=app).delay()
    app.control.ping(["nobody"], timeout=0)
    assert not caplog.messages and "high" in [job["priority"] for job in jobs(queue)]


def test_broker_use_ssl_never_falls_back_to_a_plain_connection():
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as threads:
        server.settimeout(PATIENCE)
        url = f"queen://127.0.0.1:{server.getsockname()[1]}/?gssencmode=disable&connect_timeout={PATIENCE}"
        connecting = threads.submit(make_app(url, broker_use_ssl=True).connection().transport.establish_connection)
        with server.accept()[0] as client:
            assert client.recv(8) == struct.pack("!IHH", 8, 1234, 5679)
            client.send(b"N")
            server.close()
    with pytest.raises(ConnectionLost, match="SSL was required"):
        connecting.result()


def test_broker_use_ssl_and_the_timeout_become_parameters_of_libpq(monkeypatch):
    def keywords(url="queen://", **settings):
        return make_app(url, **settings).connection().transport.settings.keywords

    monkeypatch.delenv("PGCONNECT_TIMEOUT", raising=False)
    assert keywords(broker_connection_timeout=30) == {"connect_timeout": 30}
    assert keywords("queen://?connect_timeout=3", broker_connection_timeout=30) == {}
    for prefix in ("", "ssl_"):
        tls = {f"{prefix}cert_reqs": ssl.CERT_REQUIRED, f"{prefix}ca_certs": __file__}
        assert keywords(broker_use_ssl=tls) == {"sslmode": "verify-full", "sslrootcert": __file__}
    with pytest.raises(ValueError, match="sslmode=prefer"):
        keywords("queen://?sslmode=prefer", broker_use_ssl=True)
    with pytest.raises(ValueError, match="sslmode=require"):
        keywords("queen://?sslmode=require", broker_use_ssl={"ca_certs": __file__})
    with pytest.raises(ValueError, match="does not exist"):
        keywords(broker_use_ssl={"ca_certs": "missing.pem"})
    monkeypatch.setenv("PGSSLMODE", "verify-ca")
    assert keywords(broker_use_ssl=True)["sslmode"] == "verify-ca"


def test_a_mandatory_message_without_a_queue_comes_back(url):
    exchange, returned = Exchange(unique(), "topic"), []
    with Connection(url) as conn:
        with pytest.raises(Unroutable):
            Producer(conn.channel(), exchange).publish("lost", mandatory=True)
        producer = Producer(conn.channel(), exchange, on_return=lambda *args: returned.append(args[3].payload))
        producer.publish("back", mandatory=True)
    assert returned == ["back"]


def test_a_queue_with_a_scheduled_task_is_not_empty_and_one_with_a_worker_not_unused(app, queue, solo):
    app.send_task("add", queue=queue, countdown=3600)
    app.send_task("add", [1, 2], queue=solo.queue).get(PATIENCE)
    with app.connection() as conn:
        Queue(queue)(conn).delete(if_empty=True)
        Queue(solo.queue)(conn).delete(if_unused=True)
        assert jobs(queue) and sql("SELECT 1 FROM queen.describe_queues(%s)", solo.queue)
        Queue(queue)(conn).delete(if_unused=True)
    assert not jobs(queue)


@pytest.mark.any_celery
def test_a_tenant_keeps_the_tasks_and_commands_of_two_applications_apart(app, solo):
    role = Role()
    sql(f"ALTER ROLE {role.name} SET queen.tenant = '{uuid.uuid4()}'")
    other = make_app(role.settings["broker_url"])
    result = other.send_task("add", [1, 2], queue=solo.queue)
    other.control.shutdown()
    assert app.control.ping([solo.node], timeout=PATIENCE)
    assert app.send_task("add", [2, 2], queue=solo.queue).get(PATIENCE) == 4 and not result.ready()
    with Worker(solo.queue, "solo", settings=role.settings):
        assert result.get(PATIENCE) == 3


@pytest.mark.any_celery
def test_replies_arrive_although_their_log_has_another_group():
    role = Role()
    sql(f"ALTER ROLE {role.name} SET queen.tenant = '{uuid.uuid4()}'")
    with psycopg.connect(user=role.name) as conn:
        conn.execute("SELECT queen.subscribe('celery.replies', 'audit')")
    with Worker("celery", "solo", settings=role.settings):
        assert make_app(role.settings["broker_url"]).send_task("add", [1, 2]).get(PATIENCE) == 3


@pytest.mark.any_celery
def test_the_codec_of_one_application_does_not_shut_out_another_s_commands(app, solo):
    make_app(broker_transport_options={"codec": "shop.codec"}).control.ping(["nobody"], timeout=0)
    assert app.control.ping([solo.node], timeout=PATIENCE)


def test_broker_use_ssl_is_not_warned_of_if_the_url_agrees():
    assert not make_app("queen://?sslmode=require", broker_use_ssl=True).connection().transport.settings.ignored
