"""The library with psycopg 3. ../interfaces/features.py says what the program does."""
import json
from contextlib import nullcontext
from importlib import import_module
from typing import Any

import psycopg

from .python_features import (BY_HAND, COMPLETE, DONE, FEATURE, INSERT, LOAD_STEPS, POP, SAVE_STEP, SENDS, STEPS, array,
                              call_by_hand, call_library, handle, loop_by_hand, serve, unsaved)

queen = import_module("pg_queen")
sender = psycopg.connect(autocommit=True)


def send(firsts: range) -> None:
    with nullcontext() if SENDS else sender.transaction():
        for first in firsts:
            if BY_HAND:
                sender.execute(*call_by_hand(first)).fetchall()
            else:
                call_library(queen, queen.NewJob, sender, first)


def insert(connection: Any, message: Any) -> object:
    connection.execute(INSERT, [message["order"]])
    return DONE


def work_by_hand() -> None:
    own = psycopg.connect(autocommit=True)
    cursor = own.cursor()

    def run(job_id: str, receipt: str, message: Any) -> None:
        if FEATURE == "insert":
            insert(own, message)
        elif FEATURE == "once":
            with own.transaction():
                insert(own, message)
                own.execute(COMPLETE, [job_id, receipt])
        elif FEATURE == "steps":
            for name in unsaved(cursor.execute(LOAD_STEPS, [job_id, receipt]).fetchall()):
                cursor.execute(SAVE_STEP, [job_id, receipt, name, json.dumps(DONE)])
        elif FEATURE == "transactions":
            for name in unsaved(cursor.execute(LOAD_STEPS, [job_id, receipt]).fetchall()):
                with own.transaction():
                    cursor.execute(SAVE_STEP, [job_id, receipt, name, json.dumps(insert(own, message))])
        handle(**message)

    events: list[Any] = []
    while FEATURE == "events":
        events = cursor.execute(POP, [array(events, 0)]).fetchall()
        for _, message in events:
            handle(**message)
    loop_by_hand(cursor, "q", run)


def work() -> None:
    app = queen.App("")
    if FEATURE in ("insert", "once", "transactions"):
        pool = import_module("psycopg_pool").ConnectionPool(open=True, kwargs={"autocommit": FEATURE == "insert"})

    def run(job: Any, connection: Any = None) -> None:
        if FEATURE == "insert":
            with pool.connection() as connection:
                insert(connection, job.message)
        elif FEATURE == "once":
            insert(connection, job.message)
        elif FEATURE == "steps":
            for name in STEPS:
                job.step(name, lambda: DONE)
        elif FEATURE == "transactions":
            for name in STEPS:
                job.transaction(name, lambda connection: insert(connection, job.message), using=pool)
        handle(**job.message)

    if FEATURE == "events":
        app.consume("events", group="g")(run)
    else:
        app.work("q", transaction=pool if FEATURE == "once" else None)(run)
    queen.Worker(app).run()


serve(send, work_by_hand if BY_HAND else work)
