"""Transactions on other aliases than that of the backend."""

import contextlib
import warnings

from asgiref.sync import async_to_sync
from django.db import connection, connections, router, transaction
from django.tasks import default_task_backend
from django.test import TestCase, TransactionTestCase, override_settings
from shop import tasks
from shop.models import Note
from shop.tasks import steps

import pg_queen
from pg_queen import TransactionWarning
from pg_queen.django import enqueue_flow, new_job
from pg_queen.django.testing import assert_enqueued, assert_not_enqueued, clear_tasks, run_tasks

from .support import role, tasks_with


class ToTwin:
    def db_for_write(self, model, **hints):
        return "twin"


@contextlib.contextmanager
def rolled_back(alias):
    with transaction.atomic(alias):
        yield
        transaction.set_rollback(True, alias)


@override_settings(DATABASE_ROUTERS=[ToTwin()])
class AliasTests(TransactionTestCase):
    databases = {"default", "twin", "other"}

    def setUp(self):
        self.addCleanup(clear_tasks)
        self.enterContext(warnings.catch_warnings(action="error", category=TransactionWarning))

    def test_calls_join_the_transaction_of_another_alias_of_their_database(self):
        with transaction.atomic(router.db_for_write(Note)):
            kept = tasks.note.enqueue("kept")
        with rolled_back("twin"):
            tasks.note.enqueue("a").refresh()
            async_to_sync(tasks.note.aenqueue)("b")
            pg_queen.enqueue(connection, "default", {"task": "shop.tasks.note"})
            self.assertEqual(default_task_backend.cancel(kept.id), "cancelled")
        self.assertEqual(assert_enqueued(tasks.note), [kept])

    def test_of_two_transactions_a_task_joins_the_one_that_has_written_and_stays_there(self):
        with transaction.atomic(), rolled_back("twin"):
            Note.objects.create(text="a")
            tasks.note.enqueue("a")
            Note.objects.using("default").create(text="b")
            tasks.note.enqueue("b")
        assert_not_enqueued(tasks.note)

    def test_a_task_follows_the_commit_in_another_database(self):
        message = {"task": "shop.tasks.note"}
        with transaction.atomic("other"):
            with rolled_back("other"):
                tasks.note.enqueue("undone")
                pg_queen.enqueue(connections["default"], "default", message)
            results = [tasks.note.enqueue("a"), *enqueue_flow([new_job(tasks.note, ["b"])])]
            ids = [pg_queen.enqueue(connection, "default", message)]
            ids += pg_queen.enqueue_many(connections["default"], "default", [message])
            assert_not_enqueued(tasks.note)
            for use in lambda: results[0].id, lambda: results[1].id, lambda: str(ids[0]), lambda: hash(ids[1]):
                self.assertRaisesMessage(pg_queen.Error, "on_commit", use)
            self.assertIn("waits for a commit", repr([*results, *ids]))
        sent = [it.id for it in assert_enqueued(tasks.note, count=4)]
        self.assertCountEqual(sent, [*(it.id for it in results), *(f"default:{it}" for it in ids)])

    def test_a_task_needs_the_commits_of_both_databases(self):
        for outer, inner in ("default", "other"), ("other", "default"):
            for undone in outer, inner, None:
                blocks = [rolled_back(it) if it == undone else transaction.atomic(it) for it in (outer, inner)]
                with blocks[0], blocks[1]:
                    Note.objects.using("other").create(text=f"{outer} {undone}")
                    tasks.note.enqueue(undone)
        self.assertEqual([it.args for it in assert_enqueued(tasks.note, count=2)], [[None], [None]])

    def test_a_call_with_an_answer_cannot_follow_a_commit(self):
        result = tasks.note.enqueue("a")
        with transaction.atomic("other"), self.assertRaisesMessage(pg_queen.Error, "on_commit(..., using='other')"):
            default_task_backend.cancel(result.id)
        assert_enqueued(tasks.note)

    def test_an_idle_transaction_beside_that_of_the_task_is_not_followed(self):
        with transaction.atomic(), rolled_back("other"):
            tasks.note.enqueue("a")
        assert_enqueued(tasks.note)

    def test_a_transaction_that_cannot_send_is_not_joined(self):
        with rolled_back("twin"):
            connections["twin"].cursor().execute("SET TRANSACTION READ ONLY")
            tasks.note.enqueue("read only")
        with role("nobody"), transaction.atomic("twin"):
            connections["twin"].cursor().execute("SET LOCAL ROLE nobody")
            tasks.note.enqueue("no right")
        with transaction.atomic("twin"):
            transaction.set_rollback(True, "twin")
            tasks.note.enqueue("broken")
        assert_enqueued(tasks.note, count=2)

    @override_settings(DATABASE_ROUTERS=[])
    def test_exactly_once_warns_of_a_write_on_another_alias_of_its_database(self):
        steps.query_once.enqueue("twin", "INSERT INTO shop_note (text) VALUES ('twin')")
        with self.assertWarnsMessage(TransactionWarning, "use one alias for both"):
            run_tasks()
        self.assertEqual(Note.objects.count(), 2)

    @override_settings(TASKS=tasks_with(join_transactions=False))
    def test_joining_can_be_turned_off(self):
        with rolled_back("twin"), rolled_back("other"):
            tasks.note.enqueue("a")
        assert_enqueued(tasks.note)


class TestCaseTests(TestCase):
    databases = {"default", "twin"}

    def test_a_test_case_sees_the_tasks_of_any_alias(self):
        with transaction.atomic("twin"):
            Note.objects.using("twin").create(text="a")
            tasks.note.enqueue("a")
            transaction.set_rollback(True, "twin")
        assert_enqueued(tasks.note)
