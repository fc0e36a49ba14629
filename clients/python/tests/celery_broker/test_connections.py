import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Barrier

import pytest
from kombu import Connection, Consumer, Producer, Queue
from shop import make_app, sql
from workers import PATIENCE, Role, Worker, jobs, runs, unique, until

from pg_queen.celery import _listener
from pg_queen.errors import NotAllowed


def sessions(name):
    return sql("SELECT pid FROM pg_stat_activity WHERE application_name = %s", name)


@contextmanager
def replies(conn, address):
    received = []
    queue = Queue(address, auto_delete=True)
    with Consumer(conn, [queue], no_ack=True, callbacks=[lambda body, _: received.append(body)]):
        yield received


def test_a_connection_that_the_server_has_closed_is_replaced_before_its_use(queue):
    app = make_app(f"queen://?application_name={(name := unique())}")
    result = app.send_task("add", queue=queue)
    for call in (result.ready, lambda: app.send_task("add", queue=queue, retry=False)):
        assert sql("SELECT pg_terminate_backend(pid, 100000) FROM pg_stat_activity WHERE application_name = %s", name)
        call()
    assert len(jobs(queue)) == 2


def run_apart(program, queue):
    """A fork without Python's hooks is safe only in a process without threads, which that of the tests is not."""
    start = f"import ctypes, os, sys, threading, types; from shop import make_app, sql; queue = name = {queue!r}"
    sessions = "def sessions(): return sql('SELECT pid FROM pg_stat_activity WHERE application_name = %s', name)"
    subprocess.run([sys.executable, "-c", f"{start}\n{sessions}\n{program}"], check=True, timeout=PATIENCE)


def test_a_process_that_is_forked_without_python_s_hooks_opens_a_connection_of_its_own(queue):
    program = """
app = make_app(f"queen://?application_name={name}", broker_transport_options={"idle_timeout": float("inf")})
app.send_task("add", queue=queue)
[before] = sessions()
if (child := ctypes.PyDLL(None).fork()) == 0:
    app.send_task("add", queue=queue)
    os._exit(len(sessions()))
assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2
app.send_task("add", queue=queue, retry=False)
assert before in sessions()
"""
    run_apart(program, queue)
    assert len(jobs(queue)) == 3


def test_a_send_leaves_no_thread_and_no_connection_in_the_master_of_uwsgi(queue):
    program = """
sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=int, mule_id=int)
app = make_app(f"queen://?application_name={name}")
app.send_task("add", queue=queue)
assert threading.active_count() == 1
while sessions():
    pass
"""
    run_apart(program, queue)
    assert len(jobs(queue)) == 1


@pytest.mark.parametrize("size", [1, 3])
def test_threads_that_wait_for_replies_share_the_pool(size):
    name, addresses = unique(), [str(uuid.uuid4()) for _ in range(12)]
    have_waited = Barrier(len(addresses) + 1, timeout=PATIENCE)

    def wait(address):
        conn = Connection(f"queen://?application_name={name}", transport_options={"max_connections": size})
        with conn, replies(conn, address) as received:
            with suppress(TimeoutError):
                conn.drain_events(timeout=0.3)
            have_waited.wait()
            conn.drain_events(timeout=PATIENCE)
        return received

    with ThreadPoolExecutor(len(addresses)) as threads, Connection("queen://") as sender:
        received = threads.map(wait, addresses)
        have_waited.wait()
        connections = len(sessions(name))
        for address in addresses:
            Producer(sender).publish(address, routing_key=address)
    assert list(received) == [[address] for address in addresses] and connections <= size


def test_a_wait_for_a_reply_sleeps_in_the_server_and_outlasts_an_outage(caplog):
    role, address = Role(), str(uuid.uuid4())
    asleep = "SELECT 1 FROM pg_stat_activity WHERE usename = %s AND query ^@ 'CALL queen.wait'"
    with Connection(role.settings["broker_url"]) as conn, replies(conn, address) as received:
        with ThreadPoolExecutor() as threads:
            threads.submit(conn.drain_events, timeout=PATIENCE)
            until(lambda: sql(asleep, role.name))
            with role.outage(), Connection("queen://") as sender:
                until(lambda: "trying again" in caplog.text)
                Producer(sender).publish("late", routing_key=address)
    assert received == ["late"]


def test_a_role_that_may_not_read_results_is_told_so(queue):
    sql(f"CREATE ROLE {(role := unique('role'))} LOGIN")
    sql("SELECT queen.grant_producer(%s)", role)
    with pytest.raises(NotAllowed, match="grant_consumer"):
        make_app(f"queen://{role}@").send_task("add", queue=queue).get(PATIENCE)


def test_threads_that_wait_for_results_run_no_statement_until_one_comes(monkeypatch):
    monkeypatch.setattr(_listener, "_RECHECK", 10 * PATIENCE)
    role, addresses = Role(), [str(uuid.uuid4()) for _ in range(4)]
    quiet = (
        "SELECT 1 FROM pg_stat_activity WHERE usename = %s"
        " HAVING bool_or(query ^@ 'LISTEN') AND bool_and(state = 'idle' AND state_change < now() - interval '0.3 s')"
    )

    def wait(address):
        with Connection(role.settings["broker_url"]) as conn, replies(conn, address) as received:
            conn.drain_events(timeout=PATIENCE)
        return received

    with ThreadPoolExecutor(len(addresses)) as threads, Connection("queen://") as sender:
        received = threads.map(wait, addresses)
        until(lambda: sql(quiet, role.name))
        for address in addresses:
            Producer(sender).publish(address, routing_key=address)
            assert next(received) == [address]


def test_a_forked_process_has_an_address_of_its_own_for_results(queue):
    program = """
app = make_app(broker_transport_options={"idle_timeout": float("inf")})
app.send_task("add", queue=queue)
address = app.backend.oid
if (child := ctypes.PyDLL(None).fork()) == 0:
    os._exit(0 if app.send_task("add", queue=queue).backend.oid == app.thread_oid != address else 1)
assert os.waitpid(child, 0)[1] == 0 and app.thread_oid == app.backend.oid == address
"""
    run_apart(program, queue)


@pytest.mark.any_celery
def test_an_idle_sender_closes_its_connection_and_opens_another(queue):
    app = make_app(f"queen://?application_name={(name := unique())}", broker_transport_options={"idle_timeout": 0.2})
    for _ in range(2):
        app.send_task("add", queue=queue, retry=False)
        until(lambda: not sessions(name))
    assert len(jobs(queue)) == 2


@pytest.mark.any_celery
def test_a_process_of_the_pool_keeps_no_connection_for_a_single_send(queue):
    settings = {"broker_transport_options": {"idle_timeout": 10 * PATIENCE}}
    with Worker(queue, pool="prefork", settings=settings) as worker:
        make_app().send_task("send_and_hold", [token := unique()], {"queue": unique()}, queue=queue)
        until(lambda: runs(token))
        until(lambda: len({name for name, _ in worker.sessions()}) == 1)


MIGRATE = """
import sys, celery, kombu
from celery.contrib.migrate import migrate_tasks
old = celery.Celery(broker="memory://", set_as_current=False)
old.conf.task_default_queue = queue = sys.argv[1]
for priority in 0, 2, 9:
    old.send_task(f"secret {priority}", ["secret"], priority=priority, countdown=3600 * (priority == 9))
app = celery.Celery(broker="queen://")
app.conf.broker_transport_options = {"codec": "shop.codec"}
migrate_tasks(old.connection(), kombu.Connection("queen://"), app=old, ack_messages=True, timeout=0.5)
"""


def test_celery_migrate_keeps_a_task_s_priority_and_time_and_uses_the_codec(queue):
    done = subprocess.run([sys.executable, "-c", MIGRATE, queue], capture_output=True, text=True, timeout=PATIENCE)
    assert "queen ignores" not in done.stderr and done.returncode == 0, done.stderr
    moved = {job["headers"]["queen_type"]: (job["priority"], job["state"], *job["message"]) for job in jobs(queue)}
    sealed = "json", "queen_codec"
    assert moved == {
        "secret 0": ("medium", "ready", *sealed),
        "secret 2": ("high", "ready", *sealed),
        "secret 9": ("low", "scheduled", *sealed),
    }
