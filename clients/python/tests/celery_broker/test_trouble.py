"""Outages, shutdowns at a bad moment, and tasks that block. Each of these starts a worker of its own."""

import os
import re
import signal

import psycopg
import pytest
from shop import sql
from workers import (
    PATIENCE,
    Role,
    Worker,
    await_heartbeat,
    cancel,
    create_queue,
    dead_letter,
    job_of,
    jobs,
    open_gate,
    runs,
    states,
    unique,
    until,
)

from pg_queen.celery import using


@pytest.fixture
def queue():
    """Its leases are long, and their heartbeats frequent."""
    return create_queue(visibility_timeout=1)


@pytest.mark.parametrize("pool", ["prefork", pytest.param("gevent", marks=pytest.mark.any_celery)])
def test_what_the_ends_of_tasks_send_outlasts_an_outage(app, queue, pool):
    token, role = unique(), Role()
    sent = app.signature("record", [f"{token} sent"], queue=queue, immutable=True)
    retried = app.send_task("retry_when_open", [token], queue=queue)
    chained = app.send_task("hold", [token], queue=queue, chain=[sent], link=sent)
    app.send_task("fail_when_open", [token], queue=queue, link_error=sent)
    app.send_task("replace_when_open", [token, queue], queue=queue)
    with Worker(queue, pool, concurrency=4, settings=role.settings) as worker:
        until(lambda: len(runs(token)) == 4)
        with role.outage():
            open_gate(token)
            until(lambda: len(re.findall("] (retry|succeeded|raised|ignored)", worker.log())) == 4)
        chained.get(PATIENCE)
        until(lambda: states(queue) == ["dead", "retrying"])
    assert job_of(queue, retried)["state"] == "retrying"
    assert len(runs(token)) == len(runs(f"{token} sent")) == 4


@pytest.mark.any_celery
def test_a_worker_that_is_stopped_during_an_outage_waits_to_record_its_outcomes(app, queue):
    token, role = unique(), Role()
    for _ in range(2):
        app.send_task("hold", [token], queue=queue)
    with Worker(queue, settings=role.settings) as worker:
        until(lambda: runs(token))
        with role.outage():
            worker.process.terminate()
            until(lambda: "] succeeded" in worker.log())
        assert worker.wait() == 0
    assert [(job["state"], job["attempts"]) for job in jobs(queue)] == [("ready", 0)]


@pytest.mark.any_celery
def test_hundreds_of_prefetched_tasks_can_be_skipped(app, queue):
    app.send_task("hold", [token := unique()], queue=queue, priority=9)
    sql("""SELECT queen.enqueue(%s, '{"task": "show"}') FROM generate_series(1, 400)""", queue)
    with Worker(queue, "prefork", concurrency=1, prefetch_multiplier=500) as worker:
        until(lambda: worker.log().count("] received") == 401)
        prefetched = "queen.list_jobs(%s, max_rows => 1000) WHERE priority = 'medium'"
        sql(f"SELECT queen.cancel_job(queue, message_id) FROM {prefetched}", queue)
        until(lambda: len(jobs(queue)) == 1)
        open_gate(token)
        assert app.send_task("add", [1, 2], queue=queue).get(PATIENCE) == 3


@pytest.mark.any_celery
def test_a_send_that_waits_holds_up_no_heartbeat_and_no_other_task(app, queue):
    role, options = Role(), {"queue": create_queue(), "dedup_key": "one"}
    sql(f"ALTER ROLE {role.name} SET queen.flush_timeout = '10min'")
    blocked = "SELECT 1 FROM pg_stat_activity WHERE usename = %s AND wait_event_type = 'Lock'"
    with Worker(queue, "threads", settings=role.settings), psycopg.connect() as conn:
        with using(conn):
            app.send_task("add", [1, 2], **options)
        app.send_task("send_and_hold", [unique()], options, queue=queue)
        until(lambda: sql(blocked, role.name))
        await_heartbeat(queue)
        assert app.send_task("add", [1, 2], queue=queue).get(PATIENCE) == 3
        assert sql(blocked, role.name)


@pytest.mark.any_celery
def test_the_start_of_a_greenlet_is_recorded_before_it_can_block(app, queue):
    result = app.send_task("block", [token := unique()], queue=queue)
    with Worker(queue, "gevent") as worker:
        until(lambda: f"{token} blocks" in worker.log())
    dead_letter(queue, result)


def test_a_task_that_a_process_has_just_begun_is_not_given_back_at_a_shutdown(app, queue):
    app.send_task("record", [token := unique()], queue=queue)
    with Worker(queue, "prefork", concurrency=1, env={"SHOP_HASTY": "warm"}) as worker:
        assert worker.wait() == 0
    assert len(runs(token)) == 1 and not jobs(queue)


@pytest.mark.parametrize(("killed", "stop"), [("before the task", "SIGTERM"), ("with the task", "SIGTERM"),
                                              ("with the task", "SIGQUIT"), ("in the shutdown", "SIGTERM")])
def test_a_task_that_waits_for_a_process_is_given_back_at_a_shutdown(app, queue, killed, stop):
    """The pool's only process is killed without having read the task, and its successor is slow to start."""
    options = {"env": {"SHOP_STALL": (stall := unique())}, "settings": {"worker_proc_alive_timeout": PATIENCE}}
    with Worker(queue, "prefork", concurrency=1, **options).ready() as worker:
        inspector = app.control.inspect([worker.node], timeout=PATIENCE)
        assert app.send_task("add", [1, 2], queue=queue).get(PATIENCE) == 3
        until(lambda: not jobs(queue))
        [process] = inspector.stats()[worker.node]["pool"]["processes"]
        open_gate(stall)

        def replace_process():
            os.kill(process, signal.SIGKILL)
            until(lambda: runs(stall))

        os.kill(process, signal.SIGSTOP)
        if killed == "before the task":
            replace_process()
        result = app.send_task("record", [token := unique()], queue=queue)
        until(lambda: result.id in worker.log())
        assert inspector.ping() and inspector.ping()  # by now, the pool has the task
        if killed == "with the task":
            replace_process()
        worker.process.send_signal(signal.Signals[stop])
        until(lambda: "shutdown (MainProcess)" in worker.log() or "Ctrl+C again" in worker.log())
        if killed == "in the shutdown":
            os.kill(process, signal.SIGKILL)
        sql("DELETE FROM gates WHERE token = %s", stall)
        assert worker.wait() == 0 or stop == "SIGQUIT"
    assert not runs(token) and (job_of(queue, result)["state"], job_of(queue, result)["attempts"]) == ("ready", 0)


def test_a_task_that_crashes_before_its_start_is_read_runs_once_and_fails(app, queue):
    result = app.send_task("die", [token := unique()], queue=queue)
    with Worker(queue, "prefork", concurrency=1, env={"SHOP_LATE": "1"}):
        dead_letter(queue, result)
    assert len(runs(token)) == 1


def test_a_task_that_begins_and_crashes_while_another_process_is_replaced_runs_once(app, queue):
    with Worker(queue, "prefork", concurrency=2, env={"SHOP_RESUME": "1"}).ready() as worker:
        inspector = app.control.inspect([worker.node], timeout=PATIENCE)
        gates = [unique(), unique()]
        for gate in gates:
            app.send_task("hold", [gate], queue=queue)
        until(lambda: all(map(runs, gates)))  # both processes are up
        for gate in gates:
            open_gate(gate)
        until(lambda: not jobs(queue))
        processes = inspector.stats()[worker.node]["pool"]["processes"]
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        results = {token: app.send_task("die", [token], queue=queue) for token in (unique(), unique())}
        until(lambda: all(result.id in worker.log() for result in results.values()))
        assert inspector.ping() and inspector.ping()  # by now, each process has been handed one
        os.kill(processes[0], signal.SIGKILL)
        for result in results.values():
            dead_letter(queue, result)
    assert [len(runs(token)) for token in results] == [1, 1]


@pytest.mark.parametrize(("task", "state", "attempts"), [("hold", "dead", 1), ("hold_late", "ready", 0)])
def test_a_cold_shutdown_ends_a_task_that_a_process_has_just_begun(app, queue, task, state, attempts):
    result = app.send_task(task, [unique()], queue=queue)
    with Worker(queue, "prefork", concurrency=1, env={"SHOP_HASTY": "cold"}) as worker:
        worker.wait()
    assert (job_of(queue, result)["state"], job_of(queue, result)["attempts"]) == (state, attempts)


def test_a_cold_shutdown_amid_a_write_to_the_pool_is_no_error(app, queue):
    result = app.send_task("hold_late", [unique()], queue=queue)
    with Worker(queue, "prefork", concurrency=1, env={"SHOP_QUIT": "1"}) as worker:
        assert worker.wait() == 0, worker.log()
    assert (job_of(queue, result)["state"], job_of(queue, result)["attempts"]) == ("ready", 0)


def test_a_result_that_is_half_read_at_a_shutdown_is_recorded(app, queue):
    app.send_task("stop amid result", [signal.SIGTERM], queue=queue)
    with Worker(queue, "prefork", concurrency=1) as worker:
        assert worker.wait() == 0
    assert not jobs(queue)


def test_a_result_that_is_half_read_does_not_hold_up_a_cold_shutdown(app, queue):
    app.send_task("stop amid result", [signal.SIGQUIT], queue=queue)
    with Worker(queue, "prefork", concurrency=1) as worker:
        worker.wait()
    assert not jobs(queue)


def test_a_task_that_is_half_written_at_a_shutdown_runs(app, queue):
    with Worker(queue, "prefork", concurrency=1).ready() as worker:
        inspector = app.control.inspect([worker.node], timeout=PATIENCE)
        assert app.send_task("add", [1, 2], queue=queue).get(PATIENCE) == 3
        until(lambda: not jobs(queue))
        [process] = inspector.stats()[worker.node]["pool"]["processes"]
        os.kill(process, signal.SIGSTOP)
        result = app.send_task("total", [[1] * 1_000_000], queue=queue)
        until(lambda: "total" in worker.log().partition(" ready.")[2])
        assert inspector.ping() and inspector.ping()  # by now, the event loop has filled the pipe
        worker.process.terminate()
        until(lambda: "Warm shutdown" in worker.log())
        os.kill(process, signal.SIGCONT)
        assert worker.wait() == 0
    assert not jobs(queue) and result.get(PATIENCE) == 1_000_000


def test_a_task_is_cancelled_during_a_shutdown_even_if_it_ignores_sigterm(app, queue):
    result = app.send_task("block", [token := unique()], queue=queue)
    state = "SELECT state FROM queen.pg_stat_queen_app_workers WHERE name = %s"
    with Worker(queue, "prefork", concurrency=1, env={"SHOP_GRACE": "0.1"}) as worker:
        until(lambda: f"{token} blocks" in worker.log())
        worker.process.terminate()
        until(lambda: sql(state, worker.node) == [("stopping",)])
        cancel(queue, result)
        assert worker.wait() == 0
    assert not jobs(queue)


@pytest.mark.any_celery
def test_sigquit_does_not_fail_the_task_of_a_solo_worker(app, queue):
    app.send_task("hold_late", [token := unique()], queue=queue)
    with Worker(queue) as worker:
        until(lambda: runs(token))
        worker.process.send_signal(signal.SIGQUIT)
        until(lambda: "Cold shutdown" in worker.log())
        open_gate(token)
        worker.wait()
    assert not jobs(queue)


@pytest.mark.any_celery
@pytest.mark.parametrize("pool", ["prefork", "threads", "eventlet"])
def test_the_time_limit_of_the_queue_frees_the_slot(app, queue, pool):
    limited = create_queue(time_limit=1)
    with Worker(f"{queue},{limited}", pool, concurrency=1, env={"SHOP_GRACE": "0.1"}):
        result = app.send_task("hold", [unique()], queue=limited)
        assert "TimeLimitExceeded" in dead_letter(limited, result)["last_error"]
        assert app.send_task("add", [1, 2], queue=queue).get(PATIENCE) == 3


@pytest.mark.any_celery
def test_a_worker_answers_commands_while_a_task_runs_alone(app, queue):
    app.send_task("hold_late", [token := unique()], queue=queue)
    for count in (1, 2):
        with Worker(queue, "threads"):
            until(lambda count=count: len(runs(token)) == count)
    with Worker(queue, "threads") as worker:
        until(lambda: len(runs(token)) == 3)
        assert app.control.ping([worker.node], timeout=20)  # it is alone for 30 seconds
