"""Copied into the project that docs/reference/django.md makes, to run the tasks that the page only defines."""

from django.test import TestCase
from shop import tasks

from pg_queen.django.testing import run_tasks


class ManualTests(TestCase):
    """As the project's second class of tests, this also makes --parallel clone the test database."""

    def test_a_cron_task_can_be_enqueued_directly(self):
        result = tasks.clean_up.enqueue()
        run_tasks()
        result.refresh()
        self.assertEqual(result.status, "SUCCESSFUL")
