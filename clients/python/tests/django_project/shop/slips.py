"""Only the worker of one test imports these."""

from django.tasks import task

from pg_queen.django import cron, options


@cron("0 1 29 2 *")
@cron("0 2 29 2 *")
@options(dedup_key="k", dedup_scope="task")
@task(backend="default", queue_name="mail", priority=1)
def twice(): ...


@cron("0 1 29 2 *")
@task(queue_name="mail", priority=50)
def with_argument(order): ...


@cron("0 1 29 2 *")
@task(backend="immediate")
def never(): ...
