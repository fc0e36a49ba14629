import logging
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.core.management import BaseCommand, CommandError
from django.db import connections
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS
from django.tasks.exceptions import InvalidTaskBackend

import pg_queen
from pg_queen._cli import EscapingFormatter
from pg_queen._drivers import open_connection, process_name
from pg_queen._threads import exit_soon
from pg_queen._worker.prefetched import MOST_PREFETCHED

from ..._backend import QueenBackend, job_priority, queen_backend
from ..._connections import TaskConnections
from ..._messages import Call, encode_call
from ..._runner import TaskRunner, logger, tasks_logger
from ..._slips import slips_of_worker
from ..._task import cron_rules, find_task


class _Worker(pg_queen.Worker):
    _library = "django"


class Command(BaseCommand):
    help = "Runs the tasks of a queen backend, until SIGTERM or SIGINT."
    _has_left_tasks = False

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="The backend's alias in TASKS.")
        parser.add_argument(
            "-q",
            "--queue",
            action="append",
            dest="queues",
            help="A queue to work on; may be repeated. Default: QUEUES.",
        )
        parser.add_argument(
            "-c", "--concurrency", type=int, default=10, help="How many tasks run at once, in threads. Default: 10."
        )
        parser.add_argument(
            "--prefetch", type=int, default=0, help="How many tasks to take ahead of free threads. Default: 0."
        )
        parser.add_argument(
            "--stop-timeout",
            type=float,
            default=25,
            help="How many seconds running tasks have to finish after SIGTERM. Default: 25.",
        )
        parser.add_argument("--burst", action="store_true", help="Stop when no task is ready.")

    def run_from_argv(self, argv: list[str]) -> None:
        try:
            super().run_from_argv(argv)
        except SystemExit as end:
            if self._has_left_tasks:
                exit_soon(end.code if isinstance(end.code, int) else 1)
            raise
        if self._has_left_tasks:
            exit_soon(0)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            backend = queen_backend(options["backend"])
        except InvalidTaskBackend as error:
            raise CommandError(str(error)) from error
        queues = _queues(backend, options["queues"])
        if options["concurrency"] < 1 or options["stop_timeout"] < 0:
            raise CommandError("--concurrency must be at least 1, and --stop-timeout at least 0.")
        if not 0 <= options["prefetch"] <= MOST_PREFETCHED:
            raise CommandError(f"--prefetch must be between 0 and {MOST_PREFETCHED}.")
        _show_logs(options["verbosity"])
        logging.getLogger("pg_queen").addFilter(_tell_admins)
        backend.import_tasks()
        for slip in slips_of_worker(backend, queues):
            logger.warning("%s", slip)

        worker_id = process_name("queen_worker")
        app = pg_queen.App(lambda: _connect(backend, worker_id), application=backend.application, codec=backend.codec)
        task_connections = TaskConnections()
        app.middleware(task_connections.around_task)
        TaskRunner(backend, worker_id).register(app, queues)
        _declare_cron_rules(app, backend, queues)
        connections.close_all()  # system checks and imports may have opened some, which this thread never uses again
        chosen = {name: options[name] for name in ("concurrency", "prefetch", "stop_timeout", "burst")}
        worker = _Worker(app, name="queen_worker", **chosen)
        try:
            worker.run()
        except pg_queen.NotInstalled as error:
            raise CommandError(f'{error}, or "manage.py migrate", which does that') from error
        except pg_queen.Error as error:
            raise CommandError(str(error), returncode=3 if isinstance(error, pg_queen.CannotConnect) else 1) from error
        finally:
            task_connections.close()
            self._has_left_tasks = bool(worker._supervisor and worker._supervisor.has_interrupted)


def _queues(backend: QueenBackend, chosen: list[str] | None) -> list[str]:
    if not chosen and not backend.queues:
        raise CommandError("QUEUES is empty, which allows any queue. Name those of this worker with --queue.")
    if backend.queues and (unknown := set(chosen or ()) - backend.queues):
        raise CommandError(f"Queue {min(unknown)!r} is not in TASKS[{backend.alias!r}]['QUEUES'].")
    return sorted(set(chosen or backend.queues))


def _connect(backend: QueenBackend, worker_id: str) -> Any:
    """Connects as Django would, but outside its pool: the worker keeps its two connections for as long as it runs."""
    params = backend.connection.get_connection_params()
    for own in ("context", "cursor_factory", "prepare_threshold", "client_encoding"):
        params.pop(own, None)
    connection = open_connection("", **params | {"application_name": worker_id})
    if role := backend.connection.settings_dict["OPTIONS"].get("assume_role"):
        connection.execute("SELECT set_config('role', %s, false)", [role])
    return connection


def _declare_cron_rules(app: pg_queen.App, backend: QueenBackend, queues: list[str]) -> None:
    for path, rules in cron_rules.items():
        task = find_task(path)
        if task is None or task.backend != backend.alias or task.queue_name not in queues:
            continue
        options = backend.job_options(task)
        for name in "on_duplicate", "dedup_window":
            options.pop(name, None)
        for number, rule in enumerate(rules, 1):
            app.cron(
                task.queue_name,
                path if number == 1 else f"{path}#{number}",
                rule.cron,
                encode_call(Call(path, [], {}, task.priority)),
                timezone=rule.timezone or settings.TIME_ZONE,
                skip_while=rule.skip_while,
                priority=job_priority(task.priority),
                **options,
            )


def _handlers_of(log: logging.Logger | None) -> set[logging.Handler]:
    return {*log.handlers, *_handlers_of(log.parent if log.propagate else None)} if log else set()


def _tell_admins(record: logging.LogRecord) -> bool:
    """Passes first and last failures that no task has raised, such as timeouts, to Django's handlers of errors."""
    if getattr(record, "queen_attempt", None) == 1 or getattr(record, "queen_is_final", False):
        for handler in _handlers_of(tasks_logger) - _handlers_of(logging.getLogger(record.name)):
            if handler.level == logging.ERROR:
                try:
                    handler.handle(record)
                except Exception:  # a broken mail backend must not end the worker
                    handler.handleError(record)
    return True


def _show_logs(verbosity: int) -> None:
    """Django's default LOGGING prints nothing without DEBUG. Loggers that the project has set up are left alone."""
    configured = settings.LOGGING.get("loggers", {})
    if logging.getLogger().handlers:
        return
    handler = logging.StreamHandler()
    handler.setFormatter(EscapingFormatter("%(asctime)s %(levelname)s %(message)s"))
    for name in ("pg_queen", "django.tasks"):
        logger = logging.getLogger(name)
        if logger.handlers or name in configured or name.partition(".")[0] in configured:
            continue
        logger.setLevel((logging.WARNING, logging.INFO, logging.DEBUG)[min(verbosity, 2)])
        if name == "pg_queen" or not settings.DEBUG:
            logger.addHandler(handler)
