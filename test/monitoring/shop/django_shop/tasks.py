import os

from django.tasks import task


def handle(order: str) -> None:
    if os.path.exists(order):
        raise LookupError("no tax rate")


@task(queue_name="django")
def invoice(order: str) -> None:
    handle(order)


@task(queue_name="django")
def receipt(order: str) -> None:
    handle(order)


@task(queue_name="django")
def refund(order: str) -> None:
    handle(order)


@task(queue_name="django")
def report(order: str) -> None:
    handle(order)


@task(queue_name="django")
def welcome(order: str) -> None:
    handle(order)
