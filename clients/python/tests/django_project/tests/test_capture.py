import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from django.db import connection
from django.test import TransactionTestCase

from .support import manage, sql, wait_until

COPIES = Path(__file__).parents[5] / "test/clients/copies.sql"


def await_writes():
    goal = sql("SELECT last_value + 10 FROM copies.writes")[0][0]
    wait_until(lambda: sql("SELECT last_value > %s FROM copies.writes", goal)[0][0])


@contextmanager
def writes():
    done = threading.Event()

    def write():
        try:
            while not done.wait(0.005):
                sql("SELECT copies.write()")
        finally:
            connection.close()

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            await_writes()
            yield
            await_writes()
        finally:
            done.set()
            writer.result()


def faults():
    wait_until(lambda: sql("SELECT copies.have_caught_up()")[0][0])
    return sql("SELECT copies.faults()")[0][0]


class CaptureTests(TransactionTestCase):
    def migrate(self, target):
        run = manage("migrate", "catalog", target, INSTALLED_APPS=["catalog"])
        self.assertEqual(run.returncode, 0, run.stdout)

    def test_old_and_new_consumers_copies_follow_migrations_under_writes(self):
        self.migrate("0001")
        self.addCleanup(sql, "SELECT queen.drop_queue('products')")
        self.addCleanup(sql, "DROP SCHEMA copies CASCADE; DROP TABLE IF EXISTS catalog_product, catalog_article")
        sql(COPIES.read_text())

        # Each is checked by itself, because the next would send the rows again.
        for target in ("0002", "0003", "0004", "0005", "0006"):
            with writes():
                self.migrate(target)
            self.assertEqual(faults(), "", target)
        self.assertEqual(
            sql("SELECT content::text FROM copies.whole WHERE id = 1"),
            [('{"id": 1, "name": "product 1", "price": 1.00, "title": "product 1"}',)],
        )

        sql("DELETE FROM copies.whole WHERE id = 1; UPDATE copies.old SET title = ''; UPDATE copies.new SET name = ''")
        self.assertEqual(faults(), "whole old new")
