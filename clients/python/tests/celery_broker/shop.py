"""The Celery application of the tests. It imports nothing of queen before its tasks run."""

import fcntl
import json
import os
import re
import signal
import sys
import termios
import threading
import time
from contextvars import ContextVar

import psycopg
from billiard.connection import Connection
from celery import Celery, chord, signals
from celery.backends.base import KeyValueStoreBackend
from celery.contrib.abortable import AbortableTask
from celery.exceptions import Ignore, Reject, WorkerShutdown, WorkerTerminate
from celery.worker.control import control_command
from kombu import Exchange, Queue
from kombu.common import Broadcast

NEWS = Exchange("news", "topic")
THUMBNAILS = Queue("thumbnails", Exchange("media", "topic"), "photo", auto_delete=True)
_connections = {}
_customer = ContextVar("customer", default=None)


def sql(query, *params):
    key = os.getpid(), threading.get_ident(), os.environ["PGDATABASE"]
    # A task that is terminated may leave its connection in the middle of a statement, so that one is not put back.
    conn = _connections.pop(key, None) or psycopg.connect(autocommit=True, application_name="tests")
    cursor = conn.execute(query, params or None, prepare=False)
    rows = cursor.fetchall() if cursor.description else None
    _connections[key] = conn
    return rows


def note(token, value=None):
    """Records a run, and returns how many there have been."""
    sql("INSERT INTO runs (token, value) VALUES (%s, %s)", token, json.dumps(value))
    return sql("SELECT count(*) FROM runs WHERE token = %s", token)[0][0]


def is_open(token):
    return bool(sql("SELECT 1 FROM gates WHERE token = %s", token))


class Mirror:
    """A codec. It lacks the key for a message with the token key-… until that gate is open."""

    name = "mirror"

    def encode(self, data):
        return data[::-1]

    def decode(self, data):
        if data in (b"Retry", b"Postpone"):
            raise getattr(sys.modules["pg_queen"], data.decode())(3600)
        if (key := re.search(rb"key-\w+", data[::-1])) and not is_open(key[0].decode()):
            raise LookupError("unknown key")
        return data[::-1]


codec = Mirror()


class Declined(Exception):
    """Cannot be unpickled."""

    def __init__(self, card, reason):
        super().__init__(reason)


class Remote(KeyValueStoreBackend):
    """Keeps results in the table of runs, and fails while a gate says so."""

    def get(self, key):
        rows = sql("SELECT value FROM runs WHERE token = %s ORDER BY n DESC LIMIT 1", key.decode())
        return json.loads(rows[0][0]) if rows else None

    def mget(self, keys):
        return [self.get(key) for key in keys]

    def set(self, key, value):
        for gate, error in ("backend away", ConnectionError), ("backend broken", RuntimeError):
            if is_open(gate):
                raise error(gate)
        note(key.decode(), value)


def make_app(url="queen://", **settings):
    app = Celery("shop", broker=url, backend=settings.pop("result_backend", "rpc://"), set_as_current=False)
    app.conf.update({"accept_content": ["json", "pickle"], "worker_lost_wait": 0.1, **settings})

    def task(name, **options):
        return app.task(name=name, bind=True, shared=False, **options)

    @task("add")
    def add(self, x, y):
        return x + y

    @task("total")
    def total(self, numbers):
        return sum(numbers)

    @task("show")
    def show(self, *args, **kwargs):
        return ascii((args, kwargs))

    @task("stop amid result")
    def stop_amid_result(self, signum):
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        send = Connection._send

        def send_in_two(pipe, data):
            Connection._send = send
            send(pipe, data[:2])
            while any(fcntl.ioctl(pipe.fileno(), termios.FIONREAD, bytes(4))):
                time.sleep(0.01)
            os.kill(os.getppid(), signum)
            send(pipe, data[2:3])  # wakes the event loop, which then ends
            time.sleep(1)
            send(pipe, data[3:])

        Connection._send = send_in_two

    @task("record")
    def record(self, token):
        note(token, {name: self.request.get(name) for name in ("id", "eta", "traceparent")})

    @task("note_values")
    def note_values(self, token, *values):
        note(token, [it if isinstance(it, float) else str(it) for it in values])

    def hold(self, token, attentive=False):
        from celery.worker import state

        from pg_queen.celery import is_cancelled

        note(token)
        try:
            while not is_open(token) and state.should_stop is None and not (attentive and is_cancelled()):
                time.sleep(0.1)
        finally:
            note(f"{token} ended")

    task("hold")(hold)
    task("hold_late", acks_late=True)(hold)

    def fail_until_open(self, token):
        if not is_open(token):
            raise ValueError("no stock \0 \udc80")
        note(token)

    task("fail", ignore_result=True)(fail_until_open)
    task("fail_late", ignore_result=True, acks_late=True)(fail_until_open)

    @task("retry_twice", max_retries=2, ignore_result=True)
    def retry_twice(self, token, countdown=0.01):
        from pg_queen.celery import idempotency_key

        note(token, [idempotency_key(), self.request.properties.get("key"), self.request.get("traceparent")])
        raise self.retry(exc=KeyError("still missing"), countdown=countdown)

    @task("retry_in_transaction")
    def retry_in_transaction(self, token):
        from pg_queen.celery import using

        if note(token) == 1:
            with psycopg.connect(application_name="tests") as conn, using(conn):
                raise self.retry(countdown=0)

    @task("retry_when_open")
    def retry_when_open(self, token, attentive=False):
        hold(self, token, attentive)
        try:
            raise self.retry(countdown=3600)
        finally:
            note(f"{token} retried")

    @task("retry_once")
    def retry_once(self, token, **options):
        note(token, self.request.delivery_info["redelivered"])
        if not self.request.retries:
            self.retry(exc=OSError("the bank is away"), **options)

    @task("retry_silently")
    def retry_silently(self):
        try:
            return {}["iban"]
        except KeyError:
            self.retry(countdown=3600)

    @task("give_up", max_retries=1)
    def give_up(self, card):
        raise self.retry(countdown=0)

    @task("charge", throws=(Declined,))
    def charge(self, amount):
        raise Declined("visa", f"{1 / amount} of it is left")

    @task("invoice", throws=(ConnectionError,), autoretry_for=(ConnectionError,), max_retries=1, default_retry_delay=0)
    def invoice(self):
        raise ConnectionError("the accounting service is down")

    @task("invoice_directly", throws=(ConnectionError,))
    def invoice_directly(self):
        invoice()

    @task("invoice_by_hand", throws=(ConnectionError,), max_retries=1)
    def invoice_by_hand(self):
        try:
            self.retry(countdown=0)
        except self.MaxRetriesExceededError:
            raise ConnectionError("the accounting service is down") from None

    @task("die_once", retry_on_worker_lost=True, default_retry_delay=0)
    def die_once(self, token):
        if note(token, self.request.properties.get("queen_dedup_key")) == 1:
            os._exit(1)

    @task("die_afterwards", on_success=lambda *_: os._exit(1))
    def die_afterwards(self):
        return 1

    task("hold_again", acks_late=True, acks_on_timeout=False)(hold)

    @task("decline")
    def decline(self):
        raise Declined("visa", "no money")

    @task("retry_unpicklable")
    def retry_unpicklable(self):
        raise self.retry(exc=OSError(threading.Lock()), countdown=3600)

    @task("fail_when_open")
    def fail_when_open(self, token):
        hold(self, token)
        raise ValueError("no stock")

    @task("replace_when_open")
    def replace_when_open(self, token, queue):
        hold(self, token)
        return self.replace(record.s(f"{token} sent").set(queue=queue))

    @task("send_and_hold")
    def send_and_hold(self, token, **options):
        app.send_task("add", [1, 2], ignore_result=True, **options)
        hold(self, token)

    @task("run_twice")
    def run_twice(self, token, in_transaction, **options):
        from pg_queen.celery import using

        if note(token) == 1:
            with psycopg.connect(application_name="tests") as conn, using(conn if in_transaction else None):
                self.apply_async([token, in_transaction], **options)

    @task("block")
    def block(self, token):
        """Lets no other greenlet run, and ignores SIGTERM in a process of the pool."""
        if threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        print(f"{token} blocks", file=sys.__stdout__, flush=True)
        os.read(os.pipe()[0], 1)

    @task("swap_customer")
    def swap_customer(self, name):
        before = _customer.get()
        _customer.set(name)
        return before

    @task("ignore")
    def ignore(self, token):
        note(token)
        raise Ignore

    @task("reject", acks_late=True)
    def reject(self, token):
        raise Reject("not mine", requeue=note(token, self.request.delivery_info["redelivered"]) < 5)

    def die(self, token):
        note(token)
        os.kill(os.getpid(), signal.SIGKILL)

    task("die")(die)
    task("die_late", acks_late=True, reject_on_worker_lost=True)(die)

    @task("exit")
    def leave(self):
        sys.exit(3)

    @task("exhaust")
    def exhaust(self):
        raise MemoryError

    @task("autoretry", autoretry_for=[ValueError], max_retries=2, default_retry_delay=0.01)
    def autoretry(self, token):
        note(token)
        if not is_open(token):
            raise ValueError("no stock")
        return 1

    @task("autoretry_later", autoretry_for=[ZeroDivisionError], default_retry_delay=3600)
    def autoretry_later(self):
        return 1 / 0

    @task("produce")
    def produce(self, source):
        return eval(source)

    @task("progress", track_started=True)
    def progress(self, token, ignore=False):
        for done in range(1, 1001):
            self.update_state(state="PROGRESS", meta=done)
        if ignore:
            raise Ignore
        hold(self, token)
        return "all"

    @task("count")
    def count(self, token):
        from pg_queen.celery import progress

        if self.request.retries:
            return "queen_progress" in repr(vars(self.request))
        for done in range(20_001):
            progress(done, 20_000, "rows \0")
        hold(self, token)
        raise self.retry(countdown=0)

    @task("count_by_state")
    def count_by_state(self, token):
        for current in "some", 3:
            self.update_state(state="PROGRESS", meta={"current": current, "total": 4})
        hold(self, token)

    @task("abortable", base=AbortableTask)
    def abortable(self, token):
        self.update_state(state="PROGRESS", meta=0)
        thread = threading.Thread(target=self.update_state, args=[self.request.id, "PROGRESS", 1])
        thread.start()
        thread.join()
        note(token, self.AsyncResult(self.request.id).info)
        while not self.is_aborted():
            time.sleep(0.05)
        return "aborted"

    @task("end_by_hand")
    def end_by_hand(self, token, forget=False):
        self.update_state(state="PROGRESS" if forget else "SUCCESS", meta=7)
        if forget:
            self.AsyncResult(self.request.id).forget()
        note(token)
        raise Ignore

    @app.task(name="inline_errback", shared=False)
    def inline_errback(request, error, traceback, token):
        note(token, sql("SELECT state FROM queen.results WHERE strpos(value::text, %s) > 0", request.id))

    @task("extend_chord")
    def extend_chord(self, *ids):
        for task_id in ids or [None]:
            self.add_to_chord(add.s(10, 10).set(task_id=task_id) if task_id else add.s(10, 10))
        return 1

    @task("fan_out")
    def fan_out(self, count):
        return self.replace(chord([add.s(it, 0) for it in range(count)], total.s()))

    @task("errback")
    def errback(self, task_id, token):
        note(token, type(self.AsyncResult(task_id).result).__name__)

    @task("trace_id")
    def trace_id(self):
        from opentelemetry import trace

        return trace.get_current_span().get_span_context().trace_id

    return app


@control_command()
def send_from_main_thread(state, **options):
    state.app.send_task("add", [1, 2], ignore_result=True, **options)


@signals.worker_ready.connect
def notice_lost_processes_soon(sender, **_):
    if hasattr(sender.pool, "maintain_pool"):
        sender.timer.call_repeatedly(0.1, sender.pool.maintain_pool)


def stop_before_the_start_is_read(**_):
    """Makes a prefork worker stop when a process has begun a task, and the main process does not know it yet."""
    from celery.concurrency.asynpool import ResultHandler

    def receive(handler, *args, original=ResultHandler._recv_message):
        if any(job._write_to for job in handler.cache.values()):
            if os.environ["SHOP_HASTY"] == "cold":
                signal.raise_signal(signal.SIGQUIT)
                raise WorkerTerminate(1)
            raise WorkerShutdown(0)
        return original(handler, *args)

    ResultHandler._recv_message = receive


def quit_amid_write(sender, **_):
    """Lets a cold shutdown close the pool's pipes under the code that is about to write a task."""
    [process] = sender.pool._pool._pool

    def send(*args, original=process.send_job_offset):
        process.send_job_offset = original
        signal.raise_signal(signal.SIGQUIT)
        return original(*args)

    process.send_job_offset = send


def resume_other_amid_cleanup(sender, **_):
    """Lets the pool's second process run until it dies, while the pool cleans up after its first one."""
    first, second = sender.pool._pool._pool

    def join(original=first.join):
        os.kill(second.pid, signal.SIGCONT)
        second.join()
        original()

    first.join = join


def see_death_before_start(sender, **_):
    """Makes a prefork worker learn of a crash before it has read that the task began."""
    pool = sender.pool._pool

    def await_crash():
        for job in list(pool._cache.values()):
            if job._write_to and not job._accepted:
                job._write_to.join()
                pool.maintain_pool()

    sender.hub.on_tick.add(await_crash)


def stall_new_process(**_):
    while is_open(token := os.environ["SHOP_STALL"]):
        note(token)
        time.sleep(0.05)


@signals.worker_init.connect
def shorten_grace(**_):
    from pg_queen.celery import _watch

    _watch.GRACE = float(os.environ.get("SHOP_GRACE", _watch.GRACE))


def routed_queues():
    return [
        Queue("sport", NEWS, "*.sport"),
        Queue("all_news", NEWS, "world.#"),
        Queue("mail", Exchange("jobs"), "send"),
        Broadcast("everybody"),
        THUMBNAILS,
    ]


if "SHOP_SETTINGS" in os.environ:
    app = make_app(**json.loads(os.environ["SHOP_SETTINGS"]))
    if "SHOP_ROUTED" in os.environ:
        app.conf.task_queues = routed_queues()
    if "SHOP_HASTY" in os.environ:
        signals.worker_init.connect(stop_before_the_start_is_read)
    if "SHOP_QUIT" in os.environ:
        signals.worker_ready.connect(quit_amid_write)
    if "SHOP_RESUME" in os.environ:
        signals.worker_ready.connect(resume_other_amid_cleanup)
    if "SHOP_LATE" in os.environ:
        signals.worker_ready.connect(see_death_before_start)
    if "SHOP_STALL" in os.environ:
        signals.worker_process_init.connect(stall_new_process)
    if "SHOP_TRACED" in os.environ:
        import opentelemetry.trace  # noqa: F401
