import pytest

import pg_queen
from pg_queen import NewJob, testing


def test_every_way_to_enqueue_takes_a_type(db, q, jobs, drain):
    seen = {}
    jobs.work(q.name)(lambda job: seen.update({job.message: job.type}))
    pg_queen.enqueue(db, q.name, 0)
    pg_queen.enqueue(db, q.name, 1, type="one", headers={"a": 1})
    pg_queen.enqueue_many(db, q.name, [2, NewJob(3, type="own")], type="all")
    pg_queen.enqueue_many(db, q.name, [4, NewJob(5, type="own", priority="low")], type="all")
    pg_queen.enqueue(db, q.name, 6, type="later", delay=3600)
    pg_queen.declare_cron(db, q.name, "declared", "0 0 29 2 *", 7, type="rule")
    jobs.cron(q.name, "own", "0 0 29 2 *", 8, type="rule")
    drain()
    assert seen == {0: None, 1: "one", 2: "all", 3: "own", 4: "all", 5: "own"}
    assert {job.message: job.type for job in testing.enqueued_jobs(db, q.name)} == {6: "later", 7: "rule", 8: "rule"}
    with pytest.raises(ValueError, match="no valid name"):
        pg_queen.enqueue(db, q.name, 9, type="")


def test_the_helpers_select_by_type(db, q):
    pg_queen.enqueue_many(db, q.name, [NewJob(1, type="welcome"), NewJob(1, type="invoice"), 1])
    assert testing.assert_enqueued(db, q.name, 1, type="welcome", count=1)[0].type == "welcome"
    assert [job.type for job in testing.enqueued_jobs(db, q.name, type="invoice")] == ["invoice"]
    testing.assert_not_enqueued(db, q.name, 1, type="refund")
    with pytest.raises(AssertionError, match=r"(?s)of type 'refund'.*1 \(invoice\)"):
        testing.assert_enqueued(db, q.name, type="refund")
    assert testing.make_job(1, type="welcome").type == "welcome"
