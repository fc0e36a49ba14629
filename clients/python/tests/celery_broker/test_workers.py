"""Each of these starts workers of its own."""

import signal

import psycopg
import pytest
from celery import chain, chord, group
from celery.exceptions import TaskRevokedError
from celery.utils import worker_direct
from kombu import Connection
from shop import NEWS, THUMBNAILS, make_app, routed_queues, sql
from workers import (
    PATIENCE,
    Process,
    Worker,
    await_heartbeat,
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

from pg_queen.celery import ConnectionLost, _calls, using


@pytest.mark.any_celery
def test_running_and_prefetched_tasks_get_heartbeats_while_solo_blocks(app):
    queue, token = create_queue(visibility_timeout=600), unique()
    results = [app.send_task("hold_late", [token], queue=queue) for _ in range(4)]
    with Worker(queue, prefetch_multiplier=1):
        until(lambda: runs(token))
        assert states(queue) == ["ready", "ready", "running", "running"]
        first = [job_of(queue, result)["visible_until"] for result in results[:2]]
        for result, deadline in zip(results, first, strict=False):
            until(lambda: (job_of(queue, result)["visible_until"] or "") > deadline)  # noqa: B023
        assert job_of(queue, results[0])["attempts"] == 1
        open_gate(token)
        until(lambda: not jobs(queue))


@pytest.mark.any_celery
def test_cancelling_the_job_stops_its_task(app):
    queues = [create_queue(visibility_timeout=600) for _ in range(2)]
    sent = {queue: job_of(queue, app.send_task("hold", [queue, True], queue=queue)) for queue in queues}
    with Worker(queues[0], pool="prefork"), Worker(queues[1], pool="threads"):
        until(lambda: all(runs(queue) for queue in queues))
        for queue, job in sent.items():
            sql("SELECT queen.cancel_job(%s, %s)", queue, job["message_id"])
        until(lambda: all(runs(f"{queue} ended") and not jobs(queue) for queue in queues))


@pytest.mark.any_celery
def test_after_kill_9_only_a_started_task_without_acks_late_is_not_run_again(app):
    queue = create_queue(visibility_timeout=1, retry_delay=0)
    early, late, waiting = unique(), unique(), unique()
    result = app.send_task("hold", [early], queue=queue)
    app.send_task("hold_late", [late], queue=queue)
    app.send_task("record", [waiting], queue=queue, priority=0)
    with Worker(queue, pool="threads"):
        until(lambda: runs(early) and runs(late))
        await_heartbeat(queue)
    until(lambda: "running" not in states(queue))
    assert [job["attempts"] for job in jobs(queue) if job["message"]["task"] == "record"] == [0]
    open_gate(early)
    open_gate(late)
    with Worker(queue):
        until(lambda: "must not run twice" in (dead_letter(queue, result)["last_error"] or ""))
        until(lambda: states(queue) == ["dead"])
    assert [len(runs(token)) for token in (early, late, waiting)] == [1, 2, 1]


@pytest.mark.any_celery
def test_a_task_that_kills_its_worker_takes_no_other_with_it(app):
    queue, poison, token = create_queue(visibility_timeout=600, max_delivery_attempts=2), unique(), unique()
    result = app.send_task("die_late", [poison], queue=queue)
    for _ in range(3):
        app.send_task("record", [token], queue=queue)
    sql("SELECT queen.change_visibility(message_id, receipt, '0') FROM queen.dequeue(%s, 4)", queue)
    with Worker(queue) as worker:
        assert worker.wait() == -signal.SIGKILL
    assert [job["message"]["task_id"] for job in jobs(queue) if job["state"] == "running"] == [result.id]


@pytest.mark.parametrize(
    "pool", ["prefork", *(pytest.param(it, marks=pytest.mark.any_celery) for it in ("threads", "solo"))]
)
def test_sigterm_finishes_the_running_tasks_and_gives_back_the_rest(app, queue, pool):
    token, running = unique(), 1 if pool == "solo" else 2
    for _ in range(6):
        app.send_task("hold", [token], queue=queue)
    with Worker(queue, pool=pool) as worker:
        until(lambda: len(runs(token)) == running and states(queue) == ["running"] * 6)
        worker.process.terminate()
        if pool == "prefork":
            until(lambda: states(queue).count("ready") == 4)
            open_gate(token)
        assert worker.wait() == 0
    assert [(job["state"], job["attempts"]) for job in jobs(queue)] == [("ready", 0)] * (6 - running)
    assert len(runs(token)) == running


@pytest.mark.parametrize(
    "pool", ["prefork", *(pytest.param(it, marks=pytest.mark.any_celery) for it in ("gevent", "eventlet"))]
)
def test_sigquit_gives_back_tasks_with_acks_late_and_buries_the_others(app, queue, pool):
    token = unique()
    early, late = (app.send_task(task, [token], queue=queue) for task in ("hold", "hold_late"))
    with Worker(queue, pool=pool) as worker:
        until(lambda: len(runs(token)) == 2)
        until(lambda: len(app.control.inspect([worker.node], timeout=PATIENCE).active()[worker.node]) == 2)
        worker.process.send_signal(signal.SIGQUIT)
        worker.wait()
    assert job_of(queue, early)["state"] == "dead"
    assert (job_of(queue, late)["state"], job_of(queue, late)["attempts"]) == ("ready", 0)


@pytest.mark.any_celery
def test_sigquit_stops_a_worker_that_is_in_the_middle_of_a_send(app, queue):
    token, options = unique(), {"queue": create_queue(), "dedup_key": "one"}
    app.send_task("hold", [token], queue=queue)
    blocked = "SELECT 1 FROM pg_stat_activity WHERE application_name ^@ %s AND wait_event_type = 'Lock'"
    with Worker(queue, pool="prefork") as worker:
        until(lambda: runs(token))
        until(lambda: app.control.inspect([worker.node], timeout=PATIENCE).active()[worker.node])
        with psycopg.connect() as conn, using(conn):
            app.send_task("add", [1, 2], ignore_result=True, **options)
            app.control.broadcast("send_from_main_thread", options, [worker.node])
            until(lambda: sql(blocked, worker.node))
            worker.process.send_signal(signal.SIGQUIT)
            until(lambda: "\nworker: " in worker.log())
        worker.wait()
    assert states(queue) == ["dead"]


@pytest.mark.any_celery
def test_a_task_that_has_outlasted_its_lease_is_not_run_again_by_its_worker(app):
    queue, token = create_queue(visibility_timeout=1, worker_timeout=0, max_delivery_attempts=1000), unique()
    result = app.send_task("hold_late", [token], queue=queue)
    with Worker(queue, pool="prefork") as worker:
        until(lambda: runs(token))
        worker.process.send_signal(signal.SIGSTOP)
        until(lambda: job_of(queue, result)["state"] == "ready")
        open_gate(token)
        until(lambda: runs(f"{token} ended"))
        worker.process.send_signal(signal.SIGCONT)
        until(lambda: not jobs(queue))
    assert len(runs(token)) == 1


@pytest.mark.any_celery
def test_a_worker_on_100_queues_has_two_connections_and_gets_them_back(app):
    queues, token = [unique("q") for _ in range(100)], unique()
    with Worker(",".join(queues), "prefork", task_events=True, settings={"task_ignore_result": True}) as worker:
        result = app.send_task("hold_late", [token], queue=queues[57], ignore_result=True)
        until(lambda: runs(token) and len(worker.sessions()) == 2)
        for name, pid in worker.sessions():
            assert name == f"{worker.node}:{worker.process.pid}"
            sql("SELECT pg_terminate_backend(%s, 100000)", pid)
        open_gate(token)
        until(lambda: not job_of(queues[57], result))
        app.send_task("record", [token], queue=queues[99], ignore_result=True)
        assert app.control.ping([worker.node], timeout=PATIENCE)
        until(lambda: len(runs(token)) == 2 and len(worker.sessions()) == 2)


def test_a_scheduled_task_stays_revoked_though_no_worker_has_heard_of_it(app, queue):
    revoked, other = (app.send_task("add", [1, 2], queue=queue, countdown=86400) for _ in range(2))
    with make_app(control_exchange="unheard") as sender:
        sender.control.revoke(revoked.id)
    sql("SELECT queen.run_job(queue, message_id) FROM queen.list_jobs(%s)", queue)
    with Worker(queue, mingle=True) as worker:
        with pytest.raises(TaskRevokedError):
            revoked.get(PATIENCE)
        assert other.get(PATIENCE) == 3
        until(lambda: not jobs(queue))
        assert "mingle: searching" in worker.log()


@pytest.mark.any_celery
def test_losing_the_connection_in_the_middle_of_a_batch_leaves_no_job_stuck(app, queue, monkeypatch):
    app.send_task("add", queue=queue, priority=0, eta="2001-01-01T00:00:00+00:00")
    app.send_task("add", queue=queue, priority=9)

    def lose_connection(*_):
        monkeypatch.undo()
        raise ConnectionLost("the server has closed the connection")

    # The second job has an eta, so the worker asks whether it was revoked.
    monkeypatch.setattr(_calls, "find_revoked", lose_connection)
    received = []
    with app.connection() as conn:
        channel = conn.channel()
        channel.basic_consume(queue, False, received.append, "tag")
        while len(received) < 2:
            conn.drain_events(timeout=PATIENCE)
    assert [message.properties["priority"] for message in received] == [9, 0]


@pytest.mark.any_celery
def test_a_locked_job_holds_up_no_other(app, queue):
    for _ in range(3):
        app.send_task("add", queue=queue)
    received = []
    with app.connection() as conn, psycopg.connect() as application:
        conn.channel().basic_consume(queue, False, received.append, "tag")
        while len(received) < 3:
            conn.drain_events(timeout=PATIENCE)
        locked = received[0].lease.job
        application.execute("SELECT queen.change_visibility(%s, %s, '1 hour')", [locked.id, locked.receipt])
        for message in received:
            message.ack()
        until(lambda: [job["message_id"] for job in jobs(queue)] == [locked.id])
        application.rollback()
        until(lambda: not jobs(queue))


@pytest.mark.any_celery
def test_an_error_is_recorded_in_latin1_and_declared_options_stay(database):
    name = f"{database}_latin1"
    sql(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
    try:
        with psycopg.connect(dbname=name, autocommit=True) as admin:
            admin.execute("CREATE EXTENSION queen")
            admin.execute("""SELECT queen.declare_queue('q', 'work', '{"max_delivery_attempts": 3}')""")
            admin.execute("SELECT queen.enqueue('q', '1')")
            received = []
            with Connection(f"queen:///{name}") as conn:
                conn.channel().basic_consume("q", False, received.append, "tag")
                conn.drain_events(timeout=PATIENCE)
                received[0].lease.settle("fail", "no €")
                dead = "SELECT last_error, max_attempts FROM queen.list_jobs('q', 'dead')"
                assert until(lambda: admin.execute(dead).fetchall()) == [("no \\u20ac", 3)]
    finally:
        sql(f"DROP DATABASE {name} WITH (FORCE)")


def test_exchanges_route_and_a_stopped_worker_leaves_nothing_behind(app):
    make_app(task_queues=routed_queues()).set_current()
    app.send_task("record", [early := unique()], exchange="jobs", routing_key="send")
    app.set_current()
    groups = "SELECT 1 FROM queen.list_groups('celery.exchange.celery.pidbox') WHERE starts_with(consumer_group, %s)"
    with Worker("", env={"SHOP_ROUTED": "1"}, settings={"worker_direct": True}) as worker:
        worker.ready()
        assert not sql("SELECT 1 FROM queen.describe_queues(%s)", f"{worker.node}.dq2")
        assert not sql("SELECT 1 FROM queen.peek('celery.bindings', 'C.dq2')")
        assert app.send_task("add", [1, 2], queue=worker_direct(worker.node)).get(PATIENCE) == 3
        expected = {early: 1}
        for exchange, key, count in [(NEWS, "world.sport", 2), (NEWS, "world", 1), ("everybody", "any", 1)]:
            app.send_task("record", [token := unique()], exchange=exchange, routing_key=key, declare=[])
            expected[token] = count
        until(lambda: {token: len(runs(token)) for token in expected} == expected)
        assert sql(groups, worker.node)
        app.control.shutdown(destination=[worker.node])
        assert worker.wait() == 0
    assert not sql(groups, worker.node)
    assert sql("SELECT queen.drop_queue(%s)", f"{worker.node}.dq2") == [(True,)]
    assert not sql("SELECT 1 FROM queen.describe_queues() WHERE queue ~ '@|pidbox|celeryev|-' AND kind = 'work'")


@pytest.mark.any_celery
def test_workers_share_a_named_queue_with_auto_delete():
    early, declared, routed, retried = (unique() for _ in range(4))
    knowing, unknowing = (make_app(f"queen://?application_name={unique()}") for _ in range(2))
    knowing.send_task("record", [early], queue=THUMBNAILS)
    options = {"env": {"SHOP_ROUTED": "1"}, "concurrency": 1}
    with Worker("thumbnails", "prefork", **options) as one, Worker("thumbnails", "prefork", **options) as other:
        nodes = [one.ready().node, other.ready().node]
        for _ in range(5):
            knowing.send_task("record", [declared], queue=THUMBNAILS)
            unknowing.send_task("record", [routed], exchange=THUMBNAILS.exchange, routing_key="photo", declare=[])
        job = dead_letter("thumbnails", knowing.send_task("retry_twice", [retried], queue=THUMBNAILS))
        until(lambda: len(runs(routed)) >= 5 and states("thumbnails") == ["dead"])
        knowing.control.shutdown(destination=nodes)
        assert one.wait() == other.wait() == 0
        assert "queen ignores" not in one.log() + other.log()
    assert [len(runs(token)) for token in (early, declared, routed, retried)] == [1, 5, 5, 3] and job["attempts"] == 3


def test_chains_groups_chords_and_beat_with_short_lived_processes(queue, tmp_path):
    token = unique()
    settings = {
        "result_backend": f"file://{tmp_path}",
        "result_chord_retry_interval": 0.05,
        "task_default_queue": queue,
        "worker_max_tasks_per_child": 3,
        "worker_lost_wait": PATIENCE,
        "beat_schedule": {"often": {"task": "record", "args": [token], "schedule": 1}},
    }
    app = make_app(**settings)
    app.set_current()
    add, total = app.tasks["add"], app.tasks["total"]
    with Worker(queue, "prefork", settings=settings) as worker, Process("Beat", settings, schedule=f"{tmp_path}/beat"):
        results = [
            chain(add.s(1, 2), add.s(3), add.s(4))(),
            group(add.s(n, n) for n in range(3))(),
            chord([add.s(n, n) for n in range(5)], total.s()).apply_async(countdown=0.05),
        ]
        assert [result.get(PATIENCE, interval=0.05) for result in results] == [10, [0, 2, 4], 20]
        until(lambda: len(runs(token)) >= 2)

        broken = chord([add.s(1, 1), app.tasks["autoretry"].s(gate := unique())], total.s())()
        until(broken.failed)
        job = dead_letter(queue, broken.parent.results[1])
        assert job["last_error"].startswith("ValueError: no stock") and len(runs(gate)) == 3
        open_gate(gate)
        sql("SELECT queen.run_job(%s, %s)", queue, job["message_id"])
        until(lambda: len(runs(gate)) == 4 and "dead" not in states(queue))
        assert broken.failed()
        assert "queen ignores" not in worker.log()


@pytest.mark.any_celery
def test_a_role_that_may_only_consume_one_queue_can_work(app, queue):
    role, token = unique("role"), unique()
    sql(f"CREATE ROLE {role} LOGIN; GRANT ALL ON runs, gates, runs_n_seq TO {role}")
    sql("SELECT queen.grant_consumer(%s, %s)", role, queue)
    app.send_task("record", [token], queue=queue, countdown=0.01)
    with Worker(queue, mingle=True, env={"PGUSER": role}) as worker:
        until(lambda: runs(token) and not jobs(queue))
        assert "This worker gets no commands" in worker.log()


@pytest.mark.any_celery
def test_a_task_continues_the_trace_of_its_sender(app, queue):
    trace = pytest.importorskip("opentelemetry.trace", reason="not available: OpenTelemetry")
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(1234, 5, False))):
        result = app.send_task("trace_id", queue=queue)
    assert job_of(queue, result)["headers"]["traceparent"].startswith(f"00-{1234:032x}-")
    with Worker(queue, env={"SHOP_TRACED": "1"}):
        assert result.get(PATIENCE) == 1234
