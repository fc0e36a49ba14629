from django.core.exceptions import ImproperlyConfigured
from django.test import TestCase, override_settings
from shop import tasks

from pg_queen.django import QueenBackend, options

from .support import tasks_with


class DefaultsTests(TestCase):
    def test_each_task_has_its_own_dedup_keys_unless_their_scope_is_the_queue(self):
        for key, (settings, jobs) in enumerate([({}, 2), ({"dedup_scope": "queue"}, 1)]):
            with override_settings(TASKS=tasks_with(**settings)):
                ids = {task.using(dedup_key=str(key)).enqueue("a").id for task in (tasks.note, tasks.echo) * 2}
                self.assertEqual(len(ids), jobs)

    def test_only_one_value_of_defaults_is_accepted(self):
        self.assertEqual(list(QueenBackend("default", tasks_with(["a"], defaults="1.4")["default"]).check()), [])
        with self.assertRaisesMessage(ImproperlyConfigured, "cannot be '1.3'"):
            QueenBackend("default", tasks_with(defaults="1.3")["default"])

    def test_a_removed_option_is_refused(self):
        (problem,) = QueenBackend("default", tasks_with(strict_steps=False)["default"]).check()
        self.assertEqual(problem.id, "queen.E002")
        with self.assertRaisesMessage(TypeError, "strict_steps"):
            options(strict_steps=False)(tasks.note)

    def test_options_have_the_defaults_of_the_releases(self):
        backend = QueenBackend("default", tasks_with()["default"])
        self.assertEqual((backend.database, backend.codec), ("default", None))
        self.assertEqual(backend.queue_options("default"), {"keep_finished": "7 days"})
        self.assertEqual(backend.job_options(tasks.note.using(dedup_key="k"))["dedup_key"], "note:k")
