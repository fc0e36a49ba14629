#!/usr/bin/env python3
"""producer.py N: N payments, each with a message for the booking workers and a job for the mail workers."""
import os
import sys
from typing import Any

import psycopg
from psycopg.types.json import Jsonb


def pay(conn: psycopg.Connection[Any], payment: int, customer: str, amount: float | None, trace: list[str]) -> None:
    """The payment and its messages are committed together, or not at all."""
    with conn.transaction():
        conn.execute("SELECT set_config('queen.traceparent', %s, true), set_config('queen.tracestate', %s, true)",
                     trace)
        conn.execute("INSERT INTO payments VALUES (%s, %s, %s)", [payment, customer, amount])
        message = Jsonb({"id": payment, "amount": amount})
        conn.execute("SELECT queen.push('payments', %s, partition => %s)", [message, customer])
        conn.execute("SELECT queen.enqueue('mails', %s)", [message])


def main() -> None:
    # in a web application, the current request's headers
    trace = [os.environ.get("TRACEPARENT", ""), os.environ.get("TRACESTATE", "")]
    with psycopg.connect(autocommit=True, prepare_threshold=None) as conn:
        for n in range(int(sys.argv[1])):
            pay(conn, n, f"customer-{n % 10}", None if n == 7 else n + 0.5, trace)


main()
