"""Nothing imports this module but the search for tasks."""

from django.tasks import task
from django.utils.functional import SimpleLazyObject

from shop.tasks import not_a_task

lazy = SimpleLazyObject(not_a_task)


@task
def report():
    return "reported"
