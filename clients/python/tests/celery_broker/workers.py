"""Real Celery processes, and ways to look at what they did."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path

import pytest
from shop import sql

PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))


def until(condition):
    for _ in range(PATIENCE * 20):
        if value := condition():
            return value
        time.sleep(0.05)
    raise AssertionError("the condition never held")


def unique(prefix="t"):
    return prefix + uuid.uuid4().hex[:8]


def runs(token):
    return [json.loads(value) for (value,) in sql("SELECT value FROM runs WHERE token = %s ORDER BY n", token)]


def open_gate(token):
    sql("INSERT INTO gates VALUES (%s)", token)


def jobs(queue):
    """Returns the queue's jobs, as the pages show them."""
    rows = sql("SELECT to_jsonb(j) FROM queen.describe_queues(%s) q, queen.list_jobs(q.queue) j", queue)
    return [job for (job,) in rows]


def job_of(queue, result):
    task_id = getattr(result, "id", result)
    found = (
        job for job in jobs(queue) if isinstance(job["message"], dict) and job["message"].get("task_id") == task_id
    )
    return next(found, {})


def states(queue):
    return sorted(job["state"] for job in jobs(queue))


def cancel(queue, result):
    sql("SELECT queen.cancel_job(%s, %s)", queue, job_of(queue, result)["message_id"])


def await_heartbeat(queue):
    """Waits until the leases of all running jobs have been extended."""
    [(latest,)] = sql("SELECT max(visible_until) FROM queen.list_jobs(%s, 'running', max_rows => 1000)", queue)
    query = "SELECT min(visible_until) > %s FROM queen.list_jobs(%s, 'running', max_rows => 1000)"
    until(lambda: sql(query, latest, queue)[0][0])


class Role:
    """A worker with these settings can be cut off from its broker, while its tasks still reach the database."""

    def __init__(self):
        self.name = unique("role")
        self.settings = {"broker_url": f"queen://{self.name}@"}
        sql(f"CREATE ROLE {self.name} LOGIN")
        sql("SELECT queen.grant_producer(%s), queen.grant_consumer(%s)", self.name, self.name)

    @contextmanager
    def outage(self):
        sql(f"ALTER ROLE {self.name} NOLOGIN")
        until(lambda: not sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", self.name))
        yield
        sql(f"ALTER ROLE {self.name} LOGIN")


def dead_letter(queue, result):
    return until(lambda: (job := job_of(queue, result)).get("state") == "dead" and job)


def create_queue(**options):
    queue = unique("q")
    sql("SELECT queen.create_queue(%s, 'work', %s)", queue, json.dumps(options))
    return queue


class Process:
    def __init__(self, kind, settings=None, env=None, **options):
        self._log = tempfile.TemporaryFile("w+", errors="replace")
        self.process = subprocess.Popen(
            [sys.executable, "run.py", kind, json.dumps(options)],
            cwd=Path(__file__).parent,
            env={
                **os.environ,
                "SHOP_SETTINGS": json.dumps(settings or {}),
                "C_FORCE_ROOT": "1",
                **(env or {}),
            },
            stdout=self._log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def log(self):
        return os.pread(self._log.fileno(), 1 << 24, 0).decode(errors="replace")

    def wait(self):
        return self.process.wait(PATIENCE)

    def kill(self):
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        print(self.log())
        self._log.close()


class Worker(Process):
    def __init__(self, queues, pool="solo", mingle=False, concurrency=2, **options):
        if pool in ("gevent", "eventlet") and not find_spec(pool):
            pytest.skip(f"not available: {pool}")
        self.node = unique("n") + "@test"
        self.queue = queues
        options.update(hostname=self.node, queues=queues or None, pool_cls=pool, without_mingle=not mingle)
        super().__init__("Worker", concurrency=concurrency, loglevel="INFO", **options)

    def sessions(self):
        return sql("SELECT application_name, pid FROM pg_stat_activity WHERE application_name ^@ %s", self.node)

    def ready(self):
        until(lambda: " ready." in self.log() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log()
        return self
