"""What changes in a Django project. Each test is a program of its own, since Django can be set up only once."""

import subprocess
import sys
from importlib.util import find_spec
from textwrap import dedent

import pytest
from workers import PATIENCE, jobs

pytestmark = pytest.mark.any_celery

PROJECT = """
import os, django, django.conf
{before}
django.conf.settings.configure(DATABASES={{"default": {{
    "ENGINE": "django.db.backends.postgresql", "NAME": {database}}}}})
import celery, contextlib, logging
django.setup()
logging.basicConfig()
from django.db import connection, transaction, DatabaseError
app = celery.Celery(broker="queen://?application_name={queue}", backend="{backend}")
app.conf.update(task_default_queue="{queue}", broker_transport_options={options})

@app.task(name="audit")
def audit(*_): pass

def sessions():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_stat_clear_snapshot()")
        cursor.execute("SELECT count(*) FROM pg_stat_activity WHERE application_name = '{queue}'")
        return cursor.fetchone()[0]
"""


@pytest.fixture
def run(queue):
    def run(code, before="", backend="queen://", is_apart=False, **options):
        database = "'postgres'" if is_apart else "os.environ['PGDATABASE']"
        program = PROJECT.format(before=before, queue=queue, backend=backend, database=database, options=options)
        program += dedent(code)
        done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    return run


def test_a_process_whose_sends_all_join_opens_no_connection(run, queue):
    output = run("""
        with transaction.atomic():
            audit.delay()
            celery.chord([audit.s(), audit.s()])(audit.s())
            print(sessions())
            with app.connection_for_write() as health:
                health.ensure_connection(max_retries=1)
                print(sessions())
    """)
    assert output == "0\n1\n" and len(jobs(queue)) == 3


ROLLBACKS = """
    from pg_queen.celery import using
    with transaction.atomic():
        audit.delay()
    print("committed", flush=True)
    with contextlib.suppress(PermissionError), transaction.atomic():
        audit.delay()
        with using(None):
            audit.delay()
        raise PermissionError
"""


@pytest.mark.parametrize("is_apart", [False, True])
def test_a_rollback_drops_a_task_unless_it_was_sent_at_once(run, queue, is_apart):
    assert run(ROLLBACKS, is_apart=is_apart) == "committed\n" and len(jobs(queue)) == 2


def test_a_task_for_a_separate_broker_follows_the_commit_or_is_refused(run, queue):
    code = f"""
        import pg_queen, psycopg
        broker = psycopg.connect(autocommit=True)
        def show(): print(*broker.execute("SELECT count(*) FROM queen.list_jobs('{queue}')").fetchone())
        with transaction.atomic():
            result = celery.chord([audit.s(), audit.s()])(audit.s())
            with contextlib.suppress(PermissionError), transaction.atomic():
                audit.delay()
                raise PermissionError
            with contextlib.suppress(pg_queen.Error):
                result.get(3600)
            show()
            broker.execute("SELECT pg_terminate_backend(pid, 100000) FROM pg_stat_activity"
                           " WHERE application_name = '{queue}'")
        show()
        transaction.set_autocommit(False)
        try:
            with transaction.atomic():
                audit.delay()
        except transaction.TransactionManagementError as error:
            print(error)
    """
    assert run(code, is_apart=True).startswith("0\n2\na task cannot wait for the commit of database 'default'")
    assert len(jobs(queue)) == 2


def test_a_task_joins_a_commit_by_hand(run, queue):
    code = """
        transaction.set_autocommit(False)
        with transaction.atomic():
            audit.delay()
        transaction.commit()
        connection.close()
    """
    assert run(code) == "" and len(jobs(queue)) == 1


def test_a_send_in_a_failed_transaction_names_the_way_out(run):
    assert "cannot be sent in a transaction that has failed: send it inside" in run("""
        try:
            with transaction.atomic():
                with contextlib.suppress(DatabaseError):
                    connection.cursor().execute("SELECT 1 / 0")
                audit.delay()
        except DatabaseError as error:
            print(error)
    """)


@pytest.mark.parametrize("backend", ["queen://", "rpc://"])
def test_a_wait_for_a_task_of_the_open_transaction_is_refused(run, backend):
    code = """
        import pg_queen
        with transaction.atomic():
            for result in audit.delay(), celery.group(audit.s(), audit.s())():
                try:
                    result.get()
                except pg_queen.Error as error:
                    print(error)
    """
    assert run(code, backend=backend).count("starts only when this transaction commits") == 2


@pytest.mark.skipif(not find_spec("psycopg2"), reason="not available: psycopg2")
def test_a_project_is_told_how_to_keep_psycopg2_and_can(run, queue):
    code = """
        from django.core.checks import run_checks
        print(connection.Database.__name__, *(it.id for it in run_checks()))
        with transaction.atomic():
            celery.chord([audit.s()])(audit.s())
    """
    if run("print(django.VERSION >= (4, 2))") == "True\n":
        assert run(code) == "psycopg pg_queen.I001\n"
    assert run(code, before="import pg_queen; pg_queen.keep_psycopg2()") == "psycopg2\n" and jobs(queue)
