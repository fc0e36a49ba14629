"""What only the newest Celery has, and releases that are yet to come."""

import os
import shutil
from pathlib import Path

import celery
import pytest
from workers import PATIENCE, Worker, create_queue, job_of, runs, states, unique, until

pytestmark = pytest.mark.any_celery
since_5_7 = pytest.mark.skipif(celery.VERSION < (5, 7), reason="not available: Celery 5.7")


def changed_celery(folder, file, old, new):
    path = shutil.copytree(Path(celery.__file__).parent, folder / "celery") / file
    assert old in (text := path.read_text())
    path.write_text(text.replace(old, new))
    return {"PYTHONPATH": f"{folder}:{os.environ['PYTHONPATH']}"}


@pytest.mark.parametrize(
    "file, old, new, named",
    [
        ("concurrency/asynpool.py", "_recv_message", "_receive", "_recv_message"),
        ("worker/request.py", "(self, soft, timeout)", "(self, soft, timeout, pid=None)", "on_timeout"),
        ("worker/request.py", "_already_cancelled", "_is_cancelled", "_already_cancelled"),
        ("app/trace.py", "on_error", "report_error", "build_tracer"),
    ],
)
def test_a_worker_does_not_start_on_internals_that_it_does_not_know(app, queue, tmp_path, file, old, new, named):
    app.send_task("add", [1, 2], queue=queue)
    with Worker(queue, pool="prefork", env=changed_celery(tmp_path, file, old, new)) as worker:
        assert worker.wait() == 1 and f"{named}: upgrade pg-queen" in worker.log()
    assert states(queue) == ["ready"]


@since_5_7
def test_a_later_release_with_known_internals_works_with_a_warning(app, queue, tmp_path, solo):
    with Worker(queue, env=changed_celery(tmp_path, "__init__.py", celery.__version__, "5.99.0")) as worker:
        assert app.send_task("add", [1, 2], queue=queue).get(PATIENCE) == 3
        assert "not been tested with Celery 5.99.0" in worker.log()
    assert "not been tested" not in solo.log()


@since_5_7
def test_retry_on_worker_lost_leaves_no_dead_letter_beside_its_retry(app, prefork):
    result = app.send_task("die_once", [token := unique()], queue=prefork.queue, dedup_key=token)
    until(lambda: len(runs(token)) == 2 and job_of(prefork.queue, result).get("state") != "running")
    assert not job_of(prefork.queue, result) and runs(token) == [token] * 2


@since_5_7
def test_a_process_that_dies_after_storing_success_fails_only_a_task_with_next_steps(app, queue, tmp_path):
    alone = app.send_task("die_afterwards", queue=queue)
    linked = app.send_task("die_afterwards", queue=queue, link=app.signature("show", queue=queue))
    with Worker(queue, pool="prefork", settings={"result_backend": f"file://{tmp_path}"}):
        until(lambda: set(states(queue)) <= {"dead"})
    assert job_of(queue, linked) and not job_of(queue, alone)


@since_5_7
def test_acks_on_timeout_decides_whether_a_task_runs_again(app):
    queue = create_queue(retry_delay="1 hour", time_limit="200 ms")
    result = app.send_task("hold_again", [unique()], queue=queue)
    with Worker(queue, pool="threads"):
        until(lambda: job_of(queue, result)["last_error"])
    assert states(queue) == ["retrying"]
