from django.test import TestCase, override_settings
from shop import tasks

import pg_queen
from pg_queen.django.testing import assert_enqueued, run_tasks

from .support import job_of, tasks_with


@override_settings(TASKS=tasks_with(codec="shop.codecs.Reverse"))
class CodecTests(TestCase):
    def test_arguments_and_return_values_are_encoded(self):
        for value in ({"secret": 1, "a": 2}, "secret\0"):
            result = tasks.echo.enqueue(value)
            assert_enqueued(tasks.echo, [value])
            run_tasks()
            self.assertEqual(repr(tasks.echo.get_result(result.id).return_value), repr([[value], {}]))
            job = job_of(result)
            self.assertEqual([job[name]["queen_codec"] for name in ("message", "result")], ["reverse"] * 2)
            self.assertEqual(job["headers"]["queen_type"], "shop.tasks.echo")
            self.assertNotIn("secret", str(job))

    def test_without_the_codec_a_task_fails_and_its_result_says_why(self):
        result = tasks.echo.enqueue("secret")
        with override_settings(TASKS=tasks_with()):
            run_tasks(raise_errors=False)
            found = tasks.echo.get_result(result.id)
        self.assertEqual((found.status, found.args), ("FAILED", [job_of(result)["message"]]))
        self.assertIs(found.errors[0].exception_class, pg_queen.DecodeError)
