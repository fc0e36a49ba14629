"""Celery with the guide's settings, results included. ../interfaces/features.py says what the program does.

1,000 jobs are a group, and a flow is a chord. The side by hand builds Celery's message, runs its tracer, and stores
its results, ten with a call. It has one process and no worker of Celery's, and its flow is queen's own.
"""
import json
import os
from functools import cache
from importlib import import_module
from typing import Any
from uuid import uuid4

import psycopg

from .python_features import BY_HAND, FEATURE, HOUR, INSERT, ITEMS, SENDS, TAKE, UNIT, array, flow, handle, serve

import_module("kombu_queen")  # it is not installed, so kombu does not find it by itself
celery = import_module("celery")
app = celery.Celery("bench") if BY_HAND else celery.Celery(
    "bench", broker=f"queen:///{os.environ['PGDATABASE']}", backend="pg_queen.celery:Backend")


@cache
def connection(pid: int) -> psycopg.Connection[Any]:
    return psycopg.connect(autocommit=True)


def run(order: int, items: object) -> None:
    if FEATURE == "insert":
        connection(os.getpid()).execute(INSERT, [order])
    handle(order)


task = app.task(run, name="run")


def send_by_hand(first: int) -> None:
    calls = [app.amqp.as_task_v2(str(uuid4()), "run", (order, ITEMS))[:3] for order in range(first, first + UNIT)]
    execute = connection(os.getpid()).execute
    if FEATURE == "send_keyed":
        execute("SELECT queen.enqueue('celery', %s::jsonb, dedup_key => %s, delay => %s)",
                [json.dumps(calls[0]), f"order-{first}", HOUR])
    elif FEATURE == "send_many":
        execute("SELECT queen.enqueue_batch('celery', %s::jsonb)", [json.dumps(calls)])
    elif UNIT > 1:
        execute("SELECT message_id FROM queen.enqueue_flow(%s::jsonb)", [json.dumps(flow(calls, queue="celery"))])
    else:
        execute("SELECT queen.enqueue('celery', %s::jsonb)", [json.dumps(calls[0])])


def send(firsts: range) -> None:
    for first in firsts:
        if BY_HAND:
            send_by_hand(first)
        elif FEATURE == "send_keyed":
            task.apply_async((first, ITEMS), dedup_key=f"order-{first}", countdown=HOUR.total_seconds())
        elif FEATURE == "send_many":
            celery.group(task.s(order, ITEMS) for order in range(first, first + UNIT)).delay()
        elif UNIT > 1:  # a chord's last task is sent only later, so where jobs are counted it is the 21st
            *parts, last = (task.si(order, ITEMS) for order in range(first, first + UNIT + SENDS))
            celery.chord(parts)(last)
        else:
            task.delay(first, ITEMS)


def work_by_hand() -> None:
    trace = import_module("celery.app.trace").build_tracer("run", task, app=app)
    cursor = psycopg.connect(autocommit=True).cursor()
    jobs: list[Any] = []
    while True:
        jobs = cursor.execute(TAKE, ["celery", array(jobs, 0), array(jobs, 1)]).fetchall()
        results = []
        for _, _, (headers, properties, (args, kwargs, embedded)) in jobs:
            value = trace(headers["id"], args, kwargs, headers | properties | embedded).retval
            results.append({"queue": "celery.results", "id": headers["id"], "state": "completed", "ttl": "1 day",
                            "value": json.dumps({"status": "SUCCESS", "result": value})})
        if results:
            cursor.execute("SELECT queen.write_results(%s::json)", [json.dumps(results)])


def work() -> None:
    app.worker_main(["--quiet", "worker", "--loglevel=error"])


serve(send, work_by_hand if BY_HAND else work)
