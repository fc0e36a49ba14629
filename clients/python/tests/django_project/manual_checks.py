"""Copied into the project that docs/django.md makes, to run the tasks that the page only defines."""

from django.contrib.auth.models import User
from django.test import TestCase
from shop import tasks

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

    def test_create_guest_returns_the_id(self):
        result = tasks.create_guest.enqueue("guest")
        run_tasks()
        result.refresh()
        self.assertEqual(result.return_value, User.objects.get().pk)
