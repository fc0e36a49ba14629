import asyncio
from contextlib import suppress
from decimal import Decimal

from asgiref.sync import sync_to_async
from django.core.exceptions import ValidationError
from django.db import connections, transaction
from django.tasks import task

import pg_queen
from pg_queen.django import Cancelled, current_job, exactly_once, options
from shop.models import Note


def write_and_fail_once(text):
    Note.objects.create(text=f"{text} {current_job().attempt}")
    if current_job().attempt == 1:
        raise pg_queen.Retry(0)
    return Decimal("9.90")


@task
def charge(**step_options):
    return str(2 * current_job().step("charge", lambda: write_and_fail_once("charged"), **step_options))


@task
@transaction.atomic
def charge_in_atomic(**step_options):
    current_job().step("charge", lambda: Note.objects.create(text="charged").pk, **step_options)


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


@task
async def charge_in_branches():
    job = current_job()

    async def charge():
        await sync_to_async(write_and_fail_once)("charged")

    async def book():
        return (await Note.objects.acreate(text="booked")).pk

    await asyncio.gather(job.step_async("book", book), job.step_async("charge", charge))


@task
async def give_up_shipping():
    job = current_job()

    async def ship():
        await Note.objects.acreate(text="shipped")
        shipping.cancel()
        await asyncio.Event().wait()

    shipping = asyncio.create_task(job.step_async("ship", ship))
    await asyncio.wait([shipping])
    await job.step_async("refund", sync_to_async(lambda: Note.objects.create(text="refunded").pk))


@task
def ship_with_a_failing_hook():
    def ship():
        transaction.on_commit(lambda: 1 / 0)
        return Note.objects.create(text="shipped").text

    try:
        return current_job().step("ship", ship)
    except ZeroDivisionError:
        return "refunded"


@task
def charge_in_another_atomic():
    with transaction.atomic("other"):
        current_job().step("charge", int)


@task
def validate():
    def clean():
        raise ValidationError({"seat": "none left", "at": ValidationError("%(n)d", code="late", params={"n": 1})})

    try:
        current_job().step("clean", clean)
    except ValidationError as error:
        for name in "note", "mail":
            current_job().step(name, int)
        return [error.messages, error.error_dict["at"][0].code]


@task
@exactly_once
def query_once(alias, query):
    Note.objects.create(text=f"own {Note.objects.count()}")
    with suppress(pg_queen.Fail), connections[alias].cursor() as cursor:
        cursor.execute(query)


@task
@exactly_once
def end_once(ending):
    Note.objects.create(text=ending)
    transaction.on_commit(lambda: Note.objects.create(text=f"after {ending}"))
    if ending == "rollback":
        transaction.set_rollback(True)
    elif ending == "violation":
        with connections["default"].cursor() as cursor:
            cursor.execute("CREATE TEMP TABLE late (n int UNIQUE INITIALLY DEFERRED); INSERT INTO late VALUES (1), (1)")


@task
def note_elsewhere(**step_options):
    current_job().step("note", lambda: Note.objects.using("other").get_or_create(text="a")[1], **step_options)


@options()
@task
def sell(escapes=False):
    job = current_job()
    try:
        with job.cancellable():
            job.step("charge", lambda: Note.objects.create(text="charged").pk)
            job.wait_for_signal("approval")
    except Cancelled:
        job.step("refund", lambda: Note.objects.create(text="refunded").pk)
        if escapes:
            raise


@task
def keep_charging():
    def charge():
        Note.objects.create(text="undone")
        raise pg_queen.Retry(0, "declined")

    current_job().step("charge", charge, max_attempts=3)


@task
async def ship_too_slowly():
    job = current_job()

    async def ship():
        await Note.objects.acreate(text="shipped")
        await asyncio.Event().wait()

    try:
        await job.step_async("ship", ship, max_attempts=1, time_limit=0.05)
    except TimeoutError as error:
        return [str(error), await job.had_passed_async("apology")]


@task
def charge_too_slowly():
    job = current_job()
    job.step("charge", lambda: job.cancelled.wait(3600), max_attempts=1, time_limit=0.05)
