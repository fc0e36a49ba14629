"""python_app.py LIBRARY [STEPS WAITS]: an application with default settings.

../applications.py has the commands. LIBRARY is celery, pg_queen or bare. Celery heeds the variables PROCESSES and
ACKS_LATE.
"""
import json
import mmap
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from importlib import import_module
from multiprocessing import get_context
from typing import Any, NamedTuple

NOTE = "as an application would enqueue it, with all that belongs to it"
SECONDS = int(os.environ.get("MILLISECONDS", 0)) / 1000
MOST_JOBS = 10_000_000

# By the job's number, and shared with the worker's processes. A system call would make an empty handler switch threads.
runs = mmap.mmap(-1, MOST_JOBS)
started_at: Any = memoryview(mmap.mmap(-1, 8 * MOST_JOBS)).cast("d")
sent_at: dict[int, float] = {}


class Library(NamedTuple):
    send: Callable[[int], object]
    work: Callable[[], object]
    batch: Callable[[], AbstractContextManager[object]] = nullcontext  # the sends in it commit together


def handle(order: int, note: str) -> None:
    started_at[order] = time.monotonic()
    if SECONDS:
        time.sleep(SECONDS)
    runs[order] += 1


def celery() -> Library:
    if socket := os.environ.get("REDIS_SOCKET"):
        broker = f"redis+socket://{socket}"
    else:
        import_module("kombu_queen")  # it is not installed, so kombu does not find it by itself
        broker = f"queen:///{os.environ['PGDATABASE']}"
    app = import_module("celery").Celery("bench", broker=broker)
    task = app.task(handle, name="handle", ignore_result=True, acks_late="ACKS_LATE" in os.environ)
    arguments = ["--quiet", "worker", "--loglevel=error"]
    if processes := os.environ.get("PROCESSES"):
        arguments.append(f"--concurrency={processes}")
    return Library(lambda order: task.delay(order, NOTE), lambda: app.worker_main(arguments))


def take_steps(job: Any) -> None:
    steps, waits = map(int, sys.argv[2:])
    for number in range(1, steps + 1):
        job.step(f"step {number}", lambda: {"done": True})
        if waits and number % (steps // waits) == 0:
            job.sleep(f"wait {number}", 0.1)
    handle(**job.message)


def pg_queen() -> Library:
    queen, connection = import_module("pg_queen"), import_module("psycopg").connect(autocommit=True)
    app = queen.App("")
    app.work("q")(take_steps if sys.argv[2:] else lambda job: handle(**job.message))
    return Library(lambda order: queen.enqueue(connection, "q", {"order": order, "note": NOTE}),
                   lambda: queen.Worker(app).run(), connection.transaction)


def bare() -> Library:
    """No queue, only a commit each for sending, taking and completing. The last is left to the next one's flush."""
    sender, worker = (import_module("psycopg").connect(autocommit=True, prepare_threshold=0) for _ in range(2))
    insert, handlers = "INSERT INTO commits VALUES (%s)", ThreadPoolExecutor(10)

    def work(order: int) -> None:
        worker.execute(insert, [NOTE])
        time.sleep(SECONDS)
        worker.execute(f"{insert} RETURNING set_config('synchronous_commit', 'off', true)", [""])
        runs[order] += 1

    return Library(lambda order: (sender.execute(insert, [NOTE]), handlers.submit(work, order)), lambda: None)


def send(library: Library, first: int, count: int, pause: float) -> None:
    for order in range(first, first + count):
        due = time.monotonic() + pause
        library.send(order)
        sent_at[order] = time.monotonic()
        time.sleep(max(0, due - time.monotonic()))


def wait(count: int) -> list[int]:
    end = len(sent_at)
    while runs.find(b"\0", end - count, end) >= 0:
        time.sleep(0.002)
    orders = [order for order, times in enumerate(runs[:end]) for _ in range(times)]
    runs[:end] = bytes(end)
    return orders


def main() -> None:
    library = {"celery": celery, "pg_queen": pg_queen, "bare": bare}[sys.argv[1]]()
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # for what the worker prints
    for line in sys.stdin:
        answer: object = None
        match line.split():
            case ["start"]:
                (worker := get_context("fork").Process(target=library.work)).start()
                answer = worker.pid
            case ["send", first, count, pause]:
                send(library, int(first), int(count), float(pause))
            case ["fill", first, count]:
                with library.batch():
                    send(library, int(first), int(count), 0)
            case ["latencies", first, count]:
                orders = range(int(first), int(first) + int(count))
                answer = [max(0, started_at[order] - sent_at[order]) * 1000 for order in orders]
            case ["wait", count]:
                answer = wait(int(count))
        print(json.dumps(answer), file=answers, flush=True)


if __name__ == "__main__":
    main()
