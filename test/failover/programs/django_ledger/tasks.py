from django.db import connection, transaction
from django.tasks import task
from harness import BOOK, reach

from pg_queen.django import current_job, exactly_once


def book(order, what):
    with connection.cursor() as cursor:
        cursor.execute(BOOK, [order, what])


@task
@exactly_once
def whole(order):
    attempt = current_job().attempt
    reach(order, "before", attempt)
    book(order, "charge")
    transaction.on_commit(lambda: reach(order, "after", attempt))


@task
def stepped(order):
    job = current_job()
    reach(order, "before", job.attempt)
    job.step("charge", lambda: book(order, "charge"))
    connection.close()
    reach(order, "after", job.attempt)
    if "next_step" in order:
        job.step("ship", lambda: book(order, "ship"))
    elif "completion" in order:
        with transaction.atomic():
            book(order, "ship")
            job.complete(connection)
