"""The package's exceptions, and the texts that are recorded for failures."""

from __future__ import annotations

import os
import re
import sys
import traceback
import warnings

NEEDED_VERSION = "2.0"  # of the extensions queen and queen_cluster

_LONGEST_SUMMARY = 2000
_LONGEST_STACK = 16000
_LIBRARIES = {"pg_queen", "asgiref", "celery", "contextlib", "django", "kombu", "sqlalchemy"}
_PACKAGE = os.path.dirname(__file__) + os.sep


class Error(Exception):
    """The base of this package's errors. Other errors of the database are raised as the driver's own."""


class NotInstalled(Error):
    """The database does not have the extension."""


class Outdated(Error):
    """The extension is older than this package needs."""


class NotAllowed(Error):
    """The role lacks a right."""


class CannotConnect(Error):
    """No connection to the database could be made."""


class OutcomeUnknown(Error):
    """A server of a cluster has failed during the call, which may have committed, in whole or in part."""


class WrongNode(Error):
    """The call belongs to another node of the cluster than the one that it was made on."""


class EncodeError(Error, TypeError, ValueError):
    """A value cannot be stored as JSON. Nothing was sent, so the transaction can go on."""


class DecodeError(Error):
    """A message was stored by a codec, and this process cannot decode it."""


class Lost(Error):
    """The job or message is no longer this worker's, so the transaction that does its work must roll back."""


class NoSuchJob(Error, LookupError):
    """A signal has found no job. The transaction can go on."""


class TransactionWarning(RuntimeWarning):
    """A step or a completion does not commit with some of the handler's writes."""


def warn(text: str, category: type[Warning] = RuntimeWarning) -> None:
    """Points to the application's line, for which Python then shows the warning once."""
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in _LIBRARIES:
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, stacklevel=level)


def _driver_error(error: BaseException) -> BaseException | None:
    """Finds the driver's exception, which Django and SQLAlchemy wrap in their own."""
    found = None
    link: BaseException | None = error
    for _ in range(4):
        if link is None:
            break
        if getattr(link, "sqlstate", None) or getattr(link, "pgcode", None):
            found = link
        link = link.__cause__
    return found


def sqlstate(error: BaseException) -> str | None:
    """Returns the SQLSTATE of an exception of psycopg, psycopg2, Django or SQLAlchemy."""
    cause = _driver_error(error)
    return getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)


def is_outdated(version: str) -> bool:
    def numbers(text: str) -> list[int]:
        return [int(number) for number in re.findall(r"\d+", text)]

    return numbers(version) < numbers(NEEDED_VERSION)


def translate(error: BaseException, database: str | None = None) -> Error | None:
    """Returns an error that says what to do, if queen is missing, too old, or closed to the role."""
    state = sqlstate(error)
    text = str(_driver_error(error))
    summary = text.partition("\n")[0]
    if state == "3F000" and "queen" in summary:
        which = f'database "{database}"' if database else "this database"
        if "queen_cluster" in summary:
            return NotInstalled(f"{which} does not have the extension queen_cluster: connect to a proxy of the cluster")
        return NotInstalled(f"{which} does not have the extension queen: run CREATE EXTENSION queen")
    if state == "2D000" and "wait_job" in text:
        return Error("wait_job cannot wait in a transaction: use a connection in autocommit mode")
    is_missing = state == "42883" and re.search(r"queen(_cluster)?\.", summary)
    if is_missing or (state == "55000" and "EXTENSION queen UPDATE" in text):
        name = "queen_cluster" if "queen_cluster" in summary else "queen"
        return Outdated(
            f'this library needs version {NEEDED_VERSION} of the extension "{name}": run ALTER EXTENSION {name} UPDATE,'
            f" or CREATE EXTENSION {name} if the database has none ({summary})"
        )
    if state == "42501":
        schema = "queen_cluster" if "queen_cluster" in text or "queen_proxy" in text else "queen"
        return NotAllowed(
            f"{summary}: the extension's owner can grant the right with SELECT {schema}.grant_producer('ROLE') "
            f"for sending, or SELECT {schema}.grant_consumer('ROLE') for working; pg_queen.testing needs grant_admin"
        )
    return None


def storable(text: str) -> str:
    """Escapes what PostgreSQL refuses in a text: NUL and lone surrogates."""
    return text.replace("\0", "\\x00").encode(errors="backslashreplace").decode()


def _handler_frames(frames: list[traceback.FrameSummary]) -> list[traceback.FrameSummary]:
    """Leaves out this package's frames, and those of the thread that has called it."""
    first = next((place for place, it in enumerate(frames) if it.filename.startswith(_PACKAGE)), 0)
    return [it for it in frames[first:] if not it.filename.startswith(_PACKAGE)]


def handler_stack(frames: list[traceback.FrameSummary]) -> str:
    return "".join(traceback.format_list(_handler_frames(frames)[-50:]))


def describe(error: BaseException) -> str:
    """Returns the class and message of an exception, and then its stack. Dead letters are grouped by the start."""
    kind = type(error)
    name = kind.__qualname__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__qualname__}"
    try:
        message = str(error)[:_LONGEST_SUMMARY]
    except Exception:
        message = "<str() failed>"
    report = traceback.TracebackException.from_exception(error, compact=True)
    if kind.__name__ == "TimeoutError":  # before Python 3.11, asyncio has its own
        report.stack[:] = _handler_frames(report.stack)
    stack = "".join(report.format()).rstrip()
    if len(stack) > _LONGEST_STACK:
        # The gap gets no line of its own: one that is not indented would be taken for the exception.
        stack = f"{stack[: _LONGEST_STACK // 2]}     ...     {stack[-_LONGEST_STACK // 2:]}"
    return storable(f"{name}: {message}\n{stack}" if message else f"{name}\n{stack}")
