import warnings

from django.tasks.signals import task_finished
from django.test import TestCase, TransactionTestCase, override_settings
from shop import tasks
from shop.models import Note
from shop.tasks import steps

import pg_queen
from pg_queen.django import (
    Cancelled,
    cancel_job,
    enqueue_flow,
    exactly_once,
    list_steps,
    new_job,
    signal_by_key,
    signal_job,
    wait_job,
)
from pg_queen.django.testing import clear_tasks, enqueued_tasks, run_tasks

from .support import PATIENCE, tasks_with, wait_for, worker


def notes():
    return sorted(Note.objects.values_list("text", flat=True))


@override_settings(TASKS=tasks_with())
class StepTests(TestCase):
    databases = {"default", "other"}

    def test_a_step_is_atomic_and_keeps_its_types(self):
        result = steps.charge.enqueue()
        run_tasks(raise_errors=False)
        self.assertEqual((wait_job(result.id).return_value, notes()), ("19.80", ["charged 2"]))

    def test_a_step_can_opt_out_of_the_transaction(self):
        steps.charge.enqueue(transaction=False)
        run_tasks(raise_errors=False)
        self.assertEqual(notes(), ["charged 1", "charged 2"])

    def test_a_step_inside_atomic_is_refused(self):
        for is_atomic in True, False:
            steps.charge_in_atomic.enqueue(transaction=is_atomic)
            with self.assertRaisesMessage(pg_queen.Fail, "outside atomic()"):
                run_tasks()

    def test_exactly_once_undoes_a_failed_attempt_and_refuses_a_wait(self):
        steps.credit.enqueue()
        run_tasks(raise_errors=False)
        steps.credit.enqueue(waits=True)
        with self.assertRaisesMessage(pg_queen.Fail, "one transaction"):
            run_tasks()
        self.assertEqual(notes(), ["before", "credited 2"])
        with self.assertRaisesMessage(TypeError, "plain function"):
            exactly_once(steps.wait_for_both)

    def test_a_caught_failure_is_replayed_and_a_task_is_signalled_by_its_key(self):
        result = steps.fulfil.using(dedup_key="order-17").enqueue()
        run_tasks()
        self.assertEqual(signal_by_key(steps.fulfil, "order-17", "approval"), "signalled")
        self.assertEqual(signal_job(result.id, "approval", keep=True), "kept")
        run_tasks(replay=True)
        self.assertEqual(wait_job(result.id).return_value, "refunded")

    def finished_statuses(self):
        def note(task_result, **_):
            finished.append(task_result.status)

        finished = []
        task_finished.connect(note)
        self.addCleanup(task_finished.disconnect, note)
        return finished

    def test_a_cancelled_task_cleans_up_and_neither_succeeds_nor_fails(self):
        finished = self.finished_statuses()
        for escapes in False, True:
            result = steps.sell.enqueue(escapes)
            with self.assertNoLogs("django.tasks", "WARNING"):
                if escapes:
                    run_tasks(cancel_at="approval")
                else:
                    run_tasks()
                    cancel_job(result.id)
                    run_tasks()
            self.assertEqual([it.exception_class for it in wait_job(result.id).errors], [Cancelled])
            self.assertEqual((notes(), finished), (["charged", "refunded"], []))
            Note.objects.all().delete()

    def test_a_task_finishes_with_the_last_attempt_of_its_step(self):
        finished = self.finished_statuses()
        result = steps.keep_charging.using(max_attempts=1).enqueue()
        self.assertEqual(run_tasks(raise_errors=False), 3)
        self.assertEqual((wait_job(result.id).status, finished, notes()), ("FAILED", ["FAILED"], []))

    def test_run_tasks_times_out_a_wait(self):
        result = steps.sell.enqueue()
        run_tasks(time_out="approval")
        self.assertEqual(wait_job(result.id).status, "SUCCESSFUL")

    def test_a_saved_failure_that_escapes_finishes_the_task(self):
        finished = self.finished_statuses()
        result = steps.fulfil.enqueue()
        signal_job(result.id, "approval", "give up")
        run_tasks(raise_errors=False)
        self.assertIn("--forget ship", wait_job(result.id).errors[0].traceback)
        self.assertEqual(finished, ["FAILED"])

    def test_an_async_task_opens_all_its_waits(self):
        result = steps.wait_for_both.enqueue()
        run_tasks()
        self.assertEqual({it.step for it in list_steps(result.id)}, {"a", "b"})

    def test_an_async_step_is_atomic(self):
        steps.charge_in_branches.enqueue()
        steps.give_up_shipping.enqueue()
        run_tasks(raise_errors=False)
        self.assertEqual(notes(), ["booked", "charged 2", "refunded"])

    def test_a_step_inside_atomic_of_another_alias_is_refused(self):
        steps.charge_in_another_atomic.enqueue()
        with self.assertRaisesMessage(pg_queen.Fail, "put atomic(using='other') inside the step"):
            run_tasks()

    def test_exactly_once_refuses_a_write_to_another_database_even_if_that_is_caught(self):
        insert = "INSERT INTO shop_note (text) VALUES ('a')"
        for query in insert, f"/* it's */ WITH a AS ({insert}) SELECT", 'update "shop_note" set text = (1)':
            steps.query_once.enqueue("other", query)
            with self.assertRaisesMessage(pg_queen.Fail, "a write to 'other' could repeat"):
                run_tasks()
            clear_tasks()
        self.assertEqual((notes(), Note.objects.using("other").count()), ([], 0))
        Note.objects.using("other").create(text="afterwards")

    def test_exactly_once_may_read_another_database(self):
        steps.query_once.enqueue("other", "SELECT (replace(text, '; DELETE a', '')) FROM shop_note FOR UPDATE")
        run_tasks()
        self.assertEqual(notes(), ["own 0"])

    def test_an_atomic_step_warns_of_a_write_that_it_does_not_cover(self):
        steps.note_elsewhere.enqueue()
        with self.assertWarnsMessage(pg_queen.TransactionWarning, "its writes to 'other'"):
            run_tasks()
        Note.objects.using("other").get().delete()
        steps.note_elsewhere.enqueue(transaction=False)
        with warnings.catch_warnings(action="error", category=pg_queen.TransactionWarning):
            run_tasks()

    def test_a_replayed_validation_error_has_its_messages(self):
        result = steps.validate.enqueue()
        run_tasks(replay=True)
        self.assertEqual(wait_job(result.id).return_value, [["none left", "1"], "late"])

    def test_a_duplicate_flow_adds_nothing(self):
        flow = [new_job(tasks.echo, name="first"), new_job(tasks.echo.using(dedup_key="key"), needs=["first"])]
        _, last = enqueue_flow(flow)
        self.assertEqual([it and it.id for it in enqueue_flow(flow)], [None, last.id])
        self.assertEqual(len(enqueued_tasks()), 2)
        with override_settings(TASKS=tasks_with(duplicates="job")):
            self.assertNotIn(None, enqueue_flow(flow))


class StepWorkerTests(TransactionTestCase):
    def test_the_worker_commits_writes_with_their_step_or_task(self):
        self.addCleanup(clear_tasks)
        with worker():
            results = [wait_job(it.enqueue().id, PATIENCE) for it in (steps.charge, steps.credit)]
            refused = wait_job(steps.charge_in_atomic.enqueue().id, PATIENCE)
        self.assertEqual(repr([it.return_value for it in results]), "['19.80', {'long': 1, 'a': 2}]")
        self.assertEqual((refused.status, refused.attempts), ("FAILED", 1))
        self.assertEqual(notes(), ["before", "charged 2", "credited 2"])

    def test_a_step_that_has_committed_has_not_failed_and_async_steps_are_atomic(self):
        self.addCleanup(clear_tasks)
        chosen = steps.ship_with_a_failing_hook, steps.charge_in_branches, steps.give_up_shipping
        with worker():
            results = [wait_job(it.enqueue().id, PATIENCE) for it in chosen]
        self.assertEqual([it.return_value for it in results], ["shipped", None, None])
        self.assertEqual(notes(), ["booked", "charged 2", "refunded", "shipped"])

    def test_a_step_is_undone_at_its_time_limit(self):
        self.addCleanup(clear_tasks)
        results = [it.enqueue() for it in (steps.ship_too_slowly, steps.charge_too_slowly)]
        with worker():
            shipped, charged = [wait_job(it.id, PATIENCE) for it in results]
        self.assertEqual((shipped.return_value, notes()), (['step "ship" took longer than 0.05 s', False], []))
        self.assertIn('step "charge" took longer than 0.05 s', charged.errors[0].traceback)

    def test_exactly_once_ends_as_an_atomic_block_does(self):
        self.addCleanup(clear_tasks)
        results = [steps.end_once.using(max_attempts=1).enqueue(it) for it in ("commit", "rollback", "violation")]
        with worker():
            errors = [[it.exception_class_path for it in wait_for(result).errors] for result in results]
        self.assertEqual(notes(), ["after commit", "commit"])
        self.assertEqual(
            errors, [[], ["django.db.transaction.TransactionManagementError"], ["django.db.utils.IntegrityError"]]
        )
