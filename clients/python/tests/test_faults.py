"""Handlers, logs and servers that misbehave."""

import asyncio
import contextvars
import http.client
import logging
import os
import select
import socket
import stat
from contextlib import closing, suppress

import psycopg
import pytest
from support import PATIENCE, Reports, until

import pg_queen
from pg_queen._drivers import open_connection
from pg_queen._worker.connection import Connection


@pytest.fixture
def no_grace(monkeypatch):
    monkeypatch.setattr("pg_queen._worker.slots._GRACE", 0)


@pytest.fixture
def probe(monkeypatch):
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        monkeypatch.setenv("QUEEN_HEALTH", address)

        def get(path):
            with closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as client:
                client.request("GET", path)
                return client.getresponse().status

        yield get


def test_a_cancelled_handler_that_goes_on_loses_its_slot(db, q, jobs, start, go_on, no_grace, quick_heartbeats):
    reports = Reports()
    jobs.work(q.name)(lambda job: reports.put(job.id) or go_on.wait())
    first, second = pg_queen.enqueue_many(db, q.name, [1, 2])
    start(concurrency=1)
    assert reports.next() == first
    pg_queen.cancel_job(db, q.name, first)
    assert reports.next() == second


def test_the_log_says_that_a_job_was_cancelled(db, q, jobs, drain, quick_heartbeats, caplog):
    jobs.work(q.name)(lambda job: (pg_queen.cancel_job(db, q.name, job.id), job.cancelled.wait(PATIENCE)))
    pg_queen.enqueue(db, q.name, 1)
    drain()
    assert "was cancelled; telling" in caplog.text


def test_a_blocked_event_loop_gets_no_work_until_it_is_free(db, q, other, jobs, start, go_on, probe, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.slots._WATCH_INTERVAL", 0.01)
    monkeypatch.setattr("pg_queen._worker.supervisor._BLOCKED_AFTER", PATIENCE)
    reports = Reports()
    jobs.work(other.name)(lambda job: reports.put("plain"))

    @jobs.work(q.name)
    async def block(job):
        reports.put((job.message, job.attempt))
        go_on.wait()

    pg_queen.enqueue_many(db, q.name, [1, 2])
    worker = start(concurrency=2)
    assert reports.next() == (1, 1)
    monkeypatch.setattr("pg_queen._worker.supervisor._BLOCKED_AFTER", 0.02)
    pg_queen.enqueue(db, other.name, 1)
    assert reports.next() == "plain"
    until(lambda: not other.messages())
    assert (q.messages("ready"), worker._supervisor.slots.received, probe("/live")) == ([2], 3, 200)
    monkeypatch.setattr("pg_queen._worker.supervisor._STUCK_AFTER", 0)
    assert probe("/live") == 503
    go_on.set()
    until(lambda: not q.messages() and probe("/live") == 200)
    assert reports.next() == (2, 1) and reports.empty()


def test_a_silent_call_ends_readiness_and_then_its_connection(q, jobs, start, probe, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.loop.LONGEST_WAIT", PATIENCE)
    jobs.work(q.name)(print)
    worker = start()
    [loop] = until(lambda: worker._supervisor).loops
    until(lambda: loop.take and loop.conn.is_busy and probe("/ready") == 200)
    with monkeypatch.context() as patch:
        patch.setattr("pg_queen._worker.connection._LATE", -PATIENCE)
        assert (probe("/live"), probe("/ready")) == (200, 503)
    before = loop.conn.backend_pid
    loop.conn.overdue_at = 0
    loop.bell.ring()
    until(lambda: loop.conn.backend_pid != before and probe("/ready") == 200)


def test_a_worker_explains_the_rights_that_it_lacks(db, q, jobs, start, role, caplog):
    q.create()
    jobs.work(q.name, options={"max_delivery_attempts": 1})(print)
    conninfo = role("consumer")
    worker = start(conninfo)
    until(lambda: "are not applied" in caplog.text and "grant_producer" in caplog.text)
    until(lambda: worker._supervisor.is_started)
    db.execute("SELECT queen.revoke_consumer(%s)", [conninfo.removeprefix("user=")])
    pg_queen.enqueue(db, q.name, 1)
    until(lambda: "lacks a right" in (worker._supervisor._why_not_ready() or ""))


def test_a_retry_does_not_run_beside_its_overdue_attempt(db, q, jobs, start, go_on, no_grace):
    q.create(retry_delay=0)
    jobs.work(q.name, timeout=0.01)(lambda job: go_on.wait())
    job_id = pg_queen.enqueue(db, q.name, 1)
    start()
    until(lambda: "is still running" in (pg_queen.get_job(db, q.name, job_id).last_error or ""))


def test_a_handler_that_hangs_for_good_does_not_block_its_retries(db, q, jobs, drain, go_on, no_grace, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.slots._LONGEST_OVERDUE", 0)
    q.create(retry_delay=0)
    jobs.work(q.name, timeout=0.01)(lambda job: go_on.wait())
    pg_queen.enqueue(db, q.name, 1, max_attempts=2)
    drain()
    assert q.messages("dead") == [1]


def test_an_overdue_handler_of_a_log_loses_its_slot_but_keeps_its_partition(db, q, other, jobs, start, go_on, no_grace):
    reports = Reports()
    jobs.consume(q.name, timeout=0.01)(lambda message: reports.put("message") or go_on.wait())
    jobs.work(other.name)(lambda job: reports.put("job"))
    pg_queen.push(db, q.name, 1)
    start(concurrency=1)
    reports.next()
    pg_queen.enqueue(db, other.name, 1)
    assert reports.next() == "job"
    assert q.column("SELECT state FROM queen.lag(%s, 'default')") == ["leased"]


def test_a_stop_does_not_repeat_a_job_with_a_single_attempt(db, q, jobs, start, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.supervisor._RECORDING_TIME", PATIENCE)
    reports = Reports()
    jobs.work(q.name)(lambda job: reports.put(job.is_last_attempt) or job.cancelled.wait(PATIENCE))
    pg_queen.enqueue(db, q.name, 1, max_attempts=1)
    worker = start(stop_timeout=0)
    assert reports.next() is True
    worker.finish()
    assert q.dead() == [(1, "its worker stopped while it was running")]


def test_a_job_that_may_crash_waits_for_the_other_handlers(db, q, jobs, start, go_on):
    q.create(visibility_timeout="1 hour")
    reports = Reports()
    jobs.work(q.name)(lambda job: reports.put((job.message, go_on.is_set())) or go_on.wait())
    job_id = pg_queen.enqueue(db, q.name, "suspect", max_attempts=3)
    q.column("SELECT queen.retry(message_id, receipt, '0', 'an ordinary error') FROM queen.dequeue(%s)")
    [receipt] = q.column("SELECT receipt FROM queen.dequeue(%s)")
    pg_queen.enqueue(db, q.name, "healthy")
    worker = start()
    assert reports.next() == ("healthy", False)
    db.execute("SELECT queen.change_visibility(%s, %s, '0')", [job_id, receipt])
    until(lambda: any(task.leases[0].extended_at > 0 for task in worker._supervisor.slots.waiting))
    go_on.set()
    assert reports.next() == ("suspect", True)


def test_a_log_that_blocks_holds_up_no_work(db, q, jobs, start, go_on, monkeypatch):
    monkeypatch.setattr(logging.getLogger("pg_queen"), "filters", [lambda record: go_on.wait()])
    jobs.work(q.name)(lambda job: pg_queen.Fail("no"))
    pg_queen.enqueue_many(db, q.name, range(3))
    start(concurrency=1)
    until(lambda: len(q.dead()) == 3)


def test_a_handler_inherits_context_variables_only_from_the_workers_start(db, q, other, jobs, drain):
    client, seen = contextvars.ContextVar("client", default=None), []
    client.set("of the main thread")

    @jobs.work(q.name)
    @jobs.consume(other.name, group="plain")
    def handle(delivery):
        seen.append(client.get())
        client.set("of a handler")

    @jobs.consume(other.name, group="async")
    async def handle_later(message):
        await asyncio.sleep(0)
        handle(message)

    pg_queen.enqueue_many(db, q.name, [1, 2])
    pg_queen.push_many(db, other.name, [1, 2])
    drain(concurrency=1)
    assert seen == ["of the main thread"] * 6


def test_a_take_whose_answer_is_lost_costs_no_attempt(db, q, jobs, start, monkeypatch):
    reports, read = Reports(), Connection._read

    def lose_the_first_delivery(conn):
        if (result := read(conn)) and result.ntuples and b'"lease"' in (result.get_value(0, 0) or b""):
            monkeypatch.setattr(Connection, "_read", read)
            raise psycopg.OperationalError("the connection broke")
        return result

    monkeypatch.setattr(Connection, "_read", lose_the_first_delivery)
    jobs.work(q.name)(lambda job: reports.put(job.attempt))
    pg_queen.enqueue(db, q.name, 1, max_attempts=1)
    start()
    assert reports.next() == 1 and Connection._read is read


def test_a_connection_is_given_up_at_the_deadline_of_its_statement(db, table, monkeypatch):
    conn = Connection("")
    conn.open()
    monkeypatch.setattr("pg_queen._worker.connection.DEADLINE", 0)
    with db.transaction(), pytest.raises(psycopg.OperationalError, match="has not answered"):
        db.execute(f"LOCK {table}")
        conn.run(f"TABLE {table}")
    assert not conn.is_open


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_process_lets_go_of_the_socket():
    with closing(Connection("")) as conn:
        descriptor = conn.open().fileno()
        if not (child := os.fork()):
            os._exit(stat.S_ISSOCK(os.fstat(descriptor).st_mode))
        assert os.waitpid(child, 0)[1] == 0
        assert conn.run("SELECT 1") == "1"


def test_a_connection_is_replaced_if_a_child_was_forked_while_it_was_opened():
    opened = []

    def connect():
        opened.append(open_connection(""))
        if len(opened) == 1:
            os.waitpid(os.fork() or os._exit(0), 0)
        return opened[-1]

    with closing(Connection(connect)) as conn:
        conn.open()
        assert [it.closed for it in opened] == [True, False]


def test_of_several_hosts_only_one_that_can_write_is_chosen(db):
    with pytest.raises(pg_queen.CannotConnect, match="read-only"):
        open_connection("", host=f"{db.info.host},{db.info.host}", options="-c default_transaction_read_only=on")


def test_workers_share_the_health_check_and_show_who_they_are(db, q, jobs, start, go_on, probe):
    reports = Reports()
    jobs.work(q.name)(lambda job: reports.put(None) or go_on.wait())
    pg_queen.enqueue_many(db, q.name, [1, 2])
    workers = [start(concurrency=1, name=q.name, stop_timeout=PATIENCE) for _ in range(2)]
    reports.next(), reports.next()
    query = "SELECT pid, library, version, slots, held FROM queen.pg_stat_queen_app_workers WHERE name = %s"
    assert db.execute(query, [q.name]).fetchall() == [(os.getpid(), "python", pg_queen.__version__, 1, 1)] * 2
    assert (probe("/ready"), probe("/other")) == (200, 404)
    workers[1].stop()
    assert (probe("/live"), probe("/ready")) == (200, 503)


def test_the_health_check_drops_a_request_that_is_too_long_or_never_ends(db, q, jobs, start, probe, monkeypatch):
    reports = Reports()
    jobs.work(q.name)(reports.put)
    pg_queen.enqueue(db, q.name, 1)
    start()
    reports.next()
    host, port = os.environ["QUEEN_HEALTH"].split(":")
    with socket.create_connection((host, port), PATIENCE) as client, suppress(ConnectionError):
        client.sendall(b"GET /live HTTP/1.1\r\nA: " + b"a" * 30000 + b"\r\n\r\n")
        assert client.recv(100) == b""
    assert probe("/live") == 200
    monkeypatch.setattr("pg_queen._worker.health._REQUEST_TIMEOUT", 0.5)
    with socket.create_connection((host, port), PATIENCE) as client, suppress(ConnectionError):
        until(lambda: client.send(b"a") and select.select([client], [], [], 0.05)[0])


def test_an_invalid_address_for_the_health_check_is_refused(q, jobs, drain, monkeypatch):
    monkeypatch.setenv("QUEEN_HEALTH", "yes")
    jobs.work(q.name)(print)
    with pytest.raises(pg_queen.Error, match="PORT or HOST:PORT"):
        drain()
