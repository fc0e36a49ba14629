"""Reads and writes results. What a task's end writes commits with its job's outcome."""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import Any

from celery._state import get_current_worker_task
from kombu.exceptions import EncodeError

from . import _ending, _progress, _result_calls
from ._database import Database, retrying
from ._leases import lease_of, receipt_of
from ._result_calls import LARGEST_VALUE, Stored, Write
from ._result_format import too_large
from ._settings import Settings
from ._transactions import UNCHOSEN, chosen_connection, send_in, test_connection, transaction_for

_HEARTBEAT_PATIENCE = 2.0
# What run_tasks has written in a test's transaction, which no other connection can see.
_of_tests: dict[tuple[str, str], Write] = {}


def _as_stored(write: Write) -> Stored | None:
    return None if "forget" in write else Stored(id=write["id"], state=write["state"], value=write["value"])


def _reporter_of(name: str, ending: _ending.Ending | None) -> _ending.Reporter | None:
    task = get_current_worker_task()
    if ending and task and not ending.reporter and name == task.request.id:
        ending.reporter = _ending.reporters[name] = _ending.Reporter(name, receipt_of(task.request), ending)
    return _ending.reporters.get(name)


class Results:
    def __init__(self, database: Database, settings: Settings, queue: str) -> None:
        self.database, self.settings, self.queue = database, settings, queue
        database.attach(self, connect=False)

    def _checked(self, write: Write) -> Write:
        if len(value := write.get("value") or write.get("send") or "") > LARGEST_VALUE:
            raise EncodeError(too_large(value))
        return {"queue": self.queue, **write}

    def write(self, write: Write, request: Any = None) -> None:
        """Stores a state, or forgets one."""
        write, ending = self._checked(write), _ending.running(self.database.fingerprint)
        if (conn := test_connection.get()) is not None:
            if "member" not in write:
                _of_tests[self.queue, write["id"]] = write
            send_in(conn, self.database, _result_calls.write([write]))
        elif ending and _ending.current(ending.broker):
            ending.results.append(write)
        elif "state" in write and (reporter := _reporter_of(write["id"], ending)) and not reporter.is_reading:
            self._report(reporter, write)
        elif (lease := lease_of(receipt_of(request))) and lease.is_open and not ending:
            lease.results.append(write)  # Celery is about to acknowledge a task that it has revoked
        else:
            if "forget" in write and (reporter := _ending.reporters.get(write["id"])):
                self._catch_up(reporter)
            _of_tests.pop((self.queue, write["id"]), None)
            self._write_now(write)

    def write_ahead(self, name: str, request: Any) -> None:
        """Stores at once what the task's end has written under that name."""
        if (write := self._written_here(name)) and test_connection.get() is None:
            if receipt := receipt_of(request):
                _progress.tell(receipt, write)  # or a heartbeat could store an earlier state after it
            self._write_now(write)

    def _report(self, reporter: _ending.Reporter, write: Write) -> None:
        """The last state also goes with the outcome, for a task that then raises Ignore."""
        ending = reporter.ending
        if not (ending.progress and ending.progress["state"] == "completed"):
            ending.progress, reporter.written_at = write, time.monotonic()
            if not _progress.tell(reporter.receipt, write):
                self._write_now(write)

    def _catch_up(self, reporter: _ending.Reporter) -> None:
        """Waits for the heartbeat with the last state. To store it again could undo what others have written since."""
        last, reporter.ending.progress, reporter.is_reading = reporter.ending.progress, None, True
        while last and time.monotonic() < reporter.written_at + _HEARTBEAT_PATIENCE:
            if self.read([reporter.name]).get(reporter.name, {}).get("value") == last["value"]:
                break
            time.sleep(0.02)

    def write_with_sends(self, write: Write) -> None:
        """Changes a group. That must take effect no later than the sends of its tasks."""
        write, conn = self._checked(write), transaction_for(self.database, self.settings)
        found = _ending.current(self.database.fingerprint)
        if found and conn is None and chosen_connection.get() is UNCHOSEN:
            found[0].results.append(write)
        elif conn is None or (found and test_connection.get() is None):
            self._write_now(write)
        else:
            send_in(conn, self.database, _result_calls.write([write]))

    def _write_now(self, write: Write) -> None:
        retrying(lambda: self.database.execute(_result_calls.write([write])), may_repeat="grow" not in write)

    def _written_here(self, name: str) -> Write | None:
        ending = _ending.running(self.database.fingerprint)
        for write in reversed(ending.all_results()) if ending else ():
            if (write["queue"], write["id"]) == (self.queue, name) and "member" not in write:
                return write
        return _of_tests.get((self.queue, name))

    def known_here(self, name: str) -> tuple[bool, Stored | None]:
        """Returns whether this task or test has written it, and what."""
        write = self._written_here(name)
        return write is not None, _as_stored(write) if write else None

    def read(self, names: Collection[str]) -> dict[str, Stored]:
        found: dict[str, Stored] = {}
        unknown = []
        for name in names:
            reporter = _ending.reporters.get(name)
            if reporter and not reporter.is_reading and not _ending.current(self.database.fingerprint):
                self._catch_up(reporter)
            is_known, stored = self.known_here(name)
            if stored:
                found[name] = stored
            elif not is_known:
                unknown.append((name, 0))
        if unknown:
            params = _result_calls.wait_parameters(self.queue, unknown, 0)
            reply = retrying(lambda: self.database.run(_result_calls.WAIT, params, 0))
            found.update((it["id"], it) for it in _result_calls.parse(reply))
        return found
