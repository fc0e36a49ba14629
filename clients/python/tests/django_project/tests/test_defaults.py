import os
from unittest import mock

from django.core.exceptions import ImproperlyConfigured
from django.test import TestCase, override_settings
from shop import tasks

from pg_queen.django import QueenBackend

from .support import tasks_with


class DefaultsTests(TestCase):
    def test_the_defaults_of_1_4_give_each_task_its_own_dedup_keys(self):
        cases = [({"defaults": "1.4"}, "", 2), ({}, "1.4", 2), ({"dedup_scope": "queue"}, "1.4", 1)]
        for key, (options, variable, jobs) in enumerate(cases):
            with mock.patch.dict(os.environ, QUEEN_DEFAULTS=variable), override_settings(TASKS=tasks_with(**options)):
                ids = {task.using(dedup_key=str(key)).enqueue("a").id for task in (tasks.note, tasks.echo) * 2}
                self.assertEqual(len(ids), jobs)

    def test_an_unknown_version_of_the_defaults_is_refused(self):
        with self.assertRaisesMessage(ImproperlyConfigured, "not '1.5'"):
            QueenBackend("default", tasks_with(defaults="1.5")["default"])

    def test_options_have_the_defaults_of_the_releases(self):
        backend = QueenBackend("default", tasks_with()["default"])
        self.assertEqual((backend.database, backend.codec), ("default", None))
        self.assertEqual(backend.queue_options("default"), {"keep_finished": "7 days"})
        self.assertEqual(backend.job_options(tasks.note.using(dedup_key="k"))["dedup_key"], "k")
