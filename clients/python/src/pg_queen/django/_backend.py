import contextlib
import dataclasses
import functools
import uuid
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connections, transaction
from django.tasks import Task, TaskResult, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone
from django.utils.module_loading import import_string

import pg_queen
from pg_queen import _calls
from pg_queen._calls import Cancellation, Priority
from pg_queen._codec import check_codec, default_codec, is_envelope
from pg_queen._defaults import check_defaults
from pg_queen._django import Destination, connection_for, destination
from pg_queen._drivers import execute
from pg_queen._encoding import TYPE_HEADER
from pg_queen._running import note_sent
from pg_queen.errors import sqlstate

from ._dedup import former_keys, stored_key
from ._messages import Call, decode_call, encode_call
from ._results import set_id, stored_result, unsent_result
from ._task import QueenTask, find_task, import_tasks, undecodable

OPTIONS = (
    "application",
    "codec",
    "database",
    "dedup_scope",
    "duplicates",
    "imports",
    "join_transactions",
    "keep_finished",
    "max_attempts",
    "queue_options",
)
MAX_ID_LENGTH = 63  # as Django promises
NO_SUCH_WORK_QUEUE = ("42704", "42809")


def job_priority(priority: int) -> Priority:
    return "high" if priority > 0 else "low" if priority < 0 else "medium"


@functools.cache
def _import_codec(path: str) -> Any:
    """Django makes a backend for each thread, and all of them share the codec."""
    try:
        found = import_string(path)
    except ImportError as error:
        if "." in path:
            raise
        raise type(error)("it is not a dotted path") from None  # it may be a key
    return found() if isinstance(found, type) else found


class QueenBackend(BaseTaskBackend):
    task_class = QueenTask
    options: dict[str, Any]

    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        self.database: str = self.options.get("database", DEFAULT_DB_ALIAS)
        self._params = params
        try:
            check_defaults(self.options.get("defaults"))
        except ValueError as error:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]: {error}.") from None

    @property
    def connection(self) -> Any:
        return connections[self.database]

    @property
    def codec(self) -> pg_queen.Codec | None:
        given = self.options.get("codec", default_codec())
        try:
            return check_codec(_import_codec(given) if isinstance(given, str) else given)
        except (ImportError, TypeError) as error:
            raise ImproperlyConfigured(f"The option 'codec' of TASKS[{self.alias!r}] is invalid: {error}") from error

    def _joined_connection(self, only_looks: bool = False) -> Any:
        if self.options.get("join_transactions", True):
            return connection_for(self.database, only_looks=only_looks)
        return self.connection

    def _destination(self) -> Destination:
        is_joining = self.options.get("join_transactions", True)
        return destination(self.database) if is_joining else Destination(self.connection)

    @property
    def application(self) -> str:
        """Marks the cron rules. A project may have several settings modules, but they are in one package."""
        project = (getattr(settings, "SETTINGS_MODULE", None) or "django").partition(".")[0]
        return self.options.get("application") or f"{project}/{self.alias}"

    def savepoint(self, connection: Any = None) -> contextlib.AbstractContextManager[None]:
        """Keeps an error that is expected from breaking the caller's transaction, if there is one."""
        connection = connection or self.connection
        return contextlib.nullcontext() if connection.get_autocommit() else transaction.atomic(connection.alias)

    def queue_options(self, queue: str) -> dict[str, Any]:
        """Returns the options that a queue is declared with."""
        declared = {"keep_finished": self.options.get("keep_finished", "7 days")}
        if "max_attempts" in self.options:
            declared["max_delivery_attempts"] = self.options["max_attempts"]
        return declared | self.options.get("queue_options", {}).get(queue, {})

    def _job_of(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the arguments for pg_queen.enqueue or NewJob."""
        self.validate_task(task)
        if find_task(task.module_path) is None:
            raise InvalidTask(f"A worker could not find this task: {task.module_path} is not decorated with @task.")
        run_after = task.run_after
        if run_after is not None and timezone.is_naive(run_after):  # without USE_TZ
            run_after = timezone.make_aware(run_after, timezone.get_default_timezone())
        return {
            "queue": task.queue_name,
            "message": encode_call(Call(task.module_path, list(args), dict(kwargs), task.priority, task.run_after)),
            "priority": job_priority(task.priority),
            "deliver_at": run_after,
            **self.job_options(task),
        }

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        options, where = self._job_of(task, args, kwargs), self._destination()
        if options.get("dedup_key") is not None:
            former = former_keys(task, task.job_options["dedup_key"], self.options)
            held = (key for key in former if self._is_held(where.conn, key, options))
            options["dedup_key"] = next(held, options["dedup_key"])
        call, result = _calls.enqueue(codec=self.codec, **options), unsent_result(task, options["message"])
        where.follow(lambda: self._announce(result, execute(where.conn, call)))
        return result

    def _announce(self, result: TaskResult, job_id: uuid.UUID) -> None:
        set_id(result, self.result_id(result.task.queue_name, note_sent(job_id)), job_id)
        task_enqueued.send(type(self), task_result=result)

    def job_options(self, task: Task) -> dict[str, Any]:
        """Returns the task's options as pg_queen.enqueue takes them."""
        given = getattr(task, "job_options", {})
        options = {name: value for name, value in given.items() if name not in ("dedup_scope", "dedup_name")}
        if options.get("dedup_key") is not None:
            options["dedup_key"] = stored_key(task, options["dedup_key"], self.options)
        options["headers"] = {TYPE_HEADER: task.module_path, **(options.get("headers") or {})}
        return options

    def _is_held(self, connection: Any, key: str, options: dict[str, Any]) -> bool:
        """Would the job be a duplicate with this key? A producer may not look, so it tries and rolls back."""
        options = options | {"dedup_key": key, "on_duplicate": "error"}
        try:
            with transaction.atomic(connection.alias):
                pg_queen.enqueue(connection, codec=self.codec, **options)
                transaction.set_rollback(True, connection.alias)
        except (DatabaseError, pg_queen.Error) as error:
            if sqlstate(error) != "23505":
                raise
            return True
        return False

    def get_result(self, result_id: str) -> TaskResult:
        job = self._find_job(result_id)
        try:
            return self.result_of(job)
        except (LookupError, ValueError) as error:
            raise TaskResultDoesNotExist(f"{result_id}: {error}") from error

    def cancel(self, result_id: str, *, force: bool = False) -> Cancellation:
        """Cancels a task in the current transaction. Returns "cancelled", "cancelling", "finished" or "absent"."""
        try:
            job = self._find_job(result_id)
        except TaskResultDoesNotExist:
            return "absent"
        return pg_queen.cancel_job(self._joined_connection(), job.queue, job.id, force=force)

    def result_id(self, queue: str, job_id: uuid.UUID | str) -> str:
        """The id names the queue if there is room for that. Otherwise the job is looked for in all QUEUES."""
        full = f"{queue}:{job_id}"
        return str(job_id) if len(full) > MAX_ID_LENGTH and self.queues else full

    def _find_job(self, result_id: str) -> pg_queen.JobInfo:
        for queue, job_id in self._places_of(str(result_id)):
            if job := self._get_job(self._joined_connection(only_looks=True), queue, job_id):
                return job
        raise TaskResultDoesNotExist(result_id)

    def _get_job(self, connection: Any, queue: str, job_id: uuid.UUID) -> pg_queen.JobInfo | None:
        try:
            with self.savepoint(connection):
                return pg_queen.get_job(connection, queue, job_id, codec=self.codec)
        except (DatabaseError, pg_queen.Error) as error:
            if sqlstate(error) not in NO_SUCH_WORK_QUEUE:
                raise
            return None

    def _places_of(self, result_id: str) -> Iterator[tuple[str, uuid.UUID]]:
        """Ids often come from a URL, so they may be any text, and must not lead to the queues of others."""
        queue, _, job_id = result_id.rpartition(":")
        try:
            parsed = uuid.UUID(job_id)
        except ValueError:
            return
        if parsed.version != 7:
            return
        if not queue:
            yield from ((name, parsed) for name in sorted(self.queues))
        elif queue in self.queues or (not self.queues and queue.isprintable() and len(queue.encode()) <= 255):
            yield queue, parsed

    def import_tasks(self) -> None:
        import_tasks(tuple(self.options.get("imports", ())))

    def task_of(self, call: Call, queue: str) -> Task:
        """Returns the task as it was enqueued. Raises LookupError if this process does not know it."""
        task = find_task(call.path)
        if task is None:
            self.import_tasks()
            task = find_task(call.path)
        if task is None:
            raise LookupError(
                f"{call.path!r} is not a known task. If it is not in an app's tasks.py, add its module to "
                f"TASKS[{self.alias!r}]['OPTIONS']['imports']."
            )
        run_after = call.run_after
        if run_after is not None and settings.USE_TZ and timezone.is_naive(run_after):
            run_after = timezone.make_aware(run_after, timezone.get_default_timezone())
        priority = call.priority or 0
        if (task.backend, task.queue_name, task.priority, task.run_after) == (self.alias, queue, priority, run_after):
            return task  # a copy would be validated again
        return dataclasses.replace(task, backend=self.alias, queue_name=queue, priority=priority, run_after=run_after)

    def result_of(self, job: pg_queen.JobInfo) -> TaskResult:
        if is_envelope(job.message):
            call = Call("", [job.message], {})
            task = Task(func=undecodable, backend=self.alias, queue_name=job.queue, priority=0, run_after=None)
        else:
            call = decode_call(job.message)
            task = self.task_of(call, job.queue)
        return stored_result(task, self.result_id(job.queue, job.id), call, job)

    def check(self, **kwargs: Any) -> Iterator[checks.CheckMessage]:
        setting = f"TASKS[{self.alias!r}]"
        if self.database not in connections or self.connection.vendor != "postgresql":
            text = f"{setting} uses DATABASES[{self.database!r}], which is not a PostgreSQL database."
            yield checks.Error(text, hint="Name the database in OPTIONS['database'].", id="queen.E001")
        for name in sorted(self.options.keys() - {*OPTIONS, "defaults"}):
            hint = f"The options are: {', '.join(OPTIONS)}."
            yield checks.Error(f"{setting} has the unknown option {name!r}.", hint=hint, id="queen.E002")
        for queue in self.options.get("queue_options", {}):
            if self.queues and queue not in self.queues:
                text = f"{setting} has queue_options for {queue!r}, which is not in QUEUES."
                yield checks.Error(text, hint="queue_options maps a queue's name to its options.", id="queen.E003")
        if not apps.is_installed("pg_queen.django"):
            text = "'pg_queen.django' is not in INSTALLED_APPS."
            hint = "Add it, for the command queen_worker and so that migrate creates the extension."
            yield checks.Warning(text, hint=hint, id="queen.W001")
        yield from self._check_values(setting)
        yield from self._check_shared_queues(setting)

    def _check_values(self, setting: str) -> Iterator[checks.CheckMessage]:
        for name in sorted(self._params.keys() - {"BACKEND", "QUEUES", "OPTIONS"}):
            hint = "A backend has BACKEND, QUEUES and OPTIONS."
            yield checks.Warning(f"{setting}[{name!r}] is ignored.", hint=hint, id="queen.W003")
        for name, value in {"QUEUES": self._params.get("QUEUES"), "imports": self.options.get("imports")}.items():
            if value and isinstance(value, str):
                text = f"{setting} has a string for {name}, which is read letter by letter."
                yield checks.Warning(text, hint=f"Write [{value!r}].", id="queen.W003")
        allowed = {
            "dedup_scope": ("name", "task", "queue"),
            "duplicates": ("job", "flow"),
            "join_transactions": (True, False),
        }
        for name, choices in allowed.items():
            if self.options.get(name, choices[0]) not in choices:
                text = f"The option {name!r} of {setting} must be {' or '.join(map(repr, choices))}."
                yield checks.Error(text, id="queen.E006")
        try:
            _ = self.codec
        except ImproperlyConfigured as error:
            yield checks.Error(str(error), id="queen.E006")

    def _check_shared_queues(self, setting: str) -> Iterator[checks.CheckMessage]:
        for other in task_backends.all():
            if isinstance(other, QueenBackend) and other.alias < self.alias and other.database == self.database:
                for queue in sorted(self.queues & other.queues):
                    text = f"{setting} shares the queue {queue!r} with TASKS[{other.alias!r}]."
                    hint = "Their workers take each other's tasks, and overwrite each other's options and cron rules."
                    yield checks.Warning(text, hint=hint, id="queen.W004")


def queen_backend(alias: str) -> QueenBackend:
    backend = task_backends[alias] if alias in task_backends else None
    if not isinstance(backend, QueenBackend):
        raise InvalidTaskBackend(f"TASKS[{alias!r}]['BACKEND'] must be 'pg_queen.django.QueenBackend'.")
    return backend
