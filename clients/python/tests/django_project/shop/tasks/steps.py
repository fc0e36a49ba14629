import asyncio
from decimal import Decimal

from django.db import transaction
from django.tasks import task

import pg_queen
from pg_queen.django import current_job, exactly_once, options
from shop.models import Note


def write_and_fail_once(text):
    Note.objects.create(text=f"{text} {current_job().attempt}")
    if current_job().attempt == 1:
        raise pg_queen.Retry(0)
    return Decimal("9.90")


@task
def charge(**step_options):
    return str(2 * current_job().step("charge", lambda: write_and_fail_once("charged"), **step_options))


@options(strict_steps=False)
@task
def charge_loosely():
    current_job().step("charge", lambda: write_and_fail_once("loose"))


@task
@transaction.atomic
def charge_in_atomic():
    current_job().step("charge", lambda: Note.objects.create(text="charged").pk)


@task
@exactly_once
def credit(waits=False):
    Note.objects.create(text="undone" if waits else "before")
    transaction.commit()
    if waits:
        current_job().sleep("rest", 3600)
    write_and_fail_once("credited")
    return {"long": 1, "a": 2}


@task
def fulfil():
    job = current_job()
    try:
        job.step("ship", lambda: Note.objects.get(text="stock").pk)
    except Note.DoesNotExist:
        job.step("refund", lambda: Note.objects.create(text="stock").pk)
        if job.wait_for_signal("approval") == "give up":
            raise
        return "refunded"
    return "shipped"


@task
async def wait_for_both():
    return await asyncio.gather(*map(current_job().wait_for_signal_async, "ab"))
