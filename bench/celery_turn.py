"""celery_turn.py BROKER_URL TASKS SETTINGS WARM_UP: one turn of bench/celery.sh.

Starts a worker, sends it the tasks one by one, and waits until the last has run. Prints the tasks a second, and the
microseconds of processor time that a task costs the sender and the worker's main process.
"""

import json
import multiprocessing
import os
import sys
import time
from importlib import import_module
from typing import Any

# The package is not installed, so kombu does not find it by itself.
import_module("kombu_queen")

PATIENCE = 600

processes = multiprocessing.get_context("fork")
remaining: Any = processes.Value("i", 0)
done = processes.Event()
app = import_module("celery").Celery("bench", broker=sys.argv[1])
app.conf.update(json.loads(sys.argv[3]))


def count(order: int, customer: str) -> None:
    with remaining.get_lock():
        remaining.value -= 1
        if remaining.value == 0:
            done.set()


task = app.task(count, name="count", ignore_result=True)


def work() -> None:
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    app.worker_main(["--quiet", "worker", "--loglevel=error", "--without-mingle", "--without-gossip"])


def run(tasks: int) -> None:
    remaining.value = tasks
    done.clear()
    for order in range(tasks):
        task.delay(order, customer="ada@example.com")
    if not done.wait(PATIENCE):
        sys.exit(f"celery_turn.py: {remaining.value} tasks were not run")


def processor_time(pid: int | None) -> float:
    with open(f"/proc/{pid}/stat") as stat:
        fields = stat.read().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    tasks = int(sys.argv[2])
    worker = processes.Process(target=work)
    worker.start()
    try:
        run(int(sys.argv[4]))
        before = time.monotonic(), time.process_time(), processor_time(worker.pid)
        run(tasks)
        after = time.monotonic(), time.process_time(), processor_time(worker.pid)
    finally:
        worker.terminate()
        worker.join()
    seconds, sender, main_process = (end - start for start, end in zip(before, after))
    print(round(tasks / seconds), round(sender / tasks * 1e6), round(main_process / tasks * 1e6))


if __name__ == "__main__":
    main()
