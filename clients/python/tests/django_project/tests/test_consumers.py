from contextlib import nullcontext
from decimal import Decimal
from unittest import mock

from django.db import connection, connections, transaction
from django.test import TransactionTestCase
from shop.models import Note

import pg_queen
from pg_queen.django import exactly_once

from .support import PATIENCE, sql


def note(event, conn=None):
    Note.objects.create(text=f"{event.group} {event.message['price']} {event.attempt}")
    if event.attempt == 1:
        raise ValueError("once")


class ConsumerTests(TransactionTestCase):
    databases = {"default", "other"}

    def test_writes_commit_with_their_event_and_the_worker_leaves_no_session(self):
        self.addCleanup(sql, "SELECT queen.drop_queue('sales')")
        app = pg_queen.App(f"dbname={connection.settings_dict['NAME']}", parse_float=Decimal)
        options = {"retry_delay": 0}
        app.consume("sales", group="marked", options=options)(exactly_once(lambda event: note(event)))
        app.consume("sales", group="proxy", options=options, transaction=connection)(note)
        app.consume("sales", group="alias", options=options, transaction=connections["default"])(note)
        sql("""SELECT queen.push('sales', '{"price": 1234567890123456.78}')""")
        kept = []  # as until the next garbage collection
        app.middleware(lambda _: kept.append(connections["default"]) or nullcontext())
        with mock.patch("pg_queen._worker.runner._THREADS_END_WITHIN", PATIENCE):
            pg_queen.Worker(app, burst=True).run()
        expected = [f"{group} 1234567890123456.78 2" for group in ("alias", "marked", "proxy")]
        self.assertEqual(sorted(Note.objects.values_list("text", flat=True)), expected)
        self.assertEqual({conn.connection for conn in kept}, {None})

    def test_a_bulk_push_keeps_what_an_array_must_escape(self):
        self.addCleanup(sql, "SELECT queen.drop_queue('sales')")
        sent, seen = ['"a", {b}', "back\\slash\\", "it's 100%s", "NULL", None, b"\\\0", {"é": "\n"}], []
        pg_queen.push_many(connection, "sales", sent)
        app = pg_queen.App(f"dbname={connection.settings_dict['NAME']}")
        app.consume("sales")(lambda event: seen.append(event.message))
        pg_queen.Worker(app, burst=True).run()
        self.assertEqual(seen, sent)

    def test_exactly_once_refuses_a_handlers_write_to_another_database(self):
        self.addCleanup(sql, "SELECT queen.drop_queue('sales')")
        app = pg_queen.App(f"dbname={connection.settings_dict['NAME']}")
        app.consume("sales", group="a")(exactly_once(lambda event: Note.objects.using("other").create(text="a")))
        sql("SELECT queen.push('sales', '1')")
        with self.assertLogs("pg_queen", "WARNING") as logs:
            with mock.patch("pg_queen._worker.runner._THREADS_END_WITHIN", PATIENCE):
                pg_queen.Worker(app, burst=True).run()
        self.assertIn("the write is refused", str(logs.output))
        self.assertFalse(Note.objects.using("other").exists())

    def test_what_would_not_commit_once_is_refused_at_the_declaration(self):
        app = pg_queen.App()
        for wrong in (transaction.atomic, transaction.atomic(), "default", True):
            with self.assertRaisesMessage(TypeError, "django.db.connection"):
                app.consume("sales", transaction=wrong)(note)
        with self.assertRaisesMessage(TypeError, "must stand below"):
            exactly_once(app.consume("sales")(lambda event: None))
        with self.assertRaisesMessage(TypeError, "batch of jobs"):
            app.work_batch("mail")(exactly_once(lambda jobs: None))
