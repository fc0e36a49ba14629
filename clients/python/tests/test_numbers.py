"""Numbers that a float would change."""

from decimal import Decimal

import pytest
from support import Scrambler

import pg_queen
from pg_queen import NewJob
from pg_queen._json import from_json

EXACT = Decimal("12345678.123456789012")


@pytest.mark.parametrize("text", ["0.1", "19.90", "-0.0", "1e22", "0.30000000000000004", "1.50000000000000000000"])
def test_a_float_that_prints_as_the_same_value_stays(text):
    assert repr(from_json(text)) == repr(float(text))


@pytest.mark.parametrize("text", ["0.30000000000000001", "9007199254740993.0", "1e400", "1E-400", "4e-324"])
def test_any_other_is_a_decimal(text):
    assert repr(from_json(text)) == repr(Decimal(text))


@pytest.mark.parametrize("codec", [None, Scrambler()], ids=["plain", "codec"])
def test_digits_survive_each_way(db, q, jobs, drain, codec):
    q.create(keep_finished="1 hour")

    @jobs.work(q.name)
    def handle(job):
        if job.type == "child":
            return job.message
        step = job.step("step", lambda: job.message)
        (child,) = job.children("child", [NewJob(job.message, type="child")])
        return [job.message, job.headers["h"], step, child.result, job.wait_for_signal("go")]

    job_id = pg_queen.enqueue(db, q.name, EXACT, headers={"h": EXACT}, codec=codec)
    pg_queen.signal_job(db, q.name, job_id, "go", EXACT, codec=codec)
    drain(codec=codec)
    assert pg_queen.get_job(db, q.name, job_id, codec=codec).result == [EXACT] * 5
    assert {it.result for it in pg_queen.list_steps(db, q.name, job_id, codec=codec)} - {None} == {EXACT}


def test_a_cron_rule_stores_a_json_number(db, q, jobs, drain):
    jobs.work(q.name)(print)
    jobs.cron(q.name, "rule", "0 0 29 2 *", [EXACT])
    drain()
    assert q.column("SELECT message::text FROM queen.list_jobs(%s)") == [f"[{EXACT}]"]


@pytest.mark.parametrize("text", ["NaN", "Infinity", "1e131072", "1e-16384"])
def test_a_decimal_that_the_server_would_refuse_is_not_sent(db, q, text):
    with pytest.raises(pg_queen.EncodeError):
        pg_queen.enqueue(db, q.name, Decimal(text))
