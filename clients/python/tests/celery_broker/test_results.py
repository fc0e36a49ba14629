"""result_backend = "queen://"."""

import json
import pickle
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from uuid import uuid4

import psycopg
import pytest
from celery import chord, group, signals
from celery.exceptions import ChordError, ImproperlyConfigured, TaskRevokedError, TimeoutError, WorkerLostError
from celery.result import GroupResult
from kombu.exceptions import EncodeError
from shop import make_app, sql
from workers import (
    PATIENCE,
    Role,
    Worker,
    cancel,
    create_queue,
    dead_letter,
    job_of,
    jobs,
    open_gate,
    runs,
    unique,
    until,
)

from pg_queen import Error, NotAllowed
from pg_queen.celery import _result_format, _result_waits, using
from pg_queen.celery.testing import run_tasks

any_celery = pytest.mark.any_celery


def settings_for(queue, **more):
    return {"result_backend": "queen://", "task_default_queue": queue, **more}


class Shop:
    def __init__(self, queue, url="queen://", **settings):
        self.queue, self.app = queue, make_app(url, **settings_for(queue, **settings))
        self.app.set_current()

    def __getattr__(self, name):
        return self.app.tasks[name]


@pytest.fixture(scope="module")
def shared(database):
    queue = create_queue(visibility_timeout="1 hour")
    with Worker(queue, pool="prefork", settings=settings_for(queue)) as worker:
        yield worker.ready()


@pytest.fixture(autouse=True)
def current_app_is_restored(app):
    yield
    app.set_current()


@pytest.fixture
def shop(shared):
    return Shop(shared.queue)


@pytest.fixture
def idle(queue):
    """Its tasks have no worker."""
    return Shop(queue)


@pytest.mark.parametrize("source", ["{'b': 1.10, 'a': [None]}", r"'\0 \udc80 é'", "float('inf')", "'x' * 5_000_000"])
def test_a_result_arrives_as_it_was_returned(shop, source):
    assert repr(shop.produce.delay(source).get(PATIENCE)) == repr(eval(source))


def test_a_failure_is_raised_and_a_retried_dead_letter_mends_it(shop):
    result = shop.autoretry.delay(token := unique())
    with pytest.raises(ValueError, match="no stock"):
        result.get(PATIENCE)
    assert "no stock" in result.traceback and isinstance(result.date_done, datetime)
    open_gate(token)
    sql("SELECT queen.run_job(%s, %s)", shop.queue, dead_letter(shop.queue, result)["message_id"])
    until(lambda: shop.app.AsyncResult(result.id).result == 1)


@any_celery
def test_a_result_that_is_no_json_fails_alone(shop):
    bad, good = shop.produce.delay("object()"), shop.add.delay(1, 2)
    with pytest.raises(EncodeError, match="JSON"):
        bad.get(PATIENCE)
    assert good.get(PATIENCE) == 3


@any_celery
def test_a_huge_result_is_compressed(shop):
    assert len(shop.produce.delay("'x' * (65 << 20)").get(PATIENCE)) == 65 << 20


@any_celery
def test_a_result_that_is_still_too_large_does_not_fail_its_task(idle, monkeypatch):
    for module in "_backend", "_results", "_result_format":
        monkeypatch.setattr(f"pg_queen.celery.{module}.LARGEST_VALUE", 5000)
    with psycopg.connect() as conn, conn.transaction(force_rollback=True), using(conn):
        result = idle.produce.apply_async(["os.urandom(5000).hex()"], link=idle.record.si(token := unique()))
        assert run_tasks(conn, idle.app) == 2 and runs(token)
        with pytest.raises(EncodeError, match="has succeeded, but .* exceeds the limit"):
            result.get(PATIENCE)


@any_celery
def test_a_result_may_be_nested_beyond_the_server_s_stack(idle):
    deep = '{"a": "]]]", "b": ' + "[" * 100_000 + "]" * 100_000 + "}"
    value = _result_format.pack(name := unique(), deep, "application/json", None)
    (results := idle.app.backend.results).write({"id": name, "state": "completed", "value": value})
    assert _result_format.unpack(results.read([name])[name]["value"], None) == deep.encode()
    wide = json.dumps({"rows": [{"text": "[["}] * 5000})
    assert _result_format.pack(name, wide, "application/json", None) == wide


@any_celery
def test_an_expiry_beyond_the_server_s_limit_keeps_the_result_and_a_negative_one_is_refused(queue):
    shop = Shop(queue, result_expires=timedelta(days=365_000))
    shop.app.backend.store_result(name := unique(), 7, "SUCCESS")
    assert shop.app.AsyncResult(name).get(0) == 7
    cancel(queue, result := shop.add.delay(1, 1))
    until(lambda: result.state == "REVOKED")
    with pytest.raises(ImproperlyConfigured, match="result_expires"):
        Shop(queue, result_expires=-1).add.delay(1, 1)
    assert not jobs(queue)


@any_celery
def test_an_id_may_be_bytes_and_a_stored_pending_exists(shop):
    result = shop.add.apply_async([1, 2], task_id=(name := unique()).encode())
    assert result.get(PATIENCE) == shop.app.AsyncResult(name).get(PATIENCE) == 3
    assert not shop.app.backend.task_result_exists(name := unique())
    shop.app.backend.store_result(name, None, "PENDING")
    assert shop.app.backend.task_result_exists(name)


def test_an_errback_that_runs_inline_comes_after_the_failure_is_visible(shop):
    shop.produce.apply_async(["1 / 0"], link_error=shop.inline_errback.s(token := unique()))
    assert until(lambda: runs(token)) == [[["failed"]]]


def test_a_task_that_forgets_its_result_and_is_ignored_has_none(shop):
    result = shop.end_by_hand.delay(token := unique(), forget=True)
    until(lambda: runs(token) and not job_of(shop.queue, result))
    assert result.state == "PENDING"


def test_progress_arrives_in_get_and_costs_the_pool_no_connection(shop, shared):
    result, seen = shop.progress.delay(token := unique()), []
    until(lambda: result.info == 1000)
    until(lambda: len(shared.sessions()) == 2)
    assert result.get(PATIENCE, on_message=lambda meta: (seen.append(meta["status"]), open_gate(token))) == "all"
    assert seen == ["PROGRESS", "SUCCESS"]


def test_the_last_state_of_a_task_that_is_ignored_stays(shop):
    result = shop.progress.delay(unique(), ignore=True)
    until(lambda: (result.state, result.info) == ("PROGRESS", 1000))


def test_a_task_sees_the_states_of_its_threads_and_of_others(shop):
    result = shop.abortable.delay(token := unique())
    assert until(lambda: runs(token)) == [1] and result.info == 1
    result.abort()
    assert result.get(PATIENCE) == "aborted"


@any_celery
@pytest.mark.parametrize("on_duplicate, countdown", [("drop", 0), ("replace", 0), ("drop", 3600), ("replace", 3600)])
def test_of_two_duplicates_the_one_that_gives_way_is_revoked(idle, on_duplicate, countdown):
    options = {"dedup_key": "k", "on_duplicate": on_duplicate, "countdown": countdown}
    first, _, second = (idle.add.apply_async([1, 1], task_id=it, **options) for it in [uuid4()] * 2 + [uuid4()])
    loser, survivor = (second, first) if on_duplicate == "drop" else (first, second)
    with pytest.raises(TaskRevokedError, match="same dedup_key"):
        loser.get(PATIENCE)
    assert survivor.state == "PENDING"


@any_celery
def test_under_gevent_then_calls_back_by_itself(shared):
    program = f"""
import gevent.event, gevent.monkey; gevent.monkey.patch_all()
import shop
done = gevent.event.AsyncResult()
shop.make_app(result_backend="queen://").send_task("add", [1, 2], queue="{shared.queue}").then(done.set)
print(done.get(timeout={PATIENCE}).result)
"""
    pytest.importorskip("gevent", reason="not available: gevent")
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=2 * PATIENCE) == "3\n"


def test_results_and_groups_can_be_saved_and_forgotten(shop):
    results = group(shop.add.s(it, 1) for it in range(30))()
    results.save()
    assert results.get(PATIENCE) == GroupResult.restore(results.id, app=shop.app).get(PATIENCE) == list(range(1, 31))
    results.delete()
    results.forget()
    assert GroupResult.restore(results.id, app=shop.app) is None and results[0].state == "PENDING"


@any_celery
def test_a_result_expires_and_can_be_pickled(queue):
    app = Shop(queue, result_expires=1234).app
    app.backend.store_result(name := unique(), 7, "SUCCESS")
    assert pickle.loads(pickle.dumps(app.AsyncResult(name))).get(0) == 7
    lifetime = "round(extract(epoch FROM expires_at - written_at))"
    assert sql(f"SELECT {lifetime} FROM queen.results WHERE strpos(value::text, %s) > 0", name) == [(1234,)]


def test_chords_keep_their_order_and_shape(shop):
    add, total = shop.add, shop.total
    assert chord([add.s(it, 0) for it in range(20)])(shop.show.s()).get(PATIENCE) == ascii(((list(range(20)),), {}))
    header = [add.s(1, 1) | add.s(1), chord([add.s(2, 2), add.s(3, 3)], total.s()), shop.fan_out.s(4)]
    assert chord(header)(shop.show.s()).get(PATIENCE) == ascii((([3, 10, 6],), {}))
    header = [add.s(1, 1).set(countdown=2), add.s(1, 1) | group(add.s(1), add.s(2))]
    assert chord(header)(shop.show.s()).get(PATIENCE) == ascii((([2, [3, 4]],), {}))
    assert (chord([shop.extend_chord.s()], total.s()) | add.s(100))().get(PATIENCE) == 121


def test_a_group_that_runs_while_its_chord_is_being_sent_does_not_end_it(shop):
    def hold_up(headers, **_):
        if headers["id"] == second:
            until(lambda: len(runs(token)) == 2 and not any(token in str(it["message"]) for it in jobs(shop.queue)))

    token, second = unique(), unique()
    first = shop.add.s(1, 1) | group(shop.record.si(token), shop.record.si(token))
    signals.before_task_publish.connect(hold_up)
    try:
        result = chord([first, shop.add.s(1, 1).set(task_id=second), shop.add.s(2, 2)])(shop.show.s())
    finally:
        signals.before_task_publish.disconnect(hold_up)
    until(lambda: result.ready())
    assert result.get() == ascii((([[None, None], 2, 4],), {}))


def test_the_tasks_of_a_chord_may_have_any_ids(shop):
    ids = [unique() * 40, unique("line\n"), *[unique()] * 2]
    header = [shop.add.s(n, 0).set(task_id=it) for n, it in enumerate(ids)]
    assert chord(header)(shop.show.s()).get(PATIENCE) == ascii((([0, 1, 2, 3],), {}))


def test_an_id_that_a_chord_could_not_count_twice_is_refused(shop, idle):
    twice = [idle.add.s(1, 1) | group(idle.add.s(1).set(task_id="same"), idle.add.s(1)) for _ in range(2)]
    with pytest.raises(ValueError, match="'same' occurs twice"):
        chord(twice)(idle.total.s())
    assert not jobs(idle.queue)
    shop.app.set_current()
    with pytest.raises(ChordError, match="occurs twice"):
        shop.app.AsyncResult(chord([shop.extend_chord.s(*[unique()] * 2)])(shop.total.s()).id).get(PATIENCE)


def test_a_task_that_stores_its_own_outcome_counts_in_its_chord(shop):
    assert chord([shop.end_by_hand.s(unique()), shop.add.s(1, 1)])(shop.total.s()).get(PATIENCE) == 9


def test_a_chord_ends_if_a_chain_or_chord_in_it_breaks_off(shop):
    add, total = shop.add, shop.total
    for member in (
        add.s(1, 1).set(expires=-1) | add.s(1),
        shop.charge.s(1) | group(add.s(1), add.s(2)),
        chord([shop.produce.s("1 / 0")], total.s()),
        chord([shop.produce.s("1 / 0")], total.s()) | add.s(1) | group(add.s(1), add.s(2)),
    ):
        with pytest.raises(ChordError):
            shop.app.AsyncResult(chord([member, add.s(1, 1)])(total.s()).id).get(PATIENCE)


def test_a_failed_member_fails_the_body_and_calls_its_errback(shop):
    body = shop.total.s().on_error(shop.errback.s(token := unique()))
    result = chord([shop.add.s(1, 1), shop.produce.s("1 / 0")])(body)
    with pytest.raises(ZeroDivisionError):
        result.get(PATIENCE)
    with pytest.raises(ChordError, match="ZeroDivisionError"):
        shop.app.AsyncResult(result.id).get(PATIENCE)
    assert until(lambda: runs(token)) == ["ChordError"]


def test_a_failure_reaches_the_group_that_ends_its_chain(shop):
    with pytest.raises(ZeroDivisionError):
        (shop.produce.s("1 / 0") | group(shop.add.s(1), shop.add.s(2))).delay().get(PATIENCE)


def test_a_task_whose_process_dies_or_that_is_revoked_ends_its_chord(shop):
    for member, error in (shop.die.s(unique()), "WorkerLostError"), (shop.add.s(1, 1).set(expires=-1), "Revoked"):
        with pytest.raises(ChordError, match=error):
            shop.app.AsyncResult(chord([member, shop.add.s(1, 1)])(shop.total.s()).id).get(PATIENCE)


def test_a_cancelled_job_ends_its_result_its_chain_and_its_chord(shop):
    chain = shop.add.s(1, 1).set(countdown=3600) | shop.add.s(1)
    body = chord([chain, shop.add.s(1, 1)])(shop.total.s())
    [first] = [job["message"]["task_id"] for job in jobs(shop.queue) if job["state"] == "scheduled"]
    cancel(shop.queue, first)
    for task_id, error in (first, TaskRevokedError), (body.parent[0].id, TaskRevokedError), (body.id, ChordError):
        with pytest.raises(error, match="the job was cancelled"):
            shop.app.AsyncResult(task_id).get(PATIENCE)


@any_celery
def test_a_chord_fails_without_a_worker_if_its_last_member_is_cancelled(idle):
    body = chord([idle.add.s(1, 1)])(idle.total.s())
    cancel(idle.queue, body.parent[0])
    with pytest.raises(ChordError, match="the job was cancelled"):
        idle.app.AsyncResult(body.id).get(PATIENCE)


@any_celery
def test_a_chord_follows_its_tasks_routes_and_serializer(shared):
    shop = Shop(unique(), task_routes={"total": {"priority": 3}, "add": {"queue": shared.queue}})
    body = chord([shop.add.s(1, 1).set(countdown=3600)])(shop.total.s())
    cancel(shared.queue, body.parent[0])
    with pytest.raises(ChordError):
        shop.app.AsyncResult(body.id).get(PATIENCE)
    pickled = {"serializer": "pickle", "queue": shared.queue}
    body = chord([shop.add.s(1, 1).set(**pickled)])(shop.show.si({7}).set(**pickled))
    assert body.get(PATIENCE) == "(({7},), {})"


@any_celery
def test_the_task_of_a_killed_worker_fails():
    shop = Shop(create_queue(visibility_timeout="1 second"))
    with Worker(shop.queue, settings=settings_for(shop.queue)):
        result = shop.progress.delay(unique())
        until(lambda: result.info == 1000)
    with Worker(shop.queue, settings=settings_for(shop.queue)), pytest.raises(WorkerLostError):
        result.get(PATIENCE)


@any_celery
def test_a_locked_result_holds_up_no_other_task(shop):
    result = shop.progress.delay(token := unique())
    until(lambda: result.info == 1000)
    with psycopg.connect() as conn:
        conn.execute("SELECT FROM queen.results WHERE strpos(value::text, %s) > 0 FOR UPDATE", [result.id])
        open_gate(token)
        until(lambda: runs(f"{token} ended"))
        assert shop.add.delay(1, 2).get(PATIENCE) == 3 and not result.ready()
    assert result.get(PATIENCE) == "all" and len(runs(token)) == 1


@pytest.mark.parametrize("pool", ["threads", pytest.param("gevent", marks=any_celery)])
def test_a_chord_and_its_get_outlast_an_outage(queue, pool):
    role, token = Role(), unique()
    shop = Shop(queue, role.settings["broker_url"])
    worker = Worker(queue, pool=pool, settings=settings_for(queue, **role.settings))
    with worker, ThreadPoolExecutor() as threads:
        result = chord([shop.add.s(1, 1), shop.progress.s(token)])(shop.show.s())
        waited = threads.submit(result.get, PATIENCE)
        until(lambda: runs(token))
        with role.outage():
            open_gate(token)
            until(lambda: f"{result.parent[1].id}] succeeded" in worker.log())
        assert waited.result() == ascii((([2, "all"],), {})) and len(runs(token)) == 1
        until(lambda: not jobs(queue))


@any_celery
def test_threads_share_one_sleep_that_takes_on_newcomers(queue, monkeypatch):
    monkeypatch.setattr(_result_waits, "_LONGEST_SLEEP", 10 * PATIENCE)
    app, names = Shop(queue, f"queen://?application_name={(name := unique())}").app, [unique() for _ in range(8)]
    asleep = "SELECT query_start FROM pg_stat_activity WHERE application_name = %s AND wait_event_type = 'Extension'"
    with ThreadPoolExecutor(len(names)) as threads:
        waits = [threads.submit(app.AsyncResult(names[0]).get, 2 * PATIENCE)]
        until(lambda: sql(asleep, name))
        waits += [threads.submit(app.AsyncResult(it).get, 2 * PATIENCE) for it in names[1:]]
        for task_id, wait in reversed(list(zip(names, waits, strict=True))):
            assert len(sql(asleep, name)) <= 1
            app.backend.store_result(task_id, task_id, "SUCCESS")
            assert wait.result(PATIENCE) == task_id


@any_celery
def test_get_times_out(idle):
    for timeout in 0, 0.3:
        with pytest.raises(TimeoutError):
            idle.add.delay(1, 1).get(timeout)


@any_celery
def test_a_codec_and_pickle_cover_results_and_chords(queue):
    settings = {"broker_transport_options": {"codec": "shop.codec"}, "accept_content": ["pickle"]}
    settings.update(task_serializer="pickle", result_serializer="pickle")
    shop = Shop(queue, **settings)
    result = chord([shop.produce.s("{'secret'}")])(shop.add.s([{"secret"}]))
    with Worker(queue, settings=settings_for(queue, **settings)):
        assert result.get(PATIENCE) == [{"secret"}] * 2
    [(stored,)] = sql("SELECT value::json FROM queen.results WHERE strpos(value::text, %s) > 0", result.id)
    assert stored["queen_sealed"]["queen_codec"] == "mirror"


@any_celery
def test_an_erasure_finds_a_result_by_its_task(shop):
    result = shop.add.delay("ann@", "example.com")
    result.get(PATIENCE)
    sql(f"""CALL queen.erase('{shop.queue}', containing => '{{"task_id": "{result.id}"}}')""")
    with pytest.raises(TaskRevokedError, match="erased"):
        shop.app.AsyncResult(result.id).get(PATIENCE)


@any_celery
def test_a_role_without_the_right_is_told_so_before_a_task_runs(queue):
    sql(f"CREATE ROLE {(role := unique('role'))} LOGIN")
    sql("SELECT queen.grant_producer(%s, %s), queen.grant_consumer(%s)", role, queue, role)
    result = Shop(queue, f"queen://{role}@").record.delay(token := unique())
    with pytest.raises(NotAllowed, match="celery.results"):
        result.get(PATIENCE)
    with Worker(queue, settings=settings_for(queue, broker_url=f"queen://{role}@")) as worker:
        until(lambda: 'permission denied for queue "celery.results"' in worker.log())
    assert not runs(token)


@any_celery
def test_a_worker_waits_for_the_extension_s_update():
    sql(f"CREATE DATABASE {(name := unique('old'))}")
    with psycopg.connect(dbname=name, autocommit=True) as conn:
        conn.execute("CREATE EXTENSION queen")
        (version,) = conn.execute("SELECT extversion FROM pg_extension WHERE extname = 'queen'").fetchone()
        set_version = "UPDATE pg_extension SET extversion = %s WHERE extname = 'queen'"
        conn.execute(set_version, ["1.4"])
        result = Shop("celery", f"queen:///{name}").add.delay(1, 2)
        with Worker("celery", settings=settings_for("celery", broker_url=f"queen:///{name}")) as worker:
            until(lambda: "has version 1.4, but this library needs 2.0" in worker.log())
            assert conn.execute("SELECT state FROM queen.list_jobs('celery')").fetchall() == [("ready",)]
            conn.execute(set_version, [version])
            assert result.get(PATIENCE) == 3
    sql(f"DROP DATABASE {name} WITH (FORCE)")


@any_celery
def test_the_backend_refuses_other_databases_and_brokers_and_a_prefix():
    with pytest.raises(ImproperlyConfigured, match="broker's database"):
        make_app(result_backend="queen://elsewhere/app").AsyncResult("x")
    with pytest.raises(ImproperlyConfigured, match="global_keyprefix"):
        Shop("celery", result_backend_transport_options={"global_keyprefix": "a"}).add.delay(1, 1)
    with pytest.raises(ImproperlyConfigured, match="needs a broker_url"):
        make_app("memory://", result_backend="queen://").AsyncResult("x").get(1)


@any_celery
def test_a_job_that_sql_fails_has_its_error(idle):
    result = idle.add.delay(1, 1)
    sql("SELECT queen.fail(message_id, receipt, 'by hand') FROM queen.dequeue(%s)", idle.queue)
    with pytest.raises(Error, match="by hand"):
        result.get(PATIENCE)


def test_run_tasks_runs_a_chord_in_a_test_s_transaction(idle):
    with psycopg.connect() as conn, conn.transaction(force_rollback=True), using(conn):
        result = chord([idle.add.s(1, 1), idle.fan_out.s(3)])(idle.total.s())
        run_tasks(conn, idle.app)
        assert result.get(PATIENCE) == 5
    assert not sql("SELECT 1 FROM queen.results WHERE strpos(value::text, %s) > 0", result.id)
