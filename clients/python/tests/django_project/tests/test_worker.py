"""manage.py queen_worker, in a process of its own."""

import signal

from django.conf import settings
from django.core.management import CommandError, call_command
from django.db import OperationalError, connection, transaction
from django.tasks import default_task_backend
from django.test import SimpleTestCase, TransactionTestCase, override_settings
from psycopg import IsolationLevel
from shop import tasks
from shop.models import Note

import pg_queen
from pg_queen.django import Cancelled, Expired, WorkerLost
from pg_queen.django.testing import clear_tasks

from .support import PATIENCE, job_of, manage, place_of, role, sql, tasks_with, wait_for, wait_until, worker


class RunningWorkerTests(TransactionTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.addClassCleanup(clear_tasks)
        # The retry delay keeps a task that fails from running again.
        sql("""SELECT queen.configure('default', '{"retry_delay": "1 hour"}')""")
        settings = {"database": {"CONN_MAX_AGE": None}, "options": {"imports": ["shop.elsewhere"]}}
        cls.worker = cls.enterClassContext(worker("--concurrency=1", **settings))

    def test_a_task_runs_after_the_commit_of_its_data(self):
        with transaction.atomic():
            result = tasks.need_note.enqueue("a")
            Note.objects.create(text="a")
        self.assertEqual(wait_for(result).return_value, "a")
        self.assertRegex(result.worker_ids[0], rf"^queen_worker .*:{self.worker.pid}$")
        self.assertIn(f"INFO Task id={result.id} path=shop.tasks.need_note state=SUCCESSFUL", self.worker.log())
        shown = sql(f"SELECT library FROM queen.pg_stat_queen_app_workers WHERE pid = {self.worker.pid}")
        self.assertEqual(shown, [("django",)])

    def test_the_worker_runs_async_tasks_and_those_of_every_queue(self):
        self.assertEqual(wait_for(tasks.note_async.using(queue_name="mail").enqueue("a")).return_value[0], "a")

    def test_a_task_reports_its_progress(self):
        result = wait_for(tasks.show_progress.enqueue())
        self.assertEqual(result.return_value, [1, 2, "half"])
        self.assertEqual(pg_queen.django.get_progress(result.id).text, "half")

    def test_the_worker_imports_tasks_packages_and_the_option_imports(self):
        for path, value in {"shop.tasks.reports.report": "reported", "shop.elsewhere.hidden": "found"}.items():
            job_id = pg_queen.enqueue(connection, "default", {"task": path})
            self.assertEqual(self.wait_for_job(job_id).result, value)

    def test_a_task_that_exits_fails_and_the_worker_lives(self):
        self.assertIs(wait_for(tasks.leave.using(max_attempts=1).enqueue()).errors[0].exception_class, SystemExit)
        self.assertEqual(wait_for(tasks.note.enqueue("a")).status, "SUCCESSFUL")

    def test_a_task_that_fails_for_good_is_mailed_to_the_admins(self):
        result = wait_for(tasks.sell.using(max_attempts=1).enqueue("tea"))
        self.assertIn(f"mail: [Django] ERROR: Task id={result.id}", self.worker.log())

    def test_the_first_failure_is_mailed_and_each_is_logged_as_one_error(self):
        result = tasks.sell.enqueue("tea")
        job_id = place_of(result)[1]
        self.wait_for_job(job_id)
        self.assertIn(f"mail: [Django] ERROR: Task id={result.id}", self.worker.log())
        sql("SELECT queen.run_job('default', %s)", job_id)
        wait_until(lambda: f"ERROR job {job_id} of queue 'default' has failed in attempt 2" in self.worker.log())
        lines = [line for line in self.worker.log().splitlines() if job_id in line and "ERROR" in line]
        self.assertEqual(sorted(line.startswith("mail:") for line in lines), [False, False, True])

    def test_a_failure_outside_a_task_is_mailed_too(self):
        job_id = pg_queen.enqueue(connection, "default", {"no": "task"})
        wait_until(lambda: f"mail: [Django] ERROR: job {job_id}" in self.worker.log())

    def test_an_unknown_task_is_postponed_and_uses_no_attempt(self):
        job_id = pg_queen.enqueue(connection, "default", {"task": "shop.tasks.unknown"}, max_attempts=1)
        self.addCleanup(pg_queen.cancel_job, connection, "default", job_id)
        wait_until(lambda: pg_queen.get_job(connection, "default", job_id).last_error)
        error = pg_queen.get_job(connection, "default", job_id).last_error
        self.assertRegex(error, r"^postponed: 'shop\.tasks\.unknown' is not a known task")
        self.assertIn("WARNING 'shop.tasks.unknown' is not a known task", self.worker.log())

    def test_a_kept_connection_that_the_server_has_closed_costs_no_attempt(self):
        pid = wait_for(tasks.session.enqueue()).return_value[0]
        sql("SELECT pg_terminate_backend(%s, %s)", pid, PATIENCE * 1000)
        self.assertEqual(wait_for(tasks.session.using(max_attempts=1).enqueue()).status, "SUCCESSFUL")

    def test_an_error_can_neither_forge_a_line_of_the_log_nor_steer_the_terminal(self):
        wait_for(tasks.sell.using(max_attempts=1).enqueue("tea\x1b[2J\nforged"))
        self.assertIn("tea\\x1b[2J\n    forged", self.worker.log())

    def test_a_connection_is_kept_as_conn_max_age_says_but_not_if_it_is_broken(self):
        first, second = (wait_for(tasks.session.enqueue()).return_value for _ in range(2))
        self.assertEqual(first, second)
        broken = wait_for(tasks.break_connection.enqueue())
        self.assertIs(broken.errors[0].exception_class, OperationalError)
        self.assertIn(f"ERROR Task id={broken.id} path=shop.tasks.break_connection state=FAILED", self.worker.log())
        self.assertNotEqual(wait_for(tasks.session.using(max_attempts=1).enqueue()).return_value, first)

    def test_tasks_share_no_cache_client(self):
        self.assertEqual([wait_for(tasks.use_cache_client.enqueue()).return_value for _ in range(2)], [False, False])

    def test_a_running_task_learns_of_its_cancellation(self):
        result = wait_for(tasks.wait_for_cancellation.enqueue(), "RUNNING")
        self.assertEqual((result.attempts, result.finished_at), (1, None))
        self.assertEqual(default_task_backend.cancel(result.id), "cancelling")
        self.assertIs(wait_for(result).errors[-1].exception_class, Cancelled)
        wait_for(tasks.echo.enqueue())
        wait_until(Note.objects.filter(text="cancelled").exists)
        self.assertNotIn(f"{result.id} path=shop.tasks.wait_for_cancellation state=SUCCESSFUL", self.worker.log())

    def test_an_async_task_is_interrupted_by_its_cancellation(self):
        result = tasks.sleep_for_ever.enqueue()
        wait_until(Note.objects.exists)
        default_task_backend.cancel(result.id)
        self.assertIs(wait_for(result).errors[-1].exception_class, Cancelled)
        wait_until(Note.objects.filter(text="woken").exists)

    def test_a_task_can_complete_in_its_own_transaction(self):
        self.assertEqual(wait_for(tasks.note_exactly_once.enqueue("a")).return_value, "a")

    def test_task_finished_is_sent_when_the_last_attempt_times_out(self):
        sql("""SELECT queen.configure('mail', '{"time_limit": 1}')""")
        self.addCleanup(sql, """SELECT queen.configure('mail', '{"time_limit": null}')""")
        result = tasks.wait_for_cancellation.using(queue_name="mail", max_attempts=1).enqueue()
        wait_until(lambda: f"{result.id} path=shop.tasks.wait_for_cancellation state=FAILED" in self.worker.log())

    def test_an_expired_task_has_failed(self):
        sql("SELECT queen.pause('mail')")
        self.addCleanup(sql, "SELECT queen.resume('mail')")
        self.assertIs(wait_for(tasks.follow_up.using(ttl=1).enqueue("a")).errors[0].exception_class, Expired)

    def test_the_worker_declares_cron_rules_in_the_time_zone_of_the_project(self):
        wait_for(tasks.echo.enqueue())
        rules = sql("SELECT timer_key, cron, timezone FROM queen.list_cron_rules('default')")
        self.assertEqual(rules, [("shop.tasks.leap_day", "0 3 29 2 *", "Europe/Berlin")])
        marks = sql("SELECT headers ->> 'declared_by' FROM queen.list_cron_rules('default')")
        self.assertEqual(marks, [("pg_queen:settings/default",)])
        ((job_id,),) = sql("SELECT message_id FROM queen.list_jobs('default') WHERE timer_key = %s", rules[0][0])
        sql("SELECT queen.run_job('default', %s)", job_id)
        job = self.wait_for_job(job_id)
        self.assertEqual((job.result, job.priority, job.type), ("leaped", "low", "shop.tasks.leap_day"))

    def wait_for_job(self, job_id):
        wait_until(lambda: pg_queen.get_job(connection, "default", job_id).state in ("completed", "retrying", "dead"))
        return pg_queen.get_job(connection, "default", job_id)


class WorkerTests(TransactionTestCase):
    def setUp(self):
        self.addCleanup(clear_tasks)

    def test_sigterm_gives_a_running_task_back_after_the_stop_timeout_unless_it_has_one_attempt(self):
        with worker("--stop-timeout=0") as process:
            result = wait_for(tasks.wait_for_cancellation.enqueue(), "RUNNING")
            only = tasks.sleep_for_ever.using(max_attempts=1).enqueue()
            wait_until(Note.objects.exists)
            process.send_signal(signal.SIGTERM)
            self.assertEqual(process.wait(PATIENCE), 0)
        result.refresh()
        self.assertEqual((result.status, result.attempts), ("READY", 0))
        only.refresh()
        self.assertEqual((only.status, only.errors[0].exception_class), ("FAILED", WorkerLost))

    def test_the_task_of_a_killed_worker_runs_again(self):
        result = tasks.die_once.enqueue()
        self.assertEqual(manage("queen_worker", "--burst").returncode, -signal.SIGKILL)
        receipt = "SELECT receipt FROM queen.messages WHERE message_id = %s"
        sql(f"SELECT queen.change_visibility(%s, ({receipt}), '0')", *[place_of(result)[1]] * 2)
        self.burst()
        result.refresh()
        self.assertEqual(
            (result.status, [error.exception_class for error in result.errors]), ("SUCCESSFUL", [WorkerLost])
        )
        self.assertEqual(len(set(result.worker_ids)), 2)

    def test_a_consumer_can_work_with_a_pool_and_another_isolation_level(self):
        results = [tasks.session.using(queue_name="mail").enqueue() for _ in range(20)]
        retried = tasks.succeed_at.using(queue_name="mail").enqueue(2)
        elsewhere = tasks.echo.enqueue()
        options = {"pool": {"min_size": 1, "max_size": 2}, "isolation_level": IsolationLevel.SERIALIZABLE}
        with role("worker", "consumer"):
            self.burst("--queue=mail", "--concurrency=4", database={"USER": "worker", "OPTIONS": options})
        self.assertLessEqual(len({wait_for(result).return_value[0] for result in results}), 2)
        self.assertEqual(wait_for(retried).return_value[2], ["shop.tasks.OutOfStock"])
        self.assertEqual(job_of(elsewhere)["state"], "ready")

    def test_the_worker_assumes_the_role_for_each_task_on_one_backend(self):
        results = [tasks.session.enqueue() for _ in range(3)]
        with role("worker", "producer", "consumer"), role("member"):
            sql("ALTER ROLE member NOINHERIT; GRANT worker TO member")
            self.burst("--concurrency=1", database={"USER": "member", "OPTIONS": {"assume_role": "worker"}})
        sessions = [wait_for(result).return_value for result in results]
        self.assertEqual(sessions, [[sessions[0][0], "worker"]] * 3)
        self.assertEqual(job_of(results[0])["attempt_history"][0]["role_name"], "worker")

    def test_the_worker_has_the_codec_for_tasks_and_cron_rules(self):
        options = {"codec": "shop.codecs.Reverse"}
        with override_settings(TASKS=tasks_with(**options)):
            result = tasks.note_exactly_once.enqueue("a")
            self.burst(options=options)
            self.assertEqual(wait_for(result).return_value, "a")
        self.assertEqual(sql("SELECT message ->> 'queen_codec' FROM queen.list_jobs('default')"), [("reverse",)] * 2)

    def test_the_worker_declares_whole_cron_rules_and_warns_of_slips(self):
        backends = settings.TASKS | tasks_with([], imports=["shop.slips"], queue_options={"mial": {}})
        log = self.burst("--queue=mail", "--queue=a,b", "--queue=by_using", "--queue=mail2", TASKS=backends)
        self.assertNotRegex(log, "has the queue '(by_using|mail2)")
        for slip in ("repeat --queue", "queue 'mial'", "priorities [1, 50]", "passes no arguments", "never is ignored"):
            self.assertIn(slip, log)
        keys = sql("SELECT options ->> 'dedup_key' FROM queen.list_cron_rules('mail') WHERE timer_key ~ 'twice'")
        self.assertEqual(keys, [("shop.slips.twice:k",)] * 2)

    def burst(self, *arguments, **settings):
        done = manage("queen_worker", "--burst", *arguments, **settings)
        self.assertEqual(done.returncode, 0, done.stdout)
        return done.stdout


class ArgumentTests(SimpleTestCase):
    def test_the_command_refuses_wrong_arguments(self):
        for argument, message in {
            "--backend=missing": "must be 'pg_queen.django.QueenBackend'",
            "--backend=immediate": "must be 'pg_queen.django.QueenBackend'",
            "--backend=other": "Name those of this worker with --queue",
            "--queue=post": "Queue 'post' is not in TASKS['default']['QUEUES']",
            "--concurrency=0": "--concurrency must be at least 1",
            "--prefetch=-1": "--prefetch must be between 0 and 10000",
        }.items():
            with self.subTest(argument), self.assertRaisesMessage(CommandError, message):
                call_command("queen_worker", argument)
