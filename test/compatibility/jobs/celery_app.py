"""celery_app.py store|work: leaves tasks of each kind in the queue "stored", or runs them and prints what they get."""
import datetime
import sys

import psycopg
from celery import Celery, chain
from celery.contrib.testing.worker import start_worker

import kombu_queen  # noqa: F401  (an installed package needs no import)
from harness import PATIENCE, until
from pg_queen.celery import idempotency_key

IS_STORING = sys.argv[1] == "store"
FUTURE = datetime.datetime(2999, 1, 1, tzinfo=datetime.timezone.utc)
app = Celery(broker="queen://")
app.conf.update(task_default_queue="stored", accept_content=["json", "pickle"], task_acks_late=True)


@app.task(name="note", bind=True)
def note(self, kind, *args, **kwargs):
    if IS_STORING:
        raise self.retry(eta=FUTURE) if kind == "retried" else ValueError(kind)
    request = self.request
    key = None if kind == "after chain" else str(idempotency_key())  # a chain's next step is a new job
    print(kind, ascii([args, kwargs, request.id, request.retries, request.get("shop"), key]), file=sys.__stdout__)
    return f"after {kind}"


def work():
    unfinished = "SELECT count(*) FROM queen.list_jobs('stored') WHERE state IN ('ready', 'running')"
    with psycopg.connect(autocommit=True) as conn:
        with start_worker(app, perform_ping_check=False, shutdown_timeout=PATIENCE):
            assert until(lambda: conn.execute(unfinished).fetchone() == (0,))


if IS_STORING:
    note.delay("retried")
    note.delay("dead")
    work()
    note.delay("plain", 1.5, None, "größe", {"zz": 1, "a": [True]}, to="ann")
    note.delay("inexact", "\0", 1e300)
    note.apply_async(["pickled", b"\xff", {1}], serializer="pickle")
    note.apply_async(["compressed"], compression="zlib")
    note.apply_async(["options"], priority=9, key="ann", dedup_key="once", headers={"shop": "north"})
    note.apply_async(["scheduled"], eta=FUTURE)
    chain(note.s("chain"), note.s(2)).delay()
else:
    work()
