import json
import sys
import uuid
from datetime import datetime

from django.tasks import default_task_backend, task_backends
from django.tasks.exceptions import TaskResultDoesNotExist, TaskResultMismatch
from django.tasks.signals import task_finished, task_started
from django.test import TestCase, override_settings
from shop import tasks
from shop.models import Note

import pg_queen
from pg_queen._worker.leases import RUN_OUT
from pg_queen.django import Cancelled, WorkerLost, current_job
from pg_queen.django._messages import decode_result, encode_result
from pg_queen.django.testing import run_tasks

from .support import job_of, place_of, role, sql, tasks_with


def ran(result):
    run_tasks(raise_errors=False)
    result.refresh()
    return result


def classes(result):
    return [error.exception_class for error in result.errors]


def enqueue_message(message):
    return pg_queen.enqueue(default_task_backend.connection, "default", message)


def stored(job_id):
    return pg_queen.get_job(default_task_backend.connection, "default", job_id)


class ResultTests(TestCase):
    databases = {"default", "other"}

    def test_a_successful_task_has_its_value_and_times(self):
        result = ran(tasks.note.enqueue("a"))
        self.assertEqual((result.status, result.return_value, result.errors), ("SUCCESSFUL", "a", []))
        self.assertEqual(result.attempts, 1)
        job = job_of(result)
        self.assertEqual(
            [result.enqueued_at, result.started_at, result.last_attempted_at, result.finished_at],
            [datetime.fromisoformat(job[name]) for name in ("created_at", "started_at", "started_at", "finished_at")],
        )
        self.assertEqual(job["result"], "a")

    def test_an_async_task_can_use_the_orm(self):
        result = ran(tasks.note_async.enqueue("a"))
        self.assertEqual(result.return_value, ["a", place_of(result)[1]])
        self.assertEqual(Note.objects.get().text, "a")

    def test_a_failed_attempt_leaves_the_task_ready_with_its_error(self):
        sql("""SELECT queen.configure('default', '{"retry_delay": "1 hour"}')""")
        result = ran(tasks.sell.enqueue("tea"))
        self.assertEqual((result.status, result.finished_at, classes(result)), ("READY", None, [tasks.OutOfStock]))
        self.assertRegex(result.errors[0].traceback, r"(?s)^Traceback.*raise OutOfStock.*OutOfStock: tea\n\Z")
        self.assertRegex(job_of(result)["last_error"], "^shop.tasks.OutOfStock: tea\nTraceback")
        self.assertEqual(job_of(result)["max_attempts"], 25)

    def test_the_last_attempt_makes_a_failed_result_and_a_dead_letter(self):
        result = ran(tasks.sell_once.enqueue("tea"))
        self.assertEqual((result.status, classes(result)), ("FAILED", [tasks.OutOfStock]))
        self.assertIsNotNone(result.finished_at)
        self.assertEqual(job_of(result)["state"], "dead")

    @override_settings(TASKS=tasks_with(max_attempts=1))
    def test_the_option_max_attempts_turns_retries_off(self):
        self.assertEqual(ran(tasks.sell.enqueue("tea")).status, "FAILED")

    def test_a_dead_letter_can_run_again_and_succeed(self):
        result = ran(tasks.need_note.using(max_attempts=1).enqueue("a"))
        self.assertEqual(result.errors[0].exception_class_path, "shop.models.Note.DoesNotExist")
        Note.objects.create(text="a")
        sql("SELECT queen.run_job(%s, %s)", *place_of(result))
        result.refresh()
        self.assertEqual((result.status, result.attempts, result.errors), ("READY", 0, []))
        self.assertEqual((ran(result).return_value, result.attempts, result.errors), ("a", 1, []))

    def test_the_context_counts_attempts_and_has_the_earlier_errors(self):
        result = ran(tasks.succeed_at.enqueue(3))
        self.assertEqual(result.return_value, [result.id, "RUNNING", ["shop.tasks.OutOfStock"] * 2])
        self.assertEqual((result.attempts, classes(result)), (3, [tasks.OutOfStock] * 2))
        history = job_of(result)["attempt_history"]
        self.assertEqual(result.started_at, datetime.fromisoformat(history[0]["started_at"]))
        self.assertEqual(result.last_attempted_at, datetime.fromisoformat(history[2]["started_at"]))

    def test_a_task_can_retry_postpone_and_fail(self):
        for outcome, expected in {
            "retry": ("retrying", "READY", 1, [pg_queen.Retry]),
            "postpone": ("scheduled", "READY", 0, []),
            "fail": ("dead", "FAILED", 1, [pg_queen.Fail]),
        }.items():
            with self.subTest(outcome):
                result = ran(tasks.steer.enqueue(outcome))
                self.assertEqual((job_of(result)["state"], result.status, result.attempts, classes(result)), expected)
        self.assertRegex(job_of(result)["last_error"], "^pg_queen.*Fail: no\n")

    def test_a_task_sees_its_key_headers_and_idempotency_key(self):
        result = ran(tasks.describe_job.using(key="acme", headers={"a": 1}).enqueue())
        headers = {"a": 1, "queen_key": "acme", "queen_type": "shop.tasks.describe_job"}
        self.assertEqual(
            result.return_value,
            {"key": "acme", "headers": headers, "idempotency_key": place_of(result)[1]},
        )
        self.assertIsNone(current_job())

    def test_a_return_value_that_is_not_json_fails_without_a_retry(self):
        result = ran(tasks.return_a_set.enqueue())
        self.assertEqual((result.status, classes(result)), ("FAILED", [TypeError]))
        self.assertIn("its return value cannot be stored", result.errors[0].traceback)
        self.assertEqual(ran(tasks.return_number_keys.enqueue()).return_value, {"1": "a"})

    def test_a_return_value_may_look_like_the_wrapper_of_one(self):
        for value in ({"queen_return_value": 1}, {"queen_return_value_json": "1"}):
            self.assertEqual(decode_result(encode_result(value)), value)

    def test_a_cancelled_task_has_failed(self):
        result = tasks.note.enqueue("a")
        self.assertEqual(default_task_backend.cancel(result.id), "cancelled")
        self.assertEqual((ran(result).status, classes(result)), ("FAILED", [Cancelled]))
        self.assertEqual(default_task_backend.cancel(result.id), "finished")
        self.assertEqual(default_task_backend.cancel("17"), "absent")

    def test_attempts_of_other_workers_are_read_too(self):
        result = tasks.note.enqueue("a")
        sql("SELECT queen.retry(message_id, receipt, '0', 'HTTP status 500') FROM queen.dequeue('default')")
        sql("SELECT queen.change_visibility(message_id, receipt, '0') FROM queen.dequeue('default')")
        sql(f"SELECT queen.retry(message_id, receipt, '0', '{RUN_OUT.text}') FROM queen.dequeue('default')")
        sql("SET LOCAL application_name = 'last'; SELECT queen.dequeue('default')")
        result.refresh()
        self.assertEqual((result.status, classes(result)), ("RUNNING", [Exception, WorkerLost, WorkerLost]))
        self.assertEqual(result.worker_ids, ["unknown", "unknown", "unknown", "last"])

    @override_settings(TASKS=tasks_with(keep_finished="off"))
    def test_without_keep_finished_only_failures_have_a_result(self):
        result = ran(tasks.sell_once.enqueue("tea"))
        self.assertEqual((result.attempts, classes(result)), (1, [tasks.OutOfStock]))
        with self.assertRaises(TaskResultDoesNotExist):
            ran(tasks.note.enqueue("a"))

    def test_a_wrong_id_does_not_exist_and_the_transaction_goes_on(self):
        result = tasks.note.enqueue("a")
        message = job_of(result)["message"]
        foreign = pg_queen.enqueue(default_task_backend.connection, "foreign", message)
        unknown = "01900000-0000-7000-8000-000000000000"
        ids = ["", "123", 7, None, uuid.uuid4(), unknown, f"default:{unknown}", f"foreign:{foreign}", f"a\0:{unknown}"]
        ids += [f"\ud800:{unknown}", f"{'a' * 300}:{unknown}", f"log:{unknown}", enqueue_message(1)]
        pg_queen.declare_queue(task_backends["other"].connection, "log", "log")
        for result_id in ids:
            for alias in ("default", "other"):
                with self.subTest(repr(result_id), alias=alias), self.assertRaises(TaskResultDoesNotExist):
                    task_backends[alias].get_result(result_id)
        with self.assertRaises(TaskResultMismatch):
            tasks.echo.get_result(result.id)

    def test_an_id_has_fewer_than_64_characters_and_the_id_of_the_job_works_too(self):
        result = tasks.note.using(queue_name="a queue with a name of many characters").enqueue("a")
        self.assertLess(len(result.id), 64)
        self.assertEqual(ran(result).return_value, "a")
        result = tasks.follow_up.enqueue("b")
        self.assertEqual(tasks.follow_up.get_result(place_of(result)[1]), result)

    def test_a_producer_can_enqueue_read_results_and_cancel(self):
        finished = ran(tasks.succeed_at.enqueue(2))
        with role("web", "producer"):
            sql("SET ROLE web")
            self.assertEqual(tasks.succeed_at.get_result(finished.id), finished)
            self.assertEqual(default_task_backend.cancel(tasks.note.enqueue("a").id), "cancelled")


class SignalTests(TestCase):
    def setUp(self):
        self.sent = []
        for signal in (task_started, task_finished):
            signal.connect(self.receive)
            self.addCleanup(signal.disconnect, self.receive)

    def receive(self, signal, task_result, **kwargs):
        self.sent.append((task_result.status, task_result.attempts, sys.exception()))
        self.last = task_result
        raise RuntimeError("a receiver's error changes nothing")

    def test_each_attempt_starts_and_the_task_finishes_once(self):
        result = ran(tasks.succeed_at.enqueue(2))
        self.assertEqual(self.sent, [("RUNNING", 1, None), ("RUNNING", 2, None), ("SUCCESSFUL", 2, None)])
        self.assertEqual((self.last.id, self.last.return_value), (result.id, result.return_value))

    def test_only_the_last_failure_finishes_a_task(self):
        sql("""SELECT queen.configure('default', '{"retry_delay": 0, "max_delivery_attempts": 2}')""")
        result = ran(ran(tasks.sell.enqueue("tea")))
        self.assertEqual([sent[:2] for sent in self.sent], [("RUNNING", 1), ("RUNNING", 2), ("FAILED", 2)])
        self.assertIsInstance(self.sent[-1][2], tasks.OutOfStock)
        self.assertEqual(classes(self.last), classes(result))

    def test_fail_finishes_a_task_and_postpone_does_not(self):
        ran(tasks.steer.enqueue("postpone"))
        ran(tasks.steer.enqueue("fail"))
        self.assertEqual([sent[0] for sent in self.sent], ["RUNNING", "RUNNING", "FAILED"])


class MessageTests(TestCase):
    def test_a_task_can_be_enqueued_in_sql(self):
        job_id = sql("SELECT queen.enqueue('default', %s)", json.dumps({"task": "shop.tasks.note", "args": ["a"]}))[0][
            0
        ]
        run_tasks()
        self.assertEqual(tasks.note.get_result(job_id).return_value, "a")

    def test_a_message_that_is_no_call_is_a_dead_letter_at_once(self):
        call = {"task": "shop.tasks.echo"}
        messages = [None, [], "a", {}, b"\xff", b"[" * 100000, {"task": 1}]
        messages += [{**call, name: 1000} for name in ("args", "kwargs", "priority", "run_after", "key_order")]
        ids = [enqueue_message(message) for message in messages]
        run_tasks(raise_errors=False)
        self.assertEqual({stored(job_id).state for job_id in ids}, {"dead"})
        self.assertIn("The message is not a task", stored(ids[0]).last_error)

    def test_a_message_makes_nothing_run_or_be_imported_but_a_task(self):
        sql("""SELECT queen.configure('default', '{"retry_delay": "1 hour"}')""")
        paths = ["shop.tasks.not_a_task", "shop.elsewhere.hidden", "this.s", "os.getpid", "", "a\n"]
        ids = [enqueue_message({"task": path}) for path in [*paths, "shop.tasks.reports.lazy"]]
        run_tasks(raise_errors=False)
        for job_id in ids:
            self.assertEqual(stored(job_id).state, "retrying")
            self.assertIn("is not a known task", stored(job_id).last_error)
        self.assertFalse(Note.objects.exists())
        self.assertFalse({"this", "shop.elsewhere"} & sys.modules.keys())
