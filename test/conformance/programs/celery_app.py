"""A Celery application; as a program, the producer."""
import psycopg
from celery import Celery

import kombu_queen  # noqa: F401  (an installed package needs no import)
import pg_queen.celery
from common import post, request, transactions

app = Celery(broker="queen://")
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, broker_connection_retry_on_startup=True)


@app.task(name="deliver", bind=True, max_retries=2)     # Celery owns retries; the scenarios need three attempts
def deliver(self, message):
    response = post(request(message, pg_queen.celery.idempotency_key(), self.request.retries + 1, self.request),
                    pg_queen.celery.is_cancelled)
    if response.status == 422:
        raise ValueError(response.text)
    if response.status >= 300:
        raise self.retry(exc=RuntimeError(response.text), countdown=response.retry_after or 0)


def produce():
    for rows, commit in transactions():
        with psycopg.connect(prepare_threshold=None) as conn, pg_queen.celery.using(conn):
            for row in rows:
                deliver.apply_async([row["message"]], queue=row["queue"], headers=row["headers"])
            if not commit:
                conn.rollback()


if __name__ == "__main__":
    produce()
