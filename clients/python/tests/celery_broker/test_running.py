import json

import psycopg
import pytest
from celery.exceptions import TaskRevokedError
from shop import make_app, sql
from workers import PATIENCE, Worker, create_queue, dead_letter, job_of, jobs, open_gate, runs, unique, until

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def test_a_task_runs_and_returns_its_result(app, worker):
    result = app.send_task("add", [2, 3], queue=worker.queue)
    assert result.get(PATIENCE) == 5
    until(lambda: not job_of(worker.queue, result))


def test_results_can_be_polled_while_others_are_awaited(app, solo):
    results = [app.send_task("add", [n, n], queue=solo.queue) for n in range(30)]
    assert [result.get(PATIENCE) for result in results[:20]] == list(range(0, 40, 2))
    assert all(until(result.ready) for result in results[20:])


def test_arguments_arrive_unchanged(app, solo):
    values = [
        {"zip": 1, "a": {"zip": 2, "a": 3}},
        [{"a": 1, "b": 2}, {"b": 1, "a": 2}],
        "a\0b",
        "\udc80",
        "\ud83d",
        "🐝 \\u0000",
        [1.0, 1e-7, 2**80],
        1e100,
        -0.0,
        float("inf"),
    ]
    sent = [app.send_task("show", [value], {"long": 1, "b": 2}, queue=solo.queue, argsrepr="\0") for value in values]
    assert [it.get(PATIENCE) for it in sent] == [ascii(((value,), {"long": 1, "b": 2})) for value in values]
    for options in ({"serializer": "pickle"}, {"compression": "zlib"}):
        assert app.send_task("add", [1, 2], queue=solo.queue, **options).get(PATIENCE) == 3


def test_a_task_can_be_enqueued_in_sql(solo):
    token = unique()
    message, headers = json.dumps({"task": "record", "args": [token]}), json.dumps({"traceparent": TRACEPARENT})
    [(job_id,)] = sql("SELECT queen.enqueue(%s, %s, headers => %s)::text", solo.queue, message, headers)
    assert until(lambda: runs(token)) == [{"id": job_id, "eta": None, "traceparent": TRACEPARENT}]


def test_a_scheduled_task_can_be_run_now(app, solo):
    token = unique()
    job = job_of(solo.queue, app.send_task("record", [token], queue=solo.queue, eta="2999-01-01T00:00:00+00:00"))
    sql("SELECT queen.run_job(%s, %s)", solo.queue, job["message_id"])
    assert until(lambda: runs(token))[0]["eta"] == "2999-01-01T00:00:00+00:00"


def test_a_revoked_id_can_be_used_again(app, solo):
    task_id = "\\ü{" * 200
    # No worker listens to this exchange, so only the database remembers the command.
    with make_app(control_exchange="unheard") as sender:
        sender.control.revoke([task_id])
    assert sql("SELECT 1 FROM queen.list_messages('celery.revoked') WHERE message->>'task_id' = %s", task_id)
    app.send_task("record", [token := unique()], queue=solo.queue, countdown=0.01, task_id=task_id)
    until(lambda: runs(token))


def test_an_expired_task_is_reported_as_revoked(app, solo):
    result = app.send_task("add", [1, 2], queue=solo.queue, expires=-1)
    with pytest.raises(TaskRevokedError):
        result.get(PATIENCE)
    until(lambda: not job_of(solo.queue, result))


@pytest.mark.parametrize("task", ["fail", "fail_late"])
def test_a_failed_task_is_a_dead_letter_that_can_be_retried(app, worker, task):
    token = unique()
    result = app.send_task(task, [token], queue=worker.queue)
    job = dead_letter(worker.queue, result)
    assert job["attempts"] == 1
    assert job["last_error"].startswith("ValueError: no stock \\x00 \\udc80\n")
    assert "in fail_until_open" in job["last_error"]
    open_gate(token)
    sql("SELECT queen.run_job(%s, %s)", worker.queue, job["message_id"])
    until(lambda: runs(token) and not job_of(worker.queue, result))


def test_an_error_in_throws_fails_the_result_but_makes_no_dead_letter(app, worker):
    errback = app.signature("record", [token := unique()], queue=worker.queue, immutable=True)
    result = app.send_task("charge", [1], queue=worker.queue, link_error=errback)
    until(lambda: result.failed() and runs(token))
    assert not job_of(worker.queue, result)
    dead_letter(worker.queue, app.send_task("charge", [0], queue=worker.queue))


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_task_can_send_its_next_run_under_its_own_key(app, solo, in_transaction):
    options = {"queue": solo.queue, "dedup_key": (token := unique())}
    app.send_task("run_twice", [token, in_transaction], options, **options)
    until(lambda: len(runs(token)) == 2)


def test_celery_owns_retries_and_they_keep_the_keys_and_the_trace(app, prefork):
    token, queue = unique(), prefork.queue
    result = app.send_task("retry_twice", [token], queue=queue, key="ada", headers={"traceparent": TRACEPARENT})
    job = dead_letter(queue, result)
    assert job["last_error"].startswith("KeyError: 'still missing'") and job["priority"] == "medium"
    until(lambda: [job["state"] for job in jobs(queue) if token in str(job["message"])] == ["dead"])
    key = runs(token)[0][0]
    assert runs(token) == [[key, "ada", TRACEPARENT]] * 3 and key != result.id


@pytest.mark.parametrize("throw", [True, False])
def test_a_retry_is_the_same_job_with_its_error(app, worker, throw):
    token, queue = unique(), worker.queue
    options = {"countdown": 3600, "priority": 9, "throw": throw}
    job = {"message": {"task": "retry_once", "args": [token], "kwargs": options}, "max_attempts": 1}
    [(job_id,)] = sql("SELECT message_id::text FROM queen.enqueue_many(%s, %s::jsonb)", queue, json.dumps([job]))
    job = until(lambda: job_of(queue, job_id))
    assert (job["message_id"], job["state"], job["attempts"], job["priority"]) == (job_id, "retrying", 1, "high")
    assert job["last_error"].startswith("OSError: the bank is away\n" if throw else "celery.exceptions.Retry")
    sql("SELECT queen.run_job(%s, %s)", queue, job_id)
    until(lambda: not job_of(queue, job_id))
    assert runs(token) == [False, False]


def test_a_retry_survives_an_error_that_cannot_be_pickled(app, prefork):
    result = app.send_task("retry_unpicklable", queue=prefork.queue)
    job = until(lambda: (job := job_of(prefork.queue, result))["last_error"] and job)
    assert job["state"] == "retrying" and "OSError" in job["last_error"]


def test_a_retry_with_another_queue_or_key_or_a_distant_time_is_a_new_job(app, prefork, queue):
    def retry(options, **first):
        arguments = {"token": unique(), "countdown": 3600, **options}
        result = app.send_task("retry_once", kwargs=arguments, queue=prefork.queue, **first)
        target = options.get("queue", prefork.queue)
        until(lambda: job_of(target, result).get("state") in ("scheduled", "retrying"))
        return [job["state"] for job in jobs(queue) + jobs(prefork.queue) if result.id in str(job["message"])]

    assert retry({"queue": queue}) == retry({"key": "bob"}) == retry({"countdown": 10**9}) == ["scheduled"]
    assert retry({"dedup_key": None}, dedup_key=unique()) == ["scheduled"]
    assert retry({"dedup_key": (key := unique())}, dedup_key=key) == ["retrying"]


def test_a_retry_keeps_its_dedup_key(app, prefork):
    options = {"kwargs": {"token": unique(), "countdown": 3600}, "queue": prefork.queue, "dedup_key": unique()}
    first = app.send_task("retry_once", **options)
    until(lambda: job_of(prefork.queue, first).get("state") in ("scheduled", "retrying"))
    assert not job_of(prefork.queue, app.send_task("retry_once", **options))


@pytest.mark.any_celery
def test_a_key_that_outlasts_its_job_drops_a_later_task_but_no_retry(app):
    of_queue, of_call = create_queue(dedup_until="window"), create_queue()
    sends = [(of_queue, {}, {}), (of_queue, {"key": "bob"}, {}), (of_call, {"key": "bob"}, {"dedup_window": 3600})]
    with Worker(f"{of_queue},{of_call}"):
        for queue, retry, first in sends:
            options = {"queue": queue, "dedup_key": (token := unique()), **first}
            app.send_task("retry_once", [token], {"countdown": 0, **retry}, **options).get(PATIENCE)
            until(lambda queue=queue: not jobs(queue))
            app.send_task("retry_once", [token], {"countdown": 3600}, **options)
            assert not jobs(queue) and len(runs(token)) == 2


def test_a_number_from_sql_keeps_its_digits(solo):
    message = f'{{"task": "note_values", "args": ["{(token := unique())}", 12345678.123456789012, 0.5]}}'
    sql("SELECT queen.enqueue(%s, %s::jsonb)", solo.queue, message)
    assert until(lambda: runs(token)) == [["12345678.123456789012", 0.5]]


def test_a_dead_letter_gets_its_retries_back(app, threads):
    result = app.send_task("autoretry", [token := unique()], queue=threads.queue)
    sql("SELECT queen.run_job(%s, %s)", threads.queue, dead_letter(threads.queue, result)["message_id"])
    dead_letter(threads.queue, result)
    assert len(runs(token)) == 6


def test_a_task_sends_at_once_but_its_callback_commits_with_its_outcome(app, worker, queue):
    token, callback = unique(), app.signature("show", queue=queue)
    result = app.send_task("send_and_hold", [token], {"queue": queue}, queue=worker.queue, link=callback)
    until(lambda: runs(token))
    with psycopg.connect() as conn:
        job_id = job_of(worker.queue, result)["message_id"]
        conn.execute("SELECT FROM queen.messages WHERE message_id = %s FOR UPDATE", [job_id])
        open_gate(token)
        result.get(PATIENCE)
        assert [job["message"]["task"] for job in jobs(queue)] == ["add"]
    until(lambda: not job_of(worker.queue, result))
    assert [job["message"]["task"] for job in jobs(queue)] == ["add", "show"]


def test_a_task_whose_callback_is_refused_is_a_dead_letter_after_one_run(app, solo):
    sql("SELECT queen.create_queue(%s, 'log')", log := unique())
    result = app.send_task("record", [token := unique()], queue=solo.queue, link=app.signature("show", queue=log))
    assert log in dead_letter(solo.queue, result)["last_error"] and len(runs(token)) == 1


def test_context_variables_end_with_their_task(app, worker):
    assert not any(app.send_task("swap_customer", ["ada"], queue=worker.queue).get(PATIENCE) for _ in range(3))


def test_the_server_shows_the_worker(prefork):
    query = "SELECT library, pid, slots, queues FROM queen.pg_stat_queen_app_workers WHERE name = %s"
    assert until(lambda: sql(query, prefork.node)) == [("celery", prefork.process.pid, 2, [prefork.queue])]


@pytest.mark.parametrize("how", ["cancelled", "replaced"])
def test_a_task_is_not_retried_after_its_job_was(app, worker, how):
    token, queue = unique(), worker.queue
    result = app.send_task("retry_when_open", [token], queue=queue, dedup_key=token)
    until(lambda: runs(token))
    job_id = job_of(queue, result)["message_id"]
    if how == "cancelled":
        sql("SELECT queen.cancel_job(%s, %s)", queue, job_id)
    else:
        app.send_task("add", [1, 1], queue=queue, dedup_key=token, on_duplicate="replace")
    open_gate(token)
    until(lambda: not sql("SELECT 1 FROM queen.get_job(%s, %s)", queue, job_id))
    assert not job_of(queue, result)


def test_a_task_that_has_noticed_its_cancellation_is_not_retried(app, threads):
    token, queue = unique(), threads.queue
    result = app.send_task("retry_when_open", [token, True], queue=queue)
    until(lambda: runs(token))
    sql("SELECT queen.cancel_job(%s, %s)", queue, job_of(queue, result)["message_id"])
    until(lambda: runs(f"{token} retried"))
    assert not job_of(queue, result)


def test_corrected_arguments_prevail_over_the_body(app, solo):
    def run_corrected(**options):
        result = app.send_task("show", ["old"], {"big": 1e20}, queue=solo.queue, countdown=3600, **options)
        job = job_of(solo.queue, result)
        assert "body" in job["message"]
        message = json.dumps({**job["message"], "args": ["new"]})
        sql("SELECT queen.run_job(%s, %s, message => %s)", solo.queue, job["message_id"], message)
        return result

    assert run_corrected().get(PATIENCE) == ascii((("new",), {"big": 1e20}))
    assert 'remove "body"' in dead_letter(solo.queue, run_corrected(serializer="pickle"))["last_error"]


def test_a_malformed_header_makes_a_dead_letter_and_the_worker_lives(app, worker):
    for header in (*({"timelimit": limit} for limit in (30, [1], "x", ["30", None])), {"expires": 1}):
        message = {"task": "add", "args": [1, 1], "task_id": unique()}
        sql("SELECT queen.enqueue(%s, %s, headers => %s)", worker.queue, json.dumps(message), json.dumps(header))
        dead_letter(worker.queue, message["task_id"])
    assert app.send_task("add", [1, 1], queue=worker.queue).get(PATIENCE) == 2


def test_a_retry_outlives_the_rollback_of_its_task(app, solo):
    token = unique()
    app.send_task("retry_in_transaction", [token], queue=solo.queue)
    until(lambda: len(runs(token)) == 2)


def test_ignore_completes_and_reject_requeues_or_fails(app, prefork):
    ignored, rejected = unique(), unique()
    result = app.send_task("ignore", [ignored], queue=prefork.queue)
    job = dead_letter(prefork.queue, app.send_task("reject", [rejected], queue=prefork.queue))
    assert "not mine" in job["last_error"] and runs(rejected) == [False, True, True, True, True]
    until(lambda: runs(ignored) and not job_of(prefork.queue, result))


def test_what_cannot_be_run_is_a_dead_letter_and_the_worker_lives(app, solo):
    garbage = {"task": "add", "body": "e3s="}
    cases = [
        ({"task": "add", "args": 1}, '"args" must be an array'),
        ({"order": 1}, "the message is not a task"),
        (garbage, "DecodeError"),
        ({**garbage, "body": "WzFd"}, "ValueError"),
    ]
    ids = [sql("SELECT queen.enqueue(%s, %s)", solo.queue, json.dumps(message))[0][0] for message, _ in cases]
    ids += sql("SELECT queen.enqueue_bytes(%s, '\\xff00')", solo.queue)[0]
    for job_id, error in zip(ids, [error for _, error in cases] + [""], strict=True):
        query = "SELECT last_error FROM queen.get_job(%s, %s) WHERE state = 'dead' AND attempts = 1"
        assert error in until(lambda: sql(query, solo.queue, job_id))[0][0]  # noqa: B023
    assert app.send_task("add", [1, 1], queue=solo.queue).get(PATIENCE) == 2


def test_an_unregistered_task_is_postponed_without_an_attempt_or_a_result(app, solo):
    result = app.send_task("unknown", queue=solo.queue)
    job = until(lambda: (job := job_of(solo.queue, result))["last_error"] and job)
    assert job["last_error"] == "postponed: celery.exceptions.NotRegistered: the worker has no task unknown"
    assert app.send_task("add", [1, 1], queue=solo.queue).get(PATIENCE) == 2
    assert (job["attempts"], result.state) == (0, "PENDING")
    sql("SELECT queen.cancel_job(%s, %s)", solo.queue, job["message_id"])


def test_a_task_that_kills_its_process_ends_as_a_dead_letter(app, prefork):
    for task, attempts in [("die", 1), ("die_late", 3)]:
        token = unique()
        job = dead_letter(prefork.queue, app.send_task(task, [token], queue=prefork.queue))
        assert "WorkerLostError" in job["last_error"] and len(runs(token)) == attempts


def test_what_gets_past_celery_in_a_thread_is_a_dead_letter(app, threads):
    for task, error in [("exit", "SystemExit"), ("exhaust", "MemoryError")]:
        assert error in dead_letter(threads.queue, app.send_task(task, queue=threads.queue))["last_error"]


def test_a_task_over_its_time_limit_is_a_dead_letter(app, prefork):
    result = app.send_task("hold", [unique()], queue=prefork.queue, time_limit=0.2)
    assert "TimeLimitExceeded" in dead_letter(prefork.queue, result)["last_error"]


def test_a_running_task_can_be_terminated(app, prefork):
    token = unique()
    result = app.send_task("hold", [token], queue=prefork.queue)
    until(lambda: runs(token))
    result.revoke(terminate=True, signal="KILL")
    until(lambda: not job_of(prefork.queue, result))


def test_ping_and_inspect_reach_the_workers(app, prefork, threads):
    nodes = [prefork.node, threads.node]
    assert app.control.inspect(nodes, timeout=PATIENCE).ping() == {node: {"ok": "pong"} for node in nodes}
    active = app.control.inspect([threads.node], timeout=PATIENCE).active_queues()
    assert [queue["name"] for queue in active[threads.node]] == [threads.queue]
    assert sql("SELECT options->>'retention' FROM queen.describe_queues('celery.answers')") == [("00:00:20",)]


def test_a_worker_can_be_given_another_queue(app, threads, queue):
    result = app.send_task("add", [1, 2], queue=queue)
    app.control.add_consumer(queue, destination=[threads.node])
    assert result.get(PATIENCE) == 3


def test_a_monitor_gets_the_events_that_it_asks_for(app, prefork):
    # In the threads pool, Celery drops the events that arise while it sends others.
    seen = []
    with app.connection() as conn:
        receiver = app.events.Receiver(conn, handlers={"*": seen.append}, routing_key="task.#")
        with receiver.consumer_context(wakeup=True) as (receiving, _, _):
            app.control.enable_events(destination=[prefork.node], reply=True, timeout=PATIENCE)
            result = app.send_task("record", [unique()], queue=prefork.queue)
            while ("task-started", result.id) not in [(event["type"], event.get("uuid")) for event in seen]:
                receiving.drain_events(timeout=PATIENCE)
    assert all(event["type"].startswith("task-") for event in seen)
