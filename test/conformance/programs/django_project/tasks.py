from django.tasks import task

from pg_queen.django import cron, current_job
from common import RULES, post, request
from python_threads import obey


@task(queue_name="jobs")
def deliver(message):
    job = current_job()
    obey(post(request(message, job.idempotency_key, job.attempt, job.headers), job.cancelled.is_set))


def recurring(function):
    return cron("0 0 29 2 *")(task(queue_name="idle3")(function)) if function.__name__ in RULES else function


@recurring
def dropped(): ...


@recurring
def kept(): ...


@recurring
def added(): ...
