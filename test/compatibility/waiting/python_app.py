"""Runs the orders that are ready."""
import json

import psycopg

import pg_queen


def fulfil(job, name, conn):
    def value(query, *arguments):
        with conn.cursor() as cursor:
            cursor.execute(query, arguments)
            return cursor.fetchone()[0]

    kind = name.split()[0]
    samples = json.loads(value("SELECT samples()::text"))
    seen = {"steps": [job.step(f"sample {n}", lambda: it) for n, it in enumerate(samples)], "waited": []}
    seen["named"] = job.step("approval#2", lambda: value("SELECT note(%s, 'approval#2')", name))
    if kind == "sleep":
        job.sleep("trial", 7 * 86400)
    elif kind == "children":
        seen["waited"] = [it.result for it in job.children("parts", [pg_queen.NewJob(name, queue="parts")] * 2)]
    else:
        seen["waited"] = [job.wait_for_signal("approval") for _ in range(2 if kind == "again" else 1)]
    seen["early"] = job.wait_for_signal("early#2")
    job.step("ship", lambda: value("SELECT note(%s, 'ship', %s)", name, json.dumps(seen, default=repr)))


if __name__ == "__main__":
    app, conn = pg_queen.App(""), psycopg.connect(autocommit=True)
    app.work("orders")(lambda job: fulfil(job, job.message, conn))
    pg_queen.Worker(app, concurrency=1, burst=True).run()
