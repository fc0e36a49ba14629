"""Runs the orders that are ready, as tasks."""
import os

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.tasks import task

import python_app
from pg_queen.django import current_job

settings.configure(
    INSTALLED_APPS=["pg_queen.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    TASKS={"default": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": ["orders"]}})
django.setup()


@task(queue_name="orders")
def fulfil(name):
    python_app.fulfil(current_job(), name, connection)


call_command("queen_worker", "--burst", "--concurrency=1", verbosity=0)
