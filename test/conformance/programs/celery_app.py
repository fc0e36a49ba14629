"""A Celery application; as a program, the producer."""
import contextlib

import psycopg
from celery import Celery

import kombu_queen  # noqa: F401  (an installed package needs no import)
import pg_queen.celery
from common import post, request, session_elsewhere, transactions

app = Celery(broker="queen://")
app.conf.update(broker_connection_retry_on_startup=True)


def call(self, message):
    if "-sending" in message["name"]:
        deliver.apply_async([{"name": "jobs-sent"}], queue="jobs", dedup_key="contested")
    response = post(request(message, pg_queen.celery.idempotency_key(), self.request.retries + 1, self.request),
                    pg_queen.celery.is_cancelled)
    if response.status == 422:
        raise ValueError(response.text)
    if response.status >= 300:
        raise self.retry(exc=RuntimeError(response.text), countdown=response.retry_after or 0)


# Celery owns retries; the scenarios need three attempts. By its default, a task that was cut short is not repeated.
deliver = app.task(name="deliver", bind=True, max_retries=2, acks_late=True, reject_on_worker_lost=True)(call)
deliver_once = app.task(name="deliver_once", bind=True, max_retries=2)(call)


def send(queue, message, max_attempts=None, **options):
    step = (deliver_once if max_attempts == 1 else deliver).si(message).set(queue=queue, **options)
    if "-chain" in message["name"]:
        step |= deliver.si({"name": f"{message['name']}-next"}).set(queue=queue)
    step.apply_async()


def send_elsewhere(row, statement, commit):
    if "-atomic" not in row["message"]["name"]:
        with session_elsewhere(statement, commit) as session, pg_queen.celery.using(session):
            return send(row["queue"], row["message"])
    from django import conf, db
    from django.db import transaction

    if not conf.settings.configured:
        conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}})
    with contextlib.suppress(db.IntegrityError), transaction.atomic():
        db.connection.cursor().execute(statement)
        send(row["queue"], row["message"])
        transaction.set_rollback(not commit)
    db.connection.close()


def produce():
    for rows, commit, elsewhere in transactions():
        if elsewhere:
            send_elsewhere(rows[0], elsewhere, commit)
            continue
        with psycopg.connect(prepare_threshold=None) as conn, pg_queen.celery.using(conn):
            for row in rows:
                send(row["queue"], row["message"], **row["options"])
            if not commit:
                conn.rollback()


if __name__ == "__main__":
    produce()
