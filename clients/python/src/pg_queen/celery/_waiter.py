"""The connection that sleeps in the server until there is a message, without blocking its thread."""

from __future__ import annotations

from collections.abc import Sequence
from time import monotonic
from typing import Any, NamedTuple

import psycopg
from psycopg.adapt import Transformer
from psycopg.pq import ExecStatus

from ..errors import translate
from ._calls import text_array
from ._database import ConnectionLost, Database

_GRACE = 15.0


class Target(NamedTuple):
    queue: str
    group: str = "default"
    partition: str | None = None


class Waiter:
    def __init__(self, database: Database) -> None:
        self._database = database
        self._conn: psycopg.Connection[Any] | None = None
        self._is_sending = False
        self._ready: list[Target] = []
        self.targets: frozenset[Target] = frozenset()
        self.ends_at = 0.0

    @property
    def overdue_at(self) -> float:
        return self.ends_at + _GRACE if self.targets else float("inf")

    @property
    def is_sending(self) -> bool:
        return self._is_sending

    def fileno(self) -> int:
        return self._conn.pgconn.socket if self._conn else -1

    def start(self, targets: Sequence[Target], seconds: float) -> None:
        """The server waits for many queues, or for one partition. The caller must look after the rest."""
        self._conn = self._conn or self._database.connect()
        whole = [target for target in targets if target.partition is None]
        if whole:
            sql = "CALL queen.wait_any($1, $2, $3)"
            params = [text_array(it.queue for it in whole), text_array(it.group for it in whole), f"{seconds} s"]
        else:
            sql = "CALL queen.wait($1, $2, $3, $4)"
            params = [targets[0].queue, targets[0].group, f"{seconds} s", targets[0].partition or ""]
        self._conn.pgconn.send_query_params(sql.encode(), [param.encode() for param in params])
        self._is_sending = bool(self._conn.pgconn.flush())
        self.targets, self.ends_at = frozenset(whole or targets[:1]), monotonic() + seconds

    def poll(self) -> list[Target] | None:
        """Returns the targets that are ready, or None if the wait goes on."""
        assert self._conn
        pgconn = self._conn.pgconn
        self._is_sending = bool(pgconn.flush())
        pgconn.consume_input()
        while not pgconn.is_busy():
            result = pgconn.get_result()
            if result is None:
                ready, self._ready, self.targets = self._ready, [], frozenset()
                return ready
            if result.status == ExecStatus.TUPLES_OK:
                loader = Transformer(self._conn)
                loader.set_pgresult(result)
                row = loader.load_row(0, tuple) or ()
                if len(row) == 2:
                    self._ready = [Target(queue, group or "default") for queue, group in zip(*row, strict=True)]
                elif row[0]:
                    self._ready = list(self.targets)
                continue
            error = psycopg.errors.error_from_result(result)
            if not isinstance(error, psycopg.errors.QueryCanceled):
                raise translate(error) or error
        if monotonic() > self.overdue_at:
            raise ConnectionLost("the server does not answer")
        return None

    def close(self) -> None:
        conn, self._conn, self._ready, self.targets = self._conn, None, [], frozenset()
        if conn:
            conn.close()
