"""The connection on which a worker takes messages, extends leases and records outcomes."""

from __future__ import annotations

from typing import Any, TypeVar

import psycopg

from .._app import Conninfo
from .._calls import Call
from .._drivers import connect, execute
from ..errors import Error, NotAllowed, NotInstalled, Outdated, sqlstate
from . import calls

T = TypeVar("T")


def fatal(error: Exception) -> Error | None:
    """Returns the error that ends the worker, if settings or the extension are wrong."""
    if isinstance(error, (NotInstalled, Outdated)):
        return error
    if sqlstate(error) == "25000":
        return Error(
            "a worker needs READ COMMITTED. Behind a pooler, run ALTER ROLE ... SET default_transaction_isolation"
            " = 'read committed' for its role"
        )
    return None


class Database:
    def __init__(self, conninfo: Conninfo) -> None:
        self._conninfo = conninfo
        self._conn: psycopg.Connection[Any] | None = None

    def run(self, call: Call[T], lock_patience_ms: int | None = None) -> T:
        """Connects if necessary."""
        if self._conn is None:
            self._conn = connect(self._conninfo)
        try:
            return execute(self._conn, calls.impatient(call, lock_patience_ms) if lock_patience_ms else call)
        except psycopg.Error as error:
            # After a failover, a new connection may find the primary.
            state = error.sqlstate
            if self._conn.closed or state is None or state.startswith(("08", "25006", "57P", "QN005")):
                self.close()
            raise

    def is_passing(self, error: Exception) -> bool:
        """Did only this statement fail, so that others may succeed?"""
        return self._conn is not None and isinstance(error, (psycopg.Error, NotAllowed)) and not fatal(error)

    def close(self) -> None:
        if self._conn is not None:
            self._conn.close()
            self._conn = None
