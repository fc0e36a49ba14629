"""The failure of a result backend that is not queen's."""

from contextlib import contextmanager

import pytest
from shop import make_app, sql
from workers import PATIENCE, Worker, create_queue, jobs, open_gate, runs, states, unique, until


@pytest.fixture(scope="module")
def remote(database):
    settings = {"result_backend": "shop:Remote", "task_default_queue": create_queue(), "task_track_started": True}
    with Worker(settings["task_default_queue"], pool="prefork", settings=settings):
        yield make_app(**settings)


@contextmanager
def backend(trouble):
    open_gate(f"backend {trouble}")
    try:
        yield
    finally:
        sql("DELETE FROM gates WHERE token = %s", f"backend {trouble}")


def test_an_outage_costs_no_task_retry_or_next_step_and_results_follow(remote):
    tasks, token = remote.tasks, unique()
    with backend("away"):
        chained = (tasks["add"].s(1, 2) | tasks["add"].s(3)).delay()
        retried = tasks["retry_once"].delay(token, countdown=0)
        until(lambda: not jobs(remote.conf.task_default_queue))
        assert len(runs(token)) == 2 and not chained.ready()
    assert (chained.get(PATIENCE), retried.get(PATIENCE)) == (6, None)


def test_any_other_error_costs_no_retry_or_next_step(remote):
    tasks, token, queue = remote.tasks, unique(), remote.conf.task_default_queue
    (tasks["hold"].si(token) | tasks["record"].si(f"{token} next").set(countdown=3600)).delay()
    tasks["retry_when_open"].delay(token)
    until(lambda: len(runs(token)) == 2)
    with backend("broken"):
        open_gate(token)
        until(lambda: states(queue) == ["dead", "retrying", "scheduled"])
