"""Makes a database ready for tasks during "migrate", and checks that it is."""

import contextlib
import json
import logging
from collections.abc import Iterator, Sequence
from typing import Any

from django.core import checks
from django.core.management import CommandError
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connections
from django.tasks import task_backends

from pg_queen._calls import declare_as_worker, declare_queue
from pg_queen._drivers import execute
from pg_queen.errors import NEEDED_VERSION, Error, NotAllowed, is_outdated, sqlstate

from ._backend import QueenBackend

logger = logging.getLogger("pg_queen.django")

INSUFFICIENT_PRIVILEGE = "42501"
INSTALL_HINT = "Install queen on the database server, and add it to shared_preload_libraries."


def queen_backends(database: str | None = None) -> list[QueenBackend]:
    """Returns the backends in TASKS that are queen's: all, or those of one database."""
    return [b for b in task_backends.all() if isinstance(b, QueenBackend) and database in (None, b.database)]


def _is_used(database: str) -> bool:
    return bool(queen_backends(database)) and connections[database].vendor == "postgresql"


def _versions(database: str) -> tuple[str | None, str | None]:
    """Returns the extension's version in the database, and the one that the server has to offer."""
    with connections[database].cursor() as cursor:
        cursor.execute("SELECT installed_version, default_version FROM pg_available_extensions WHERE name = 'queen'")
        return cursor.fetchone() or (None, None)


def check_databases(databases: Sequence[str] | None = None, **kwargs: Any) -> list[checks.CheckMessage]:
    found = []
    for database in filter(_is_used, databases or ()):
        installed, available = _versions(database)
        if available is None:
            text = f"The server of database '{database}' does not have the extension queen."
            found.append(checks.Error(text, hint=INSTALL_HINT, id="queen.E004"))
        elif is_outdated(installed or available):
            text = f"Database '{database}' has queen {installed or available}, but tasks need {NEEDED_VERSION}."
            hint = "Upgrade queen on the server, and have a superuser run: ALTER EXTENSION queen UPDATE"
            found.append(checks.Error(text, hint=hint, id="queen.E005"))
        elif installed is None:
            # An error would stop "migrate", which is the remedy.
            text = f"The extension queen has not been created in database '{database}' yet."
            hint = '"manage.py migrate" does that if its role is a superuser. Otherwise: CREATE EXTENSION queen'
            found.append(checks.Warning(text, hint=hint, id="queen.W002"))
        else:
            found += [message for backend in queen_backends(database) for message in _leftover_options(backend)]
    return found


def _leftover_options(backend: QueenBackend) -> Iterator[checks.CheckMessage]:
    """An option stays declared after it was removed from the settings, since others may have declared it."""
    rows = []
    with contextlib.suppress(DatabaseError), backend.savepoint(), backend.connection.cursor() as cursor:
        cursor.execute(
            "SELECT queue, declared::text FROM unnest(%s::text[]) name, queen.describe_queues(name)",
            [sorted(backend.queues)],
        )
        rows = cursor.fetchall()
    for queue, declared in rows:
        wanted = backend.queue_options(queue)
        for name, value in json.loads(declared or "{}").items():
            # One retry delay can imply another. A queue from 1.2 stores the default attempts as declared.
            if not (name in wanted or name.startswith("retry_") or (name, value) == ("max_delivery_attempts", 25)):
                text = f"Queue {queue!r} still has {name} = {value!r}, which TASKS[{backend.alias!r}] does not set."
                yield checks.Warning(text, hint="To reset it, set it to None in queue_options.", id="queen.W005")


def prepare_database(using: str, **kwargs: Any) -> None:
    _prepare(using)
    # Nobody migrates an alias that only queen uses. While tests set up, it may still name the real database.
    if using == DEFAULT_DB_ALIAS and not _is_for_tests(connections[using].settings_dict):
        for database in sorted({backend.database for backend in queen_backends()} - {using}):
            try:
                _prepare(database)
            except (CommandError, DatabaseError, Error) as error:  # which must not hold up the migrations
                logger.warning("The queues of database '%s' are not declared: %s", database, error)


def _is_for_tests(settings: dict[str, Any]) -> bool:
    """By the marks that Django leaves on a test database. The last two are those of SQLite and Oracle."""
    name, chosen = str(settings["NAME"]), str(settings["TEST"]["NAME"])
    return name == chosen or name.startswith(("test_", "file:memory")) or "SAVED_USER" in settings


def _prepare(using: str) -> None:
    if not _is_used(using):
        return
    installed, available = _versions(using)
    if available is None:
        raise CommandError(f"The server of database '{using}' does not have the extension queen. {INSTALL_HINT}")
    if installed is None:
        _create_extension(using)
    for backend in queen_backends(using):
        if refused := declare_queues(backend, sorted(backend.queues)):
            text = "The role of database '%s' may not declare the queues %s, so a worker will do that when it starts."
            logger.warning(text, using, refused)


def _create_extension(database: str) -> None:
    connection = connections[database]
    try:
        with connection.cursor() as cursor:
            cursor.execute("CREATE EXTENSION IF NOT EXISTS queen")
    except DatabaseError as error:
        if sqlstate(error) != INSUFFICIENT_PRIVILEGE:
            raise
        raise CommandError(
            f'Only a superuser can create the extension queen. Have one run "CREATE EXTENSION queen" in database '
            f"'{connection.settings_dict['NAME']}' or, for tests, in the database that TEST['TEMPLATE'] names."
        ) from error


def declare_queues(backend: QueenBackend, queues: Sequence[str]) -> list[str]:
    """Returns those that the role may not declare. Workers declare the same, so that is no error."""
    refused = []
    for queue in queues:
        try:
            with backend.savepoint():
                execute(backend.connection, declare_queue(queue))
                execute(backend.connection, declare_as_worker(queue, backend.queue_options(queue)))
        except NotAllowed:
            refused.append(queue)
    return refused
