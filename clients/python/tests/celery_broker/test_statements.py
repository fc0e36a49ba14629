"""Waits that report and take."""

import os
import re
import signal

import pytest
from shop import make_app, sql
from workers import PATIENCE, Role, Worker, jobs, open_gate, runs, unique, until

pytestmark = pytest.mark.any_celery


def trickle(app, queue, count):
    for _ in range(count):
        app.send_task("add", (1, 2), queue=queue, ignore_result=True)
        until(lambda: not jobs(queue))


def patient_worker(role, queue, pool):
    return Worker(queue, pool, settings={**role.settings, "imports": ["patient"], "task_ignore_result": True})


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_task_costs_two_prepared_statements_and_commands_still_arrive(queue, pool):
    role = Role()
    sql(f"ALTER ROLE {role.name} SET log_statement = 'all'")
    with patient_worker(role, queue, pool) as worker, make_app(role.settings["broker_url"]) as app:
        worker.ready()
        trickle(app, queue, 3)
        with open(os.environ["QUEEN_SERVER_LOG"], errors="replace") as log:
            log.seek(0, os.SEEK_END)
            trickle(app, queue, 5)
            found = re.findall(r"execute (queen_)?\S+: .*?queen\.(enqueue|worker_\w+)", log.read())
        assert found == [("queen_", "enqueue"), ("queen_", "worker_wait")] * 5
        assert app.control.ping([worker.node], timeout=PATIENCE)


def test_an_outcome_outlasts_the_wait_that_carries_it(app, queue):
    role, token = Role(), unique()
    with patient_worker(role, queue, "prefork"):
        trickle(app, queue, 3)
        app.send_task("hold_late", [token], queue=queue, ignore_result=True)
        until(lambda: runs(token))
        with role.outage():
            pass
        open_gate(token)
        until(lambda: not jobs(queue))
        assert len(runs(token)) == 1


@pytest.mark.parametrize("state", ["full", "quiet"])
def test_a_worker_that_takes_nothing_answers_commands(app, queue, state):
    app.send_task("hold_late", [token := unique()], queue=queue)
    with Worker(queue, "prefork", concurrency=1, prefetch_multiplier=1) as worker:
        until(lambda: runs(token))
        if state == "quiet":
            worker.process.send_signal(signal.SIGTSTP)
            query = "SELECT state FROM queen.pg_stat_queen_app_workers WHERE name = %s"
            until(lambda: sql(query, worker.node) == [("stopping",)])
        assert app.control.ping([worker.node], timeout=PATIENCE) and app.control.ping([worker.node], timeout=PATIENCE)
