#!/usr/bin/env python3
"""Posts mails to MAIL_URL, in any order, until it gets SIGTERM: jobs of a work queue.

If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
"""
import json
import logging
import os
import signal
import threading
import time
from concurrent import futures
from typing import Any
from urllib.request import Request, urlopen

import psycopg
from psycopg.rows import namedtuple_row

URL = os.environ["MAIL_URL"]
TAKE = """SELECT *, queen.idempotency_key(message_id, headers) AS key,
    visible_until - clock_timestamp() AS duration FROM queen.dequeue('mails')"""
threads = futures.ThreadPoolExecutor()
stopping = threading.Event()


def handle(key: str, message: dict[str, Any], trace: dict[str, str]) -> None:
    """Your work: here an HTTP request."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    urlopen(Request(URL, json.dumps(message).encode(), headers | trace), timeout=120).close()


def work(conn: psycopg.Connection[Any]) -> None:
    """Handles a job and keeps it hidden from other workers meanwhile, or waits for one."""
    job = conn.execute(TAKE).fetchone()
    if not job:
        conn.execute("CALL queen.wait('mails')")
        return
    delivery = [job.message_id, job.receipt]
    trace = {name: value for name, value in (job.headers or {}).items() if name in ("traceparent", "tracestate")}
    call = threads.submit(handle, str(job.key), job.message, trace)
    extended = time.monotonic()
    while not futures.wait([call], timeout=0.2).done:
        if stopping.is_set():   # another worker takes over at once
            conn.execute("SELECT queen.requeue(%s, %s)", delivery)
            return
        if time.monotonic() - extended > job.duration.total_seconds() / 3:
            extended = time.monotonic()
            in_time(conn, "SELECT 1 WHERE queen.change_visibility(%s, %s, %s) IS NOT NULL", *delivery, job.duration)
    if error := call.exception():
        logging.warning("%s failed: %r", job.message_id, error)
        conn.execute("SELECT queen.reject(%s, %s, %s)", [*delivery, repr(error)])
    else:
        in_time(conn, "SELECT 1 WHERE queen.acknowledge(%s, %s)", *delivery)


def in_time(conn: psycopg.Connection[Any], query: str, *arguments: object) -> None:
    if not conn.execute(query, arguments).rowcount:
        raise TimeoutError("the visibility timeout has expired")


def stop(*_: object) -> None:
    """Ends the process even if it is waiting. Whatever is unfinished by then is redelivered."""
    stopping.set()
    threading.Timer(0.5, os._exit, [0]).start()


logging.basicConfig(format="%(asctime)s %(message)s")
signal.signal(signal.SIGTERM, stop)
while not stopping.is_set():
    try:
        with psycopg.connect(autocommit=True, prepare_threshold=None, row_factory=namedtuple_row) as connection:
            while not stopping.is_set():
                work(connection)
    except Exception:   # the server restarts, or the job went to another worker
        logging.exception("will be retried")
        time.sleep(0.2)
