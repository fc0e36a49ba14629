"""The worker protocol as the transport speaks it: what it declares, and what the server lacks or refuses."""

from __future__ import annotations

import json
from collections.abc import Sequence
from time import monotonic

import psycopg

from .._worker.protocol import Report, Result, Session, Sources, check_version, describe_problem, identity
from ..errors import Error, NotAllowed, Outdated, translate
from . import _result_calls
from ._calls import Job
from ._database import Database
from ._log import warn_later
from ._node import Node
from ._routing import is_worker_direct, router_for

# Celery's retries bring their own delays and attempts. These count for tasks whose process was lost.
_DEFAULTS = {"work": {"max_delivery_attempts": 10, "retry_delay": "1 second"}}


class Protocol:
    """Belongs to the loop's thread."""

    def __init__(self, database: Database) -> None:
        self.session = Session()
        # What to update, while the extension is too old.
        self.awaited_update: str | None = None
        # The server has answered a declaration.
        self.is_spoken = False
        self._database = database
        self._logged: set[str] = set()

    def declare(self, node: Node | None, queues: Sequence[str]) -> None:
        who = identity("celery", node.controller.hostname, node.slots) if node else identity("kombu", None, 1)
        shared = router_for(self._database).shared_queues
        sources = [{"queue": queue, "any_kind": is_worker_direct(queue) or queue in shared} for queue in queues]
        try:
            if not self.is_spoken:
                self._check_server(node)
            with self._database.connection() as conn:
                self.log_problems(self.session.declare(conn, {**who, "sources": sources, "defaults": _DEFAULTS}))
        except Outdated as error:
            if not self.awaited_update:
                warn_later("No tasks are taken yet, because %s", error)
            self.awaited_update, self.is_spoken = str(error), False
            self.session.declare_at = monotonic() + 1
        else:
            self.awaited_update, self.is_spoken = None, True

    def _check_server(self, node: Node | None) -> None:
        with self._database.connection() as conn:
            check_version(conn, "queen")
        # A worker whose results are refused would make a dead letter of every task that it runs.
        if node and node.results_queue:
            self._database.run(_result_calls.WAIT, _result_calls.wait_parameters(node.results_queue, [], 0), 0)

    @property
    def is_due_to_declare(self) -> bool:
        return monotonic() >= self.session.declare_at

    def report(self, reports: Sequence[Report] = (), **options: bool) -> Result:
        with self._database.connection() as conn:
            return self.session.report(conn, reports, **options)

    def take(self, sources: Sources, slots: int, reports: Sequence[Report]) -> Result:
        with self._database.connection() as conn:
            result = self.session.take(conn, sources, slots, reports)
        self.log_problems(result)
        return result

    def log_problems(self, result: Result) -> None:
        for problem in result.get("problems", ()):
            if "group" not in problem and (text := describe_problem(problem)) not in self._logged:
                self._logged.add(text)
                warn_later("Cannot use %s", text)


def refusal(result: Result, queues: int) -> Error | None:
    """Returns the error for a take that could use none of its queues."""
    if len(problems := result.get("problems", [])) < queues:
        return None
    if problems[0]["sqlstate"] != "42501":
        return Error(problems[0]["error"])
    return NotAllowed(f"{problems[0]['error']}: the role needs the right of queen.grant_consumer('ROLE')")


def take_one(database: Database, queue: str) -> list[Job]:
    """For any thread. The job becomes the loop's with its first heartbeat."""
    try:
        with database.connection() as conn:
            sql = "SELECT queen.worker_take(NULL, $1, $2)"
            result: Result = json.loads(conn.run(sql, Sources([(queue, None)]).arrays))
    except psycopg.Error as error:
        raise translate(error) or error from None
    if problem := refusal(result, 1):
        raise problem
    return [Job.of(it) for it in result["deliveries"]]
