import contextlib
import json
import logging
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from django.db import connection

MANAGE = Path(__file__).parent.parent / "manage.py"
PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))

# Tasks fail here on purpose.
for name in ("pg_queen", "django.tasks", "django.dispatch"):
    logging.getLogger(name).addHandler(logging.NullHandler())


def sql(query, *params):
    with connection.cursor() as cursor:
        cursor.execute(query, params or None)
        return cursor.fetchall() if cursor.description else None


def place_of(result):
    return result.task.queue_name, result.id.rpartition(":")[2]


def job_of(result):
    return json.loads(sql("SELECT to_json(job)::text FROM queen.get_job(%s, %s) job", *place_of(result))[0][0])


def tasks_with(queues=("default",), **options):
    return {"default": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": queues, "OPTIONS": options}}


def wait_until(condition):
    for _ in range(PATIENCE * 50):
        if condition():
            return
        time.sleep(0.02)
    raise AssertionError("the condition did not come true")


def wait_for(result, *statuses):
    wait_until(lambda: result.refresh() or (result.status in statuses if statuses else result.is_finished))
    return result


def _environment(database=None, **settings):
    settings["database"] = {"NAME": connection.settings_dict["NAME"], **(database or {})}
    return {**os.environ, "SETTINGS": json.dumps(settings)}


def manage(*arguments, **settings):
    return subprocess.run(
        [sys.executable, MANAGE, *arguments],
        env=_environment(**settings),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=PATIENCE,
    )


@contextlib.contextmanager
def worker(*arguments, **settings):
    with tempfile.NamedTemporaryFile() as log:
        command = [sys.executable, MANAGE, "queen_worker", *arguments]
        with subprocess.Popen(command, env=_environment(**settings), stdout=log, stderr=log) as process:
            process.log = Path(log.name).read_text
            try:
                yield process
            except BaseException:
                print(process.log(), file=sys.stderr)
                raise
            finally:
                process.kill()


@contextlib.contextmanager
def role(name, *rights):
    sql(f"CREATE ROLE {name} LOGIN")
    try:
        for right in rights:
            sql(f"SELECT queen.grant_{right}(%s)", name)
        yield name
    finally:
        sql(f"RESET ROLE; DROP OWNED BY {name}; DROP ROLE {name}")
