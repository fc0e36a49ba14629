from datetime import UTC, datetime

from django.db import IntegrityError
from django.tasks.exceptions import InvalidTaskBackend, TaskResultDoesNotExist
from django.test import TestCase, TransactionTestCase
from shop import tasks
from shop.models import Note

from pg_queen.django.testing import assert_enqueued, assert_not_enqueued, clear_tasks, enqueued_tasks, run_tasks

FUTURE = datetime(2999, 1, 1, tzinfo=UTC)


class HelperTests(TestCase):
    def test_assert_enqueued_compares_the_task_its_arguments_and_the_count(self):
        result = tasks.echo.enqueue((1, 2), a=3)
        self.assertEqual(assert_enqueued(tasks.echo, [(1, 2)], {"a": 3}), [result])
        assert_not_enqueued(tasks.note)
        assert_not_enqueued(tasks.echo, kwargs={"a": 4})
        message = "Expected 1 of shop.tasks.echo(5), found 0. Enqueued:\n  shop.tasks.echo([1, 2], a=3)"
        with self.assertRaisesMessage(AssertionError, message):
            assert_enqueued(tasks.echo, [5])
        with self.assertRaisesMessage(AssertionError, "Expected 0 of shop.tasks.echo, found 1."):
            assert_not_enqueued(tasks.echo)

    def test_run_tasks_also_runs_what_tasks_enqueue(self):
        tasks.follow_up.enqueue("a")
        self.assertEqual(run_tasks(queues=["default"]), 0)
        self.assertEqual(run_tasks(), 2)
        self.assertEqual((Note.objects.get().text, enqueued_tasks()), ("a", []))

    def test_run_tasks_runs_later_tasks_on_request(self):
        tasks.note.using(run_after=FUTURE).enqueue("a")
        assert_enqueued(tasks.note, ["a"])
        self.assertEqual(run_tasks(scheduled=True), 1)
        self.assertEqual(Note.objects.get().text, "a")

    def test_run_tasks_raises_the_error_of_a_task(self):
        tasks.sell.enqueue("tea")
        with self.assertRaisesMessage(tasks.OutOfStock, "tea"):
            run_tasks()

    def test_the_transaction_of_a_test_survives_a_database_error_in_a_task(self):
        Note.objects.create(text="a")
        result = tasks.note.using(max_attempts=1).enqueue("a")
        with self.assertRaises(IntegrityError):
            run_tasks()
        result.refresh()
        self.assertEqual((result.status, result.errors[0].exception_class), ("FAILED", IntegrityError))

    def test_a_failed_task_keeps_what_it_wrote_unless_it_broke_the_transaction(self):
        tasks.run_sql.using(max_attempts=1).enqueue("SELECT 1/0")
        tasks.run_sql.using(max_attempts=1).enqueue("SELECT 1")
        self.assertEqual(run_tasks(raise_errors=False), 2)
        self.assertEqual(Note.objects.get().text, "SELECT 1")

    def test_a_task_may_have_a_durable_atomic_block(self):
        result = tasks.note_exactly_once.enqueue("a")
        run_tasks()
        self.assertEqual(tasks.note_exactly_once.get_result(result.id).return_value, "a")

    def test_the_helpers_say_what_they_lack(self):
        with self.assertRaisesMessage(InvalidTaskBackend, "must be 'pg_queen.django.QueenBackend'"):
            run_tasks(backend="immediate")
        with self.assertRaisesMessage(ValueError, "QUEUES is empty"):
            enqueued_tasks(backend="other")


class CommittingTests(TransactionTestCase):
    def test_clear_tasks_deletes_tasks_and_results(self):
        self.addCleanup(clear_tasks)
        done = tasks.note.enqueue("a")
        run_tasks()
        tasks.note.enqueue("b")
        tasks.note.using(run_after=FUTURE).enqueue("c")
        clear_tasks()
        self.assertEqual(enqueued_tasks(), [])
        with self.assertRaises(TaskResultDoesNotExist):
            done.refresh()
