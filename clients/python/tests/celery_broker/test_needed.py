"""Tasks that a flow needs."""

import psycopg
import pytest
from shop import make_app
from workers import unique, until

from pg_queen import NewJob, enqueue_flow, list_steps
from pg_queen.celery.testing import run_tasks


def enqueue_needed(conn, queue, elsewhere):
    """Returns a function that gives their states and results, and what it should come to."""

    def task(name, *args, headers=None, **kwargs):
        return NewJob({"task": name, "args": args, "kwargs": kwargs}, queue=queue, name=unique(), headers=headers)

    cases = [
        (task("add", [1], ["é"]), ("completed", [1, "é"])),
        (task("add", 1, None), ("dead", None)),
        (task("add", 1, 2, headers={"expires": "2001-01-01T00:00:00+00:00"}), ("discarded", None)),
        (task("ignore", unique()), ("discarded", None)),
        (task("charge", 1), ("discarded", None)),
        (task("retry_once", unique(), countdown=3600, queue=elsewhere), ("retrying", None)),
        (task("retry_once", unique(), countdown=0, key="ada"), ("completed", None)),
    ]
    last = NewJob(None, queue=elsewhere, needs=[job.name for job, _ in cases], on_failure="run")
    last_id = enqueue_flow(conn, [last, *(job for job, _ in cases)])[0]
    expected = [end for _, end in cases]
    return lambda: [(it.state, it.result) for it in list_steps(conn, elsewhere, last_id, only="jobs")], expected


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_needed_task_succeeds_only_by_returning(request, pool, queue):
    with psycopg.connect(autocommit=True) as conn:
        ends, expected = enqueue_needed(conn, request.getfixturevalue(pool).queue, queue)
        until(lambda: ends() == expected)


def test_run_tasks_ends_needed_tasks_as_a_worker_does(queue):
    with make_app(result_backend="cache+memory://") as app, psycopg.connect() as conn:
        ends, expected = enqueue_needed(conn, queue, unique())
        run_tasks(conn, app, queue, raise_errors=False)
        assert ends() == expected
        conn.rollback()
