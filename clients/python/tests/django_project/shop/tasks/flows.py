from django.db import connection, transaction
from django.tasks import task

from pg_queen.django import current_job, new_job
from shop.models import Note
from shop.tasks import echo


@task
def order(text):
    job = current_job()
    job.step("note", lambda: Note.objects.create(text=text).pk, connection)
    with transaction.atomic():
        approval = job.wait_for_signal("approval", timeout=3600)
    children = job.children("parts", [new_job(echo.using(queue_name="mail"), [approval], {"long": 1, "a": 2})])
    return [it.result for it in (*job.needs().values(), *children)]


@task
async def order_async(text):
    async def write():
        return (await Note.objects.acreate(text=text)).text

    job = current_job()
    return [await job.step_async("note", write), await job.wait_for_signal_async("approval")]
