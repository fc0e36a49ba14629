import asyncio
import os
import signal

from django.core.cache import caches
from django.db import connection, transaction
from django.tasks import task

import pg_queen
from pg_queen.django import cron, current_job, options
from shop.models import Note


class OutOfStock(Exception):
    pass


def not_a_task():
    Note.objects.create(text="not a task")


@task
def echo(*args, **kwargs):
    return [args, kwargs]


@task
def note(text):
    return Note.objects.create(text=text).text


@task
async def note_async(text):
    return [(await Note.objects.acreate(text=text)).text, str(current_job().id)]


@task
def show_progress():
    job = current_job()
    job.progress(1, 2, "half")
    while not (shown := pg_queen.get_job(connection, job.queue, job.id).progress):
        job.cancelled.wait(0.02)
    return [shown.done, shown.total, shown.text]


@task(queue_name="mail")
def follow_up(text):
    note.enqueue(text)


@task
def sell(item):
    raise OutOfStock(item)


@options(max_attempts=1)
@task
def sell_once(item):
    raise OutOfStock(item + "\0")


@task
def run_sql(query):
    Note.objects.create(text=query)
    with connection.cursor() as cursor:
        cursor.execute(query)
    raise OutOfStock


@task
def leave():
    raise SystemExit(3)


@task
def return_a_set():
    return {1}


@task
def return_number_keys():
    return {1: "a"}


@task(takes_context=True)
def succeed_at(context, attempt):
    if context.attempt < attempt:
        raise pg_queen.Retry(0) from OutOfStock(context.attempt)
    result = context.task_result
    return [result.id, result.status, [error.exception_class_path for error in result.errors]]


@task
def steer(outcome):
    if outcome == "retry":
        raise pg_queen.Retry(3600, "busy")
    raise pg_queen.Postpone(3600) if outcome == "postpone" else pg_queen.Fail("no")


@task
def describe_job():
    job = current_job()
    return {"key": job.key, "headers": job.headers, "idempotency_key": str(job.idempotency_key)}


@task
def need_note(text):
    return Note.objects.get(text=text).text


@task
def wait_for_cancellation():
    current_job().cancelled.wait()
    Note.objects.create(text="cancelled")


@task
async def sleep_for_ever():
    try:
        await Note.objects.acreate(text="asleep")
        await asyncio.Event().wait()
    finally:
        await Note.objects.aupdate(text="woken")


@task
def note_exactly_once(text):
    with transaction.atomic(durable=True):
        Note.objects.create(text=text)
        current_job().complete(connection, text)


@task
def use_cache_client():
    """Returns whether another task has used the same client."""
    client = caches["default"]
    was_used, client.is_used = hasattr(client, "is_used"), True
    return was_used


@task
def session():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid(), current_user")
        return cursor.fetchone()


@options(max_attempts=1)
@task
def break_connection():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")


@task(takes_context=True)
def die_once(context):
    if context.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)


@cron("0 3 29 2 *", skip_while="unfinished")
@task(priority=-1)
def leap_day():
    return "leaped"
