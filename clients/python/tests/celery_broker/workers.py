"""Real Celery processes, and ways to look at what they did."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from contextlib import suppress
from pathlib import Path

from shop import sql

PATIENCE = 120


def until(condition):
    for _ in range(PATIENCE * 40):
        if value := condition():
            return value
        time.sleep(0.025)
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


def dead_letter(queue, result):
    return until(lambda: (job := job_of(queue, result)).get("state") == "dead" and job)


def create_queue(**options):
    queue = unique("q")
    sql("SELECT queen.create_queue(%s, 'work', %s)", queue, json.dumps(options))
    return queue


class Process:
    def __init__(self, *arguments, settings=None, env=None):
        self.name = unique("w")
        self._log = tempfile.TemporaryFile("w+", errors="replace")
        self.process = subprocess.Popen(
            [sys.executable, "-m", "celery", "-A", "shop", *arguments],
            cwd=Path(__file__).parent,
            env={
                **os.environ,
                "SHOP_SETTINGS": json.dumps(settings or {}),
                "PGAPPNAME": self.name,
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

    def sessions(self):
        return sql("SELECT pid, query FROM pg_stat_activity WHERE application_name = %s", self.name)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        print(self.log())
        self._log.close()


class Worker(Process):
    def __init__(self, queues, *arguments, pool="solo", mingle=False, **options):
        self.node = unique("n") + "@test"
        self.queue = queues
        arguments += ("-Q", queues) if queues else ()
        arguments += () if mingle else ("--without-mingle",)
        super().__init__("worker", "-n", self.node, "-P", pool, "-c", "2", "-l", "info", *arguments, **options)

    def ready(self):
        until(lambda: " ready." in self.log() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log()
        return self
