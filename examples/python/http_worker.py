#!/usr/bin/env python3
"""Posts payments to WEBHOOK_URL, each customer's in order, until it gets SIGTERM: a log queue with leases.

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

URL = os.environ["WEBHOOK_URL"]
TAKE = """SELECT *, queen.idempotency_key(message_id, headers) AS key,
    lease_until - clock_timestamp() AS duration FROM queen.pop('payments', 'webhooks')"""
threads = futures.ThreadPoolExecutor()
stopping = threading.Event()


def handle(key: str, message: dict[str, Any], trace: dict[str, str]) -> None:
    """Your work: here an HTTP request."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    urlopen(Request(URL, json.dumps(message).encode(), headers | trace), timeout=120).close()


def work(conn: psycopg.Connection[Any]) -> None:
    """Handles a message and extends its lease meanwhile, or waits for one."""
    row = conn.execute(TAKE).fetchone()
    if not row:
        conn.execute("CALL queen.wait('payments', 'webhooks')")
        return
    trace = {name: value for name, value in (row.headers or {}).items() if name in ("traceparent", "tracestate")}
    call = threads.submit(handle, str(row.key), row.message, trace)
    extended = time.monotonic()
    while not futures.wait([call], timeout=0.2).done:
        if stopping.is_set():   # another worker takes over at once
            conn.execute("SELECT queen.release(%s)", [row.lease])
            return
        if time.monotonic() - extended > row.duration.total_seconds() / 3:
            extended = time.monotonic()
            conn.execute("SELECT queen.extend(%s)", [row.lease])
    if error := call.exception():
        logging.warning("%s failed: %r", row.message_id, error)
        conn.execute("SELECT queen.nack(%s, error => %s)", [row.lease, repr(error)])
    else:
        conn.execute("SELECT queen.ack(%s)", [row.lease])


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
    except Exception:   # the server restarts, or the lease is lost
        logging.exception("will be retried")
        time.sleep(0.2)
