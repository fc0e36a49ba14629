"""Starting, stopping and losing connections."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from support import PATIENCE, Reports, cut_off, until

import pg_queen
from pg_queen import _cli
from pg_queen._worker.handler_lease import HandlerLease


def sessions(db, name):
    query = "SELECT pid, query FROM pg_stat_activity WHERE application_name = %s"
    return db.execute(query, [name]).fetchall()


def test_an_idle_worker_sleeps_on_one_connection_and_wakes_for_a_job(db, q, jobs, start):
    reports = Reports()
    names = [f'{q.name} "{{,\\%s é {n}' for n in range(20)]
    for name in names[:10]:
        jobs.work(name)(reports.put)
    for name in names[10:]:
        jobs.consume(name)(reports.put)
    worker = start(f"application_name={q.name}")
    until(lambda: sum("worker_wait" in query for _, query in sessions(db, q.name)) == 1 == len(sessions(db, q.name)))
    pg_queen.enqueue(db, names[3], 1)
    pg_queen.push(db, names[13], 1)
    assert {reports.next().queue, reports.next().queue} == {names[3], names[13]}
    assert len(sessions(db, q.name)) <= 2
    worker.finish()
    until(lambda: not sessions(db, q.name))


def test_a_worker_sleeps_beside_a_backlog_and_wakes_for_each_queue(db, q, other, jobs, start, monkeypatch, caplog):
    monkeypatch.setattr("pg_queen._worker.loop.LONGEST_WAIT", 3600)
    reports, go_on = Reports(), threading.Event()
    jobs.work(q.name, concurrency=1)(lambda job: go_on.wait(2 * PATIENCE))
    jobs.work(other.name)(reports.put)

    def sleeps():
        query = "SELECT FROM pg_stat_activity WHERE application_name = %s AND wait_event_type = 'Extension'"
        return db.execute(query, [q.name]).rowcount

    pg_queen.enqueue_many(db, q.name, range(2))
    start(f"application_name={q.name}", stop_timeout=0)
    until(sleeps)
    pg_queen.enqueue(db, other.name, 1)
    reports.next()
    until(sleeps)
    go_on.set()
    until(lambda: q.messages() == [])
    pg_queen.enqueue(db, q.name, 2)
    until(lambda: q.messages() == [])
    assert "trying again" not in caplog.text


def test_an_outcome_is_recorded_after_reconnecting(db, q, jobs, start, role, caplog):
    q.create(visibility_timeout="1 hour", keep_finished="1 day")
    conninfo, reports, go_on = role("consumer"), Reports(), threading.Event()

    @jobs.work(q.name)
    def handle(job):
        reports.put(job.message)
        return go_on.wait(PATIENCE)

    job_id = pg_queen.enqueue(db, q.name, 1)
    start(conninfo, concurrency=1)
    reports.next()
    let_in = cut_off(db, conninfo)
    go_on.set()
    until(lambda: "cannot connect" in caplog.text)
    let_in()
    until(lambda: pg_queen.get_job(db, q.name, job_id).result)
    pg_queen.enqueue(db, q.name, 2)
    assert reports.next() == 2


def test_a_handler_is_stopped_when_its_lease_cannot_be_extended(db, q, jobs, start, role):
    q.create("log", lease_time=1, worker_timeout=0, retry_delay=0, max_deliveries=1000)
    conninfo, reports, is_over = role("consumer"), Reports(), threading.Event()

    @jobs.consume(q.name)
    def handle(message):
        if not is_over.is_set():
            reports.put("started")
            reports.put(message.cancelled.wait(PATIENCE))

    pg_queen.push(db, q.name, 1)
    start(conninfo)
    reports.next()
    let_in = cut_off(db, conninfo)
    assert reports.next() is True
    assert q.lag() == 1
    is_over.set()
    let_in()


@pytest.mark.parametrize("kind", ["work", "log"])
def test_a_lease_that_runs_out_costs_an_attempt(db, q, jobs, drain, monkeypatch, kind):
    monkeypatch.setattr("pg_queen._worker.slots._WATCH_INTERVAL", 0.01)
    leases, attempts = [], []
    monkeypatch.setattr(HandlerLease, "renew", lambda lease, *_: leases.append(lease))

    def handle(delivery):
        attempts.append(delivery.attempt)
        if len(attempts) <= 2:
            leases[-1].expires_at = 0  # as if it had kept the interpreter lock for that long
            delivery.cancelled.wait(PATIENCE)

    if kind == "work":
        jobs.work(q.name)(handle)
        pg_queen.enqueue(db, q.name, 1, max_attempts=2)
    else:
        jobs.consume(q.name, options={"max_deliveries": 2})(handle)
        pg_queen.push(db, q.name, 1)
    drain()
    assert attempts == [1, 2]
    assert q.dead() == [(1, "timed out: the lease could not be extended in time")]


def test_the_stop_timeout_gives_jobs_back_whatever_their_handlers_do(db, q, jobs, start, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.slots._GRACE", 0.2)
    monkeypatch.setattr("pg_queen._worker.supervisor._RECORDING_TIME", PATIENCE)
    reports, go_on = Reports(), threading.Event()

    @jobs.work(q.name)
    def handle(job):
        reports.put(None)
        (job.cancelled if job.message == "returns early" else go_on).wait(PATIENCE)

    ids = pg_queen.enqueue_many(db, q.name, ["returns early", "goes on"])
    worker = start(stop_timeout=0)
    reports.next(), reports.next()
    worker.finish()
    found = [pg_queen.get_job(db, q.name, job_id) for job_id in ids]
    go_on.set()
    assert [(job.state, job.attempts) for job in found] == [("ready", 0)] * 2


def test_a_queue_of_the_wrong_kind_holds_up_no_other(db, q, other, jobs, start, role):
    jobs.work(q.name)(print)
    jobs.work(other.name)(lambda job: None)
    pg_queen.push(db, q.name, 1)
    with pytest.raises(pg_queen.Error, match="log queue"):
        pg_queen.Worker(jobs).run()
    pg_queen.enqueue(db, other.name, 1)
    start(role("consumer"))  # it may not declare, so it finds out only when it takes
    until(lambda: other.messages() == [])


def test_a_worker_takes_its_connections_from_a_function_in_any_isolation(db, q, jobs, drain):
    jobs.work(q.name)(lambda job: None)
    jobs.cron(q.name, "rule", "@yearly", "cron", skip_while="waiting")
    pg_queen.enqueue(db, q.name, 1)
    options = "-c default_transaction_isolation=serializable"
    drain(lambda: psycopg.connect(options=options, row_factory=psycopg.rows.dict_row))
    assert q.messages() == ["cron"]


def test_a_worker_deletes_the_cron_rules_that_its_app_no_longer_has(db, q, jobs, drain):
    earlier, neighbour = pg_queen.App(application="conftest"), pg_queen.App()
    for app in (earlier, jobs):
        app.work(q.name)(print)
        app.cron(q.name, "kept", "0 0 29 2 *", b"\0\xff", headers={"h": 1}, ttl=60)
    earlier.cron(q.name, "removed", "0 0 29 2 *")
    neighbour.work(f"{q.name} of another app")(print)
    neighbour.cron(q.name, "of another app", "0 0 29 2 *")
    pg_queen.declare_cron(db, q.name, "of an admin", "0 0 29 2 *")
    for app in (earlier, neighbour):
        pg_queen.Worker(app, burst=True).run()
    drain()
    assert q.column("SELECT timer_key FROM queen.list_cron_rules(%s)") == ["kept", "of an admin", "of another app"]
    assert q.column("SELECT payload FROM queen.list_jobs(%s) WHERE timer_key = 'kept'") == [b"\0\xff"]


def test_a_worker_leaves_the_cron_rules_of_other_applications(db, q):
    def run(module, *rules, **options):
        app = eval("pg_queen.App(**options)", {"__name__": module, "pg_queen": pg_queen, "options": options})
        app.work(q.name)(print)
        for rule in rules:
            app.cron(q.name, rule, "0 0 29 2 *")
        pg_queen.Worker(app, burst=True).run()
        return q.column("SELECT timer_key FROM queen.list_cron_rules(%s)")

    pg_queen.declare_cron(db, q.name, "of 1.4", "0 0 29 2 *", headers={"declared_by": "pg_queen.App"})
    assert run("billing", "nightly") == run("backfill") == ["nightly", "of 1.4"]
    assert run("billing", "of 1.4") == ["of 1.4"]
    assert run("moved", application="billing") == []


def test_a_worker_names_the_queue_or_rule_that_is_invalid(q, jobs, drain):
    options = {"colour": "red"}
    jobs.work(q.name, options=options)(print)
    jobs.cron(q.name, "typo", "61 * * * *")
    with pytest.raises(pg_queen.Error, match=f'queue "{q.name}".*colour'):
        drain()
    options.clear()
    with pytest.raises(pg_queen.Error, match='cron rule "typo"'):
        drain()


def test_a_right_that_is_revoked_holds_up_no_other_queue(db, q, other, jobs, start, role, caplog):
    name, reports = role().removeprefix("user="), Reports()
    for queue in (q, other):
        queue.create(visibility_timeout="1 hour")
        db.execute("SELECT queen.grant_consumer(%s, %s)", [name, queue.name])
        jobs.work(queue.name)(lambda job: reports.put(job.queue))
    start(f"user={name}")
    pg_queen.enqueue(db, q.name, 1)
    assert reports.next() == q.name
    db.execute("SELECT queen.revoke_consumer(%s, %s)", [name, q.name])
    for queue in (q, other):
        pg_queen.enqueue(db, queue.name, 2)
    assert reports.next() == other.name
    until(lambda: f"could not take from queue '{q.name}'" in caplog.text)
    db.execute("SELECT queen.grant_consumer(%s, %s)", [name, q.name])
    assert reports.next() == q.name


@pytest.mark.parametrize("conninfo", ["", psycopg.connect], ids=["a string", "a function"])
def test_a_worker_is_named_after_its_process_if_it_connects_with(db, q, jobs, drain, conninfo, monkeypatch):
    monkeypatch.delenv("PGAPPNAME", raising=False)
    monkeypatch.setattr("socket.gethostname", lambda: "h" * 99)
    names = []
    jobs.work(q.name)(lambda job: names.append(pg_queen.get_job(db, q.name, job.id).application_name))
    pg_queen.enqueue(db, q.name, 1)
    drain(conninfo)
    assert names == [f"pg-queen {'h' * 40}:{os.getpid()}"]


def test_a_worker_shares_the_loop_of_its_application(db, q, jobs):
    async def main():
        loops = asyncio.Queue()

        @jobs.work(q.name)
        async def handle(job):
            async with await psycopg.AsyncConnection.connect() as conn:
                loops.put_nowait(asyncio.get_running_loop())
                await job.complete_async(conn)

        async with pg_queen.Worker(jobs, stop_timeout=PATIENCE):
            assert q.options()["max_delivery_attempts"] == 25
            pg_queen.enqueue(db, q.name, 1)
            assert await asyncio.wait_for(loops.get(), PATIENCE) is asyncio.get_running_loop()
        with pytest.raises(pg_queen.NotInstalled):
            async with pg_queen.Worker(jobs, "dbname=postgres"):
                pass

    asyncio.run(main())
    assert q.messages() == []


def test_cancelling_run_async_lets_handlers_finish(db, q, jobs):
    async def main():
        @jobs.work(q.name)
        async def handle(job):
            running.cancel()
            for _ in range(10):
                await asyncio.sleep(0)

        running = asyncio.create_task(pg_queen.Worker(jobs, concurrency=1, stop_timeout=PATIENCE).run_async())
        with pytest.raises(asyncio.CancelledError):
            await running

    pg_queen.enqueue_many(db, q.name, [1, 2])
    asyncio.run(main())
    assert q.messages() == q.messages("ready") == [2]


@pytest.fixture
def command(tmp_path, q):
    (tmp_path / "shop.py").write_text(f"""
import multiprocessing, signal, sys, pg_queen
app = pg_queen.App()

@app.work({q.name!r})
def handle(job):
    child = multiprocessing.get_context("fork").Process(target=signal.raise_signal, args=[signal.SIGTERM])
    child.start()
    child.join()
    print("started; its child ended with", child.exitcode, flush=True)
    raise pg_queen.Fail(sys.stdin.read())
""")
    environment = {**os.environ, "PYTHONPATH": str(Path(pg_queen.__file__).parent.parent)}
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    processes = []

    def run(*arguments):
        words = [sys.executable, "-m", "pg_queen", "work", *arguments]
        processes.append(subprocess.Popen(words, cwd=tmp_path, env=environment, text=True, **pipes))
        return processes[-1]

    yield run
    for process in processes:
        process.kill()
        process.wait()


def test_the_command_finishes_after_sigterm_unlike_its_children_and_escapes_its_log(db, q, command):
    pg_queen.enqueue_many(db, q.name, [1, 2])
    process = command("shop:app", "-c", "1", "-d", os.environ["PGDATABASE"], "--stop-timeout", str(PATIENCE))
    with closing(process.stdout):
        assert process.stdout.readline() == "started; its child ended with -15\n"
    process.send_signal(signal.SIGTERM)
    assert any("stopping" in line for line in process.stderr)
    with closing(process.stdin):
        process.stdin.write("a\x1b[2J\nforged")
    with closing(process.stderr):
        assert "a\\x1b[2J\n    forged" in process.stderr.read()
    assert process.wait(PATIENCE) == 0
    assert (q.messages("dead"), q.messages("ready")) == ([1], [2])


def test_the_command_says_what_is_wrong_and_keeps_passwords_to_itself(command, tmp_path, monkeypatch, capsys):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(_cli, "_set_up_logging", lambda level: None)
    cases = [
        (["shop:missing"], 2, "no pg_queen.App named 'missing'"),
        (["shop.py"], 2, "expected a module"),
        (["shop", "--prefetch", "10001"], 2, "prefetch must be"),
        (["shop", "-d", "postgres"], 1, 'database "postgres" does not have the extension'),
        (["shop", "-d", f"host={tmp_path} password=secret"], 3, "cannot connect"),
        (["shop", "-d", "postgresql://me:secret%zz@/db"], 3, "is invalid"),
    ]
    for arguments, status, text in cases:
        with pytest.raises(SystemExit) as end:
            sys.exit(_cli.run(["work", *arguments]))
        errors = capsys.readouterr().err
        assert end.value.code == status and text in errors and "secret" not in errors


@pytest.mark.parametrize("pace", ["-1", "1001", "fast", "2.5"])
def test_an_invalid_pace_is_refused(q, jobs, drain, monkeypatch, pace):
    monkeypatch.setenv("QUEEN_PACE", pace)
    jobs.work(q.name)(print)
    with pytest.raises(pg_queen.Error, match="QUEEN_PACE must be"):
        drain()


def test_the_pace_is_passed_to_the_server(q, jobs, drain, monkeypatch, statements):
    monkeypatch.setenv("QUEEN_PACE", "100")
    jobs.work(q.name)(print)
    drain()
    assert '"pace_ms":100' in [it for it in statements if "worker_wait" in it][-1]
