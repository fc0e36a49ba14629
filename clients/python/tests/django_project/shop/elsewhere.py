"""Nothing imports this module unless the option "imports" names it."""

from django.tasks import task


@task
def hidden():
    return "found"
