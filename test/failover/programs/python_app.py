import contextlib

import psycopg
from harness import BOOK, reach

import pg_queen

app = pg_queen.App()


def connect():
    return psycopg.connect(prepare_threshold=None)


def book(order, what, conn):
    conn.execute(BOOK, [order, what])


@app.work("whole", transaction=connect)
def whole(job, conn):
    book(job.message, "charge", conn)


@app.middleware
@contextlib.contextmanager
def around_whole(jobs):
    if jobs[0].queue == "whole":
        reach(jobs[0].message, "before", jobs[0].attempt)
    yield
    if jobs[0].queue == "whole":
        reach(jobs[0].message, "after", jobs[0].attempt)


@app.work("jobs")
def stepped(job):
    order = job.message
    reach(order, "before", job.attempt)
    job.transaction("charge", lambda conn: book(order, "charge", conn), using=connect)
    reach(order, "after", job.attempt)
    if "next_step" in order:
        job.transaction("ship", lambda conn: book(order, "ship", conn), using=connect)
    elif "completion" in order:
        with connect() as conn:
            book(order, "ship", conn)
            job.complete(conn)


@app.consume_batch("events", group="billing", batch_size=2)
def consume(events):
    for event in events:
        order, what = event.message["order"], event.message["what"]
        if what == "charge":
            reach(order, "before", event.attempt)
        with connect() as conn:
            book(order, what, conn)
            event.ack(conn)
        reach(order, "after", event.attempt)
