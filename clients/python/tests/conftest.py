"""The tests need a server with queen, which tools/with_server.sh provides."""

import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from support import PATIENCE, Queue

import pg_queen
from pg_queen._worker.connection import Connection


def unique(prefix):
    return f"{prefix}_{uuid.uuid4().hex[:12]}"


@pytest.fixture
def db():
    """A connection with autocommit."""
    with psycopg.connect(autocommit=True) as conn:
        yield conn


@pytest.fixture
def q(db):
    return Queue(db, unique("q"))


@pytest.fixture
def other(db):
    return Queue(db, unique("other"))


@pytest.fixture
def table(db):
    name = unique("effects")
    db.execute(f"CREATE TABLE {name} (n int)")
    return name


@pytest.fixture
def role(db):
    """Makes a role with the given rights, and returns its connection string."""
    names = []

    def make(*rights):
        name = unique("role")
        names.append(name)
        db.execute(f"CREATE ROLE {name} LOGIN")
        for right in rights:
            db.execute(f"SELECT queen.grant_{right}(%s)", [name])
        return f"user={name}"

    yield make
    for name in names:
        db.execute(f"DROP OWNED BY {name}; DROP ROLE {name}")


@pytest.fixture
def jobs():
    """The App of a test."""
    return pg_queen.App()


@pytest.fixture
def start(jobs, role):
    """Starts a worker in a thread. Its attribute "finish" stops it, at the latest before its role is dropped."""
    workers = []

    def start_worker(*args, **kwargs):
        worker = pg_queen.Worker(jobs, *args, **kwargs)
        running = pool.submit(worker.run)

        def finish():
            worker.stop()
            running.result(PATIENCE)

        worker.finish = finish
        workers.append(worker)
        return worker

    with ThreadPoolExecutor() as pool:
        yield start_worker
        for worker in workers:
            worker.finish()


@pytest.fixture
def go_on(start):
    """It is set at the latest before the workers stop."""
    event = threading.Event()
    yield event
    event.set()


@pytest.fixture
def drain(jobs):
    """Runs a worker until nothing is ready."""
    return lambda *args, **kwargs: pg_queen.Worker(jobs, *args, burst=True, **kwargs).run()


@pytest.fixture
def quick_heartbeats(q):
    """They come often, although no lease runs out."""
    q.create(visibility_timeout=1, worker_timeout="1 hour")


@pytest.fixture
def statements(monkeypatch):
    """Those that workers have sent, each with its parameters in one string."""
    sent, send = [], Connection.send

    def note(conn, sql, params=(), sleep=0):
        sent.append(" ".join([sql, *map(str, params)]))
        send(conn, sql, params, sleep)

    monkeypatch.setattr(Connection, "send", note)
    return sent
