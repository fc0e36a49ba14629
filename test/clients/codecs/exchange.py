"""Passes messages from each library to each other one. Runs in the project of docs/reference/encryption.md.

exchange.mjs and exchange.rb take a queue and ids of its jobs, and enqueue each message again inside an array.
Node reverses bytes instead, and Ruby, which cannot send any, passes them on as text.
"""
import os
import subprocess

import pg_queen
import psycopg
from aes_codec import codec
from pg_queen.testing import enqueued_jobs

VALUES = [{"name": "Zoë 😀", "list": [1, 2.5, None]}, "x" * 10000, None]
NODE, RUBY = ["node", "exchange.mjs"], ["/usr/bin/ruby", "exchange.rb"]

# The others encrypt with another key than Python, as during a rotation.
os.environ["QUEUE_KEYS"] = ",".join(reversed(os.environ["QUEUE_KEYS"].split(",")))

with psycopg.connect(autocommit=True) as conn:
    for queue, programs, from_bytes in [("a", [NODE, RUBY], ["\\xff00"]), ("b", [RUBY, NODE], [["\\x00ff"]])]:
        pg_queen.enqueue_many(conn, queue, [*VALUES, b"\x00\xff"], codec=codec)
        for program in programs:
            subprocess.run([*program, queue, *(str(job.id) for job in enqueued_jobs(conn, queue))], check=True)
            queue += ".next"
            assert all(job.message["queen_codec"] == codec.name for job in enqueued_jobs(conn, queue))
        found = [job.message for job in enqueued_jobs(conn, queue, codec=codec)]
        assert found == [*([[value]] for value in VALUES), from_bytes], found
