"""What reports say of a task: how far it is, and for how long it has run."""

from datetime import timedelta

import pytest
from shop import make_app, sql
from workers import PATIENCE, Worker, create_queue, job_of, open_gate, runs, unique, until

from pg_queen.celery import progress


def shown(queue, result):
    stored = job_of(queue, result)["headers"].get("queen_progress", {})
    return [stored.get(name) for name in ("done", "total", "text")]


def test_the_last_progress_before_a_pause_arrives_and_is_not_passed_on(app, worker):
    result = app.tasks["count"].apply_async([token := unique()], queue=worker.queue)
    try:
        until(lambda: shown(worker.queue, result) == [20_000, 20_000, "rows \\x00"])
    finally:
        open_gate(token)
    assert result.get(PATIENCE) is False


@pytest.mark.any_celery
def test_outside_a_task_progress_only_checks_its_values():
    progress(1, 2, "half")
    with pytest.raises(ValueError, match="done must be"):
        progress(-1)


def test_the_state_progress_counts_as_progress(queue):
    settings = {"result_backend": "queen://", "task_default_queue": queue}
    with make_app(**settings) as app, Worker(queue, "prefork", concurrency=1, settings=settings):
        result = app.tasks["count_by_state"].delay(unique())
        until(lambda: shown(queue, result) == [3, 4, None])
        assert result.info == {"current": 3, "total": 4}


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_the_wait_in_the_prefetch_buffer_is_no_run_time(app, pool):
    queue, token = create_queue(keep_finished="1 hour"), unique()
    app.tasks["hold"].apply_async([token], queue=queue)
    app.tasks["add"].apply_async([1, 2], queue=queue)
    with Worker(queue, pool, concurrency=1):
        until(lambda: runs(token))
        query = "SELECT count(*) FROM queen.list_jobs(%s) WHERE started_at < now() - interval '0.6 s'"
        until(lambda: sql(query, queue) == [(2,)])
        open_gate(token)
        query = "SELECT started_at FROM queen.list_jobs(%s, 'completed') ORDER BY 1"
        [(slow,), (quick,)] = until(lambda: len(rows := sql(query, queue)) == 2 and rows)
    assert quick - slow > timedelta(seconds=0.3)
