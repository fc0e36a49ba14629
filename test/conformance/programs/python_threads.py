"""Plain handlers for `pg-queen work`; as a program, the producer."""
import psycopg

import pg_queen
from common import APPLICATION, QUEUES, RULES, decode, is_flow, post, request, session_elsewhere, transactions


def obey(response):
    if response.status == 422:
        raise pg_queen.Fail(response.text)
    if response.status == 429:
        raise pg_queen.Postpone(response.retry_after, response.text)
    if response.retry_after:
        raise pg_queen.Retry(response.retry_after, response.text)
    if response.status >= 300:
        raise RuntimeError(response.text)


def perform(job, message, new_child):
    def call(message):
        obey(post(request(message, job.idempotency_key, job.attempt, job.headers), job.cancelled.is_set))

    if not is_flow(name := message["name"]):
        return call(message)
    job.step("first", lambda: call(message), transaction=False)  # in Django, a failover would undo and repeat it
    job.children("children", [new_child({"name": f"{name}-child{n}"}) for n in (1, 2)])
    job.sleep("rest", 1)
    call({"name": f"{name}-last"})


def handle(job):
    perform(job, job.message, lambda child: child)


def make_app(handler):
    app = pg_queen.App(**APPLICATION)
    for queue in QUEUES:
        app.work(queue, decode=decode)(handler)
    app.consume("events", group="billing", decode=decode)(handler)
    add_rules(app)
    return app


def add_rules(app):
    for rule in RULES:
        app.cron("idle3", rule, "0 0 29 2 *", {"name": rule})


def produce():
    for rows, commit, elsewhere in transactions():
        if elsewhere:
            with session_elsewhere(elsewhere, commit, "postgresql://") as session:
                pg_queen.enqueue(session, rows[0]["queue"], rows[0]["message"])
            continue
        with psycopg.connect(prepare_threshold=None) as conn:
            for row in rows:
                if row["partition"]:
                    pg_queen.push(conn, row["queue"], row["message"], partition=row["partition"], **row["options"])
                else:
                    pg_queen.enqueue(conn, row["queue"], row["message"], **row["options"])
            if not commit:
                conn.rollback()


app = make_app(handle)

if __name__ == "__main__":
    produce()
