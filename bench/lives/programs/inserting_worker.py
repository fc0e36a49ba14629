"""inserting_worker.py work|log BATCH PREFETCH library|statement QUEUE…: a worker that inserts each message.

It completes it in the same transaction: through the library, or in the INSERT's own statement, which saves round trips.
"""
import json
import logging
import sys
from importlib import import_module
from typing import Any

import psycopg

kind, batch, prefetch, completion = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4]
INSERT = f"INSERT INTO effects {'VALUES (%s::jsonb)' if batch == 1 else 'SELECT jsonb_array_elements(%s::jsonb)'}"

connection = psycopg.connect(autocommit=True, prepare_threshold=0)
cursor = connection.cursor()


def handle(items: list[Any]) -> None:
    last = items[-1]
    text = json.dumps(last.message if batch == 1 else [item.message for item in items])
    if completion == "library":
        with connection.transaction():
            cursor.execute(INSERT, [text])
            if kind == "log":
                last.ack(connection)
            else:
                for job in items:
                    job.complete(connection)
    elif batch == 1:
        cursor.execute("INSERT INTO effects SELECT %s::jsonb WHERE queen.complete(%s, %s::uuid)",
                       [text, last.id, last.receipt])
    else:
        # The division rolls the batch back if a job is no longer this worker's.
        cursor.execute(f"WITH i AS ({INSERT}) SELECT 1 / bool_and(done)::int"
                       " FROM queen.complete_batch(%b, %b::text[]::uuid[]) done",
                       [text, [job.id for job in items], [job.receipt for job in items]])


if completion == "statement":
    logging.disable(logging.WARNING)  # the worker would report each job as lost
queen = import_module("pg_queen")
app = queen.App("")
for name in sys.argv[5:]:
    if batch == 1:
        (app.consume if kind == "log" else app.work)(name)(lambda item: handle([item]))
    else:
        (app.consume_batch if kind == "log" else app.work_batch)(name, batch_size=batch)(handle)
queen.Worker(app, concurrency=1, prefetch=prefetch).run()
