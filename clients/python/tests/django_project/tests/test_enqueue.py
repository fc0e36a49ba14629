from datetime import UTC, datetime, timedelta
from decimal import Decimal

from django.db import IntegrityError, connections, transaction
from django.tasks import task
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_enqueued
from django.test import TestCase, override_settings
from shop import tasks
from shop.models import Note

import pg_queen
from pg_queen.django import QueenBackend, options
from pg_queen.django.testing import assert_enqueued, assert_not_enqueued, enqueued_tasks, run_tasks

from .support import job_of, sql

FUTURE = datetime(2999, 1, 2, 3, 4, 5, 6, tzinfo=UTC)


class EnqueueTests(TestCase):
    databases = {"default", "other"}

    def test_a_task_rolls_back_with_its_atomic_block(self):
        tasks.note.enqueue("kept")
        with self.assertRaises(ZeroDivisionError), transaction.atomic():
            tasks.note.enqueue("rolled back")
            raise ZeroDivisionError
        self.assertEqual([result.args for result in enqueued_tasks()], [["kept"]])

    def test_a_backend_uses_the_database_that_its_option_names(self):
        other = tasks.note.using(backend="other", queue_name="anything")
        with transaction.atomic():
            result = other.enqueue("a")
            transaction.set_rollback(True)
        self.assertEqual(other.get_result(result.id), result)
        self.assertEqual(len(pg_queen.testing.enqueued_jobs(connections["other"], "anything")), 1)

    def test_a_task_has_its_path_as_its_type(self):
        results = [tasks.echo.enqueue(), tasks.echo.using(run_after=FUTURE, headers={"a": 1}).enqueue()]
        derived = sql("SELECT queen.job_type(message, headers - 'queen_type') FROM queen.list_jobs('default')")
        self.assertEqual(derived, [("shop.tasks.echo",)] * 2)
        results += [tasks.echo.enqueue("\0"), tasks.echo.using(headers={"queen_type": "own"}).enqueue()]
        self.assertEqual([job_of(it)["headers"]["queen_type"] for it in results], [*["shop.tasks.echo"] * 3, "own"])

    def test_the_message_is_readable_json(self):
        job = job_of(tasks.echo.enqueue(1, subject="Hi", to="a"))
        call = {"task": "shop.tasks.echo", "args": [1], "kwargs": {"subject": "Hi", "to": "a"}}
        self.assertEqual(job["message"], {**call, "key_order": [["subject", "to"]]})
        self.assertEqual(job_of(tasks.echo.enqueue(1, to="a", subject="Hi"))["message"], call)

    def test_arguments_and_return_values_survive_exactly(self):
        values = [
            *(None, True, 1, 1.0, 0.1, 1e-7, 5e-324, 1e16, 1.5e300, -0.0, float("nan"), float("-inf"), 10**400),
            *("", "a\0b", "\ud800", "\\u0000", "é😀", "'; %s %(a)s", "x" * 1_000_000, [], {}, {"\0": 1}),
            *({"bb": 1, "a": {"z": 1, "y": 2}}, {"é": 1, "z": 2}, [{"a": 1, "b": 2}, {"b": 1, "a": 2}]),
        ]
        results = [tasks.echo.enqueue(value, second=value, a=1) for value in values]
        run_tasks()
        for value, result in zip(values, results, strict=True):
            with self.subTest(repr(value)[:40]):
                expected = repr([[value], {"second": value, "a": 1}])
                result = tasks.echo.get_result(result.id)
                self.assertEqual(repr([result.args, result.kwargs]), expected)
                self.assertEqual(repr(result.return_value), expected)

    def test_an_argument_that_is_not_json_is_refused_and_the_transaction_goes_on(self):
        for value in (FUTURE, {1}, {1: "a"}, [{"a": {None: 1}}]):
            with self.subTest(value), self.assertRaisesMessage(TypeError, "Unsupported type"):
                tasks.echo.enqueue(value)
        assert_not_enqueued(tasks.echo)

    def test_a_task_that_no_worker_could_find_is_refused(self):
        with self.assertRaisesMessage(InvalidTask, "shop.tasks.not_a_task is not decorated with @task"):
            task(tasks.not_a_task).enqueue()

    def test_the_sign_of_the_priority_decides_the_order(self):
        priorities = [-1, -100, 0, 1, 100]
        results = [tasks.note.using(priority=priority).enqueue(str(priority)) for priority in priorities]
        run_tasks()
        self.assertEqual([int(note.text) for note in Note.objects.order_by("id")], [1, 100, 0, -1, -100])
        self.assertEqual([tasks.note.get_result(result.id).task.priority for result in results], priorities)

    def test_run_after_schedules_a_task(self):
        later = tasks.note.using(run_after=FUTURE).enqueue("later")
        tasks.note.using(run_after=FUTURE.replace(year=2000)).enqueue("now")
        self.assertEqual(run_tasks(), 1)
        self.assertEqual(datetime.fromisoformat(job_of(later)["run_at"]), FUTURE)
        self.assertEqual(tasks.note.get_result(later.id), later)

    @override_settings(USE_TZ=False)
    def test_without_time_zone_support_times_are_local(self):
        result = tasks.note.using(run_after=FUTURE.replace(tzinfo=None)).enqueue("later")
        self.assertEqual(datetime.fromisoformat(job_of(result)["run_at"]), FUTURE - timedelta(hours=1))
        run_tasks(scheduled=True)
        result.refresh()
        self.assertEqual({time.tzinfo for time in (result.enqueued_at, result.started_at, result.finished_at)}, {None})
        self.assertLess(abs(result.finished_at - result.started_at), timedelta(minutes=30))

    async def test_aenqueue_and_aget_result(self):
        result = await tasks.note.aenqueue("a")
        self.assertEqual(await tasks.note.aget_result(result.id), result)

    def test_task_enqueued_is_sent(self):
        sent = []

        def receiver(sender, task_result, **kwargs):
            sent.append((sender, task_result))

        task_enqueued.connect(receiver)
        self.addCleanup(task_enqueued.disconnect, receiver)
        result = tasks.note.enqueue("a")
        self.assertEqual(sent, [(QueenBackend, result)])

    def test_a_dedup_key_drops_replaces_or_refuses_a_duplicate(self):
        unique = tasks.note.using(dedup_key="k")
        first = unique.enqueue("first")
        self.assertEqual(unique.enqueue("second").id, first.id)
        assert_enqueued(tasks.note, ["first"])
        unique.using(on_duplicate="replace").enqueue("third")
        with self.assertRaises(IntegrityError), transaction.atomic():
            unique.using(on_duplicate="error").enqueue("fourth")
        self.assertEqual([result.args for result in enqueued_tasks()], [["third"]])

    def test_a_dedup_key_can_be_the_tasks_own(self):
        for key in ("own", "long" * 63):
            for each in (tasks.note, tasks.echo) * 2:
                each.using(dedup_key=key, dedup_scope="task").enqueue("a")
        assert_enqueued(tasks.note, count=2)
        assert_enqueued(tasks.echo, count=2)

    def test_a_dedup_window_outlasts_its_task(self):
        for count in 1, 0:
            tasks.note.using(dedup_key="k", dedup_window=3600).enqueue("a")
            self.assertEqual(run_tasks(), count)

    def test_a_number_that_a_float_would_change_stays_exact(self):
        exact = Decimal("12345678.123456789012")
        result = tasks.echo.enqueue(exact, 0.1)
        assert_enqueued(tasks.echo, [exact, 0.1])
        run_tasks()
        result.refresh()
        self.assertEqual(result.return_value, [[exact, 0.1], {}])
        self.assertRaisesMessage(TypeError, "Unsupported type", tasks.echo.enqueue, Decimal("19.90"))

    def test_using_keeps_and_overrides_the_options_of_the_decorator(self):
        self.assertEqual(job_of(tasks.sell_once.using(priority=1, key=7).enqueue("a"))["max_attempts"], 1)
        self.assertEqual(job_of(tasks.sell_once.using(max_attempts=3).enqueue("a"))["max_attempts"], 3)
        self.assertEqual(tasks.sell_once.job_options, {"max_attempts": 1})
        with self.assertRaisesMessage(TypeError, "unexpected keyword argument 'dedup'"):
            tasks.note.using(dedup="k")

    def test_other_backends_ignore_the_options(self):
        immediate = options(max_attempts=1)(task(backend="immediate")(tasks.echo.func))
        self.assertEqual(immediate.using(key="a").enqueue(1).return_value, [[1], {}])
        with self.assertRaisesMessage(TypeError, "@options must stand above @task"):
            options(key="a")(tasks.not_a_task)
