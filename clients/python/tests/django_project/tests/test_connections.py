"""With CONN_MAX_AGE = 0, tasks share backends, but nothing of their sessions."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

import psycopg
from django.db import OperationalError, connection, connections, transaction
from django.db.backends.signals import connection_created
from django.test import TransactionTestCase
from psycopg.types.string import TextLoader
from shop.models import Note

from pg_queen.django import _connections

from .support import PATIENCE, role, sql, wait_until

STATE = """SELECT current_user, session_user, current_setting('search_path'), current_setting('TimeZone'),
    coalesce(current_setting('shop.tenant', true), ''), to_regclass('pg_temp.scratch')::text,
    ARRAY(SELECT pg_listening_channels()), ARRAY(SELECT name FROM pg_prepared_statements),
    ARRAY(SELECT name FROM pg_cursors)"""


def backend():
    return sql("SELECT pg_backend_pid()")[0][0]


def has_ended(pid):
    return not sql("SELECT FROM pg_stat_activity WHERE pid = %s", pid)


class ConnectionTests(TransactionTestCase):
    def setUp(self):
        self.now = 0
        self.enterContext(mock.patch.object(_connections, "monotonic", lambda: self.now))
        self.kept = _connections.TaskConnections()
        self.addCleanup(self.kept.close)
        self.thread = self.enterContext(ThreadPoolExecutor(1))

    def task(self, function, *args, thread=None):
        def run():
            with self.kept.around_task([]):
                return function(*args)

        return (thread or self.thread).submit(run).result()

    def test_tasks_of_any_thread_share_a_backend_until_the_worker_ends(self):
        pid = self.task(backend)
        with ThreadPoolExecutor(1) as other:
            self.assertEqual(self.task(backend, thread=other), pid)
        self.kept.close()
        wait_until(lambda: has_ended(pid))

    def test_a_task_leaves_nothing_in_the_session(self):
        pid, fresh = self.task(lambda: (backend(), sql(STATE)))
        with role("visitor"):
            for change in (
                "SET ROLE visitor",
                "SET SESSION AUTHORIZATION visitor",
                "SET search_path = nowhere; SET TIME ZONE 'Asia/Tokyo'; SET shop.tenant = 7",
                "CREATE TEMP TABLE scratch (); LISTEN news",
                "PREPARE one AS SELECT; DECLARE rows CURSOR WITH HOLD FOR SELECT",
            ):
                with self.subTest(change):
                    self.task(sql, change)
                    self.assertEqual(self.task(lambda: (backend(), sql(STATE))), (pid, fresh))

    def test_an_advisory_lock_ends_with_its_task(self):
        self.task(sql, "SELECT pg_advisory_lock(7)")
        self.assertEqual(sql("SELECT pg_try_advisory_xact_lock(7)"), [(True,)])

    def test_what_a_reset_cannot_undo_ends_the_backend(self):
        for name, change in {
            "BEGIN": lambda: sql("BEGIN") or Note.objects.create(text="a"),
            "autocommit": lambda: transaction.set_autocommit(False) or Note.objects.create(text="a"),
            "driver": lambda: setattr(connection.connection, "read_only", True),
            "close": lambda: connection.close(),
        }.items():
            with self.subTest(name):
                pid = self.task(lambda change=change: (backend(), change())[0])
                self.assertNotEqual(self.task(backend), pid)
        self.assertFalse(Note.objects.exists())

    def test_an_unfinished_iterator_cannot_roll_back_a_later_task(self):
        Note.objects.create(text="a")
        rows = Note.objects.iterator()
        self.task(next, rows)

        @transaction.atomic
        def write():
            Note.objects.create(text="b")
            with suppress(psycopg.Error):
                rows.close()  # as the garbage collector does, in any thread

        self.task(write)
        self.assertEqual(Note.objects.count(), 2)

    def test_a_task_leaves_no_adapter_or_handler_in_the_driver(self):
        notices = []

        def register():
            connection.ensure_connection()
            connection.connection.adapters.register_loader("int4", TextLoader)
            connection.connection.add_notice_handler(notices.append)

        self.task(backend)
        self.task(register)
        self.task(sql, "DO $$BEGIN RAISE NOTICE 'a'; END$$")
        self.assertEqual((self.task(sql, "SELECT 1"), notices), ([(1,)], []))

    def test_a_task_can_prepare_statements_in_the_session_of_another(self):
        def repeat():
            return [sql("SELECT %s::int", n) for n in range(3)]

        with mock.patch.dict(connection.settings_dict["OPTIONS"], server_side_binding=True, prepare_threshold=0):
            self.assertEqual([self.task(repeat) for _ in range(3)], [[[(0,)], [(1,)], [(2,)]]] * 3)

    def test_each_task_gets_what_receivers_of_connection_created_set(self):
        def set_path(connection, **_):
            connection.connection.execute("SET search_path = shop")

        connection_created.connect(set_path)
        self.addCleanup(connection_created.disconnect, set_path)
        self.assertEqual([self.task(sql, "SHOW search_path") for _ in range(2)], [[("shop",)]] * 2)

    def test_a_backend_that_has_ended_fails_no_task(self):
        sql("SELECT pg_terminate_backend(%s, %s)", self.task(backend), PATIENCE * 1000)
        pid = self.task(backend)
        sql("SELECT pg_terminate_backend(%s, %s)", pid, PATIENCE * 1000)
        self.now += 2
        with mock.patch.object(_connections, "_has_input", return_value=False):  # as when its host has restarted
            self.assertNotEqual(self.task(backend), pid)

    def test_a_task_that_breaks_its_connection_fails_no_other(self):
        def end_backend():
            with suppress(OperationalError):
                sql("SELECT pg_terminate_backend(pg_backend_pid())")

        self.task(end_backend)
        self.assertTrue(self.task(backend))

    def test_a_backend_serves_for_a_minute_and_only_with_the_same_parameters(self):
        first = self.task(backend)
        self.now += 60
        second = self.task(backend)
        with mock.patch.dict(connections["default"].settings_dict["OPTIONS"], application_name="other"):
            self.assertEqual(len({first, second, self.task(backend)}), 3)

    def test_a_forked_process_gets_no_session_of_its_parent(self):
        pid = self.task(backend)
        with mock.patch("os.getpid", return_value=0):
            self.assertNotEqual(self.task(backend), pid)

    def test_behind_a_pooler_a_connection_is_closed_instead_of_reset(self):
        with (
            mock.patch.object(psycopg.ConnectionInfo, "backend_pid", 1),  # a pooler makes one up
            mock.patch.object(_connections, "_reset") as reset,
        ):
            self.assertNotEqual(self.task(backend), self.task(backend))
        reset.assert_not_called()
