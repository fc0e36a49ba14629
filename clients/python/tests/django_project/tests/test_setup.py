import json
from datetime import timedelta
from unittest import mock

from django.core.checks import run_checks
from django.core.management import CommandError, call_command
from django.db import OperationalError, connection, connections
from django.test import SimpleTestCase, TestCase, modify_settings, override_settings

from .support import manage, role, sql, tasks_with


def problems(**kwargs):
    return {problem.id: f"{problem.msg} {problem.hint}" for problem in run_checks(**kwargs)}


def options_of(queue):
    return json.loads(sql("SELECT options::text FROM queen.describe_queues() WHERE queue = %s", queue)[0][0])


class CheckTests(TestCase):
    def test_a_good_project_passes_the_checks(self):
        self.assertEqual(problems(databases=["default"]), {})

    @modify_settings(INSTALLED_APPS={"remove": "pg_queen.django"})
    @override_settings(TASKS=tasks_with(database="missing", retries=3, queue_options={"rate_limit": 1}))
    def test_the_checks_find_mistakes_in_the_settings_without_a_query(self):
        with self.assertNumQueries(0):
            self.assertEqual(problems().keys(), {"queen.E001", "queen.E002", "queen.E003", "queen.W001"})

    def test_the_checks_find_settings_that_would_not_take_effect(self):
        backend = tasks_with()["default"]
        for setting, problem in [
            ({"default": backend | {"ENQUEUE_ON_COMMIT": True}}, "queen.W003"),
            (tasks_with("default"), "queen.W003"),
            ({"default": backend, "second": backend}, "queen.W004"),
            (tasks_with(dedup_scope="class"), "queen.E006"),
            (tasks_with(codec="secret"), "queen.E006"),
        ]:
            with self.subTest(setting), override_settings(TASKS=setting):
                self.assertNotIn("secret", problems()[problem])

    def test_the_checks_find_an_option_that_was_removed_but_still_holds(self):
        for value, expected in ((1, {"queen.W005"}), (None, set())):
            with override_settings(TASKS=tasks_with(queue_options={"default": {"max_in_flight": value}})):
                call_command("migrate", verbosity=0)
            self.assertEqual(problems(databases=["default"]).keys(), expected)

    def test_the_checks_refuse_a_database_of_another_kind(self):
        with mock.patch.object(connection, "vendor", "sqlite"):
            self.assertIn("not a PostgreSQL database", problems(tags=None)["queen.E001"])

    def test_the_checks_say_what_to_do_about_a_missing_or_old_extension(self):
        for versions, problem, advice in [
            ((None, None), "queen.E004", "Install queen"),
            (("1.4", "2.0"), "queen.E005", "ALTER EXTENSION queen UPDATE"),
            ((None, "1.4"), "queen.E005", "Upgrade queen"),
            ((None, "10.0"), "queen.W002", "CREATE EXTENSION queen"),
        ]:
            with self.subTest(versions), mock.patch("pg_queen.django._setup._versions", return_value=versions):
                self.assertIn(advice, problems(databases=["default"])[problem])


class MigrateTests(TestCase):
    databases = {"default", "other"}

    @override_settings(
        TASKS=tasks_with(["a", "b"], keep_finished=timedelta(hours=1), queue_options={"b": {"max_in_flight": 3}})
    )
    def test_migrate_declares_the_queues_with_their_options(self):
        call_command("migrate", verbosity=0)
        self.assertEqual((options_of("a")["keep_finished"], options_of("a")["max_in_flight"]), ("01:00:00", "off"))
        self.assertEqual((options_of("b")["max_delivery_attempts"], options_of("b")["max_in_flight"]), (25, 3))

    @override_settings(TASKS=tasks_with(["a"]))
    def test_migrate_needs_no_right_to_the_queues(self):
        with role("migrator"):
            sql("GRANT ALL ON ALL TABLES IN SCHEMA public TO migrator; SET ROLE migrator")
            with self.assertLogs("pg_queen.django") as logs:
                call_command("migrate", verbosity=0)
        self.assertIn("may not declare the queues ['a']", logs.output[0])
        self.assertEqual(sql("SELECT queue FROM queen.describe_queues() WHERE queue = 'a'"), [])

    @override_settings(TASKS=tasks_with(["a"], database="other"))
    def test_migrate_declares_the_queues_of_another_alias_but_not_from_a_test_database(self):
        for name, expected in (connection.settings_dict["NAME"], []), ("shop", [("a",)]):
            with mock.patch.dict(connection.settings_dict, NAME=name):
                call_command("migrate", verbosity=0)
            with connections["other"].cursor() as cursor:
                cursor.execute("SELECT queue FROM queen.describe_queues() WHERE queue = 'a'")
                self.assertEqual(cursor.fetchall(), expected)

    @override_settings(TASKS=tasks_with(database="other"))
    def test_migrate_goes_on_if_the_server_of_another_alias_is_down(self):
        with mock.patch.dict(connection.settings_dict, NAME="shop"), self.assertLogs("pg_queen.django") as logs:
            with mock.patch.object(connections["other"], "cursor", side_effect=OperationalError("down")):
                call_command("migrate", verbosity=0)
        self.assertIn("'other' are not declared: down", logs.output[0])

    def test_migrate_says_what_to_do_if_the_server_lacks_queen(self):
        with mock.patch("pg_queen.django._setup._versions", return_value=(None, None)):
            with self.assertRaisesMessage(CommandError, "Install queen on the database server"):
                call_command("migrate", verbosity=0)


class EmptyDatabaseTests(SimpleTestCase):
    databases = {"default"}

    def test_without_the_extension_migrate_enqueue_and_the_worker_say_what_to_do(self):
        with role("plain"):
            sql("CREATE DATABASE empty OWNER plain")
            try:
                migrate = manage("migrate", database={"NAME": "empty", "USER": "plain"})
                work = manage("queen_worker", database={"NAME": "empty"})
                code = "from shop.tasks import note; note.enqueue('a')"
                enqueue = manage("shell", "--no-imports", "-c", code, database={"NAME": "empty"})
            finally:
                sql("DROP DATABASE empty WITH (FORCE)")
        self.assertEqual((migrate.returncode, work.returncode), (1, 1))
        self.assertIn("queen.W002", migrate.stdout)
        self.assertIn("CommandError: Only a superuser can create the extension queen", migrate.stdout)
        self.assertRegex(work.stdout, "CommandError: .*CREATE EXTENSION queen")
        self.assertRegex(enqueue.stdout, "NotInstalled: .*CREATE EXTENSION queen")
