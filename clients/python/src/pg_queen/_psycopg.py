"""Several statements in one round trip of psycopg, such as queen's last one in a transaction and the COMMIT."""

from __future__ import annotations

from typing import Any

import psycopg
from psycopg.generators import execute
from psycopg.pq import ExecStatus, TransactionStatus

from ._calls import Rows


class Block(psycopg.Transaction):
    """Like conn.transaction(), but sends nothing if the transaction has ended already."""

    def __exit__(self, kind: Any, error: Any, traceback: Any) -> bool:
        if self.pgconn.transaction_status != TransactionStatus.IDLE:
            return super().__exit__(kind, error, traceback)
        self.connection._num_transactions -= 1
        return False


def is_plain(conn: Any) -> bool:
    """Can it run a script, and has nobody added to its transactions?"""
    return getattr(conn.__class__, "transaction", None) is psycopg.Connection.transaction and (
        not conn.pgconn.pipeline_status
    )


def may_commit(conn: Any) -> bool:
    return is_plain(conn) and conn.pgconn.transaction_status == TransactionStatus.INTRANS


def run_script(conn: psycopg.Connection[Any], script: str) -> Rows:
    """Runs statements without parameters, at a third of the cost of a cursor. Their rows are dropped."""
    with conn.lock:
        conn.pgconn.send_query(script.encode())
        *_, last = conn.wait(execute(conn.pgconn))
    if last.status == ExecStatus.FATAL_ERROR:
        raise psycopg.errors.error_from_result(last, conn.info.encoding)
    return []
