"""Passes messages, jobs and signals between the libraries. Runs in the project of docs/reference/encryption.md.

The other programs take an action, a queue, and the ids of its jobs. They write to the queue's name plus ".next":

    relay    enqueues each message again inside an array. Node and Go reverse bytes instead, and Ruby, which cannot
             send any, passes them on as text.
    signal   enqueues a copy of the job, and sends that two signals: its message, and one without a value.
    work     runs the job, which enqueues its arguments and those two signals.
"""
import os
import subprocess
from typing import Any

import pg_queen
import psycopg
from aes_codec import codec
from pg_queen.testing import enqueued_jobs

VALUES = [{"name": "Zoë 😀", "list": [1, 2.5, None]}, "x" * 10000, None, 2**64 - 1, 1 - 2**63]
JOB = {"job_class": "EchoJob", "arguments": VALUES}
NODE, RUBY, GO = ["node", "exchange.mjs"], ["/usr/bin/ruby", "exchange.rb"], ["./exchange"]
PYTHON: list[str] = []

# The others encrypt with another key than Python, as during a rotation.
os.environ["QUEUE_KEYS"] = ",".join(reversed(os.environ["QUEUE_KEYS"].split(",")))
subprocess.run(["go", "build", "-o", "exchange", "exchange.go", "aes_codec.go"], check=True)
conn = psycopg.connect(autocommit=True)


def act_here(action: str, queue: str) -> None:
    following = queue + ".next"
    if action == "signal":
        copy = pg_queen.enqueue(conn, following, JOB, codec=codec)
        pg_queen.signal_job(conn, following, copy, "value", JOB, codec=codec)
        pg_queen.signal_job(conn, following, copy, "bare", codec=codec)
        return
    app = pg_queen.App(codec=codec)

    @app.work(queue)
    def echo(job: pg_queen.Job[Any]) -> None:
        seen = [job.message["arguments"], job.wait_for_signal("value"), job.wait_for_signal("bare")]
        pg_queen.enqueue(conn, following, seen, codec=codec)

    pg_queen.Worker(app, burst=True).run()


def pass_on(queue: str, messages: list[Any], stations: list[tuple[list[str], str]]) -> list[Any]:
    """Returns what comes out of the last station."""
    pg_queen.enqueue_many(conn, queue, messages, codec=codec)
    for program, action in stations:
        if program is PYTHON:
            act_here(action, queue)
        else:
            subprocess.run([*program, action, queue, *(str(job.id) for job in enqueued_jobs(conn, queue))], check=True)
        queue += ".next"
        assert all(job.message["queen_codec"] == codec.name for job in enqueued_jobs(conn, queue))
    return [job.message for job in enqueued_jobs(conn, queue, codec=codec)]


ROUTES: list[tuple[list[list[str]], object]] = [
    ([NODE, RUBY], ["\\xff00"]),
    ([RUBY, NODE], [["\\x00ff"]]),
    ([GO], b"\xff\x00"),
    ([GO, NODE, GO, RUBY, GO], [["\\xff00"]]),
]
for number, (programs, from_bytes) in enumerate(ROUTES):
    found = pass_on(f"route{number}", [*VALUES, b"\x00\xff"], [(program, "relay") for program in programs])
    wrapped: list[Any] = VALUES
    for _ in programs:
        wrapped = [[value] for value in wrapped]
    assert found == [*wrapped, from_bytes], (programs, found)

for number, other in enumerate([PYTHON, NODE, RUBY]):
    for name, sender, worker in ("to", other, GO), ("from", GO, other):
        found = pass_on(f"{name}_go{number}", [JOB], [(sender, "signal"), (worker, "work")])
        assert found == [[VALUES, JOB, True]], (sender, worker, found)
