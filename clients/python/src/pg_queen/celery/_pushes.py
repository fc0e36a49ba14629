"""Passes on the results of a task's end, and the rpc:// results and broadcasts that an outage has held up."""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial

import psycopg

from ..errors import Error
from . import _calls
from ._database import ConnectionLost, Database
from ._ending import Ending
from ._leases import TaskLease
from ._log import logger
from ._slots import call_later

_INTERVAL = 0.25


def hand_to_lease(database: Database, lease: TaskLease, ending: Ending) -> None:
    """Pushes in a thread, because a push can wait for other transactions, and heartbeats must not."""
    lease.results += ending.all_results()
    ending.progress, ending.results = None, []
    if pushes := ending.pushes:
        ending.pushes, lease.is_withheld = [], True
        call_later(0, partial(_push_all, database, lease, pushes))


def _push_all(database: Database, lease: TaskLease, pushes: list[tuple[str, str, str]]) -> None:
    try:
        for log, partition, job in pushes:
            try:
                # It is enough that the loop keeps trying to connect.
                while lease.loop.error or not _push(database, log, partition, job):
                    time.sleep(_INTERVAL)
            except (Error, psycopg.Error) as error:
                logger.warning("The end of job %s cannot send to %r: %s", lease.job.id, log, error)
    finally:
        lease.is_withheld = False
        lease.loop.finish(lease)


def _push(database: Database, log: str, partition: str, job: str) -> bool:
    with suppress(ConnectionLost):
        database.declare_log(log)
        database.execute(_calls.push(log, partition, job, transient=False))
        return True
    return False
