"""django_app.py store|resend|work: fills the queue "stored", repeats a dedup key, or prints what the tasks get."""
import datetime
import os
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.tasks import task

from pg_queen import Fail, Retry
from pg_queen.django import current_job

IS_STORING = sys.argv[1] == "store"
settings.configure(
    INSTALLED_APPS=["pg_queen.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    TASKS={"default": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": ["stored"]}})
django.setup()


@task(queue_name="stored")
def note(kind, *args, **kwargs):
    if IS_STORING and kind != "finished":
        raise Retry(3600, kind) if kind == "retried" else Fail(kind)
    job = current_job()
    print(kind, ascii([args, kwargs, job.attempt, job.key, job.headers.get("shop"), str(job.idempotency_key)]))
    return {"zz": kind, "a": 1}


def work():
    call_command("queen_worker", "--burst", "--concurrency=1", verbosity=0)


if IS_STORING:
    for kind in "retried", "dead", "finished":
        note.enqueue(kind)
    work()
    note.enqueue("plain", 1.5, None, "größe", {"zz": 1, "a": [True]}, to="ann")
    note.enqueue("inexact", "\0", 1e300)
    note.using(priority=9, key="ann", dedup_key="once", headers={"shop": "north"}).enqueue("options")
    note.using(run_after=datetime.datetime(2999, 1, 1, tzinfo=datetime.timezone.utc)).enqueue("scheduled")
elif sys.argv[1] == "resend":
    note.using(dedup_key="once").enqueue("duplicate")
else:
    work()
    with connection.cursor() as cursor:
        cursor.execute("SELECT 'stored:' || message_id FROM queen.list_jobs('stored')")
        for result in [note.get_result(id) for id, in cursor.fetchall()]:
            errors = [error.exception_class_path.rpartition(".")[2] for error in result.errors]
            value = result.return_value if result.status == "SUCCESSFUL" else None
            print("result", result.id, result.status, result.task.priority, value, errors)
