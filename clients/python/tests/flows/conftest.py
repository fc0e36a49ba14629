"""A job whose steps a test follows."""

from functools import partial

import pytest

from pg_queen import cancel_job, enqueue, get_job, signal_job
from pg_queen.testing import run_jobs


@pytest.fixture(params=["worker", "run_jobs"])
def play(request, db, jobs, drain):
    """Returns a function that runs what is ready."""
    if request.param == "worker":
        yield drain
    else:
        with db.transaction(force_rollback=True):
            yield lambda: run_jobs(db, jobs, raise_errors=False)


class Order:
    """One job, and the steps that have run."""

    def __init__(self, db, q):
        self.db, self.q, self.done = db, q, []

    def place(self, **options):
        self.id = enqueue(self.db, self.q.name, 1, **options)

    def step(self, job, name, **options):
        return job.step(name, partial(self.done.append, name), **options)

    async def step_async(self, job, name):
        return await job.step_async(name, partial(self.done.append, name))

    def signal(self, name, value=None):
        signal_job(self.db, self.q.name, self.id, name, value)

    def cancel(self):
        return cancel_job(self.db, self.q.name, self.id)

    def run_now(self):
        self.q.column("SELECT queen.run_job(%s, %s)", self.id)

    @property
    def job(self):
        return get_job(self.db, self.q.name, self.id)

    @property
    def outcome(self):
        return self.job.state, self.done


@pytest.fixture
def order(db, q):
    return Order(db, q)
