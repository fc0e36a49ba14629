"""python_app.py celery|pg_queen|bare [STEPS WAITS]: an application with default settings.

../applications.py has the commands. Celery also heeds the variables PROCESSES and ACKS_LATE.
"""
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from multiprocessing import get_context
from typing import Any, NamedTuple

NOTE = "as an application would enqueue it, with all that belongs to it"
SECONDS = int(os.environ.get("MILLISECONDS", 0)) / 1000

# A pipe would fill up while this process is sending.
handled = open("handled", "ab", buffering=0)
unread = open("handled", "rb")


class Library(NamedTuple):
    send: Callable[[int], object]
    work: Callable[[], object]


def handle(order: int, note: str) -> None:
    if SECONDS:
        time.sleep(SECONDS)
    handled.write(b"%d\n" % order)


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
    queen = import_module("pg_queen")
    app = queen.App("")
    app.work("q")(take_steps if sys.argv[2:] else lambda job: handle(**job.message))
    connection = import_module("psycopg").connect(autocommit=True)
    return Library(lambda order: queen.enqueue(connection, "q", {"order": order, "note": NOTE}),
                   lambda: queen.Worker(app).run())


def bare() -> Library:
    """No queue, only a commit each for sending, taking and completing. The last is left to the next one's flush."""
    sender, worker = (import_module("psycopg").connect(autocommit=True, prepare_threshold=0) for _ in range(2))
    insert, handlers = "INSERT INTO commits VALUES (%s)", ThreadPoolExecutor(10)

    def work(order: int) -> None:
        worker.execute(insert, [NOTE])
        time.sleep(SECONDS)
        worker.execute(f"{insert} RETURNING set_config('synchronous_commit', 'off', true)", [""])
        handled.write(b"%d\n" % order)

    return Library(lambda order: (sender.execute(insert, [NOTE]), handlers.submit(work, order)), lambda: None)


def send(library: Library, first: int, count: int, pause: float) -> None:
    for order in range(first, first + count):
        due = time.monotonic() + pause
        library.send(order)
        time.sleep(max(0, due - time.monotonic()))


def wait(count: int) -> list[int]:
    lines = b""
    while (lines := lines + unread.read()).count(b"\n") < count:
        time.sleep(0.002)
    return list(map(int, lines.split()))


def main() -> None:
    library = {"celery": celery, "pg_queen": pg_queen, "bare": bare}[sys.argv[1]]()
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # for what the worker prints
    for line in sys.stdin:
        answer = None
        match line.split():
            case ["start"]:
                get_context("fork").Process(target=library.work).start()
            case ["send", first, count, pause]:
                send(library, int(first), int(count), float(pause))
            case ["wait", count]:
                answer = wait(int(count))
        print(json.dumps(answer), file=answers, flush=True)


if __name__ == "__main__":
    main()
