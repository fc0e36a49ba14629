from django.tasks import task

import pg_queen.django
from pg_queen.django import cron, current_job
from common import RULES
from python_threads import perform


@task(queue_name="jobs")
def deliver(message):
    job = current_job()
    perform(job, message, lambda child: pg_queen.django.new_job(deliver.using(queue_name=job.queue), [child]))


def recurring(function):
    return cron("0 0 29 2 *")(task(queue_name="idle3")(function)) if function.__name__ in RULES else function


@recurring
def dropped(): ...


@recurring
def kept(): ...


@recurring
def added(): ...
