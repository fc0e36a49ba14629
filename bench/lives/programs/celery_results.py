"""The application of results.py. It reads commands, and answers each with a line of JSON. "worker" runs its worker."""
import json
import os
import subprocess
import sys
import time
from datetime import timedelta
from importlib import import_module

import psycopg

celery, _, transport = map(import_module, ("celery", "kombu_queen", "pg_queen.celery"))
BACKEND = os.environ["BACKEND"]
app = celery.Celery("bench", broker="queen://", backend=BACKEND.replace("queen://", "pg_queen.celery:Backend") or None)


def clock(seconds: float = 0) -> float:
    time.sleep(seconds)
    return time.monotonic()


def count(values: list[float]) -> int:
    return len(values)


clock_task, count_task = (app.task(name=it.__name__)(it) for it in (clock, count))


def start() -> None:
    subprocess.Popen([sys.executable, __file__, "worker"], stdout=subprocess.DEVNULL)
    if BACKEND:
        app.AsyncResult("creates the tables").state


def backlog(tasks: int) -> None:
    with psycopg.connect() as conn, transport.using(conn):
        for _ in range(tasks):
            clock_task.delay()


def one_chord(tasks: int) -> None:
    assert celery.chord([clock_task.s() for _ in range(tasks)])(count_task.s()).get(300) == tasks


def get(tasks: int) -> list[float]:
    """The task sleeps, so that its caller is waiting when it returns."""
    return [-clock_task.delay(0.02).get(300) + time.monotonic() for _ in range(tasks)]


def expire() -> None:
    if BACKEND.startswith("db+"):
        app.backend.expires = timedelta(0)
        app.backend.cleanup()
    elif BACKEND.startswith("redis"):
        app.backend.client.flushall()


if __name__ == "__main__":
    if sys.argv[1:] == ["worker"]:
        app.worker_main(["worker", "-c", "4", "--without-mingle", "-l", "error"])
    commands = {"start": start, "backlog": backlog, "chord": one_chord, "get": get, "expire": expire}
    for line in sys.stdin:
        name, *numbers = line.split()
        print(json.dumps(commands[name](*map(int, numbers))), flush=True)  # type: ignore[operator]
