"""The DAGs of run.py."""
import os
import time

from airflow.sdk import dag, task


def note(text):
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(text + "\n")


@dag(is_paused_upon_creation=False)
def report():
    @task
    def part(number):
        note(f"part {number}")
        time.sleep(5)
        return number

    @task(retries=1, retry_delay=1, queue="totals")
    def total(numbers, ti=None):
        note(f"total {sum(numbers)} attempt {ti.try_number}")
        assert ti.try_number == 2

    total(part.expand(number=list(range(6))))


@dag(is_paused_upon_creation=False)
def broken():
    @task
    def fail():
        note("fail")
        raise ValueError("as intended")

    fail()


report()
broken()
