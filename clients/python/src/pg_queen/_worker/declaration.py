"""What a worker declares, and what keeps it from starting."""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from typing import Any

import psycopg

from .._app import App, Handler
from .._encoding import to_options
from ..errors import Error, NotAllowed, sqlstate
from .connection import Connection
from .logbook import log
from .protocol import Result, Session, Sources, check_version, describe_problem, identity, parse, start_wait

# Unlike bucket_map, this needs neither the extension nor a right, and waits for no node.
_IS_PROXY = "SELECT true FROM pg_foreign_server JOIN pg_extension ON extname = srvname WHERE srvname = 'queen_cluster'"


class Refused(Error):
    """The app and the database do not fit together, so trying again would not help."""


def declaration_of(app: App, handlers: Sequence[Handler], library: str, name: str, slots: int) -> dict[str, Any]:
    return {
        **identity(library, name, slots),
        "sources": [source_of(handler) for handler in handlers],
        "cron": {"headers": app._rule_mark, "rules": app._declared_rules(handlers[0].codec)},
    }


def source_of(handler: Handler) -> dict[str, Any]:
    source: dict[str, Any] = {"queue": handler.queue}
    if handler.group is not None:
        source.update(group=handler.group, start=handler.start)
    if handler.options:
        source["options"] = json.loads(to_options(handler.options))
    return source


def missing_right(result: Result) -> NotAllowed | None:
    for problem in result["problems"]:
        if problem["sqlstate"] == "42501":
            advice = "the extension's owner can grant the right with SELECT queen.grant_consumer('ROLE')"
            return NotAllowed(f"{problem['error']}: {advice}")
    return None


def introduce(
    conn: Connection, session: Session, names: Sources, declaration: Mapping[str, Any], on_node: bool, is_strict: bool
) -> tuple[Result, bool]:
    """Makes the first declaration. Returns its result, and whether a proxy is being used as a single server."""
    check_version(conn, "queen")
    if on_node:
        check_version(conn, "queen_cluster")
    if is_strict:
        # This refuses a missing right and a standby before anything is changed.
        start_wait(conn, session.worker, names, 0, [], 0, {})
        look = parse(conn.receive())
        if error := missing_right(look):
            raise error
        for problem in look["problems"]:
            if problem["sqlstate"] == "42809":
                _refuse_kind(conn, problem)
    is_proxy = not on_node and bool(conn.run(_IS_PROXY))
    opened = conn.open()
    opened.add_notice_handler(_log_warning)
    try:
        return session.declare(conn, declaration, on_node=on_node), is_proxy
    except psycopg.DataError as invalid:
        raise Refused(f"invalid declaration: {invalid}") from invalid
    finally:
        opened.remove_notice_handler(_log_warning)


def _log_warning(notice: psycopg.errors.Diagnostic) -> None:
    if notice.sqlstate == "01000":
        log.warning("%s", ". ".join(filter(None, (notice.message_primary, notice.message_detail))))


def _refuse_kind(conn: Connection, problem: Mapping[str, str]) -> None:
    """A role that may declare the queue has a mistake in its app. Any other serves its remaining queues."""
    try:
        conn.run("SELECT queen.declare_queue($1, $2)", [problem["queue"], "log" if "group" in problem else "work"])
    except psycopg.ProgrammingError as error:
        if sqlstate(error) == "42809":
            raise Refused(str(error)) from error


def _describe_undeclared(problem: Mapping[str, str]) -> str:
    text = describe_problem(problem)
    if problem["sqlstate"] != "42501":
        return text
    subject = "this cron rule is" if "rule" in problem else "the options that the application sets for it are"
    return (
        f"{text.rstrip('.')}. As a result, {subject} not applied. Have an admin do that, or give the worker's role both"
        " rights, with SELECT queen.grant_producer('ROLE'), queen.grant_consumer('ROLE'), and restart the worker"
    )


class Problems:
    """Logs each problem once, although results repeat it for as long as it lasts."""

    def __init__(self, log: logging.Logger, where: str) -> None:
        self._log = log
        self._where = where
        self._declaring: set[str] = set()
        self._taking: dict[tuple[str, str | None], str] = {}

    def of_declaration(self, result: Result) -> None:
        found = {_describe_undeclared(problem): problem["sqlstate"] for problem in result["problems"]}
        for text, state in found.items():
            if text not in self._declaring:
                # Workers that start together get in each other's way, and try again.
                level = logging.INFO if state == "55P03" else logging.WARNING
                self._log.log(level, "%scould not declare %s", self._where, text)
        self._declaring = set(found)
        for it in result["removed"]:
            self._log.info("deleted the cron rule %r of queue %r, which the app no longer has", it["rule"], it["queue"])

    def of_take(self, result: Result) -> None:
        for taken in result["deliveries"] if self._taking else ():
            self._taking.pop((taken["queue"], taken.get("group")), None)
        for problem in result["problems"]:
            name = problem["queue"], problem.get("group")
            error = problem["error"].removeprefix(f'could not take from queue "{name[0]}": ')
            if self._taking.get(name) != error:
                self._taking[name] = error
                self._log.warning("%scould not take from queue %r: %s; trying again", self._where, name[0], error)
