"""python_app.py LIBRARY [STEPS WAITS]: an application with default settings.

../applications.py has the commands. LIBRARY is celery, pg_queen or bare; or for jobs that run exactly once, psycopg,
sqlalchemy or django. Celery heeds the variables PROCESSES and ACKS_LATE. BY_HAND=1 replaces the worker with a loop.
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
BY_HAND = os.environ.get("BY_HAND") == "1"
MOST_JOBS = 10_000_000
INSERT, COMPLETE = "INSERT INTO effects VALUES (%s)", "SELECT queen.complete(%s::uuid, %s::uuid)"
TAKE = ("SELECT message_id::text, receipt::text, message"
        " FROM queen.dequeue_many(%s, 10, NULL, '1 s', %s::uuid[], %s::uuid[])")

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


def loop_by_hand(cursor: Any, queue: str, run: Callable[[str, str, Any], object], completes: bool) -> None:
    """Unless `run` completes a job, the next take does."""
    done: list[Any] = []
    while True:
        cursor.execute(TAKE, [queue, *("{%s}" % ",".join(job[column] for job in done) for column in (0, 1))])
        jobs = cursor.fetchall()
        for job in jobs:
            run(*job)
        done = [] if completes else jobs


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


def connect() -> Any:
    return import_module("psycopg").connect(autocommit=True)


def on_queen(work: Callable[[], object]) -> Library:
    enqueue, connection = import_module("pg_queen").enqueue, connect()
    return Library(lambda order: enqueue(connection, "q", {"order": order, "note": NOTE}), work, connection.transaction)


def run_worker(handler: Callable[..., object], **options: object) -> None:
    queen = import_module("pg_queen")
    app = queen.App("")
    app.work("q", **options)(handler)
    queen.Worker(app).run()


def work_plainly() -> None:
    if BY_HAND:
        loop_by_hand(connect().cursor(), "q", lambda job_id, receipt, message: handle(**message), False)
    run_worker(take_steps if sys.argv[2:] else lambda job: handle(**job.message))


def work_with_psycopg() -> None:
    def insert(message: Any, connection: Any) -> None:
        connection.execute(INSERT, [message["order"]])
        handle(**message)

    def once(job_id: str, receipt: str, message: Any) -> None:
        with own.transaction():
            insert(message, own)
            own.execute(COMPLETE, [job_id, receipt])

    if BY_HAND:
        own = connect()
        loop_by_hand(own.cursor(), "q", once, True)
    pool = import_module("psycopg_pool").ConnectionPool(open=True)
    run_worker(lambda job, connection: insert(job.message, connection), transaction=pool)


def work_with_sqlalchemy() -> None:
    sqlalchemy = import_module("sqlalchemy")
    sessions = import_module("sqlalchemy.orm").sessionmaker(sqlalchemy.create_engine("postgresql+psycopg2://"))

    def insert(message: Any, session: Any) -> None:
        session.execute(sqlalchemy.text("INSERT INTO effects VALUES (:order)"), message)
        handle(**message)

    def once(job_id: str, receipt: str, message: Any) -> None:
        with sessions.begin() as session:
            insert(message, session)
            session.connection().exec_driver_sql(COMPLETE, (job_id, receipt))

    if BY_HAND:  # a Session always has a transaction, so the takes get a connection of their own
        loop_by_hand(connect().cursor(), "q", once, True)
    run_worker(lambda job, session: insert(job.message, session), transaction=sessions)


def insert_in_django(order: int, note: str) -> None:
    with sys.modules["django.db"].connection.cursor() as cursor:
        cursor.execute(INSERT, [order])
    handle(order, note)


def django() -> Library:
    """The settings are the guide's."""
    import_module("django.conf").settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
        INSTALLED_APPS=["pg_queen.django"], TASKS={"default": {"BACKEND": "pg_queen.django.QueenBackend"}})
    import_module("django").setup()
    db, call_command = import_module("django.db"), import_module("django.core.management").call_command
    task = import_module("django.tasks").task(import_module("pg_queen.django").exactly_once(insert_in_django))
    globals()["insert_in_django"] = task  # where the worker looks for it
    call_command("migrate", verbosity=0)
    db.connection.close()  # the worker must not inherit it

    def once(job_id: str, receipt: str, message: Any) -> None:
        with db.transaction.atomic(), db.connection.cursor() as cursor:
            task.call(*message["args"])
            cursor.execute(COMPLETE, [job_id, receipt])

    def work() -> None:
        if BY_HAND:
            loop_by_hand(db.connection.cursor(), "default", once, True)
        sys.stderr = open("worker.log", "w")  # Django logs each task
        call_command("queen_worker")

    return Library(lambda order: task.enqueue(order, NOTE), work, db.transaction.atomic)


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


LIBRARIES: dict[str, Callable[[], Library]] = {
    "celery": celery,
    "pg_queen": lambda: on_queen(work_plainly),
    "psycopg": lambda: on_queen(work_with_psycopg),
    "sqlalchemy": lambda: on_queen(work_with_sqlalchemy),
    "django": django,
    "bare": bare,
}


def main() -> None:
    library = LIBRARIES[sys.argv[1]]()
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
