import uuid
from datetime import date, datetime, timedelta, timezone

import psycopg
import pytest

import pg_queen
from pg_queen import NewJob, NewMessage

FAR = datetime(2999, 1, 2, 3, 4, 5, 600000, timezone(timedelta(hours=2)))
AWKWARD = ["", "NULL", '"{a,b}\\', "%s %b $1", "é😀", "\\u0000", None, 0, False, [], {}, 2**80, b"", b"\x00\xff"]


def test_enqueue_passes_every_option(db, q):
    job_id = pg_queen.enqueue(
        db, q.name, {"n": 1}, priority="high", key=17, ttl=timedelta(hours=1), max_attempts=3, headers={"a": 1}
    )
    job = pg_queen.get_job(db, q.name, str(job_id))
    assert (job.id, job.state, job.message, job.priority) == (job_id, "ready", {"n": 1}, "high")
    assert (job.key, job.max_attempts, job.headers["a"]) == ("17", 3, 1)
    assert job.expires_at - job.enqueued_at == timedelta(hours=1)


def test_a_job_can_be_scheduled_and_cancelled(db, q):
    at = pg_queen.enqueue(db, q.name, 1, deliver_at=FAR)
    after = pg_queen.get_job(db, q.name, pg_queen.enqueue(db, q.name, 2, delay=3600))
    assert pg_queen.get_job(db, q.name, at).run_at == FAR
    assert after.state == "scheduled"
    assert pg_queen.cancel_job(db, q.name, at) == "cancelled"
    assert q.messages() == [2]


def test_duplicates_are_dropped_replaced_or_refused(db, q):
    first = pg_queen.enqueue(db, q.name, 1, dedup_key="k")
    assert pg_queen.enqueue(db, q.name, 2, dedup_key="k") == first
    assert pg_queen.enqueue(db, q.name, 3, dedup_key="k", on_duplicate="replace") != first
    with pytest.raises(psycopg.errors.UniqueViolation):
        pg_queen.enqueue(db, q.name, 4, dedup_key="k", on_duplicate="error")
    assert q.messages("ready") == [3]


@pytest.mark.parametrize("way", ["singly", "in arrays", "as objects"])
def test_awkward_messages_arrive_as_they_were_enqueued(db, q, jobs, drain, way):
    if way == "singly":
        ids = [pg_queen.enqueue(db, q.name, message) for message in AWKWARD]
    else:
        ids = pg_queen.enqueue_many(db, q.name, (NewJob(m, ttl=9999) if way == "as objects" else m for m in AWKWARD))
    assert repr([pg_queen.get_job(db, q.name, job_id).message for job_id in ids]) == repr(AWKWARD)
    seen = {}
    jobs.work(q.name)(lambda job: seen.update({job.id: job.message}))
    drain()
    assert repr([seen[job_id] for job_id in ids]) == repr(AWKWARD)


def test_awkward_messages_arrive_as_they_were_pushed(db, q, jobs, drain):
    ids = [pg_queen.push(db, q.name, message) for message in AWKWARD] + pg_queen.push_many(db, q.name, AWKWARD)
    seen = []
    jobs.consume(q.name)(lambda message: seen.append((message.id, message.message)))
    drain()
    assert repr(seen) == repr(list(zip(ids, AWKWARD * 2, strict=True)))


@pytest.mark.parametrize("own", [{}, {"max_attempts": 9}], ids=["in arrays", "as objects"])
def test_a_new_job_overrides_the_options_of_its_call(db, q, own):
    elements = [1, NewJob(2, key="own", dedup_key="d", headers={"b": 2}, **own), NewJob(3, dedup_key="d")]
    ids = pg_queen.enqueue_many(db, q.name, elements, priority="low", key="all", headers={"a": 1}, max_attempts=4)
    first, second = (pg_queen.get_job(db, q.name, job_id) for job_id in ids[:2])
    assert ids[2] == ids[1]
    assert (first.priority, first.key, first.max_attempts, first.headers.get("b")) == ("low", "all", 4, None)
    assert (second.priority, second.key, second.max_attempts) == ("low", "own", own.get("max_attempts", 4))
    assert (second.headers["a"], second.headers["b"]) == (1, 2)


def test_the_start_of_a_new_job_replaces_that_of_its_call(db, q):
    pg_queen.enqueue_many(db, q.name, [1, NewJob(2, delay=0)], deliver_at=FAR)
    assert (q.messages("scheduled"), q.messages("ready")) == ([1], [2])


def test_push_many_spreads_over_partitions_and_drops_duplicates(db, q):
    elements = [1, NewMessage(2, partition="b", dedup_key="k", headers={"x": 1}), NewMessage(3, "b", "k")]
    pg_queen.push_many(db, q.name, elements, partition="a")
    query = "SELECT partition, message, headers FROM queen.list_messages(%s) ORDER BY 1"
    assert db.execute(query, [q.name]).fetchall() == [("a", 1, None), ("b", 2, {"x": 1})]


def test_an_empty_list_is_nothing_and_a_dict_is_no_list(db, q):
    assert pg_queen.enqueue_many(db, q.name, []) == pg_queen.push_many(db, q.name, []) == []
    with pytest.raises(TypeError, match="list of messages"):
        pg_queen.enqueue_many(db, q.name, {"a": 1})


def test_what_cannot_be_encoded_leaves_the_transaction_usable(db, q):
    circular = []
    circular.append(circular)
    with db.transaction():
        for message in [float("nan"), "a\0b", "\\\0", {"\0": 1}, "\ud800", {1, 2}, FAR, circular]:
            for send in (pg_queen.enqueue, pg_queen.push):
                with pytest.raises(pg_queen.EncodeError, match="as bytes"):
                    send(db, q.name, message)
        pg_queen.enqueue(db, q.name, "fine")
    assert q.messages() == ["fine"]


def test_bad_options_leave_the_transaction_usable(db, q):
    bad = [{"priority": 5}, {"key": ""}, {"dedup_key": "a\nb"}, {"key": "é" * 128}, {"max_attempts": 0}]
    bad += [{"deliver_at": datetime(2999, 1, 1)}, {"deliver_at": date(2999, 1, 1)}, {"delay": "1 hour"}]
    with db.transaction():
        for options in bad:
            with pytest.raises((ValueError, TypeError)):
                pg_queen.enqueue(db, q.name, 1, **options)
        pg_queen.enqueue(db, q.name, "fine")
        for foreign in (uuid.uuid4(), "x"):
            assert pg_queen.get_job(db, q.name, foreign) is None
            assert pg_queen.cancel_job(db, q.name, foreign) == "absent"
    assert q.messages() == ["fine"]


def test_cron_rules_feed_work_queues_and_logs(db, q, other):
    assert pg_queen.declare_cron(db, q.name, "r", "@yearly", {"n": 1}, timezone=timezone.utc) == "scheduled"
    assert q.messages("scheduled") == [{"n": 1}]
    assert pg_queen.unschedule_cron(db, q.name, "r") == "cancelled"
    pg_queen.declare_queue(db, other.name, "log", {"lease_time": timedelta(minutes=2)})
    assert pg_queen.declare_cron(db, other.name, "r", "@yearly", b"x", partition="p") == "scheduled"
    assert other.options()["lease_time"] == "00:02:00"


def test_a_producer_needs_no_other_right(q, role):
    with psycopg.connect(role("producer")) as conn:
        job_id = pg_queen.enqueue(conn, q.name, 1)
        assert pg_queen.get_job(conn, q.name, job_id).message == 1
        assert pg_queen.cancel_job(conn, q.name, job_id) == "cancelled"


def test_a_missing_right_is_explained(q, role, jobs, drain):
    with psycopg.connect(role("consumer")) as conn, pytest.raises(pg_queen.NotAllowed, match="grant_producer"):
        pg_queen.enqueue(conn, q.name, 1)
    jobs.work(q.name)(print)
    with pytest.raises(pg_queen.NotAllowed, match="grant_consumer"):
        drain(role("producer"))


def test_a_missing_or_old_extension_is_explained(db, q, jobs, drain):
    jobs.work(q.name)(print)
    db.execute(f"CREATE DATABASE {q.name}")
    with psycopg.connect(dbname=q.name, autocommit=True) as conn:
        for call in lambda: pg_queen.enqueue(conn, q.name, 1), lambda: drain(f"dbname={q.name}"):
            with pytest.raises(pg_queen.NotInstalled, match="CREATE EXTENSION"):
                call()
        conn.execute("CREATE EXTENSION queen; UPDATE pg_extension SET extversion = '1.4' WHERE extname = 'queen'")
        with pytest.raises(pg_queen.Outdated, match="has version 1.4, but this library needs 2.0: run ALTER EXTENSION"):
            drain(f"dbname={q.name}")
        conn.execute("ALTER FUNCTION queen.enqueue_array RENAME TO missing")
        with pytest.raises(pg_queen.Outdated, match="ALTER EXTENSION queen UPDATE"):
            pg_queen.enqueue(conn, q.name, 1)
    db.execute(f"DROP DATABASE {q.name} WITH (FORCE)")


def test_a_job_beyond_the_years_of_python_can_be_read(db, q):
    job_id = pg_queen.enqueue(db, q.name, 1, delay=1.8e12)
    assert pg_queen.get_job(db, q.name, job_id).run_at.year == 9999


def test_a_shortened_stack_keeps_the_cause_of_a_dead_letter(q, db):
    def descend(depth):
        return step(depth) if depth else 1 / 0

    def step(depth):  # Python would abridge a frame that repeats directly
        return descend(depth - 1)

    with pytest.raises(ZeroDivisionError) as caught:
        descend(200)
    error = pg_queen.errors.describe(caught.value)
    assert "..." in error
    pg_queen.enqueue(db, q.name, 1)
    db.execute("SELECT queen.fail(message_id, receipt, %s) FROM queen.dequeue(%s)", [error, q.name])
    causes = db.execute("SELECT cause FROM queen.search_dead(%s)", [q.name]).fetchall()
    assert causes == [("ZeroDivisionError: division by zero",)]


def test_a_dedup_window_outlasts_its_job(db, q, jobs, drain):
    seen = []
    jobs.work(q.name)(lambda job: seen.append(job.message))
    for _ in range(2):
        pg_queen.enqueue(db, q.name, 1, dedup_key="1", dedup_window=3600)
        pg_queen.enqueue_many(db, q.name, [pg_queen.NewJob(2, dedup_key="2")], dedup_window=3600)
        pg_queen.enqueue_many(db, q.name, [pg_queen.NewJob(3, dedup_key="3", dedup_window=3600), 4])
        drain()
    assert sorted(seen) == [1, 2, 3, 4, 4]


def test_a_dedup_window_prevails_over_that_of_a_log(db, q):
    q.create("log", dedup_window=0)
    messages = [pg_queen.NewMessage(1, dedup_key="1")]
    for _ in range(2):
        pg_queen.push_many(db, q.name, messages, dedup_window=3600)
    assert q.column("SELECT message FROM queen.peek(%s)") == [1]
