"""What the tests of the client and the worker share."""

import importlib
import os
import time
from queue import SimpleQueue

import pytest
from psycopg.types.json import Jsonb

PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))


def until(condition):
    """Returns the first true value of the condition."""
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition did not come true"
        time.sleep(0.01)
    return value


def cut_off(db, conninfo):
    name = conninfo.removeprefix("user=")
    db.execute(f"ALTER ROLE {name} NOLOGIN")
    query = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s"
    until(lambda: not db.execute(query, [name]).rowcount)
    return lambda: db.execute(f"ALTER ROLE {name} LOGIN")


def need(module):
    try:
        return importlib.import_module(module)
    except ImportError:
        pytest.skip(module)


class Reports(SimpleQueue):
    """From handlers to their test."""

    def next(self):
        return self.get(timeout=PATIENCE)


class Queue:
    """A queue of one test, as SQL shows it."""

    def __init__(self, conn, name):
        self.conn = conn
        self.name = name

    def column(self, query, *params):
        return [row[0] for row in self.conn.execute(query, [self.name, *params])]

    def create(self, kind="work", **options):
        self.column("SELECT queen.create_queue(%s, %s, %s)", kind, Jsonb(options))

    def messages(self, state=None):
        return self.column("SELECT message FROM queen.list_jobs(%s, %s, max_rows => 10000)", state)

    def dead(self):
        return self.conn.execute("SELECT message, error FROM queen.search_dead(%s)", [self.name]).fetchall()

    def lag(self, group="default"):
        return sum(self.column("SELECT lag FROM queen.lag(%s, %s)", group))

    def options(self):
        return self.column("SELECT options FROM queen.describe_queues(%s)")[0]


class Scrambler:
    """A codec whose output differs each time, like that of a cipher."""

    name = "scrambler"
    trouble = None

    def encode(self, data):
        return os.urandom(4) + data[::-1]

    def decode(self, data):
        if self.trouble:
            raise self.trouble
        return data[4:][::-1]
