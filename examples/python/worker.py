#!/usr/bin/env python3
"""Books payments until it gets SIGTERM. The environment names the server: PGHOST, PGDATABASE and so on."""
import logging
import os
import signal
import threading
import time
from typing import Any

import psycopg
from psycopg.rows import namedtuple_row

POP = """SELECT message, headers ->> 'traceparent' AS traceparent
    FROM queen.pop('payments', 'billing', max_messages => 100, auto_ack => true)"""
stopping = threading.Event()


def handle(conn: psycopg.Connection[Any], message: dict[str, Any], traceparent: str | None) -> None:
    """Your work. What it writes is committed with the message, or not at all."""
    conn.execute("INSERT INTO bookings VALUES (%s, %s, %s)", [message["id"], message["amount"], traceparent])


def work(conn: psycopg.Connection[Any]) -> None:
    """Takes messages and handles them in one transaction, or waits for some."""
    with conn.transaction():
        rows = conn.execute(POP).fetchall()
        for row in rows:
            handle(conn, row.message, row.traceparent)
    if not rows:
        conn.execute("CALL queen.wait('payments', 'billing')")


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
    except Exception:   # a message failed, or the server restarts
        logging.exception("will be retried")
        time.sleep(0.2)
