"""Django's tasks, with the guide's settings but no DEBUG. ../interfaces/features.py says what the program does.

The side by hand also does what django.tasks asks of any backend: it makes a TaskResult and sends the signals, for
which Django logs two lines. For exactly once, it only calls the task.
"""
import json
import logging
import os
import sys
from contextlib import nullcontext
from importlib import import_module
from typing import Any

from .python_features import (BY_HAND, COMPLETE, DONE, FEATURE, HOUR, INSERT, ITEMS, LOAD_STEPS, PARTS, SAVE_STEP,
                              SENDS, STEPS, UNIT, call_by_hand, call_library, flow, handle, loop_by_hand, serve,
                              unsaved)

import_module("django.conf").settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=["pg_queen.django"], TASKS={"default": {"BACKEND": "pg_queen.django.QueenBackend"}})
import_module("django").setup()
db, tasks, signals, timezone, management, queen, backend = map(import_module, [
    "django.db", "django.tasks", "django.tasks.signals", "django.utils.timezone", "django.core.management",
    "pg_queen", "pg_queen.django"])


def query(statement: str, *parameters: object) -> Any:
    with db.connection.cursor() as cursor:
        cursor.execute(statement, parameters)
        return cursor.fetchall()


def insert(order: int) -> object:
    with db.connection.cursor() as cursor:
        cursor.execute(INSERT, [order])
    return DONE


def as_task(function: object) -> Any:
    return tasks.task(backend.exactly_once(function) if FEATURE == "once" else function)


@as_task
def task(order: int, items: object) -> None:
    if FEATURE in ("insert", "once"):
        insert(order)
    elif FEATURE == "steps" and not BY_HAND:
        for name in STEPS:
            backend.current_job().step(name, lambda: DONE, transaction=False)
    elif FEATURE == "transactions" and not BY_HAND:
        for name in STEPS:
            backend.current_job().step(name, lambda: insert(order))
    handle(order)


def result_of(job_id: object, args: list[Any], status: str, started_at: object = None) -> Any:
    return tasks.TaskResult(task=task, id=str(job_id), status=status, enqueued_at=None, started_at=started_at,
                            last_attempted_at=started_at, finished_at=None, args=args, kwargs={}, backend="default",
                            errors=[], worker_ids=[])


def send_by_hand(first: int) -> None:
    calls: list[Any] = [{"task": task.module_path, "args": [order, ITEMS]} for order in range(first, first + UNIT)]
    if FEATURE == "send_keyed":
        rows = query("SELECT queen.enqueue('default', %s::jsonb, dedup_key => %s, deliver_at => %s)",
                     json.dumps(calls[0]), f"order-{first}", timezone.now() + HOUR)
    elif FEATURE in ("send_flow", "flows"):
        rows = query("SELECT message_id FROM queen.enqueue_flow(%s::jsonb)", json.dumps(flow(calls, queue="default")))
    else:
        rows = query("SELECT queen.enqueue('default', %s::jsonb)", json.dumps(calls[0]))
    for (job_id,), call in zip(rows, calls):
        signals.task_enqueued.send(None, task_result=result_of(job_id, call["args"], "READY"))


def send_one(first: int) -> None:
    if FEATURE.startswith("push") and BY_HAND:
        statement, parameters = call_by_hand(first)
        query(statement, *parameters)
    elif FEATURE.startswith("push"):
        call_library(queen, queen.NewJob, db.connection, first)
    elif BY_HAND:
        send_by_hand(first)
    elif FEATURE == "send_keyed":
        task.using(dedup_key=f"order-{first}", run_after=timezone.now() + HOUR).enqueue(first, ITEMS)
    elif FEATURE in ("send_flow", "flows"):
        parts = [backend.new_job(task, [order, ITEMS], name=name) for order, name in enumerate(PARTS, first)]
        backend.enqueue_flow([*parts, backend.new_job(task, [first + len(PARTS), ITEMS], needs=PARTS)])
    else:
        task.enqueue(first, ITEMS)


def send(firsts: range) -> None:
    with nullcontext() if SENDS else db.transaction.atomic():
        for first in firsts:
            send_one(first)


def run_by_hand(job_id: str, receipt: str, message: Any) -> None:
    if FEATURE == "once":
        with db.transaction.atomic(), db.connection.cursor() as cursor:
            task.call(*message["args"])
            cursor.execute(COMPLETE, [job_id, receipt])
        return
    result = result_of(job_id, message["args"], "RUNNING", timezone.now())
    signals.task_started.send(None, task_result=result)
    if FEATURE == "steps":
        for name in unsaved(query(LOAD_STEPS, job_id, receipt)):
            query(SAVE_STEP, job_id, receipt, name, json.dumps(DONE))
    elif FEATURE == "transactions":
        for name in unsaved(query(LOAD_STEPS, job_id, receipt)):
            with db.transaction.atomic():
                query(SAVE_STEP, job_id, receipt, name, json.dumps(insert(result.args[0])))
    task.call(*result.args)
    object.__setattr__(result, "status", "SUCCESSFUL")
    object.__setattr__(result, "finished_at", timezone.now())
    signals.task_finished.send(None, task_result=result)


def work() -> None:
    sys.stderr = open("worker.log", "w")
    if BY_HAND:
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
        loop_by_hand(db.connection.cursor(), "default", run_by_hand)
    management.call_command("queen_worker")


management.call_command("migrate", verbosity=0)
db.connection.close()  # the worker must not inherit it
serve(send, work)
