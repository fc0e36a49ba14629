#!/usr/bin/python3 -B
"""The rows of bench/idle_workers.sh: idle_cost.py SETTLE SECONDS SUBJECT…"""
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from processes import processor_seconds
from subjects import SUBJECTS, Subject
from trial import ROLES, Trial

SETTLE, SECONDS = map(float, sys.argv[1:3])
PORT, POSTMASTER = int(os.environ["PGPORT"]), int(os.environ["QUEEN_SERVER_PID"])


def server_seconds() -> float:
    """Of the server's living processes, and of those that have ended."""
    children = Path(f"/proc/{POSTMASTER}/task/{POSTMASTER}/children").read_text().split()
    ended = Path(f"/proc/{POSTMASTER}/stat").read_text().rpartition(") ")[2].split()[13:15]
    return (sum(processor_seconds(int(pid)) for pid in (POSTMASTER, *children))
            + sum(map(int, ended)) / os.sysconf("SC_CLK_TCK"))


def measure(t: Trial, title: str) -> None:
    def used() -> tuple[float, float]:
        return sum(worker.processor_seconds() for worker in t.workers), server_seconds()

    time.sleep(SETTLE)
    before = used()
    time.sleep(SECONDS)
    worker, server = (f"{(end - start) / SECONDS * 100:.2f} %" for start, end in zip(before, used()))
    [(connections,)] = t.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'worker'")
    print(f"| {title} | {connections} | {worker if t.workers else '–'} | {server} |", flush=True)


def report(subject: Subject, directory: Path, with_baseline: bool) -> None:
    t = Trial(subject, directory, PORT, PORT)
    t.environment["PGHOST"] = os.environ["PGHOST"]  # this server has only a socket
    try:
        t.prepare()
        t.sql("SELECT queen.declare_queue(queue, 'work') FROM unnest(%s) queue", t.settings.work_queues)
        if with_baseline:
            measure(t, "nobody")
        t.work()
        t.service.release(*t.begin("first"))
        t.drain()
        t.end_producers()
        measure(t, subject.title)
    finally:
        t.close()
        subprocess.run(["dropdb", "--force", "--if-exists", subject.name], check=True)


def main() -> None:
    for role in ROLES:
        subprocess.run(["createuser", role], check=True)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory:
        for n, subject in enumerate(SUBJECTS[name] for name in sys.argv[3:]):
            if missing := subject.missing():
                print(f"| {subject.title} | not available: {missing} | – | – |")
            else:
                report(subject, Path(directory), with_baseline=n == 0)
    for role in ROLES:
        subprocess.run(["dropuser", role], check=True)


main()
