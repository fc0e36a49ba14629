from django.db import transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_finished
from django.test import TestCase, TransactionTestCase
from shop import tasks
from shop.models import Note
from shop.tasks import flows

import pg_queen
from pg_queen.django import enqueue_flow, list_steps, new_job, signal_job, wait_job
from pg_queen.django.testing import assert_enqueued, clear_tasks, enqueued_tasks, run_tasks

from .support import PATIENCE, job_of, wait_until, worker


def enqueue_order():
    last = new_job(flows.order.using(max_attempts=1), ["b"], needs=["first"])
    return enqueue_flow([new_job(tasks.note, ["a"], name="first"), last])


class FlowTests(TestCase):
    def test_run_tasks_runs_a_flow_and_a_wait_is_no_failure(self):
        def note(task_result, **_):
            finished.append(task_result.status)

        finished = []
        task_finished.connect(note)
        self.addCleanup(task_finished.disconnect, note)
        _, result = enqueue_order()
        run_tasks()
        self.assertEqual(assert_enqueued(flows.order)[0].status, "READY")
        self.assertEqual(signal_job(result.id, "approval", "ada"), "signalled")
        run_tasks()
        result = wait_job(result.id)
        self.assertEqual(repr(result.return_value), "['a', [['ada'], {'long': 1, 'a': 2}]]")
        self.assertEqual((result.attempts, result.errors, finished), (1, [], ["SUCCESSFUL"] * 3))
        self.assertEqual(list_steps(result.id, step="parts", only="jobs")[0].result, result.return_value[1])

    def test_run_tasks_lets_a_timeout_pass(self):
        result = flows.order.enqueue("a")
        run_tasks()
        run_tasks(scheduled=True)
        self.assertEqual(wait_job(result.id).return_value[0][0], [None])

    def test_an_async_task_has_steps(self):
        result = flows.order_async.enqueue("a")
        run_tasks()
        signal_job(result.id, "approval")
        run_tasks()
        self.assertEqual(wait_job(result.id).return_value, ["a", True])

    def test_a_task_fails_with_a_reason_if_its_need_is_cancelled(self):
        first, last = enqueue_order()
        default_task_backend.cancel(first.id)
        run_tasks()
        self.assertIn("cancelled", wait_job(last.id).errors[0].traceback)

    def test_a_flow_rolls_back_with_its_transaction(self):
        with transaction.atomic():
            enqueue_order()
            transaction.set_rollback(True)
        self.assertEqual(enqueued_tasks(), [])

    def test_mistakes_in_flows_are_named(self):
        with self.assertRaisesMessage(InvalidTask, "must use the backend"):
            enqueue_flow([new_job(tasks.echo), new_job(tasks.echo.using(backend="other"))])
        with self.assertRaisesMessage(pg_queen.Error, "run_tasks"):
            wait_job(tasks.echo.enqueue().id)


class FlowWorkerTests(TransactionTestCase):
    def test_the_worker_runs_flows(self):
        self.addCleanup(clear_tasks)
        with worker() as process:
            for result, first in (enqueue_order()[1], "a"), (flows.order_async.enqueue("c"), "c"):
                wait_until(lambda it=result: job_of(it)["wait_reason"] == "signal")
                signal_job(result.id, "approval")
                self.assertEqual(wait_job(result.id, PATIENCE).return_value[0], first)
            self.assertNotIn("ERROR", process.log())
        self.assertEqual(Note.objects.count(), 3)
