from django.tasks import task

from pg_queen.django import current_job
from common import post, request
from python_threads import obey


@task(queue_name="jobs")
def deliver(message):
    job = current_job()
    obey(post(request(message, job.idempotency_key, job.attempt, job.headers), job.cancelled.is_set))
