"""Copied into the project that docs/reference/django.md makes, to run the tasks that the page only defines."""

from django.contrib.auth.models import User
from django.test import TestCase
from shop import depot, tasks

from pg_queen.django import signal_job
from pg_queen.django.testing import assert_enqueued, run_tasks


class ManualTests(TestCase):
    def test_reindex_is_debounced(self):
        tasks.profile_changed(User(pk=7))
        tasks.profile_changed(User(pk=7))
        assert_enqueued(tasks.reindex, [7])
        self.assertEqual(run_tasks(scheduled=True), 1)

    def test_charge_chooses_its_outcome(self):
        results = [tasks.charge.enqueue(status) for status in (200, 402, 429, 503)]
        run_tasks(raise_errors=False)
        results = [tasks.charge.get_result(result.id) for result in results]
        outcomes = [(result.status, result.attempts) for result in results]
        self.assertEqual(outcomes, [("SUCCESSFUL", 1), ("FAILED", 1), ("READY", 0), ("READY", 1)])

    def test_only_an_approved_order_is_shipped(self):
        tasks.fulfil.enqueue(1, 100)
        approved = tasks.fulfil.enqueue(2, 100)
        run_tasks()
        signal_job(approved.id, "approval")
        self.assertEqual(run_tasks(scheduled=True), 2)
        depot.ship.assert_called_once_with(2)

    def test_an_invited_guest_is_welcomed(self):
        _, last = tasks.invite("guest")
        self.assertEqual(run_tasks(), 4)
        last.refresh()
        self.assertEqual(last.status, "SUCCESSFUL")

    def test_create_guest_returns_the_id(self):
        result = tasks.create_guest.enqueue("guest")
        run_tasks()
        result.refresh()
        self.assertEqual(result.return_value, User.objects.get().pk)
