import pytest
from celery import chain, group
from shop import Mirror, make_app, sql
from workers import Worker, create_queue, jobs, unique, until


def types_in(queue):
    return sorted(job["headers"].get("queen_type", "") for job in jobs(queue))


def counts_of(queue, task):
    query = "SELECT completed, failed, postponed, last_error FROM queen.stat_job_types(%s) WHERE type = %s"
    return next(iter(sql(query, queue, task)), (0, 0, 0, None))


@pytest.fixture(scope="module")
def worker():
    with Worker(create_queue(), "prefork", settings={"result_backend": "cache+memory://"}) as worker:
        yield worker.ready()


def test_a_task_has_its_name_as_its_type_however_it_is_sent(app):
    queue = create_queue(encrypted=False)
    for options in ({}, {"countdown": 3600}, {"serializer": "pickle"}, {"shadow": "sum"}):
        app.send_task("add", [1, 2], queue=queue, **options)
    group([app.signature("add", [1, 2], queue=queue)], app=app).delay()
    make_app(task_protocol=1).send_task("add", [1, 2], queue=queue)
    derived = sql("SELECT queen.job_type(message, headers - 'queen_type') FROM queen.list_jobs(%s)", queue)
    assert derived == [("add",)] * 6
    make_app(broker_transport_options={"codec": Mirror()}).send_task("add", [1, 2], queue=queue)
    for own in ("sum", None):
        app.send_task("add", [1, 2], queue=queue, headers={"queen_type": own})
    assert types_in(queue) == ["", *["add"] * 7, "sum"]


def test_what_the_end_of_a_task_sends_has_its_own_type(app, worker, queue):
    chain(app.signature("add", [1, 2], queue=worker.queue), app.signature("show", queue=queue), app=app).delay()
    app.send_task("retry_once", [unique()], {"queue": queue}, queue=worker.queue, headers={"queen_type": "moved"})
    until(lambda: len(jobs(queue)) == 2)
    assert types_in(queue) == ["moved", "show"]
    assert until(lambda: counts_of(worker.queue, "moved")[3]) == "OSError: the bank is away"


@pytest.mark.parametrize(
    "task, args, error",
    [
        ("total", [1], "TypeError: 'int' object is not iterable"),
        ("retry_twice", ["types", 3600], "KeyError: 'still missing'"),
        ("retry_silently", [], "KeyError: 'iban'"),
        ("autoretry_later", [], "ZeroDivisionError: division by zero"),
        ("decline", [], "shop.Declined: no money"),
    ],
)
def test_a_task_that_raises_counts_as_failed_with_its_own_error(app, worker, task, args, error):
    app.send_task(task, args, queue=worker.queue)
    until(lambda: any(counts_of(worker.queue, task)))
    assert counts_of(worker.queue, task) == (0, 1, 0, error)


def test_a_task_that_keeps_requeueing_itself_counts_as_postponed(app, worker):
    app.send_task("reject", [unique()], queue=worker.queue)
    until(lambda: counts_of(worker.queue, "reject")[1] == 2)
    assert counts_of(worker.queue, "reject")[:3] == (0, 2, 3)


def test_a_chord_that_waits_counts_as_neither_failed_nor_postponed(app, worker):
    waiting = {"interval": 0.2, "result": [app.AsyncResult(unique()).as_tuple()]}
    result = app.send_task("celery.chord_unlock", [unique(), app.signature("show")], waiting, queue=worker.queue)
    query = "SELECT 1 FROM queen.list_jobs(%s) WHERE message->>'task_id' = %s AND headers @@ '$.**.retries > 2'"
    until(lambda: sql(query, worker.queue, result.id))
    assert counts_of(worker.queue, "celery.chord_unlock")[:3] == (0, 0, 0)
