"""The dedup keys of tasks that a deployment moves or renames, or that have the same name."""

import sys
from types import ModuleType

from django.tasks.exceptions import InvalidTask
from django.test import TestCase, override_settings
from shop import tasks  # noqa: F401 - its queues are not in the settings of these tests

from pg_queen.django import signal_by_key
from pg_queen.django._dedup import _find_tasks

from .support import sql, tasks_with


@override_settings(TASKS=tasks_with())
class MovedTaskTests(TestCase):
    def deploy(self, module, name="pack", **options):
        made = sys.modules[module] = ModuleType(module)
        self.addCleanup(sys.modules.pop, module, None)
        _find_tasks.cache_clear()
        self.addCleanup(_find_tasks.cache_clear)
        imports = "from django.tasks import task; from pg_queen.django import options"
        exec(f"{imports}\n@options(**{options})\n@task\ndef {name}(): ...", vars(made))
        return getattr(made, name)

    def move(self, name="pack", **options):
        """Enqueues a task with the key "17", and then leaves only an import at its place."""
        first = self.deploy("old", **options).using(dedup_key="17").enqueue()
        sys.modules["old"].pack = moved = self.deploy("new", name, **options)
        return first, moved

    def test_a_moved_task_keeps_its_keys(self):
        first, moved = self.move()
        self.assertEqual(moved.using(dedup_key="17").enqueue().id, first.id)
        self.assertEqual(signal_by_key(moved, "17", "paid"), "signalled")
        self.assertEqual(sql("SELECT queen.signal_by_key('default', 'pack:17', 'sent')"), [("signalled",)])

    def test_a_renamed_task_is_signalled_under_its_old_name(self):
        _, renamed = self.move("wrap")
        self.assertEqual(signal_by_key(renamed, "17", "paid"), "signalled")
        self.assertRaisesMessage(LookupError, "missing_ok", signal_by_key, renamed, "18", "paid")

    def test_a_renamed_task_is_a_duplicate_of_its_old_jobs(self):
        first, renamed = self.move("wrap")
        ids = [renamed.using(dedup_key=key).enqueue().id for key in ("17", "18", "18")]
        self.assertEqual([ids.index(it) for it in (first.id, *ids)], [0, 0, 1, 1])
        self.assertEqual(sql("SELECT count(*) FROM queen.list_jobs('default')"), [(2,)])

    def test_a_renamed_task_can_keep_its_keys(self):
        first, renamed = self.move("wrap")
        self.assertEqual(renamed.using(dedup_key="17", dedup_name="pack").enqueue().id, first.id)

    def test_a_moved_task_whose_keys_have_its_path_is_signalled_under_the_old_one(self):
        _, moved = self.move(dedup_scope="task")
        self.assertEqual(signal_by_key(moved, "17", "paid"), "signalled")

    def test_a_signal_does_not_go_to_another_task_whose_name_is_used_for_an_import(self):
        self.deploy("old").using(dedup_key="17").enqueue()
        sys.modules["new"].pack = other = self.deploy("new", "wrap")
        self.assertEqual(signal_by_key(other, "17", "paid", missing_ok=True), "absent")

    def test_tasks_of_the_same_name_get_no_keys_until_they_are_told_apart(self):
        one = self.deploy("old")
        first, other = one.using(dedup_key="17").enqueue(), self.deploy("new")
        other.enqueue()
        for call in other.using(dedup_key="17").enqueue, lambda: signal_by_key(other, "17", "paid"):
            with self.assertRaisesMessage(InvalidTask, "new.pack and old.pack"):
                call()
        other = self.deploy("new", dedup_name="new-pack")
        self.assertEqual([it.using(dedup_key="17").enqueue().id == first.id for it in (one, other)], [True, False])
