import psycopg
import pytest
from shop import make_app, sql
from workers import jobs, unique

from pg_queen.celery import using
from pg_queen.celery.testing import run_tasks
from pg_queen.testing import assert_enqueued


@pytest.fixture
def shop(queue):
    with make_app(task_default_queue=queue, result_backend="cache+memory://") as app:
        yield app


@pytest.fixture
def conn(queue):
    with psycopg.connect() as conn, conn.transaction(force_rollback=True), using(conn):
        yield conn
    assert not jobs(queue)


def test_run_tasks_runs_a_chain_in_a_transaction_that_rolls_back(shop, conn):
    add = shop.tasks["add"]
    result = (add.s(1, 2) | add.s(4)).delay()
    assert run_tasks(conn, shop) == 2
    assert result.result == 7


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle"}, {"compression": "zlib"}])
def test_run_tasks_passes_the_arguments_as_a_worker_would(shop, conn, options):
    args = ({"long": 0.1, "a": None}, "é")
    result = shop.tasks["show"].apply_async(args, **options)
    run_tasks(conn, shop)
    assert result.result == ascii((args, {}))


def test_run_tasks_keeps_retries_in_the_transaction(shop, conn, queue):
    token = unique()
    shop.tasks["retry_twice"].delay(token, countdown=3600)
    assert run_tasks(conn, shop) == 1
    [job] = assert_enqueued(conn, queue, {"task": "retry_twice"}, count=1)
    assert job.state == "retrying" and job.last_error.startswith("KeyError: 'still missing'")
    assert run_tasks(conn, shop, scheduled=True) == 1
    with pytest.raises(KeyError, match="still missing"):
        run_tasks(conn, shop, scheduled=True)
    assert sql("SELECT count(*), count(DISTINCT value) FROM runs WHERE token = %s", token) == [(3, 1)]


def test_run_tasks_runs_a_retry_without_a_delay(shop, conn):
    shop.tasks["retry_once"].delay(unique(), countdown=0)
    assert run_tasks(conn, shop) == 2


def test_run_tasks_can_leave_failures_as_dead_letters(shop, conn, queue):
    shop.tasks["add"].delay(1, None)
    shop.send_task("unknown")
    assert run_tasks(conn, shop, queue, raise_errors=False) == 2
    first, second = conn.execute("SELECT error FROM queen.search_dead(%s) ORDER BY message ->> 'task'", [queue])
    assert "TypeError" in first[0] and "NotRegistered" in second[0]
